//! The commands in the log, for operators: who changed what, and when.
//!
//! They are available until the log is trimmed. Queries are not in the log.

use std::ops::Range;

use balsa_consensus::log_store::LogHandle;
use balsa_consensus::raft::types::{Entry, command_of};
use balsa_engine::inspect::audit::of_command;
use balsa_protocol::admin::AuditEntry;
use futures::stream;
use futures::stream::{BoxStream, StreamExt, TryStreamExt};
use tokio::task::spawn_blocking;

use crate::service::{Result, ServiceError};

/// The commands from index `from` to `to`, or to `applied` if that is 0 or later.
pub(super) fn entries(
    log: LogHandle,
    applied: u64,
    from: u64,
    to: u64,
) -> BoxStream<'static, Result<AuditEntry>> {
    let last = if to == 0 { applied } else { to.min(applied) };

    let batches = stream::try_unfold(from..last + 1, move |range| {
        let log = log.clone();
        async move {
            // The entries may have to come from the disk.
            let read = spawn_blocking(move || read(&log, range)).await;
            read.unwrap_or_else(|panic| Err(unreadable(panic)))
        }
    });
    batches
        .map_ok(|entries| stream::iter(entries.into_iter().map(Ok::<_, ServiceError>)))
        .try_flatten()
        .boxed()
}

/// The commands among the first entries of `range`, and the rest of it. `None` if there are no more
/// entries.
fn read(log: &LogHandle, mut range: Range<u64>) -> Result<Option<(Vec<AuditEntry>, Range<u64>)>> {
    range.start = range.start.max(log.range().start);
    let entries = log.read(range.clone()).map_err(unreadable)?;
    match entries.last() {
        Some(last) => range.start = last.log_id.index + 1,
        // The log was trimmed meanwhile.
        None if range.start < log.range().start => return read(log, range),
        None => return Ok(None),
    }
    Ok(Some((entries.iter().filter_map(of_entry).collect(), range)))
}

pub(super) fn unreadable(error: impl std::fmt::Display) -> ServiceError {
    ServiceError::NotReady(format!("its log cannot be read: {error}"))
}

fn of_entry(entry: &Entry) -> Option<AuditEntry> {
    let command = command_of(entry)?;
    Some(AuditEntry { index: entry.log_id.index, ..of_command(command.decode().ok()?)? })
}

#[cfg(test)]
mod tests {

    use super::*;
    use balsa_consensus::cluster::testing::append;
    use balsa_consensus::log_store::{LogStore, Options};
    use balsa_consensus::raft::types::Command;
    use balsa_protocol::command as pb;
    use balsa_protocol::command::command::Kind;
    use prost::Message;

    fn command(kind: Kind) -> pb::Command {
        let time_ms = if matches!(kind, Kind::Skip(_)) { 0 } else { 1234 };
        pb::Command { time_ms, kind: Some(kind), ..pb::Command::default() }
    }

    fn skip(kind: Kind) -> Kind {
        Kind::Skip(pb::Skip { command: command(kind).encode_to_vec().into() })
    }

    fn call() -> Kind {
        let (method, key, caller) = ("/test.v1.Test/Put".into(), "k-1".into(), "cert:ann".into());
        Kind::Call(pb::Call { method, key, caller, request: "secret".into(), ..Default::default() })
    }

    fn entry_of_call(index: u64, kind: &str) -> AuditEntry {
        AuditEntry {
            index,
            time_ms: 1234,
            caller: "cert:ann".into(),
            method: "/test.v1.Test/Put".into(),
            key: "k-1".into(),
            kind: kind.into(),
            ..AuditEntry::default()
        }
    }

    #[tokio::test]
    async fn the_audit_has_what_clients_and_operators_asked_for() {
        let dir = tempfile::tempdir().unwrap();
        let options = Options { segment_bytes: 64 * 1024, ..Options::default() };
        let mut log = LogStore::open(dir.path(), options).unwrap();
        let commands = [
            Kind::Tick(pb::Tick {}),
            call(),
            Kind::SetPolicy(pb::SetPolicy::default()),
            skip(call()),
            skip(Kind::Alarm(pb::Alarm::default())),
            Kind::Drop(pb::Drop { name: "lock".into(), ..pb::Drop::default() }),
            call(),
        ];
        append(&mut log, commands.map(|kind| Command::new(&command(kind)))).await;

        let (audit, rest) = read(&log.handle(), 0..7).unwrap().unwrap();
        let [policy, skipped] = [(3, "set_policy"), (5, "skip")].map(|(index, kind)| AuditEntry {
            index,
            time_ms: 1234,
            kind: kind.into(),
            ..AuditEntry::default()
        });
        let dropped =
            AuditEntry { index: 6, kind: "drop".into(), module: "lock".into(), ..policy.clone() };
        let expected =
            [entry_of_call(2, "call"), policy, entry_of_call(4, "skip"), skipped, dropped];
        assert_eq!(audit, expected);
        assert_eq!(read(&log.handle(), rest), Ok(None));
    }
}
