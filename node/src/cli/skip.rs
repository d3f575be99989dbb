//! `balsa skip-entry`: replaces a log entry that crashes every node which applies it.
//!
//! Without an argument it finds the entry, with the index it shows its hash, and with both it skips
//! it.

use balsa_consensus::log_store::Skipped;
use balsa_consensus::offline::{self, Stopped};
use balsa_consensus::raft::types::{Entry, changes_members, command_of};
use balsa_protocol::command::command::Kind;
use balsa_protocol::ids::EntryHash;
use serde_json::json;

use crate::common::code::engine;
use crate::common::local::hint_at_data_dir;
use crate::common::{Error, Exit, Terminal, keep_private, node};

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// INDEX shows the entry, and INDEX:HASH skips it. Without this argument, the log is applied
    /// entry by entry, and the last entry printed is the one that crashes the node
    #[arg(value_name = "INDEX[:HASH]", value_parser = parse)]
    entry: Option<(u64, Option<EntryHash>)>,
    #[command(flatten)]
    pub(super) node: node::Args,
}

fn parse(text: &str) -> Result<(u64, Option<EntryHash>), &'static str> {
    let (index, hash) =
        text.split_once(':').map_or((text, None), |(index, hash)| (index, Some(hash)));
    let index = index.parse().map_err(|_| "an index is a number")?;
    let hash = hash.map(str::parse).transpose().map_err(|_| "a hash has 64 hex digits")?;
    Ok((index, hash))
}

pub(super) fn run(args: &Args, terminal: &mut Terminal) -> Result<Exit, Error> {
    keep_private();
    let config = args.node.configuration()?;
    let name = &config.node.name;
    let dir = terminal.directory.join(&config.node.data_dir);
    let stopped = Stopped::open(&dir, name).map_err(hint_at_data_dir(&config, &dir))?;
    let Some((index, hash)) = args.entry else {
        let before = &mut |entry: &Entry| terminal.note(&format!("applying {}", describe(entry)));
        stopped.try_entries(engine()?, before)?;
        terminal.note("no entry of this node's log crashes it");
        return Ok(Exit::No);
    };
    if let Some(hash) = hash {
        let cluster_id = stopped.skip(Skipped { index, hash })?;
        terminal.result(
            &json!({ "cluster_id": cluster_id.to_string() }),
            format!(
                "{name} skips entry {index}, and belongs to cluster {cluster_id} now.\n\
                 Do the same on every other node before you start any."
            ),
        )?;
        return Ok(Exit::Ok);
    }
    let entry = stopped.entry(index)?;
    let hash = Skipped::new(&entry).ok_or(offline::Error::NotACommand(index))?.hash;
    let (entry, hash) = (describe(&entry), hash.to_string());
    terminal.result(
        &json!({ "hash": hash, "entry": entry }),
        format!(
            "{entry}\nNothing was changed. To skip it, run this for every node, with the \
             arguments of its `balsa serve`:\nbalsa skip-entry {index}:{hash}"
        ),
    )?;
    Ok(Exit::Ok)
}

fn describe(entry: &Entry) -> String {
    let (index, term) = (entry.log_id.index, entry.log_id.committed_leader_id().term);
    let what = match command_of(entry) {
        None if changes_members(entry) => "a change of members".into(),
        None => "empty".into(),
        Some(command) => match command.decode().map(|command| command.kind) {
            Ok(Some(Kind::Call(call) | Kind::BoundedCall(call))) => {
                let (method, bytes, key) = (&call.method, call.request.len(), &call.key);
                let key = match key.is_empty() {
                    true => String::new(),
                    false => format!(", idempotency key {key:?}"),
                };
                format!("a call of {method} with {bytes} bytes{key}")
            }
            Ok(Some(Kind::Activate(activate))) => format!("activates module {}", activate.name),
            Ok(Some(Kind::Alarm(alarm))) => format!("the alarm of module {}", alarm.module),
            Ok(Some(Kind::EditRows(edit))) => format!("edits rows of module {}", edit.module),
            Ok(Some(Kind::Answers(it))) => format!("answers to {} effects", it.answers.len()),
            Ok(Some(Kind::ChangeEffects(it))) => format!("changes effects of target {}", it.target),
            _ => format!("a command of {} bytes", command.bytes.len()),
        },
    };
    format!("entry {index} of term {term}, {what}")
}

#[cfg(test)]
mod tests {
    use balsa_consensus::raft::codec::log_id;
    use balsa_consensus::raft::types::Command;
    use balsa_protocol::command as pb;
    use openraft::EntryPayload;
    use openraft::entry::RaftEntry;

    use super::*;

    #[test]
    fn a_call_is_described_with_its_key_if_it_has_one() {
        let described = |key: &str| {
            let (method, request, key) = ("/a.B/C".into(), "abc".into(), key.into());
            let call = pb::Call { method, request, key, ..pb::Call::default() };
            let command = pb::Command { kind: Some(Kind::Call(call)), ..Default::default() };
            describe(&Entry::new(log_id(3, 44), EntryPayload::Normal(Command::new(&command))))
        };
        let call = "entry 44 of term 3, a call of /a.B/C with 3 bytes";
        assert_eq!(described(""), call);
        assert_eq!(described("k"), format!("{call}, idempotency key \"k\""));
    }
}
