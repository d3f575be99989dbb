//! The leader tries new versions on the cluster's calls, and is disturbed meanwhile.

use std::rc::Rc;
use std::time::Duration;

use balsa_protocol::admin::{ModulePushRequest, ModuleRetryRequest, Rollback, StageKind};
use balsa_protocol::command::activation::Outcome;
use balsa_protocol::command::{Activation, TrialVerdict};
use balsa_protocol::ids::ModuleHash;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::cluster::{CLIENT_PORT, PEER_PORT};
use crate::module::{APPEND, LAST, READ, SINGLE, wasm};
use crate::observer;
use crate::scenario::Scenario;
use crate::world::{RECOVERY, World, read_book};

super::scenarios! {
    a_version_that_traps_is_rejected_by_the_next_leader,
    a_trial_of_a_leader_that_is_cut_off_decides_nothing,
    a_rejection_outlasts_a_push_in_a_quiet_moment,
    a_rollback_waits_for_no_trial,
    rare_queries_at_a_follower_are_tried,
}

const SECOND: Duration = Duration::from_secs(1);
/// The verdict on a correct version here, because the load calls only some of its methods.
const PARTLY_CHECKED: TrialVerdict = TrialVerdict::Inconclusive;

/// Changes the files of all nodes. Even versions get a trial.
fn deliver(world: &World, version: u64, is_faulty: bool) {
    let mut cluster = world.cluster.borrow_mut();
    cluster.desired.version = version;
    cluster.desired.is_faulty = is_faulty;
    (0..cluster.desired.replicas).for_each(|node| cluster.write_files(node));
}

async fn begins_a_trial(world: &World, leader: usize) {
    let client = World::client_of([leader], CLIENT_PORT, RECOVERY);
    let is_in_trial = async || {
        let changes = client.status().await.unwrap_or_default().changes;
        changes.iter().any(|change| change.stage_kind() == StageKind::Trial)
    };
    world.within(RECOVERY, "the leader tries the version", is_in_trial).await;
}

/// The rows of the history about a version.
async fn decisions(node: usize, version: u64) -> Vec<Activation> {
    let client = World::client_of([node], CLIENT_PORT, RECOVERY);
    let mut history = client.module_history("books").await.unwrap_or_default();
    history.retain(|row| row.version == version.to_string());
    history
}

/// Demands that a version is decided once, after a trial of calls with this verdict.
async fn is_decided(world: &World, node: usize, version: u64, verdict: TrialVerdict) {
    let has_rows = async || !decisions(node, version).await.is_empty();
    world.within(3 * RECOVERY, &format!("version {version} is decided"), has_rows).await;

    let rows = decisions(node, version).await;
    let [Activation { trial: Some(trial), outcome, .. }] = &rows[..] else { panic!("{rows:?}") };
    assert_eq!(trial.verdict(), verdict, "{trial:?}");
    let is_active = matches!(outcome, Some(Outcome::Activated(_)));
    assert_eq!(is_active, verdict != TrialVerdict::Rejected, "{rows:?}");
    // Each line names its version.
    assert!(trial.methods.iter().any(|method| method.different > 0), "{trial:?}");
}

/// Returns the row of the activation, and how long the push has taken.
async fn push(node: usize, request: ModulePushRequest) -> (Activation, Duration) {
    let client = World::client_of([node], PEER_PORT, 3 * RECOVERY);
    let begun = Instant::now();
    let row = client.module_push(&request, &|_| ()).await.expect("the push is decided");
    assert!(matches!(row.outcome, Some(Outcome::Activated(_))), "{row:?}");
    (row, begun.elapsed())
}

fn of_version(version: u64) -> ModulePushRequest {
    ModulePushRequest { wasm: wasm(version, false).into(), ..ModulePushRequest::default() }
}

/// A client that got a trap would end the run.
async fn a_version_that_traps_is_rejected_by_the_next_leader() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    let [first, follower, other] = world.roles();
    let _load = world.keep_writing(follower, 4);

    deliver(&world, 2, true);
    begins_a_trial(&world, first).await;
    world.crash(first);
    let second = world.replaces(first).await;
    begins_a_trial(&world, second).await;
    is_decided(&world, other, 2, TrialVerdict::Rejected).await;

    // A node that has lost its memory gets the details from the one that ran the trial.
    world.heal();
    world.serves(first).await;
    let report = World::client_of([first], PEER_PORT, RECOVERY).module_trial("books").await;
    let details = report.expect("any node answers").details;
    let method = &details[0].finding.as_ref().expect("a detail has its finding").method;
    assert!(APPEND.ends_with(method), "{details:?}");

    // A third leader does not try the rejected version again.
    world.crash(second);
    world.replaces(second).await;
    world.heal();
    world.serves(second).await;
    deliver(&world, 4, false);
    is_decided(&world, other, 4, PARTLY_CHECKED).await;
    assert_eq!(decisions(other, 2).await.len(), 1);
    world
}

/// The old leader goes on with its trial for a moment, and comes back later.
async fn a_trial_of_a_leader_that_is_cut_off_decides_nothing() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    let [first, follower, other] = world.roles();
    let _load = world.keep_writing(follower, 4);

    deliver(&world, 2, true);
    begins_a_trial(&world, first).await;
    world.cut(&[first], &[follower, other]);
    world.replaces(first).await;
    world.heal();
    is_decided(&world, observer::leader(), 2, TrialVerdict::Rejected).await;

    deliver(&world, 4, false);
    is_decided(&world, first, 4, PARTLY_CHECKED).await;
    world
}

/// Only an operator's retry has the rejected file decided again, and that finds the trap again.
async fn a_rejection_outlasts_a_push_in_a_quiet_moment() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    let [leader, follower, _] = world.roles();
    let load = world.keep_writing(follower, 4);
    deliver(&world, 2, true);
    is_decided(&world, leader, 2, TrialVerdict::Rejected).await;
    drop(load);

    sleep(2 * SECOND).await;
    let (_, time) = push(follower, of_version(3)).await;
    assert!(time < SECOND / 2, "a trial without calls has taken {time:?}");
    sleep(3 * SECOND).await;
    assert_eq!(decisions(leader, 2).await.len(), 1);

    let retry = ModuleRetryRequest { name: "books".into(), without: Vec::new() };
    let operator = World::client_of([leader], PEER_PORT, RECOVERY);
    operator.module_retry(&retry).await.expect("the leader takes it");
    let is_decided_again = async || decisions(leader, 2).await.len() == 2;
    world.within(RECOVERY, "the files are decided again", is_decided_again).await;
    let again = decisions(leader, 2).await.remove(1).trial.expect("it was reviewed");
    assert_eq!(again.verdict(), TrialVerdict::Rejected);

    deliver(&world, 4, false);
    world
}

async fn a_rollback_waits_for_no_trial() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    let [leader, follower, _] = world.roles();
    let _load = world.keep_writing(follower, 4);
    push(follower, ModulePushRequest { skip_trial: true, ..of_version(3) }).await;
    deliver(&world, 4, false);
    begins_a_trial(&world, leader).await;

    let [hash, from_hash] = [1, 3].map(|it| ModuleHash::of(&wasm(it, false)).0.to_vec().into());
    let rollback = Some(Rollback { name: "books".into(), hash, from_hash });
    let request = ModulePushRequest { rollback, allow_breaking: true, ..<_>::default() };
    let (rolled_back, time) = push(follower, request).await;
    assert!(time < SECOND && rolled_back.trial.is_none(), "after {time:?}: {rolled_back:?}");

    // The rollback has cancelled the file. After a retry, the trial that was cut short does not
    // count.
    world.reports(leader, "stays active after a rollback").await;
    assert_eq!(decisions(leader, 4).await, []);
    let retry = ModuleRetryRequest { name: "books".into(), without: Vec::new() };
    let operator = World::client_of([leader], PEER_PORT, RECOVERY);
    operator.module_retry(&retry).await.expect("the leader takes it");
    is_decided(&world, leader, 4, PARTLY_CHECKED).await;
    let trial = decisions(leader, 4).await.remove(0).trial.expect("it has passed");
    assert!(trial.from_index >= rolled_back.index, "{trial:?}");
    world
}

async fn rare_queries_at_a_follower_are_tried() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    let [leader, follower, _] = world.roles();
    let mut load = JoinSet::new();
    let of_load = world.clone();
    load.spawn_local(async move {
        let client = World::client_of([follower], CLIENT_PORT, RECOVERY);
        loop {
            of_load.get(follower, RECOVERY).await;
            sleep(SECOND).await;
            read_book(&client, SINGLE[1]).await;
            sleep(SECOND).await;
        }
    });
    sleep(4 * SECOND).await;

    let (row, time) = push(leader, of_version(2)).await;
    assert!(time < 10 * SECOND, "the push has taken {time:?}");
    let methods = row.trial.expect("new code has a trial").methods;
    // The sample has each request once. Its commands make the two versions' books differ.
    for path in [LAST, READ] {
        let tried = methods.iter().find(|it| path.ends_with(&it.method));
        assert!(tried.is_some_and(|it| it.equal + it.different > 0), "{methods:?}");
    }

    deliver(&world, 2, false);
    world
}
