//! The check of `balsa check` and `up --check`: do all nodes hold the same state, and is it what was written?
//!
//! It writes values under a prefix of its own, reads them back through every node, and compares the
//! nodes' rolling digests at one log index, which cover all entries, writes and replies until then.
//! With `--deep` it compares a hash of everything that is stored. Without a module that serves
//! `kvstore.v1` nothing is written.
//!
//! Nodes may stop and come back meanwhile: every step is retried until `--timeout`, which is for
//! the whole check. Without that flag, the hashes get more time than the steps before them.

use std::collections::BTreeMap;
use std::time::Duration;

use balsa_client::{Client, Code, Endpoint, Read, hash_states};
use balsa_protocol::admin::{IndexDigest, StatusResponse};
use balsa_protocol::ids::{hex, short};
use bytes::Bytes;
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::error::{Error, Exit};
use super::output::{BAD, Terminal};
use super::progress::Progress;
use super::session::{SLOW_TIMEOUT, Session, TIMEOUT};
use super::store::{read, remove_all, write};

/// Between two requests to nodes that are not yet at one index.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// For deleting the values, however the check ended.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(3);

/// Calls in flight to a node. One at a time would take too long with a slow disk or link.
const AT_ONCE: usize = VALUES as usize;

pub(crate) const VALUES: u32 = 20;
const VALUE_BYTES: u32 = 64;
pub(crate) const PREFIX: &str = "balsa-check/";

#[derive(Debug)]
pub(crate) struct Options {
    pub(crate) values: u32,
    /// Bytes of each value, if they were asked for.
    pub(crate) size: Option<u32>,
    pub(crate) prefix: String,
    pub(crate) deep: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self { values: VALUES, size: None, prefix: PREFIX.into(), deep: false }
    }
}

/// What a check has found.
#[derive(Default)]
struct Report {
    values: usize,
    nodes: Vec<String>,
    /// The nodes were compared from this log index on.
    index: u64,
    /// Each of these two is set if it is the same on all nodes.
    digest: Option<Bytes>,
    state_hash: Option<Bytes>,
    differences: Vec<String>,
    /// Nodes that have not read all of their logs in time.
    unverified_logs: Vec<String>,
}

/// The hash that all nodes have, with a line about it; or a line about their difference.
type Compared = Result<(Bytes, String), String>;

impl Report {
    /// Records a difference, or returns the common hash.
    fn add(&mut self, compared: Compared, terminal: &mut Terminal) -> Result<Option<Bytes>, Error> {
        match compared {
            Ok((hash, text)) => say(terminal, || text).map(|()| Some(hash)),
            Err(difference) => {
                self.differences.push(difference);
                Ok(None)
            }
        }
    }

    fn to_json(&self) -> Value {
        let Self { values, nodes, index, digest, state_hash, differences, unverified_logs } = self;
        let mut json = json!({
            "ok": differences.is_empty(), "differences": differences, "values": values,
            "nodes": nodes, "index": index,
        });
        for (name, hash) in [("digest", digest), ("state_hash", state_hash)] {
            if let Some(hash) = hash {
                json[name] = hex(hash).into();
            }
        }
        if !unverified_logs.is_empty() {
            json["unverified_logs"] = json!(unverified_logs);
        }
        json
    }
}

struct Node {
    name: String,
    client: Client,
}

pub(crate) async fn run(options: &Options, session: &mut Session<'_>) -> Result<Exit, Error> {
    let client = session.client()?;
    let prefix = format!("{}{}/", options.prefix, uuid::Uuid::now_v7());
    let found = check(options, &prefix, &client, session).await;
    let cleanup = client.until(Instant::now() + CLEANUP_TIMEOUT);
    if let Err(error) = remove_all(&cleanup, prefix.clone().into()).await
        && !is_unknown_method(&error)
        && found.is_ok()
    {
        session.terminal.note(&format!("cannot delete the keys under {prefix}: {error}"));
    }
    let (report, terminal) = (found?, &mut *session.terminal);
    let differences = &report.differences;
    let ok = differences.is_empty();
    if terminal.is_json() {
        terminal.line(report.to_json().to_string())?;
    } else {
        differences.iter().try_for_each(|one| terminal.styled(BAD, format!("different: {one}")))?;
        terminal.verdict(ok)?;
    }
    Ok(if ok { Exit::Ok } else { Exit::No })
}

async fn check(
    options: &Options,
    prefix: &str,
    client: &Client,
    session: &mut Session<'_>,
) -> Result<Report, Error> {
    let start = Instant::now();
    let deadline = start + session.global.timeout.unwrap_or(TIMEOUT);
    let client = &client.until(deadline);
    let terminal = &mut *session.terminal;
    let keys: Vec<_> = (0..options.values).map(|at| format!("{prefix}{at:06}")).collect();
    let size = options.size.unwrap_or(VALUE_BYTES) as usize;
    let written = write_all(&keys, size, client).await?;
    let (status, nodes) = nodes(client).await?;
    let committed = status.nodes.iter().map(|node| node.committed_index).max();
    let since = written.or(committed).unwrap_or_default();
    let names = nodes.iter().map(|node| node.name.clone()).collect();
    let mut report = Report { nodes: names, index: since, ..Report::default() };
    if written.is_some() {
        report.values = keys.len();
        let of = options.size.map(|size| format!(" of {size} bytes")).unwrap_or_default();
        say(terminal, || format!("wrote {} values{of}, the last at index {since}", keys.len()))?;
        let found = try_join_all(nodes.iter().map(|node| read_back(&keys, size, node))).await?;
        report.differences.extend(found.into_iter().flatten());
        say(terminal, || format!("read them back through {}", report.nodes.join(", ")))?;
    } else {
        say(terminal, || {
            format!(
                "no module serves kvstore.v1.KvStore: comparing the nodes from index {since} on"
            )
        })?;
    }
    let digests = compare_digests(client, nodes.len(), since, deadline).await;
    report.digest = report.add(digests, terminal)?;
    if options.deep {
        let states = compare_states(&nodes, since, start, &mut report, session).await?;
        report.state_hash = report.add(states, session.terminal)?;
    }
    Ok(report)
}

/// Reports progress as text.
fn say(terminal: &mut Terminal, text: impl FnOnce() -> String) -> Result<(), Error> {
    if terminal.is_json() { Ok(()) } else { terminal.line(text()).and_then(|()| terminal.flush()) }
}

/// The value under a key: `size` digits that only this check writes.
fn value(key: &str, size: usize) -> Bytes {
    let mut hash = vec![0; size.div_ceil(2)];
    blake3::Hasher::new().update(key.as_bytes()).finalize_xof().fill(&mut hash);
    Bytes::from(hex(&hash)).slice(..size)
}

/// The log index of the last value; `None` if there is no key/value store.
async fn write_all(keys: &[String], size: usize, client: &Client) -> Result<Option<u64>, Error> {
    let write = |key: &String| write(client, key.clone().into(), value(key, size));
    let (mut writes, mut index) = (stream::iter(keys).map(write).buffered(AT_ONCE), 0);
    while let Some(written) = writes.next().await {
        match written {
            Err(error) if is_unknown_method(&error) => return Ok(None),
            written => index = index.max(written?),
        }
    }
    Ok(Some(index))
}

fn is_unknown_method(error: &Error) -> bool {
    let Error::Client(balsa_client::Error::Refused(refusal)) = error else { return false };
    refusal.code == Code::Unimplemented
}

/// All nodes, once the client addresses of all are known.
async fn nodes(client: &Client) -> Result<(StatusResponse, Vec<Node>), Error> {
    loop {
        let status = client.status().await?;
        let nodes = status.nodes.iter().map(|node| {
            let at = node.client_addr.parse::<Endpoint>().ok()?;
            Some(Node { name: node.name.clone(), client: client.pinned(at) })
        });
        match nodes.collect::<Option<Vec<_>>>() {
            Some(nodes) if !nodes.is_empty() => return Ok((status, nodes)),
            _ => sleep(POLL_INTERVAL).await,
        }
    }
}

async fn read_back(keys: &[String], size: usize, node: &Node) -> Result<Vec<String>, Error> {
    let read = |key: &String| read(&node.client, key.clone().into(), Read::Linearizable);
    let (mut reads, mut differences) = (stream::iter(keys).map(read).buffered(AT_ONCE), Vec::new());
    for key in keys {
        let found = reads.try_next().await?.and_then(|response| response.kv);
        let what = match found {
            Some(kv) if kv.value == value(key, size) => continue,
            Some(_) => "has another value",
            None => "does not have it",
        };
        differences.push(format!("{key} was written, but {} {what}", node.name));
    }
    Ok(differences)
}

/// Compares the digests of `count` nodes at the newest index, from `since` on, that they have in
/// common. Nodes report recent digests beside the newest, and all reported ones are kept.
async fn compare_digests(client: &Client, count: usize, since: u64, deadline: Instant) -> Compared {
    let mut known: BTreeMap<u64, BTreeMap<String, Bytes>> = BTreeMap::new();
    while let Ok(status) = client.status().await {
        for node in status.nodes {
            let newest = IndexDigest { index: node.digest_index, digest: node.digest };
            let told = node.recent.into_iter().chain([newest]);
            for IndexDigest { index, digest } in told.filter(|told| !told.digest.is_empty()) {
                known.entry(index).or_default().insert(node.name.clone(), digest);
            }
        }
        for (index, nodes) in &known {
            let first = nodes.values().next();
            if nodes.values().any(|digest| Some(digest) != first) {
                let each = nodes.iter().map(|(name, digest)| format!("{name} has {}", hex(digest)));
                let each = each.collect::<Vec<_>>().join(", ");
                return Err(format!("digests at index {index}: {each}"));
            }
        }
        let common = known.range(since..).rev().find(|(_, nodes)| nodes.len() == count);
        if let Some((index, digest)) =
            common.and_then(|(index, of)| Some((index, of.values().next()?)))
        {
            let text = format!("digest at index {index} is {} on every node", short(digest));
            return Ok((digest.clone(), text));
        }
        if Instant::now() + POLL_INTERVAL >= deadline {
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(format!("the nodes reported no digests at a common index from {since} on"))
}

/// Compares hashes of all that is stored, taken by all nodes after the same entry. Adds damaged
/// logs to the report.
async fn compare_states(
    nodes: &[Node],
    since: u64,
    start: Instant,
    report: &mut Report,
    session: &mut Session<'_>,
) -> Result<Compared, Error> {
    let deadline = start + session.global.timeout.unwrap_or(SLOW_TIMEOUT);
    let patient = session.client_within(SLOW_TIMEOUT)?;
    let endpoints = nodes.iter().flat_map(|node| node.client.endpoints());
    let clients: Vec<_> = endpoints.map(|at| patient.pinned(at.clone())).collect();
    let terminal = &mut *session.terminal;
    let progress = Progress::waiting("hashing the state of each node");
    let hashes = hash_states(&clients, since, deadline).await;
    drop(progress);
    let is_unfinished = match &hashes {
        Ok(hashes) => hashes.iter().any(|state| state.hash.is_empty()),
        Err(error) => matches!(error, balsa_client::Error::Unavailable { .. }),
    };
    if is_unfinished {
        terminal.note("not all nodes have sent a hash; a large state needs a longer --timeout");
    }
    let hashes = hashes?;
    for (Node { name, .. }, _) in nodes.iter().zip(&hashes).filter(|(_, it)| it.log_unfinished) {
        report.unverified_logs.push(name.clone());
        terminal.note(&format!("{name} has not verified all of its log; raise --timeout"));
    }
    for (node, found) in nodes.iter().zip(&hashes).filter(|(_, it)| !it.log_damage.is_empty()) {
        let (name, damage) = (&node.name, &found.log_damage);
        report.differences.push(format!("the log of {name}, which it now repairs: {damage}"));
    }
    if is_unfinished {
        let indexes: Vec<_> = hashes.iter().map(|state| state.index).collect();
        return Ok(Err(format!("states were never hashed at one index (last {indexes:?})")));
    }
    let Some(first) = hashes.first() else { return Ok(Err("there is no node".into())) };
    let index = first.index;
    if hashes.iter().all(|other| other.hash == first.hash) {
        let (hash, keys, bytes) = (short(&first.hash), first.keys, first.bytes);
        let text = format!(
            "state at index {index} has hash {hash} on every node ({keys} keys, {bytes} bytes)"
        );
        return Ok(Ok((first.hash.clone(), text)));
    }
    let each =
        nodes.iter().zip(&hashes).map(|(node, of)| format!("{} has {}", node.name, hex(&of.hash)));
    Ok(Err(format!(
        "hashes of the state at index {index}: {}",
        each.collect::<Vec<_>>().join(", ")
    )))
}
