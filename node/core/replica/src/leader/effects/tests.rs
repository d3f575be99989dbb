//! A leader without followers, the module `courier`, and targets on loopback.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use balsa_engine::command::Outcome;
use balsa_engine::testing::{courier, install};
use balsa_protocol::command as pb;
use balsa_protocol::command::EffectState::{Held, Unknown, Waiting};
use balsa_protocol::command::command::Kind;
use futures::future::join_all;
use prost::Message;
use tokio::sync::watch;
use tonic::body::Body;

use super::*;
use crate::target::tests::serve;
use crate::tests::{Rig, until};
use crate::write::decode;

struct World {
    rig: Rig,
    effects: Arc<Effects>,
}

/// A target that answers with its `status`, and hangs while that is 0.
struct Mock {
    status: watch::Sender<u16>,
    keys: Mutex<Vec<String>>,
}

impl Mock {
    fn requests(&self) -> usize {
        self.keys.lock().len()
    }
}

impl World {
    async fn new(targets: &[pb::Target]) -> Self {
        let rig = Rig::leading().await;
        let (cluster, has_ended) = (rig.base.cluster.clone(), AtomicBool::new(false));
        let term = Arc::new(Term { number: cluster.term(), cluster, has_ended });
        let effects = Effects::new(&rig.base, &rig.health, &rig.writes, &term);
        tokio::spawn(effects.clone().send_effects());
        let world = Self { rig, effects };
        for kind in install("courier", &courier::wasm("courier", "0.1.0"), 0) {
            world.log(kind).await;
        }
        world.set(targets).await;
        world
    }

    async fn log(&self, kind: Kind) {
        let deadline = Instant::now() + Duration::from_secs(60);
        let reply = self.rig.writes.propose(None, kind, deadline).await.unwrap();
        self.rig.base.applied.wait_published(reply.index, deadline).await.unwrap();
        assert!(!matches!(decode(reply.outcome), Ok(Outcome::Refused(_) | Outcome::Status(_))));
    }

    async fn set(&self, targets: &[pb::Target]) {
        let mut targets = targets.to_vec();
        targets.sort_by(|a, b| a.name.cmp(&b.name));
        let policy = Some(pb::Policy { targets, ..pb::Policy::default() });
        self.rig.files.send_modify(|files| Arc::make_mut(files).desired.policy = policy.clone());
        self.log(Kind::SetPolicy(pb::SetPolicy { policy })).await;
    }

    async fn ask(&self, effect: courier::Effect) {
        let (method, request) = (courier::path("courier", "Send"), effect.encode_to_vec().into());
        self.log(Kind::Call(pb::Call { method, request, ..pb::Call::default() })).await;
    }

    async fn send(&self, target: &str, count: usize) {
        join_all((0..count).map(|_| self.ask(courier::effect(target, "store")))).await;
    }

    /// Serves a target, and puts its URL into the node's files.
    async fn serve(&self, target: &str, status: u16) -> Arc<Mock> {
        let mock = Arc::new(Mock { status: watch::Sender::new(status), keys: Mutex::default() });
        let own = Arc::clone(&mock);
        let (url, _) = serve(Default::default(), move |request| {
            own.keys.lock().push(request.headers()["idempotency-key"].to_str().unwrap().into());
            let mut status = own.status.subscribe();
            async move {
                let status = *status.wait_for(|status| *status != 0).await.unwrap();
                let response = http::Response::builder().header("retry-after", 3600);
                response.status(status).body(Body::empty()).unwrap()
            }
        })
        .await;
        let endpoint = Endpoint::new(url.parse().unwrap(), false, Default::default(), None);
        self.rig.files.send_modify(|files| {
            Arc::make_mut(files).targets.insert(target.into(), Ok(endpoint.into()));
        });
        mock
    }

    fn count(&self, target: &str, state: EffectState) -> u64 {
        self.rig.base.applied.view().outbox(target).queue(state).count
    }
}

fn impatient(name: &str, give_up_after_ms: u64) -> pb::Target {
    pb::Target { give_up_after_ms, max_in_flight: 4, ..courier::target(name) }
}

#[tokio::test]
async fn a_target_that_hangs_or_fails_delays_no_other_and_all_ends_with_the_term() {
    let hangs = pb::Target { timeout_ms: 600_000, ..impatient("hangs", 0) };
    let world = World::new(&[hangs, impatient("fails", 200), courier::target("works")]).await;
    world.send("fails", 60).await;
    let (hangs, fails, works) =
        tokio::join!(world.serve("hangs", 0), world.serve("fails", 500), world.serve("works", 200));
    tokio::join!(world.send("hangs", 10), world.send("works", 300));
    until(|| world.count("works", Waiting) == 0 && world.count("fails", Unknown) == 60).await;
    assert_eq!((works.requests(), hangs.requests(), world.count("hangs", Waiting)), (300, 4, 10));
    assert!(fails.requests() < 150, "{}", fails.requests());
    assert_eq!(world.effects.target("hangs").in_flight, 4);
    let rows = world.rig.base.applied.view().effects("fails", Unknown, 0, 300).unwrap();
    assert!(rows.iter().all(|row| row.reason == "given up after 200 ms: HTTP status 500"));
    world.effects.term.has_ended.store(true, Ordering::Relaxed);
    until(|| Arc::strong_count(&world.effects) == 1).await;
}

#[tokio::test]
async fn a_backlog_is_given_up_in_small_batches_without_an_attempt_for_each() {
    let world = World::new(&[impatient("t", 200)]).await;
    world.send("t", 400).await;
    let (mock, last) = (world.serve("t", 500).await, Mutex::new((0, 0)));
    until(|| {
        let view = world.rig.base.applied.view();
        let (index, count) = (view.index(), view.outbox("t").queue(Unknown).count);
        let before = std::mem::replace(&mut *last.lock(), (index, count));
        // Those whose own attempt has failed can join a batch.
        let max = (index - before.0) * backlog::BATCH_MAX as u64 + mock.requests() as u64;
        assert!(count - before.1 <= max, "from {before:?} to {index}, {count}");
        count == 400
    })
    .await;
    assert!(mock.requests() < 400, "{}", mock.requests());
}

#[tokio::test]
async fn nothing_is_sent_or_given_up_without_the_url_the_target_or_the_right() {
    let all = ["works", "no-url", "revoked", "removed"].map(|name| impatient(name, 0));
    let world = World::new(&all).await;
    join_all(all.iter().map(|target| world.send(&target.name, 1))).await;
    let revoked = pb::Target { modules: vec!["other".into()], ..all[2].clone() };
    world.set(&[all[0].clone(), all[1].clone(), revoked]).await;
    // Lanes share a thread, so after this none still has the earlier policy in hand.
    world.serve("works", 200).await;
    until(|| world.count("works", Waiting) == 0).await;
    let mocks = join_all(["revoked", "removed"].map(|name| world.serve(name, 200))).await;
    // This wakes all lanes.
    world.send("works", 1).await;
    until(|| world.count("works", Waiting) == 0).await;
    assert!(all[1..].iter().all(|target| world.count(&target.name, Waiting) == 1));
    assert_eq!(mocks[0].requests() + mocks[1].requests(), 0);
    assert!(world.effects.target("no-url").problem.unwrap().contains("no such [[target]]"));
    tokio::join!(world.set(&all), world.serve("no-url", 200));
    until(|| all.iter().all(|target| world.count(&target.name, Waiting) == 0)).await;
    assert!(all.iter().all(|target| world.count(&target.name, Unknown) == 0));
}

#[tokio::test]
async fn an_operator_or_a_new_endpoint_ends_the_back_off_and_the_key_stays() {
    let world = World::new(&[courier::target("t")]).await;
    let (old, ()) = tokio::join!(world.serve("t", 503), world.send("t", 1));
    let failed = || world.effects.attempts("t", 1).map(|attempts| attempts.failed);
    until(|| failed() == Some(1)).await;
    world.effects.hurry("t", Some(1));
    until(|| failed() == Some(2)).await;
    assert_eq!(world.effects.target("t").last_error.unwrap(), "HTTP status 503");
    let new = world.serve("t", 200).await;
    until(|| world.count("t", Waiting) == 0 && failed().is_none()).await;
    assert_eq!(*old.keys.lock(), vec![new.keys.lock().concat(); 2]);
}

#[tokio::test]
async fn an_answer_that_was_not_logged_or_is_held_is_not_asked_for_again() {
    let target = pb::Target { timeout_ms: 600_000, ..courier::target("t") };
    let world = World::new(std::slice::from_ref(&target)).await;
    let (mock, lifecycle) = (world.serve("t", 0).await, &world.rig.base.lifecycle);
    let tag = courier::effect("later", "").encode_to_vec().into();
    world.ask(courier::Effect { tag, ..courier::effect("t", "again") }).await;
    until(|| mock.requests() == 1).await;
    lifecycle.set_undecided(Some("no entry is taken".into()));
    mock.status.send_replace(200);
    until(|| world.effects.target("t").in_flight == 0).await;
    world.effects.hurry("t", None);
    world.log(Kind::Tick(pb::Tick {})).await;
    assert_eq!(world.count("t", Waiting), 1);
    lifecycle.set_undecided(None);
    until(|| world.count("t", Held) == 1).await;
    world.set(&[target, courier::target("later")]).await;
    until(|| world.count("later", Waiting) == 1).await;
    assert_eq!((world.count("t", Held), mock.requests()), (0, 1));
}

#[tokio::test]
async fn nothing_is_sent_until_at_most_once_of_the_leaders_file_is_in_force() {
    let mut all = ["t", "works"].map(courier::target);
    let world = World::new(&all).await;
    // The file changes while the node serves. At its start, the node would wait for all of it.
    until(|| world.rig.health.rules.expect_rules().is_ok()).await;
    all[0].at_most_once = true;
    let policy = Some(pb::Policy { targets: all.to_vec(), ..pb::Policy::default() });
    world.rig.files.send_modify(|files| Arc::make_mut(files).desired.policy = policy);
    let (mock, _) = tokio::join!(world.serve("t", 200), world.serve("works", 200));
    world.send("t", 1).await;
    world.send("works", 1).await;
    until(|| world.count("works", Waiting) == 0).await;
    assert!(world.effects.target("t").problem.unwrap().contains("not in force"));
    assert_eq!(mock.requests(), 0);
    world.set(&all).await;
    until(|| world.count("t", Waiting) == 0).await;
    assert_eq!(mock.requests(), 1);
}

#[tokio::test]
async fn a_busy_target_with_at_most_once_gets_nothing_for_the_time_that_it_asks_for() {
    let world = World::new(&[]).await;
    let once = pb::Target { at_most_once: true, retry_on: Vec::new(), ..courier::target("t") };
    world.set(&[pb::Target { max_in_flight: 1, ..once }]).await;
    let mock = world.serve("t", 0).await;
    for status in [429, 503] {
        mock.status.send_replace(status);
        world.send("t", 3).await;
        until(|| world.count("t", Waiting) < 3).await;
        let later = Instant::now() + Duration::from_secs(1800);
        assert!(world.effects.lanes.lock()["t"].schedule.lock().wake_at(later).is_some());
        assert_eq!(world.count("t", Waiting), 2, "{status}");
        mock.status.send_replace(200);
        world.effects.hurry("t", None);
        until(|| world.count("t", Waiting) == 0).await;
    }
    assert_eq!(mock.requests(), 6);
}
