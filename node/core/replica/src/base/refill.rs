//! Reads the commands that a node has applied before its restart, from its log.
//!
//! Nodes restart one after another in each upgrade. Without these commands, the next review would
//! have no request to try for a method that is seldom called. Queries are not in the log.

use std::ops::Range;

use balsa_consensus::log_store::LogHandle;
use balsa_consensus::raft::types::command_of;
use balsa_engine::policy::Caller;
use balsa_protocol::command::{Call, Command, command::Kind};
use balsa_review::Sample;
use prost::Message;

pub(super) struct Refill {
    log: LogHandle,
    unread: Range<u64>,
    sample: Sample,
    /// The calls that an operator has skipped, because they crash a node. The log can also have
    /// their retries, which have not run.
    skipped: Vec<Call>,
}

impl Refill {
    /// `end` is the index of the first entry that the node applies after its restart.
    pub(super) fn new(log: LogHandle, end: u64) -> Self {
        let unread = log.range().start..end;
        Self { log, unread, sample: Sample::default(), skipped: Vec::new() }
    }

    /// Reads a few MiB, the oldest entries first. Returns how many entries are left.
    pub(super) fn read_some(&mut self) -> u64 {
        self.unread.start = self.unread.start.max(self.log.range().start);
        let entries = self.log.read(self.unread.clone()).unwrap_or_else(|error| {
            tracing::warn!("reviews will lack the requests before the restart: {error}");
            Vec::new()
        });
        match entries.last() {
            Some(last) => self.unread.start = last.log_id.index + 1,
            // The log was trimmed meanwhile.
            None if self.unread.start < self.log.range().start => {}
            None => self.unread.start = self.unread.end,
        }

        let commands = entries.iter().filter_map(|entry| command_of(entry)?.decode().ok());
        commands.for_each(|command| self.offer(command));
        self.unread.end.saturating_sub(self.unread.start)
    }

    pub(super) fn into_sample(self) -> Sample {
        debug_assert!(self.unread.is_empty(), "the newest requests would be missing");
        self.sample
    }

    fn offer(&mut self, command: Command) {
        if let Some(Kind::Skip(skip)) = command.kind {
            return self.skipped.extend(Command::decode(skip.command).ok().and_then(call_of));
        }

        let Some(call) = call_of(command) else { return };
        let is_same = |other: &Call| other.method == call.method && other.request == call.request;
        if !self.skipped.iter().any(is_same) {
            self.sample.offer(&call.method, Caller::of(&call), &call.request);
        }
    }
}

fn call_of(command: Command) -> Option<Call> {
    match command.kind? {
        Kind::Call(call) | Kind::BoundedCall(call) => Some(call),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use balsa_consensus::cluster::testing::append;
    use balsa_consensus::log_store::{LogStore, Options};
    use balsa_consensus::raft::types;
    use balsa_protocol::command::{Skip, Tick};

    use super::*;

    fn command(kind: Kind) -> Command {
        Command { kind: Some(kind), ..Command::default() }
    }

    fn call(request: &'static str) -> Call {
        Call { method: "/a.B/C".into(), request: request.into(), ..Call::default() }
    }

    #[tokio::test]
    async fn it_has_the_applied_calls_apart_from_skipped_ones_and_their_retries() {
        let dir = tempfile::tempdir().unwrap();
        let options = Options { segment_bytes: 64 * 1024, read_entries_max: 2, ..<_>::default() };
        let mut log = LogStore::open(dir.path(), options).unwrap();
        let poison = command(Kind::Call(call("poison"))).encode_to_vec().into();
        let kinds = [
            Kind::Call(call("first")),
            Kind::Tick(Tick {}),
            Kind::Skip(Skip { command: poison }),
            Kind::Call(call("poison")),
            Kind::BoundedCall(call("on a full disk")),
            Kind::Call(call("not applied yet")),
        ];
        append(&mut log, kinds.map(|kind| types::Command::new(&command(kind)))).await;

        let mut refill = Refill::new(log.handle(), log.handle().range().end - 1);
        assert_eq!([(); 3].map(|()| refill.read_some()), [4, 2, 0]);
        let calls = refill.into_sample().select(|_| true, true).into_calls();
        assert_eq!(calls, [call("first"), call("on a full disk")]);
    }
}
