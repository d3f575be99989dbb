//! The clients. They use `balsa-client`, with its retries, and tell the [history](crate::history)
//! what they see.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use balsa_client::{Call, Cause, Client, Error, Kind, Read, Stream};
use balsa_engine::command::Refusal;
use futures::{StreamExt, stream};
use rand::{random, random_bool, random_range};
use tokio::task::{JoinSet, spawn_local};
use tokio::time::{sleep, timeout};

use crate::cluster::CLIENT_PORT;
use crate::history::Checked;
use crate::kernel::{self, NODES_MAX};
use crate::module::{APPEND, APPEND_MANY, BOOKS, FOLLOW, LAST, Line, SINGLE, STREAMED, request};
use crate::report::{count, fail};
use crate::world::{World, true_time_ms};
use crate::{faults, observer, scraps, sequences};

const TIMEOUT: Duration = Duration::from_secs(8);
/// Far longer than a node without faults takes to send a change that it has applied.
pub(crate) const WAKE_UP: Duration = Duration::from_millis(700);

/// Starts all clients. They end when the set is dropped.
pub(crate) fn start(world: &Rc<World>) -> JoinSet<()> {
    let mut clients = JoinSet::new();
    for _ in 0..3 {
        clients.spawn_local(write(world.clone()));
    }
    for node in 0..NODES_MAX {
        clients.spawn_local(read(world.clone(), node));
    }
    for book in STREAMED {
        clients.spawn_local(write_streams(world.clone(), book));
    }
    for book in [STREAMED, STREAMED, [random_range(0..BOOKS), random_range(0..BOOKS)]].concat() {
        clients.spawn_local(watch(world.clone(), book));
    }
    clients.spawn_local(sequences::write(world.clone()));
    scraps::start(world, &mut clients);
    clients
}

pub(crate) fn holds(checked: Checked) {
    checked.unwrap_or_else(|why| fail(why));
}

pub(crate) async fn pause(usual: Duration) {
    sleep(usual.mul_f64(random_range(0.0..2.0))).await;
}

/// Whether an error of a command promises that it was not applied. `seen` is the highest index that
/// any client had seen when the call began.
pub(crate) fn was_not_applied(world: &World, error: &Error, seen: u64) -> bool {
    let is_explained = |reason: Option<&str>| match reason {
        Some("DISK_FULL" | "REPLY_TOO_LARGE") => world.scenario.has(faults::Kind::FullDisk),
        Some("KEY_INVALID") => world.history.borrow().may_lag,
        // A new cluster can have the shop before the books.
        Some("UNKNOWN_METHOD") => world.scenario.has_effects && seen == 0,
        _ => reason == Some("NO_MODULE"),
    };
    let is_lost = is_refusal(error, Refusal::KeyLost);
    // The log of a recovered cluster begins at the time in microseconds.
    let is_from_before_a_recovery = || observer::may_recover() && seen <= kernel::EPOCH;
    match error {
        Error::OutcomeUnknown { .. } => false,
        _ if is_lost && is_from_before_a_recovery() => false,
        _ if is_lost => fail("a key counts as lost, but no recovery has followed it"),
        Error::Refused(_) if is_forgotten(error) && world.scenario.forgets_keys() => false,
        Error::Unavailable { .. } | Error::Interrupted(_) => true,
        Error::Refused(refusal) if is_explained(refusal.reason.as_deref()) => true,
        _ => fail(format!("no fault explains this error: {error}")),
    }
}

/// Whether the key of a command has expired, so that the command may have been applied.
pub(crate) fn is_forgotten(error: &Error) -> bool {
    matches!(error, Error::Refused(it) if it.reason.as_deref() == Some("KEY_FORGOTTEN"))
}

/// Whether an error is this refusal. Several have the same reason, and differ only in their words.
pub(crate) fn is_refusal(error: &Error, refusal: Refusal) -> bool {
    matches!(error, Error::Refused(it) if it.message.contains(&refusal.to_string()))
}

/// A key that is a UUIDv7 or, if no retry can outlast it, opaque.
fn new_key(world: &World, token: u64) -> Kind {
    match random::<bool>() || world.scenario.forgets_keys() {
        true => Call::command("", "").kind,
        false => Kind::Command { key: format!("key-{token}") },
    }
}

fn padded(world: &World, book: u64, token: u64) -> bytes::Bytes {
    request(book, token, random_range(0..=world.scenario.padding_max))
}

/// Sends one command with a key, and retries it. Returns whether the cluster has applied it, or has
/// refused it because of a disk or a clock.
pub(crate) async fn append(world: &World, client: &Client, book: u64) -> bool {
    let token = world.history.borrow_mut().send(book, true_time_ms());
    let call = Call {
        path: APPEND.into(),
        request: padded(world, book, token),
        kind: new_key(world, token),
    };
    let seen = world.history.borrow().acknowledged();
    let mut result = client.call(&call).await;
    match &result {
        Err(error) if was_not_applied(world, error, seen) => {
            holds(world.history.borrow_mut().refuse(token))
        }
        // As if the reply had been lost.
        Ok(reply) if random_bool(0.1) => {
            let line = Line::of(&reply.message);
            holds(world.history.borrow_mut().reply(token, line, reply.index, true_time_ms()));
            result = client.call(&call).await;
        }
        _ => {}
    }
    let outcome = match &result {
        Ok(reply) => {
            let line = Line::of(&reply.message);
            holds(world.history.borrow_mut().reply(token, line, reply.index, true_time_ms()));
            if reply.replayed { "command replayed" } else { "command" }
        }
        Err(Error::Unavailable { cause: Cause::RateExceeded, .. }) => "command over the rate",
        Err(error) if was_not_applied(world, error, seen) => "command not applied",
        Err(_) => "command with unknown outcome",
    };
    count("calls", outcome);
    let is_full = |reason: &Option<String>| reason.as_deref() == Some("DISK_FULL");
    let may_lag = world.history.borrow().may_lag;
    result.err().is_none_or(|it| matches!(it, Error::Refused(it) if may_lag || is_full(&it.reason)))
}

async fn write(world: Rc<World>) {
    let client = World::client_of(world.nodes_shuffled(), CLIENT_PORT, TIMEOUT);
    let nodes = (0..NODES_MAX).map(|node| World::client_of([node], CLIENT_PORT, TIMEOUT / 4));
    let nodes: Vec<_> = nodes.collect();
    loop {
        pause(world.scenario.client_pause).await;
        let (book, node) = (SINGLE[random_range(0..SINGLE.len())], &nodes[world.any_node()]);
        match random_range(0..4) {
            0 => _ = append(&world, &client, book).await,
            // It stays at one node, so it must not hold up the next command.
            1 | 2 => {
                let (world, node) = (world.clone(), node.clone());
                spawn_local(async move { append(&world, &node, book).await });
            }
            // One attempt, without a key or with an opaque one. Its deadline can be after the key
            // has expired, so the node must not retry for that long.
            _ => {
                let token = world.history.borrow_mut().send(book, true_time_ms());
                let key = if random() { format!("once-{token}") } else { String::new() };
                let (world, node, kind) = (world.clone(), node.clone(), Kind::Command { key });
                spawn_local(async move {
                    attempt(&world, &node, APPEND, kind, book, token..token + 1, 0).await
                });
            }
        }
    }
}

fn no_key() -> Kind {
    Kind::Command { key: String::new() }
}

/// Sends commands on one call, with `padding` each. Returns whether all were answered.
pub(crate) async fn attempt(
    world: &World,
    client: &Client,
    path: &str,
    kind: Kind,
    book: u64,
    tokens: Range<u64>,
    padding: usize,
) -> bool {
    let (has_key, gap_ms) = (kind != no_key(), random_range(0..4_u64).pow(3));
    let requests = stream::iter(tokens.clone()).then(move |token| async move {
        if gap_ms > 0 && random() {
            sleep(Duration::from_millis(random_range(0..=gap_ms))).await;
        }
        request(book, token, padding)
    });
    let seen = world.history.borrow().acknowledged();
    let mut unanswered = tokens;
    let answered = async {
        let call = Call { path: path.into(), request: Default::default(), kind };
        let mut replies = client.stream(&call, requests).await?;
        while let Some(reply) = replies.next().await? {
            let token = unanswered.next().unwrap_or_else(|| fail("a stream has too many replies"));
            holds(world.history.borrow_mut().reply(token, Line::of(&reply), None, true_time_ms()));
            count("calls", if has_key { "command in a stream" } else { "command without a key" });
        }
        Ok::<_, Error>(())
    };
    match answered.await {
        Ok(()) if !unanswered.is_empty() => fail(format!("{unanswered:?} got no replies")),
        Ok(()) => return true,
        // Without a key, commands after a refused one may have been applied.
        Err(Error::Refused(_)) if unanswered.end - unanswered.start > 1 => {}
        Err(error) if was_not_applied(world, &error, seen) && !has_key => {
            unanswered.for_each(|token| holds(world.history.borrow_mut().refuse(token)));
        }
        Err(_) => {}
    }
    count("calls", "stream of commands broken");
    false
}

/// Writes bursts. In the silence between them, a change that a watcher has missed shows.
pub(crate) async fn write_streams(world: Rc<World>, book: u64) {
    loop {
        pause(Duration::from_secs(3)).await;
        let client = World::client_of(world.nodes_shuffled(), CLIENT_PORT, TIMEOUT / 2);
        let has_key: bool = random();
        // Only a key keeps commands from running after a refused one.
        let may_have_gaps = !has_key && world.scenario.has(faults::Kind::FullDisk);
        let (count, now_ms) = (random_range(2..12), true_time_ms());
        let tokens = world.history.borrow_mut().send_stream(book, now_ms, count, may_have_gaps);
        let kind = if has_key { new_key(&world, tokens.start) } else { no_key() };
        let padding = random_range(0..=world.scenario.padding_max);
        for _ in 0..if has_key && !may_have_gaps { 4 } else { 1 } {
            let (kind, tokens) = (kind.clone(), tokens.clone());
            if attempt(&world, &client, APPEND_MANY, kind, book, tokens, padding).await {
                break;
            }
        }
    }
}

/// Asks for the last line of a book, and returns it if there is an answer.
pub(crate) async fn last(world: &World, client: &Client, book: u64, read: Read) -> Option<Line> {
    let seen = world.history.borrow().acknowledged();
    let (after, name) = match read {
        Read::Linearizable => (seen, "query"),
        Read::Stale { min_index } => (min_index, "stale query"),
    };
    let reply = client.query(LAST, request(book, 0, 0), read).await;
    let reply = reply.inspect_err(|error| _ = was_not_applied(world, error, seen)).ok()?;
    let (index, line) = (reply.index.expect("a query has an index"), Line::of(&reply.message));
    holds(world.history.borrow_mut().read(book, after, index, line, true_time_ms()));
    count("calls", name);
    Some(line)
}

/// Reads at one node. Reads overlap, so a deposed leader has recent ones when its links return.
async fn read(world: Rc<World>, node: usize) {
    let client = World::client_of([node], CLIENT_PORT, TIMEOUT / 4);
    loop {
        pause(world.scenario.client_pause * 2).await;
        if world.cluster.borrow().is_running(node) {
            let min_index = world.history.borrow().acknowledged();
            let read =
                if random_bool(0.8) { Read::Linearizable } else { Read::Stale { min_index } };
            let (world, client) = (world.clone(), client.clone());
            spawn_local(async move { last(&world, &client, random_range(0..BOOKS), read).await });
        }
    }
}

/// Follows a book, and continues at any node when its stream ends.
async fn watch(world: Rc<World>, book: u64) {
    let seen = Rc::new(Cell::new(0));
    world.watchers.borrow_mut().push((book, seen.clone()));
    loop {
        pause(Duration::from_millis(300)).await;
        let (node, opened) = (world.any_node(), kernel::now());
        let client = World::client_of([node], CLIENT_PORT, TIMEOUT / 4);
        let read = if random() { Read::Linearizable } else { Read::Stale { min_index: 0 } };
        if let Ok(lines) = client.query_stream(FOLLOW, request(book, seen.get(), 0), read).await {
            count("calls", "live stream");
            let watcher = Watcher { world: &world, client, node, opened, book };
            watcher.follow(lines, &seen).await;
        }
    }
}

struct Watcher<'a> {
    world: &'a World,
    client: Client,
    node: usize,
    opened: Duration,
    book: u64,
}

impl Watcher<'_> {
    async fn follow(&self, mut lines: Stream, seen: &Cell<u64>) {
        let Self { world, node, book, .. } = *self;
        // Since when the node is known to have a line that it has not sent.
        let mut due = None;
        loop {
            match timeout(WAKE_UP, lines.next()).await {
                Ok(Ok(Some(line))) => {
                    let line = Line::of(&line);
                    seen.set(seen.get() + 1);
                    due = None;
                    if (line.book, line.number) != (book, seen.get()) {
                        fail(format!(
                            "a watcher got {line:?} for line {} of book {book}",
                            seen.get()
                        ));
                    }
                    holds(world.history.borrow_mut().see(line, true_time_ms()));
                    count("calls", "change sent to a watcher");
                }
                Ok(Ok(None)) => fail("a live stream has ended without an error"),
                Ok(Err(_)) => return,
                Err(_) if due.is_some_and(|due| world.was_able(node, self.opened, due)) => {
                    fail(format!(
                        "node {node} does not send line {} of book {book}",
                        seen.get() + 1
                    ));
                }
                Err(_) if world.history.borrow().length(book) > seen.get() => {
                    let last = last(world, &self.client, book, Read::Stale { min_index: 0 }).await;
                    due = last.filter(|last| last.number > seen.get()).map(|_| kernel::now());
                }
                Err(_) => {}
            }
        }
    }
}
