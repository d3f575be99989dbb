//! Keys with a time to live.
//!
//! A row has the time at which it is deleted, and the schedule an entry for it. A delete of a range
//! leaves the entries of its keys, and the alarm ignores them.
//!
//! The alarm can be late, and deletes a few hundred keys at a time. So each call that reads a key
//! treats it as absent from its time on.

use balsa_sdk::{AsKey, Bytes, Context, Key, Page, Range, Schedule, Status, View};

use crate::history::History;
use crate::limits::EXPIRE_BYTES_MAX;
use crate::row::{self, Header};

/// Each row holds its own time, so the schedule needs no index by key, as `Timers` have.
const EXPIRIES: Schedule<StoredKey> = Schedule::new("expiries");

/// How keys of its entries begin. A time of eight bytes and a state key follow.
const ENTRIES: &[u8] = b"expiries\x01";
const ENTRY_HEAD_BYTES: usize = ENTRIES.len() + 8;

/// Entries that are read at once.
const PAGE: usize = 16;
/// Entries that a [`Backlog`] reads.
const BACKLOG_ENTRIES: usize = 64;

/// A state key. It is the last part of a key of the schedule, so it is stored as it is: with
/// escaped bytes, the longest ones would not fit.
struct StoredKey(Vec<u8>);

impl AsKey<StoredKey> for [u8] {
    fn write(&self, key: &mut Vec<u8>) {
        key.extend_from_slice(self);
    }
}

impl AsKey<StoredKey> for StoredKey {
    fn write(&self, key: &mut Vec<u8>) {
        key.extend_from_slice(&self.0);
    }
}

impl Key for StoredKey {
    fn read(key: &mut &[u8]) -> Option<Self> {
        Some(Self(std::mem::take(key).to_vec()))
    }
}

/// When a time to live that begins now ends; 0: never.
pub(crate) fn after(ctx: &View, ttl_ms: u64) -> u64 {
    if ttl_ms == 0 { 0 } else { ctx.now_ms().saturating_add(ttl_ms) }
}

/// Updates the schedule when a row changes.
pub(crate) fn change(
    ctx: &mut Context,
    key: &[u8],
    before: Header,
    after: Header,
) -> Result<(), Status> {
    if before.expires_ms > 0 {
        EXPIRIES.cancel(ctx, key, before.expires_ms);
    }
    if after.expires_ms > 0 { EXPIRIES.set(ctx, key, after.expires_ms) } else { Ok(()) }
}

/// Bytes of the entry that a row with this header has in the schedule.
pub(crate) fn entry_bytes(key: &[u8], header: Header) -> usize {
    if header.expires_ms == 0 { 0 } else { ENTRY_HEAD_BYTES + key.len() }
}

/// Like [`row::header`], but a key whose time has come is absent.
pub(crate) fn live_header(ctx: &View, key: &[u8]) -> Result<Header, Status> {
    let header = row::header(ctx, key)?;
    Ok(if header.has_ended(ctx) { Header::ABSENT } else { header })
}

/// The same for [`row::get`].
pub(crate) fn live_row(ctx: &View, key: &[u8]) -> Result<Option<(Header, Bytes)>, Status> {
    Ok(row::get(ctx, key)?.filter(|(header, _)| !header.has_ended(ctx)))
}

/// The entries that are due, and that the alarm has not taken yet. With them, a scan without values
/// needs to read only few rows, and usually none.
pub(crate) struct Backlog {
    /// Their state keys, in order; `None`: too many, so any key can be among them.
    keys: Option<Vec<Bytes>>,
}

impl Backlog {
    pub(crate) fn read(ctx: &View) -> Self {
        // A live query that reads the time runs again each second.
        if ctx.scan(&Range::prefix(ENTRIES).limit(1)).is_empty() {
            return Self { keys: Some(Vec::new()) };
        }
        let end = [ENTRIES, &(ctx.now_ms() + 1).to_be_bytes()].concat();
        let page = ctx.scan(&Range::between(ENTRIES, end).limit(BACKLOG_ENTRIES));
        if page.has_more() {
            return Self { keys: None };
        }

        let stored_keys = page.iter().map(|(entry, _)| page.slice(&entry[ENTRY_HEAD_BYTES..]));
        let mut keys: Vec<Bytes> = stored_keys.collect();
        keys.sort_unstable();
        Self { keys: Some(keys) }
    }

    /// Whether each row must be read.
    pub(crate) fn is_long(&self) -> bool {
        self.keys.is_none()
    }

    /// Whether the time of a key has come. Its row is empty if the scan has left that out.
    pub(crate) fn has_ended(&self, ctx: &View, key: &[u8], row: &[u8]) -> Result<bool, Status> {
        let header = match (&self.keys, row) {
            (Some(keys), _) if keys.binary_search_by(|due| due[..].cmp(key)).is_err() => {
                return Ok(false);
            }
            (_, []) => row::header(ctx, key)?,
            (_, row) => row::decode(row)?.0,
        };
        Ok(header.has_ended(ctx))
    }

    /// The number of keys in a page whose time has not come.
    pub(crate) fn count_live(&self, ctx: &View, page: &Page) -> Result<u64, Status> {
        let mut live = page.len() as u64;
        if self.keys.as_ref().is_none_or(|keys| !keys.is_empty()) {
            for (key, row) in page {
                live -= u64::from(self.has_ended(ctx, key, row)?);
            }
        }
        Ok(live)
    }
}

/// The module's alarm: deletes the keys whose time has come.
pub(crate) fn expire(ctx: &mut Context) -> Result<(), Status> {
    History::record(ctx, |ctx, history| {
        let mut bytes = 0;
        while bytes < EXPIRE_BYTES_MAX {
            let keys = EXPIRIES.due(ctx, PAGE)?;
            if keys.is_empty() {
                break;
            }
            for StoredKey(key) in keys {
                bytes += key.len() + 1024;
                // It may have been deleted and put again since.
                if row::header(ctx, &key)?.has_ended(ctx) {
                    history.add(ctx, &key, None)?;
                    ctx.delete(&key);
                }
            }
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use balsa_sdk::testing::Host;

    use crate::operation::Operation as Kind;
    use crate::put_request::Condition;
    use crate::*;

    fn put(key: &str) -> PutRequest {
        PutRequest { key: key.to_owned().into(), value: "v".into(), ..Default::default() }
    }

    /// Has the keys `a` and `z`, and `m0` and so on, whose time has come. The alarm does not run.
    fn late(expired: usize) -> Host {
        let mut host = Host::new();
        for number in 0..expired {
            let request = PutRequest { ttl_ms: 1_000, ..put(&format!("m{number}")) };
            host.command(Kv::put, request).unwrap();
        }
        host.command(Kv::put, put("a")).unwrap();
        host.command(Kv::put, PutRequest { ttl_ms: 1_001, ..put("z") }).unwrap();
        host.advance(Duration::from_secs(1));
        host
    }

    #[test]
    fn a_key_is_absent_before_the_alarm_has_deleted_it() {
        let mut host = late(6);
        assert_eq!(host.query(Kv::get, GetRequest { key: "m0".into() }).unwrap().kv, None);
        let delete = DeleteRequest { key: "m0".into(), prev_kv: true };
        assert_eq!(host.command(Kv::delete, delete).unwrap(), DeleteResponse::default());
        for (key, condition, holds) in [
            ("m1", Condition::IfAbsent(true), true),
            ("m2", Condition::IfValue("v".into()), false),
            ("m3", Condition::IfVersion(1), false),
        ] {
            let request = PutRequest { condition: Some(condition), prev_kv: true, ..put(key) };
            let response = host.command(Kv::put, request).unwrap();
            let expected = (holds, u64::from(holds), None);
            assert_eq!((response.succeeded, response.version, response.prev_kv), expected);
        }
        for (target, holds) in
            [(compare::Target::Version(0), true), (compare::Target::Value("v".into()), false)]
        {
            let compare = vec![Compare { key: "m4".into(), operator: 0, target: Some(target) }];
            let response = host.command(Kv::txn, TxnRequest { compare, ..Default::default() });
            assert_eq!(response.unwrap().succeeded, holds);
        }
    }

    #[test]
    fn ranges_leave_out_a_short_backlog_and_a_long_one() {
        for expired in [3, 1_500] {
            let mut host = late(expired);
            for (keys_only, reverse) in [(false, false), (true, false), (true, true)] {
                let request = ListRequest { limit: 2, keys_only, reverse, ..Default::default() };
                let page = host.query(Kv::list, request).unwrap();
                let keys: Vec<_> = page.kvs.into_iter().map(|kv| kv.key).collect();
                assert_eq!(keys, if reverse { ["z", "a"] } else { ["a", "z"] });
                assert!(page.next_page_token.is_empty());
            }
            let counted = host.query(Kv::count, CountRequest::default()).unwrap();
            assert_eq!(counted, CountResponse { count: 2, ..Default::default() });
            let all = DeleteRangeRequest { all: true, ..Default::default() };
            assert_eq!(host.command(Kv::delete_range, all.clone()).unwrap().deleted, 2);

            let success = vec![Operation { operation: Some(Kind::DeleteRange(all)) }];
            let txn = late(expired).command(Kv::txn, TxnRequest { success, ..Default::default() });
            let deleted = DeleteRangeResponse { deleted: 2, more: false };
            let expected = operation_response::Response::DeleteRange(deleted);
            assert_eq!(txn.unwrap().responses[0].response, Some(expected));
        }
    }

    #[test]
    fn a_list_continues_after_very_many_expired_keys() {
        let mut host = late(10_500);
        let request = ListRequest { start: "m".into(), ..Default::default() };
        let ListResponse { kvs, next_page_token: page_token } =
            host.query(Kv::list, request.clone()).unwrap();
        assert!(kvs.is_empty() && !page_token.is_empty());
        let rest = host.query(Kv::list, ListRequest { page_token, ..request }).unwrap();
        assert_eq!((rest.kvs.len(), rest.next_page_token.len()), (1, 0));
    }
}
