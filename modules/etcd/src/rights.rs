//! What a caller may do with keys, by its roles and `config.rights`. Methods ask before they read
//! anything, so that no other error tells of a foreign key.
//!
//! - [`setting`]: the text of `config.rights`
//! - [`keys`]: sets of keys

mod keys;
mod setting;

use balsa_sdk::{Bytes, Context, Status, View};

use self::keys::Keys;
pub(crate) use self::setting::check;
use crate::cluster::is_user;
use crate::rpc::request_op::Request;
use crate::rpc::{DeleteRangeRequest, PutRequest, TxnRequest};
use crate::settings::Settings;
use crate::span::Span;
use crate::v1::State;
use crate::{ATTACHED, LEASES, STATE, error};

pub(crate) struct Rights<'a> {
    ctx: &'a View,
    readable: Keys,
    writable: Keys,
}

/// Fails unless the caller's rights meet the condition.
pub(crate) fn expect(ctx: &View, condition: impl FnOnce(&Rights) -> bool) -> Result<(), Status> {
    match Rights::of_caller(ctx)? {
        Some(rights) if !condition(&rights) => Err(rights.refusal().into()),
        _ => Ok(()),
    }
}

/// Stores whether there are rights, so that they do not end by accident: a rollback brings back
/// earlier settings, but the access rules stay.
pub(crate) fn record(ctx: &mut Context) -> Result<(), Status> {
    let (settings, state) = (Settings::read(ctx), STATE.get_or_default(ctx)?);
    if state.has_rights && !settings.names_rights() {
        return Err(Status::failed_precondition(
            "these settings have no rights, so each caller would get all keys: if you mean that, \
             set config.rights = \"off\" first",
        ));
    }
    match settings.rights().is_some() {
        has_rights if has_rights == state.has_rights => Ok(()),
        has_rights => STATE.set(ctx, &State { has_rights, ..state }),
    }
}

impl<'a> Rights<'a> {
    /// `None` if all is allowed.
    pub(crate) fn of_caller(ctx: &'a View) -> Result<Option<Self>, Status> {
        let settings = Settings::read(ctx);
        let Some(text) = settings.rights() else {
            // A new user's rule holds before the settings do, and also if they are refused.
            if is_user(ctx) && !settings.names_rights() {
                return Err(Status::permission_denied(
                    "users have no keys until config.rights of the module etcd has taken effect: \
                     list their rights there, or set it to \"off\" to give them all keys",
                ));
            }
            return Ok(None);
        };
        let caller = ctx.caller();
        let has_role = |role: &str| caller.as_ref().is_some_and(|caller| caller.has_role(role));
        let (readable, writable) = setting::parse(text, has_role)?;
        Ok(Some(Self { ctx, readable, writable }))
    }

    /// Clients log in when they are told that they have no name.
    pub(crate) fn refusal(&self) -> error::Error {
        if self.ctx.caller().is_some() { error::PERMISSION_DENIED } else { error::NO_USER }
    }

    pub(crate) fn do_anything(&self) -> bool {
        self.readable.is_all() && self.writable.is_all()
    }

    pub(crate) fn read(&self, key: &Bytes, range_end: &Bytes) -> bool {
        self.readable.covers(Span::new(key, range_end))
    }

    pub(crate) fn read_key(&self, key: &[u8]) -> bool {
        self.readable.around(key).is_some()
    }

    pub(crate) fn write_key(&self, key: &[u8]) -> bool {
        self.writable.around(key).is_some()
    }

    /// Whether the keys of a lock or an election can be read. `0` is the character after `/`.
    pub(crate) fn read_contenders(&self, name: &[u8]) -> bool {
        self.read(&[name, b"/"].concat().into(), &[name, b"0"].concat().into())
    }

    pub(crate) fn put(&self, put: &PutRequest) -> bool {
        self.write_key(&put.key)
            && (!put.prev_kv || self.read_key(&put.key))
            && (put.lease == 0 || self.write_lease(put.lease))
    }

    pub(crate) fn delete(&self, delete: &DeleteRangeRequest) -> bool {
        let span = Span::new(&delete.key, &delete.range_end);
        self.writable.covers(span) && (!delete.prev_kv || self.readable.covers(span))
    }

    /// Both branches count, whichever would run.
    pub(crate) fn txn(&self, txn: &TxnRequest) -> bool {
        let mut ops = txn.success.iter().chain(&txn.failure).filter_map(|op| op.request.as_ref());
        txn.compare.iter().all(|compare| self.read(&compare.key, &compare.range_end))
            && ops.all(|op| match op {
                Request::RequestRange(range) => self.read(&range.key, &range.range_end),
                Request::RequestPut(put) => self.put(put),
                Request::RequestDeleteRange(delete) => self.delete(delete),
                Request::RequestTxn(nested) => self.txn(nested),
            })
    }

    pub(crate) fn use_leases(&self) -> bool {
        !self.readable.is_empty() || !self.writable.is_empty()
    }

    pub(crate) fn read_lease(&self, id: i64, with_keys: bool) -> bool {
        self.use_leases() && (!with_keys || self.is_lease_within(id, &self.readable))
    }

    pub(crate) fn write_lease(&self, id: i64) -> bool {
        self.use_leases() && self.is_lease_within(id, &self.writable)
    }

    pub(crate) fn list_leases(&self) -> bool {
        let is_readable = |id: Result<i64, _>| id.is_ok_and(|id| self.read_lease(id, true));
        self.readable.is_all()
            || (self.use_leases() && LEASES.range(self.ctx, ..).keys().all(is_readable))
    }

    /// Reads one row for each range of `keys` that the lease uses, however many keys it has.
    fn is_lease_within(&self, id: i64, keys: &Keys) -> bool {
        let mut next = (!keys.is_all()).then(Bytes::new);
        while let Some(from) = next
            && let Some(row) = ATTACHED.range(self.ctx, (id, from)..).limit(1).keys().next()
        {
            let Ok((lease, key)) = row else { return false };
            if lease != id {
                break;
            }
            let Some(range) = keys.around(&key) else { return false };
            next = range.end.clone();
        }
        true
    }
}
