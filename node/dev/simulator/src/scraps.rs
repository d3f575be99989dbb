//! Clients of rows that come and go. They cause compactions, ask for large replies, and retry
//! commands just when their keys expire.

use std::rc::Rc;
use std::time::Duration;

use balsa_client::{Call, Client, Error, Kind};
use futures::future::join_all;
use prost::Message;
use rand::{random, random_range};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::clients::{is_forgotten, pause, was_not_applied};
use crate::cluster::CLIENT_PORT;
use crate::faults;
use crate::module::{SCRAP, Scrap, request};
use crate::report::{count, fail};
use crate::world::World;

const TIMEOUT: Duration = Duration::from_secs(4);
/// Rows of a round. Together they outweigh the books of most seeds.
const ROWS: u64 = 8;
const ROW_BYTES: usize = 30_000;
/// How far from the end of the window a retry is sent.
const EDGE: Duration = Duration::from_millis(700);

pub(crate) fn start(world: &Rc<World>, clients: &mut JoinSet<()>) {
    if world.scenario.has_scraps {
        clients.spawn_local(fill_and_delete(world.clone()));
    }
    if world.scenario.forgets_keys() {
        (0..3).for_each(|_| _ = clients.spawn_local(retry_at_the_edge(world.clone())));
    }
}

/// A command that gives a row so many bytes, or deletes it with 0.
pub(crate) fn command(row: u64, bytes: usize, reply_bytes: u64) -> Call {
    Call::command(SCRAP, request(row, reply_bytes, bytes))
}

/// Sends such a command, and fails the run on an error that no fault explains.
pub(crate) async fn send(world: &World, client: &Client, call: &Call) -> Result<Scrap, Error> {
    let seen = world.history.borrow().acknowledged();
    let reply = client.call(call).await;
    let reply = reply.inspect_err(|error| _ = was_not_applied(world, error, seen))?;
    Ok(Scrap::decode(reply.message).expect("the module sends a scrap"))
}

async fn fill_and_delete(world: Rc<World>) {
    let client = World::client_of(world.nodes_shuffled(), CLIENT_PORT, TIMEOUT);
    // After an unknown outcome, nothing is known about the row any more.
    let live = async |row: u64| {
        for (bytes, had_row) in [(ROW_BYTES, false), (0, true), (0, false)] {
            let call = command(row, bytes, random_range(0..=world.scenario.reply_max));
            let Ok(reply) = send(&world, &client, &call).await else { return };
            if reply.had_row != had_row {
                fail(format!("row {row} exists at {}: {}", reply.index, reply.had_row));
            }
            count("calls", if had_row { "row deleted" } else { "row found absent" });
            pause(Duration::from_secs(2)).await;
            if random_range(0..4) == 0
                && let Ok(again) = send(&world, &client, &call).await
                && (had_row || bytes > 0)
            {
                if again != reply {
                    fail(format!(
                        "a command was applied twice: {} and {}",
                        reply.index, again.index
                    ));
                }
                count("calls", "large reply replayed");
            }
        }
    };
    for round in 1.. {
        join_all((round * ROWS..(round + 1) * ROWS).map(live)).await;
        pause(Duration::from_secs(1)).await;
    }
}

async fn retry_at_the_edge(world: Rc<World>) {
    let client = World::client_of(world.nodes_shuffled(), CLIENT_PORT, TIMEOUT);
    let window = world.scenario.key_window;
    loop {
        pause(EDGE).await;
        let (made, is_opaque, mut call) = (Instant::now(), random(), command(0, 1, 0));
        if is_opaque {
            call.kind = Kind::Command { key: format!("edge-{}", random::<u64>()) };
        }
        // On a full disk, a cluster keeps opaque keys only for the window.
        let may_expire = is_opaque && world.scenario.has(faults::Kind::FullDisk);
        let Ok(first) = send(&world, &client, &call).await else { continue };
        sleep_until(made + window - EDGE).await;
        pause(EDGE).await;
        match send(&world, &client, &call).await {
            Ok(again) if again == first => count("calls", "retry at the edge replayed"),
            Ok(again)
                if may_expire && again.time_ms >= first.time_ms + window.as_millis() as u64 =>
            {
                count("calls", "retry of an expired opaque key");
            }
            Ok(again) => fail(format!("a command was applied twice: {first:?} and {again:?}")),
            Err(error) if is_forgotten(&error) => {
                let has_time = [faults::Kind::WrongClock, faults::Kind::Delay];
                let has_time = !has_time.into_iter().any(|kind| world.scenario.has(kind));
                if has_time && made.elapsed() < window - EDGE / 2 {
                    fail(format!("a key is forgotten after {:?}", made.elapsed()));
                }
                count("calls", "retry of an expired key refused");
            }
            Err(_) => {}
        }
    }
}
