//! Clients that number their commands, and send several at once to any nodes.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use balsa_client::{Call, Error, Kind, Reply};
use balsa_engine::state_machine::{Place, SequenceKey};
use futures::future::join_all;
use rand::{random, random_bool, random_range};

use crate::clients::{holds, pause};
use crate::cluster::CLIENT_PORT;
use crate::module::{APPEND, Line, SINGLE, request};
use crate::report::{count, fail};
use crate::world::{World, true_time_ms};

const TIMEOUT: Duration = Duration::from_secs(3);

/// Writes bursts in one sequence. The history checks that they apply once and in order.
pub(crate) async fn write(world: Rc<World>) {
    let id = random();
    let opened = loop {
        pause(Duration::from_secs(1)).await;
        // This is refused until all members know sequences.
        if let Ok(reply) = call(&world, SequenceKey { id, place: None }, Default::default()).await {
            break reply.index.expect("a command has an index");
        }
    };

    let (book, mut next) = (SINGLE[1], 0);
    loop {
        pause(Duration::from_secs(1)).await;
        let length = random_range(1..6);
        let tokens = world.history.borrow_mut().send_stream(book, true_time_ms(), length, false);
        let has_ended = vec![Cell::new(false); length as usize];
        let send = async |(at, token): (usize, u64)| {
            while !has_ended[at].get() {
                let open = has_ended.iter().position(|it| !it.get()).expect("this one is open");
                let place =
                    Place { opened, number: next + at as u64, first_open: next + open as u64 };
                let key = SequenceKey { id, place: Some(place) };
                has_ended[at].set(attempt(&world, key, book, token).await);
            }
        };
        join_all(tokens.enumerate().map(send)).await;
        next += length;
    }
}

/// Returns whether the client has heard of the outcome.
async fn attempt(world: &World, key: SequenceKey, book: u64, token: u64) -> bool {
    pause(Duration::from_millis(20)).await;
    match call(world, key, request(book, token, 0)).await {
        Ok(reply) => {
            let line = Line::of(&reply.message);
            holds(world.history.borrow_mut().reply(token, line, reply.index, true_time_ms()));
            count("calls", "command in a sequence");
            if random_bool(0.9) {
                return true;
            }
            // The reply is lost, and the client stays away, in some runs for longer than keys last.
            pause(Duration::from_secs(2)).await;
        }
        // On a full disk, a reply may not be kept.
        Err(Error::Refused(refusal)) if refusal.reason.as_deref() == Some("KEY_FORGOTTEN") => {
            if !world.scenario.has(crate::faults::Kind::FullDisk) {
                fail(format!("the reply to {key} is forgotten"));
            }
            return true;
        }
        Err(Error::Refused(refusal)) if refusal.reason.as_deref() == Some("KEY_REUSED") => {
            fail(format!("{key} was taken for another command"));
        }
        Err(_) => pause(Duration::from_millis(300)).await,
    }
    false
}

async fn call(world: &World, key: SequenceKey, request: bytes::Bytes) -> Result<Reply, Error> {
    let client = World::client_of([world.any_node()], CLIENT_PORT, TIMEOUT);
    let kind = Kind::Command { key: key.to_string() };
    client.call(&Call { path: APPEND.into(), request, kind }).await
}
