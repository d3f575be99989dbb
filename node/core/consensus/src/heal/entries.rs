//! Lost entries that no leader can bring back.
//!
//! A node that has lost entries waits for a leader. But if a majority has holes, or the node with
//! the longest log has one, none can be elected. So the node also asks all members for the entries
//! in its holes, and keeps them beside its log. When it has all, it starts over to take them in.
//! If a member has them only in its state, that start copies the state.

use std::fs;
use std::time::Duration;

use balsa_engine::marks::Mark;
use balsa_protocol::peer::peer_client::PeerClient;
use balsa_protocol::peer::{LinkedEntry, PullEntriesRequest, PullEntriesResponse};
use prost::Message;
use tokio::time::{Instant, sleep};

use super::source::{Members, Source, Sources};
use crate::config::Config;
use crate::log_store::{self, LogHandle};
use crate::meta;
use crate::raft::codec::{ToPb, ToRaft};
use crate::raft::peers::Peers;
use crate::raft::types::LogId;
use crate::start::{Error, blocking};

/// Has the index up to which the next start should copy a member's state.
const WANTED: &str = "wants-snapshot";
/// Between two rounds of asking all members.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// After a start that could not copy a state. Meanwhile, members and operators can reach the node.
const COPY_RETRY_DELAY: Duration = Duration::from_secs(10);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
/// Limits of an answer, unless a single entry is larger.
const ANSWER_INDEXES_MAX: usize = 256;
const ANSWER_BYTES_MAX: usize = 1024 * 1024;

/// For a member: the entries at the index `last` and before it. Waits for the disk.
pub fn offer(log: &LogHandle, last: u64) -> Result<Vec<LinkedEntry>, log_store::Error> {
    let (mut offered, mut bytes) = (Vec::new(), 0);
    for index in (0..=last).rev().take(ANSWER_INDEXES_MAX) {
        for (prev, entry) in log.links_at(index)? {
            let link = LinkedEntry { prev: prev.as_ref().map(ToPb::pb), entry: Some(entry.pb()) };
            bytes += link.encoded_len();
            if bytes > ANSWER_BYTES_MAX && index < last {
                return Ok(offered);
            }
            offered.push(link);
        }
    }
    Ok(offered)
}

/// Runs until the log lacks nothing, or asks for a new start.
pub async fn regain(config: &Config, peers: &Peers, log: &LogHandle) {
    let wanted = config.data_dir.join(WANTED);
    let has_failed = blocking(move || fs::remove_file(wanted).is_ok()).await;
    let earliest = Instant::now() + if has_failed { COPY_RETRY_DELAY } else { Duration::ZERO };
    while let Some(lost) = log.lost() {
        match ask_members(config, peers, log, lost.last).await {
            Ok(true) if log.lost().is_some() && Instant::now() >= earliest => {
                let why = format!("{lost}, and other members have what is missing");
                return log.ask_for_repair(why);
            }
            Ok(_) => {}
            Err(error) => tracing::warn!(%error, "lost entries cannot be fetched"),
        }
        sleep(RETRY_DELAY).await;
    }
    let log = log.clone();
    if let Err(error) = blocking(move || log.discard_kept()).await {
        tracing::warn!(%error, "the damaged segments of the log stay until the next start");
    }
}

/// Fetches entries on the way to `lost`. Returns whether a new start would get further.
async fn ask_members(
    config: &Config,
    peers: &Peers,
    log: &LogHandle,
    lost: LogId,
) -> Result<bool, Error> {
    let members = Members::new(config, peers.clone())?;
    let (expected, possible) = members.addrs();
    let (sources, _) = members.find(&expected, &possible).await;
    loop {
        let (reading, keeping) = (log.clone(), log.clone());
        let gap = blocking(move || reading.gap_before(lost)).await;
        let answers = ask(peers, &sources, gap.unwrap_or(0)).await;
        if answers.iter().any(|it| it.stands_with.map(ToRaft::raft) >= Some(lost)) {
            return Ok(false);
        }
        let Some(gap) = gap else { return Ok(true) };
        let applied = answers.iter().map(|it| it.applied_index).max().unwrap_or(0);
        let link = |it: LinkedEntry| Some((it.prev.map(ToRaft::raft), it.entry?.raft().ok()?));
        let links: Vec<_> =
            answers.into_iter().flat_map(|it| it.entries).filter_map(link).collect();
        if blocking(move || keeping.keep(&links)).await? {
            Mark::EntriesFetched.note();
            tracing::info!(upto = gap, "fetched lost entries from other members");
            continue;
        }
        let is_covered = applied >= gap.saturating_sub(1).max(log.range().end).max(1);
        if is_covered {
            let dir = config.data_dir.clone();
            blocking(move || meta::replace(&dir, WANTED, &format!("{applied}\n"))).await?;
        }
        return Ok(is_covered);
    }
}

/// What members have at the index `gap` and before it. One large entry can fill an answer.
async fn ask(peers: &Peers, sources: &[Source<'_>], gap: u64) -> Vec<PullEntriesResponse> {
    let mut answers = Vec::new();
    for Source { id, addr, .. } in sources {
        for last in [gap, gap.saturating_sub(1)] {
            let (request, rpc) = (PullEntriesRequest { last }, PeerClient::pull_entries);
            answers.extend(peers.call(*id, addr, ANSWER_TIMEOUT, request, rpc).await);
        }
    }
    answers
}

/// Before a start: copies a member's state, if [`regain`] has asked for that. If none gives it, the
/// node starts with its own.
pub async fn copy_wanted_state(config: &Config) -> Result<(), Error> {
    let (dir, opening) = (config.data_dir.clone(), config.clone());
    let path = dir.join(WANTED);
    let Ok(wanted) = fs::read_to_string(&path) else { return Ok(()) };
    let (meta, mut log, receiver) = blocking(move || super::open(&opening)).await?;
    let is_needed =
        |index: &u64| log.handle().lost().is_some() && *index >= log.handle().range().end;
    let Some(index_min) = wanted.trim().parse().ok().filter(is_needed) else { return Ok(()) };
    let peers = Peers::new(meta.node_id, meta.cluster_id, config.tls.clone());
    let members = Members::new(config, peers)?;
    let sources = Sources { members, receiver, index_min, has_state: true };
    let pulled = sources.pull(&|_| ()).await;
    let pulled = pulled.inspect_err(|why| tracing::warn!("the log is not repaired yet: {why}"));
    let Ok(received) = pulled else { return Ok(()) };
    fs::remove_file(&path).map_err(meta::io_error("remove", &path))?;
    let last = received.last_applied().expect("pull has checked it").raft();
    let prepared = super::log::prepare(&mut log, meta.node_id, last).await;
    prepared.map_err(|error| Error::Fault(error.to_string()))?;
    blocking(move || {
        super::mark(&dir, "the state was being replaced, to repair the log")?;
        received.replace_state()?;
        drop((log, meta));
        tracing::info!(index = last.index, "copied a state that has the log's lost entries");
        Ok(())
    })
    .await
}
