//! Clients and leaders retry after hours, after days and after a recovery. Nothing runs twice, and
//! nothing is charged twice.

use std::rc::Rc;
use std::time::Duration;

use balsa_client::{Call, Error, Kind, new_key};
use balsa_engine::command::Refusal;
use balsa_engine::marks::Mark;
use futures::future::join_all;
use tokio::time::sleep;

use crate::clients::{holds, is_forgotten, is_refusal};
use crate::cluster::{CLIENT_PORT, RESERVE_BYTES};
use crate::effects::{Customer, Purchase};
use crate::faults::{self, OnNode};
use crate::module::{APPEND, Line, SINGLE, request};
use crate::report::fail;
use crate::scenario::Scenario;
use crate::world::{RECOVERY, World, true_time_ms};
use crate::{kernel, observer, scraps};

super::scenarios! {
    no_retry_runs_again_after_hours_or_days,
    a_full_disk_keeps_opaque_keys_for_their_minimum,
    no_retry_charges_twice_after_a_recovery,
    an_effect_is_sent_again_after_hours_but_not_after_a_day,
}

const HOUR: Duration = Duration::from_secs(3600);
const WINDOW: Duration = Duration::from_secs(2);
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
}

async fn append_with_each_key(world: &World) -> Vec<Append> {
    let mut appends = Vec::new();
    for (key, has_time) in keys() {
        let token = world.history.borrow_mut().send(BOOK, true_time_ms());
        let (request, kind) = (request(BOOK, token, 0), Kind::Command { key });
        let append = Append { token, call: Call { path: APPEND.into(), request, kind }, has_time };
        append.send(world).await.unwrap_or_else(|error| fail(error));
        appends.push(append);
    }
    appends
}

/// The same, but returns only after their window.
async fn expired_appends(world: &World) -> Vec<Append> {
    let appends = append_with_each_key(world).await;
    let last = appends.last().expect("there are keys");
    let has_expired = async || last.send(world).await.is_err_and(|error| is_forgotten(&error));
    world.within(RECOVERY, "the window has passed", has_expired).await;
    appends
}

/// Demands that each retry is refused. One with an opaque key must learn of its success.
async fn demand_refusals(world: &World, appends: &[Append]) {
    for append in appends {
        let refusal =
            if append.has_time { Refusal::KeyForgotten } else { Refusal::ResponseForgotten };
        let result = append.send(world).await;
        if !result.as_ref().is_err_and(|error| is_refusal(error, refusal)) {
            fail(format!("a late retry has got {result:?}, and not {refusal:?}"));
        }
        let has_succeeded = matches!(&result, Err(Error::Refused(it)) if it.has_succeeded);
        assert_eq!(has_succeeded, !append.has_time);
    }
}

async fn no_retry_runs_again_after_hours_or_days() -> Rc<World> {
    let world = World::serving(Scenario { key_window: WINDOW, ..Scenario::plain(3) }).await;
    let expired = expired_appends(&world).await;
    let recent = append_with_each_key(&world).await;

    for time in [5 * HOUR, 72 * HOUR] {
        world.outage(time);
        join_all([0, 1, 2].map(|node| world.serves(node))).await;
        demand_refusals(&world, &expired).await;

        // An outage prolongs the window, so these can still get their first responses.
        for append in &recent {
            let error = append.send(&world).await.err().filter(|error| !is_forgotten(error));
            assert!(error.is_none(), "{error:?}");
        }
    }
    world
}

async fn a_full_disk_keeps_opaque_keys_for_their_minimum() -> Rc<World> {
    let minimum = 2 * WINDOW + RECOVERY;
    let world = World::serving(Scenario {
        faults: vec![faults::Kind::FullDisk],
        key_window: WINDOW,
        opaque_keys_min: Some(minimum),
        ..Scenario::plain(1)
    })
    .await;
    append_with_each_key(&world).await;
    sleep(minimum).await;
    let protected = expired_appends(&world).await;

    // On a full disk, each new fingerprint evicts old ones. Only a delete can run there.
    world.trouble(0, OnNode::Full(kernel::volume_bytes(0) + RESERVE_BYTES * 3 / 4));
    let client = World::client_of([0], CLIENT_PORT, RECOVERY);
    let has_evicted = async || {
        let delete = Call { kind: Kind::Command { key: opaque_key() }, ..scraps::command(1, 0, 0) };
        let _ = scraps::send(&world, &client, &delete).await;
        observer::reached(0, Mark::FingerprintEvicted).is_some()
    };
    world.within(RECOVERY, "the oldest keys are evicted", has_evicted).await;
    demand_refusals(&world, &protected).await;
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
    // An opaque key runs again. The record fails unless its charge has the same key as before.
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
