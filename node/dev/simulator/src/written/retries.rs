//! Clients and leaders retry after hours, after days and after a recovery. Nothing runs twice, and
//! nothing is charged twice.

use std::rc::Rc;
use std::time::Duration;

use balsa_client::{Call, Error, Kind, new_key};
use balsa_engine::command::Refusal;
use balsa_engine::marks::Mark;
use futures::future::join_all;
use tokio::time::sleep;

use crate::clients::{self, holds, is_refusal};
use crate::cluster::{CLIENT_PORT, RESERVE_BYTES};
use crate::effects::{Customer, Purchase};
use crate::faults::{self, OnNode};
use crate::module::{APPEND, Line, SINGLE, request};
use crate::report::fail;
use crate::scenario::Scenario;
use crate::world::{RECOVERY, World, true_time_ms};
use crate::{kernel, observer, scraps};

super::scenarios! {
    a_retry_gets_its_response_and_a_queued_command_runs_after_hours_and_days,
    no_retry_runs_again_after_its_day,
    a_full_room_gives_way_to_rows_and_keeps_the_window,
    a_full_disk_keeps_opaque_keys_for_their_day,
    no_retry_charges_twice_after_a_recovery,
    an_effect_is_sent_again_after_hours_but_not_after_a_day,
}

const HOUR: Duration = Duration::from_secs(3600);
const WINDOW: Duration = Duration::from_secs(2);
/// The day of keys, where a scenario runs through all of it.
const DAY: Duration = Duration::from_secs(8);
const BOOK: u64 = SINGLE[2];

fn opaque_key() -> String {
    format!("order-{}", rand::random::<u64>())
}

/// A new key of each kind, and whether it contains a time.
fn keys() -> [(String, bool); 4] {
    let mut uuid_v4 = new_key();
    uuid_v4.replace_range(14..15, "4");
    let quoted = format!("\"{}\"", new_key());
    [(opaque_key(), false), (uuid_v4, false), (new_key(), true), (quoted, true)]
}

/// A command that has succeeded.
struct Append {
    token: u64,
    call: Call,
    has_time: bool,
}

impl Append {
    /// The history fails if the command runs twice.
    async fn send(&self, world: &World) -> Result<(), Error> {
        let client = World::client_of(world.nodes_shuffled(), CLIENT_PORT, RECOVERY);
        let reply = client.call(&self.call).await?;
        let line = Line::of(&reply.message);
        holds(world.history.borrow_mut().reply(self.token, line, reply.index, true_time_ms()));
        Ok(())
    }

    /// What a retry gets once the cluster has evicted all that it may.
    fn refusal(&self) -> Refusal {
        if self.has_time { Refusal::KeyForgotten } else { Refusal::ResponseForgotten }
    }
}

/// A command with each kind of key. None is sent yet.
fn queue_with_each_key(world: &World) -> Vec<Append> {
    let queue = |(key, has_time)| {
        let token = world.history.borrow_mut().send(BOOK, true_time_ms());
        let (request, kind) = (request(BOOK, token, 0), Kind::Command { key });
        Append { token, call: Call { path: APPEND.into(), request, kind }, has_time }
    };
    keys().map(queue).into()
}

/// Demands that each command runs, or gets its first response.
async fn demand_responses(world: &World, appends: &[Append]) {
    for append in appends {
        append.send(world).await.unwrap_or_else(|error| fail(error));
    }
}

async fn append_with_each_key(world: &World) -> Vec<Append> {
    let appends = queue_with_each_key(world);
    demand_responses(world, &appends).await;
    appends
}

/// Waits until the cluster has neither the responses of `appends` nor their UUIDv7 keys.
async fn await_eviction(world: &World, appends: &[Append], time: Duration) {
    let are_evicted = async || {
        let is_evicted = async |append: &Append| {
            append.send(world).await.is_err_and(|error| is_refusal(&error, append.refusal()))
        };
        join_all(appends.iter().map(is_evicted)).await.into_iter().all(|is_evicted| is_evicted)
    };
    world.within(time, "the keys are evicted", are_evicted).await;
}

/// Demands that each retry is refused. One with an opaque key must learn of its success.
async fn demand_refusals(world: &World, appends: &[Append]) {
    for append in appends {
        let (refusal, result) = (append.refusal(), append.send(world).await);
        if !result.as_ref().is_err_and(|error| is_refusal(error, refusal)) {
            fail(format!("a late retry has got {result:?}, and not {refusal:?}"));
        }
        let has_succeeded = matches!(&result, Err(Error::Refused(it)) if it.has_succeeded);
        assert_eq!(has_succeeded, !append.has_time);
    }
}

async fn a_retry_gets_its_response_and_a_queued_command_runs_after_hours_and_days() -> Rc<World> {
    let world = World::serving(Scenario { key_window: WINDOW, ..Scenario::plain(3) }).await;
    let sent = append_with_each_key(&world).await;
    let queued = [(); 3].map(|()| queue_with_each_key(&world));
    sleep(2 * WINDOW).await;

    for (time, queued) in [Duration::ZERO, 5 * HOUR, 72 * HOUR].into_iter().zip(queued) {
        world.outage(time);
        join_all([0, 1, 2].map(|node| world.serves(node))).await;
        for appends in [&sent, &queued, &queued] {
            demand_responses(&world, appends).await;
        }
    }
    world
}

async fn no_retry_runs_again_after_its_day() -> Rc<World> {
    let scenario = Scenario { key_window: WINDOW, keys_kept: Some(DAY), ..Scenario::plain(3) };
    let world = World::serving(scenario).await;
    let appends = append_with_each_key(&world).await;
    sleep(DAY - WINDOW).await;
    demand_responses(&world, &appends).await;
    await_eviction(&world, &appends, RECOVERY).await;

    world.outage(72 * HOUR);
    join_all([0, 1, 2].map(|node| world.serves(node))).await;
    demand_refusals(&world, &appends).await;
    world
}

fn with_a_small_disk(nodes: usize, keys_kept: Option<Duration>) -> Scenario {
    let faults = vec![faults::Kind::FullDisk];
    Scenario { faults, key_window: WINDOW, keys_kept, ..Scenario::plain(nodes) }
}

fn fill_disk(world: &World, node: usize) {
    world.trouble(node, OnNode::Full(kernel::volume_bytes(node) + RESERVE_BYTES * 3 / 4));
}

async fn a_full_room_gives_way_to_rows_and_keeps_the_window() -> Rc<World> {
    let world = World::serving(with_a_small_disk(3, None)).await;
    let old = append_with_each_key(&world).await;
    let [_, follower, other] = world.roles();
    fill_disk(&world, follower);
    sleep(3 * WINDOW).await;
    demand_responses(&world, &old).await;
    fill_disk(&world, other);
    await_eviction(&world, &old, 3 * RECOVERY).await;

    let client = World::client_of(world.nodes_shuffled(), CLIENT_PORT, RECOVERY);
    let delete = scraps::command(1, 0, 0);
    let first = scraps::send(&world, &client, &delete).await.unwrap_or_else(|error| fail(error));
    sleep(WINDOW / 2).await;
    assert_eq!(scraps::send(&world, &client, &delete).await.ok(), Some(first));

    // More room moves no horizon back.
    world.heal();
    let has_room = async || clients::append(&world, &client, BOOK).await;
    world.within(RECOVERY, "the disk has room", has_room).await;
    demand_refusals(&world, &old).await;
    world
}

async fn a_full_disk_keeps_opaque_keys_for_their_day() -> Rc<World> {
    let day = 2 * WINDOW + 3 * RECOVERY;
    let world = World::serving(with_a_small_disk(1, Some(day))).await;
    append_with_each_key(&world).await;
    sleep(day).await;
    let protected = append_with_each_key(&world).await;

    // On a full disk, each new fingerprint evicts old ones. Only a delete can run there.
    fill_disk(&world, 0);
    let client = World::client_of([0], CLIENT_PORT, RECOVERY);
    let has_evicted = async || {
        let delete = Call { kind: Kind::Command { key: opaque_key() }, ..scraps::command(1, 0, 0) };
        let _ = scraps::send(&world, &client, &delete).await;
        observer::reached(0, Mark::FingerprintEvicted).is_some()
    };
    world.within(RECOVERY, "the oldest keys are evicted", has_evicted).await;
    await_eviction(&world, &protected, 2 * RECOVERY).await;
    world
}

async fn with_a_shop() -> (Rc<World>, Customer) {
    let world = World::serving(Scenario { has_effects: true, ..Scenario::plain(1) }).await;
    let customer = Customer::start(&world).await;
    (world, customer)
}

/// Returns once all are paid, with whether the key of each contains a time.
async fn buy_with_each_key(customer: &Customer) -> Vec<(Purchase, bool)> {
    let mut purchases = Vec::new();
    for (key, has_time) in keys() {
        purchases.push((customer.buy(key).await, has_time));
    }
    assert_eq!(customer.check().await, 0);
    purchases
}

async fn no_retry_charges_twice_after_a_recovery() -> Rc<World> {
    let (world, customer) = with_a_shop().await;
    let kept = buy_with_each_key(&customer).await;
    let snapshot = world.snapshot(0);
    let lost = buy_with_each_key(&customer).await;

    world.restore(&snapshot);
    world.give_up_writes_after(&[snapshot]);
    lost.iter().for_each(|(purchase, _)| customer.lose(purchase));
    world.outage(5 * HOUR);
    world.recover(0, 1).await;
    world.demand_new_indexes(0).await;

    for (purchase, _) in &kept {
        assert!(customer.send(purchase).await.expect("its response is kept").replayed);
    }
    assert_eq!(customer.check().await, 0);
    // An opaque key runs again, and gets another seat. The record fails unless its charge has the
    // same key as before.
    customer.buy(new_key()).await;
    for (purchase, has_time) in &lost {
        match customer.send(purchase).await {
            Ok(_) if *has_time => fail("a lost command with a UUIDv7 has run again"),
            Ok(reply) => assert!(!reply.replayed),
            Err(error) => assert!(*has_time && is_refusal(&error, Refusal::KeyLost), "{error}"),
        }
    }
    assert_eq!(customer.check().await, 0);
    for (purchase, has_time) in &lost {
        assert_eq!(customer.requests(purchase), usize::from(!*has_time));
    }

    // Newer keys work at once.
    buy_with_each_key(&customer).await;
    world
}

/// The target has no `key_lifetime_ms`, and forgets a key after 24 hours.
async fn an_effect_is_sent_again_after_hours_but_not_after_a_day() -> Rc<World> {
    let (world, customer) = with_a_shop().await;
    for (time, requests, listed) in [(22 * HOUR, 2, 0), (30 * HOUR, 1, 1)] {
        customer.set_silent(true);
        let purchase = customer.buy(new_key()).await;
        world.outage(time);
        customer.set_silent(false);

        assert_eq!(customer.check().await, listed);
        assert_eq!(customer.requests(&purchase), requests);
    }
    world
}
