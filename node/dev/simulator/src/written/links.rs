//! Links are slow, or some are missing.

use std::rc::Rc;
use std::time::Duration;

use balsa_client::{Call, Error, Kind, Read};
use balsa_engine::marks::Mark;
use futures::future::join_all;
use futures::stream;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::CLIENT_PORT;
use crate::faults::{Fault, OnLink, OnNode, between};
use crate::module::{APPEND, APPEND_MANY, FOLLOW, LAST, SINGLE, request};
use crate::scenario::Scenario;
use crate::world::{RECOVERY, World, true_time_ms};
use crate::{clients, observer};

super::scenarios! {
    old_answers_confirm_no_query_at_a_deposed_leader,
    a_majority_replaces_a_leader_that_reaches_only_one_of_them,
    a_cluster_with_round_trips_of_300_ms_works,
    distant_voters_do_not_split_their_votes,
    a_candidate_that_cannot_win_does_not_prevent_an_election,
    a_new_leader_soon_finds_the_end_of_a_distant_log,
    a_distant_leader_stays_and_warns_only_of_late_answers,
    a_distant_follower_gets_ready_while_clients_write,
    a_follower_that_accepts_no_connections_is_not_ready_and_ends_its_watches,
    calls_that_wait_for_a_silent_leader_go_to_the_new_one_at_once,
    a_node_that_is_cut_off_soon_refuses_all_but_stale_reads,
    a_command_without_a_key_waits_until_the_majority_is_back,
    a_leader_that_stalls_for_just_over_its_lease_serves_again_at_once,
    a_leader_that_stalls_during_an_election_answers_no_old_query,
    a_leader_that_accepts_no_connections_hands_over,
    a_leader_whose_large_packets_are_lost_hands_over,
    a_leader_whose_round_trips_exceed_its_lease_is_replaced,
    a_new_leader_that_has_only_missed_a_commit_stays,
}

const SECOND: Duration = Duration::from_secs(1);

/// All nodes serve without an election, for longer than a lease.
async fn assert_steady(world: &World) {
    let (term, begun) = (observer::term(), Instant::now());
    // Without commands, only heartbeats confirm the leader.
    while begun.elapsed() < 3 * SECOND {
        assert_eq!(join_all((0..3).map(|node| world.get(node, 2 * SECOND))).await, [true; 3]);
    }
    assert_eq!(join_all((0..3).map(|node| world.put(node, 3 * SECOND))).await, [true; 3]);
    assert_eq!(observer::term(), term);
}

async fn old_answers_confirm_no_query_at_a_deposed_leader() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    let [old, followers @ ..] = world.roles::<3>();
    // The history fails the run if a query misses the new leader's command.
    let overwritten = world.read_at_a_deposed_leader(old, &followers, 4 * SECOND).await;
    let last_answer = observer::reached(old, Mark::AnswerAfterLease);
    assert!(last_answer > Some(overwritten), "no old answer came");
    world
}

async fn a_majority_replaces_a_leader_that_reaches_only_one_of_them() -> Rc<World> {
    let world = World::serving(Scenario::plain(5)).await;
    let [old, near, left, right, down] = world.roles();
    world.crash(down);
    world.cut(&[old], &[left, right]);
    world.serves(near).await;
    assert_ne!(observer::leader(), old);
    world
}

/// It bootstraps, serves, replaces its leader, and takes a new member.
async fn a_cluster_with_round_trips_of_300_ms_works() -> Rc<World> {
    let world = World::new(Scenario::plain(3));
    let all = [0, 1, 2];
    world.suffer(&between(&all, &all, OnLink::Delay(145_000)));
    world.demand("it has begun", async || observer::apply_version() > 0).await;
    join_all((0..3).map(|node| world.serves(node))).await;
    assert_steady(&world).await;
    let [old, follower, _] = world.roles();
    world.crash(old);
    world.serves(follower).await;
    world.cluster.borrow_mut().lose_volume(old);
    world.revive(&[old]);
    world.reaches(observer::leader(), Mark::LearnerPromoted).await;
    world
}

/// Five nodes with round trips of almost 300 ms.
async fn distant_five() -> Rc<World> {
    World::serving(Scenario { delay: 130_000, ..Scenario::plain(5) }).await
}

/// A bare majority needs each vote. Random timeouts alone would split most of these elections.
async fn distant_voters_do_not_split_their_votes() -> Rc<World> {
    let world = distant_five().await;
    for _ in 0..4 {
        let ([old, absent, rest @ ..], term) = (world.roles::<5>(), observer::term());
        world.cut(&[old, absent], &rest);
        world.serves(world.replaces(old).await).await;
        assert_eq!(observer::term(), term + 1);
        world.heal();
        join_all((0..5).map(|node| world.serves(node))).await;
    }
    world
}

async fn a_candidate_that_cannot_win_does_not_prevent_an_election() -> Rc<World> {
    let world = distant_five().await;
    // Ids are random, so several nodes take the middle.
    for _ in 0..3 {
        let [old, middle, left, right, absent] = world.roles();
        world.cut(&[old, absent], &[middle, left, right]);
        world.cut(&[left], &[right]);
        assert_eq!(world.replaces(old).await, middle);
        world.heal();
        join_all((0..5).map(|node| world.serves(node))).await;
    }
    world
}

async fn a_new_leader_soon_finds_the_end_of_a_distant_log() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    let [old, ahead, behind] = world.roles();
    for _ in 0..16 {
        assert_eq!(join_all((0..32).map(|_| world.put(old, RECOVERY))).await, [true; 32]);
    }
    world.serves(behind).await;
    world.cut(&[old], &[behind]);
    world.serves(ahead).await;
    world.cut(&[old], &[ahead]);
    world.suffer(&between(&[ahead], &[behind], OnLink::Delay(130_000)));
    assert_eq!(world.replaces(old).await, ahead);
    // A binary search of these entries would take six round trips more.
    assert!(world.put(ahead, 2 * SECOND).await);
    world
}

async fn a_distant_leader_stays_and_warns_only_of_late_answers() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    let [leader, followers @ ..] = world.roles::<3>();
    world.suffer(&between(&[leader], &followers, OnLink::Delay(75_000)));
    assert_steady(&world).await;
    assert_eq!(observer::reached(leader, Mark::LateAnswers), None);
    world.suffer(&between(&[leader], &followers, OnLink::Delay(400_000)));
    world.reaches(leader, Mark::LateAnswers).await;
    world
}

async fn a_distant_follower_gets_ready_while_clients_write() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    let all @ [leader, follower, _] = world.roles();
    world.crash(follower);
    world.suffer(&between(&all, &all, OnLink::Delay(100_000)));
    // Commands overlap, so each request to a follower has entries that are not committed yet.
    let _writers = world.keep_writing(leader, 8);
    world.revive(&[follower]);
    world.has_metric(follower, "balsa_ready", 1).await;
    world
}

async fn a_follower_that_accepts_no_connections_is_not_ready_and_ends_its_watches() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    let [leader, deaf, other] = world.roles();
    world.has_metric(deaf, "balsa_ready", 1).await;
    let client = World::client_of([deaf], CLIENT_PORT, RECOVERY);
    let watch = client.query_stream(FOLLOW, request(SINGLE[1], 0, 0), Read::Linearizable);
    let mut watch = watch.await.expect("it serves");
    // Its own connections work, so the leader still confirms its read indexes.
    world.suffer(&[leader, other].map(|it| Fault::Link(it, deaf, OnLink::Barred)));
    world.serves(leader).await;
    let ended = timeout(RECOVERY, async {
        while watch.next().await?.is_some() {}
        Ok(())
    });
    let ended = ended.await.expect("a watch that misses changes ends");
    assert!(matches!(ended, Err(Error::Interrupted(_))), "{ended:?}");
    world.has_metric(deaf, "balsa_ready", 0).await;

    let error = refusal(deaf, LAST, Kind::Query(Read::Linearizable), RECOVERY).await;
    assert!(error.contains("it lacks entries"), "{error}");
    world
}

async fn calls_that_wait_for_a_silent_leader_go_to_the_new_one_at_once() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    let [old, followers @ ..] = world.roles::<3>();
    world.trouble(old, OnNode::Paused);
    let calls = join_all(followers.map(async |node| {
        let answered =
            tokio::join!(put_once(&world, node, 0, RECOVERY), world.get(node, 6 * RECOVERY));
        assert_eq!(answered, (true, true));
    }));
    let (_, elected) = tokio::join!(calls, async { (world.replaces(old).await, Instant::now()).1 });
    // Keepalive takes about four seconds longer than an election.
    assert!(elected.elapsed() < 3 * SECOND / 2, "{:?}", elected.elapsed());
    world
}

/// The `NOT_READY` with which a node answers one patient attempt within `limit`.
async fn refusal(node: usize, path: &str, kind: Kind, limit: Duration) -> String {
    let client = World::client_of([node], CLIENT_PORT, 6 * RECOVERY);
    let call = Call { path: path.into(), request: Default::default(), kind };
    let requests = stream::iter([request(SINGLE[1], 0, 0)]);
    let attempt = async { client.stream(&call, requests).await?.next().await };

    let error = timeout(limit, attempt).await.expect(path).expect_err(path).to_string();
    assert!(error.contains("NOT_READY"), "{error}");
    error
}

async fn a_node_that_is_cut_off_soon_refuses_all_but_stale_reads() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    for role in [1, 0] {
        let node = world.roles::<3>()[role];
        let client = World::client_of([node], CLIENT_PORT, 6 * RECOVERY);
        let refuses = async |path: &str, kind, limit| {
            let error = refusal(node, path, kind, limit).await;
            assert!(error.contains("has had no leader"), "{error}");
        };

        world.cut(&[node], &[0, 1, 2]);
        refuses(LAST, Kind::Query(Read::Linearizable), RECOVERY).await;
        for path in [LAST, FOLLOW] {
            refuses(path, Kind::Query(Read::Linearizable), SECOND / 10).await;
        }
        // The history fails the run if one of them is applied.
        for path in [APPEND, APPEND_MANY] {
            refuses(path, Kind::Command { key: "refused".into() }, SECOND / 10).await;
        }
        // A command without a key waits for a leader first, but not until its deadline of 60 s.
        refuses(APPEND, Kind::Command { key: String::new() }, 11 * SECOND).await;
        let stale = Read::Stale { min_index: 0 };
        assert!(clients::last(&world, &client, SINGLE[1], stale).await.is_some());

        world.heal();
        world.serves(node).await;
    }
    world
}

async fn a_command_without_a_key_waits_until_the_majority_is_back() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    let [left, lost @ ..] = world.roles::<3>();
    lost.into_iter().for_each(|node| world.crash(node));
    refusal(left, LAST, Kind::Query(Read::Linearizable), RECOVERY).await;

    let majority_returns = async {
        sleep(SECOND / 2).await;
        world.revive(&lost);
    };
    assert!(tokio::join!(put_once(&world, left, 0, RECOVERY), majority_returns).0);
    world
}

/// The lease lasts for a second. Followers stand after 1.5 s of silence at the earliest.
async fn a_leader_that_stalls_for_just_over_its_lease_serves_again_at_once() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    let [leader, followers @ ..] = world.roles::<3>();
    let term = observer::term();

    let paused = vec![Fault::Node(leader, OnNode::Paused)];
    let unanswered = between(&[leader], &followers, OnLink::Cut);
    for (faults, ms) in [(&paused, 1050), (&paused, 1300), (&unanswered, 1050)] {
        world.suffer(faults);
        sleep(Duration::from_millis(ms)).await;
        world.revive(&[0, 1, 2]);

        let served = tokio::join!(world.put(leader, SECOND / 3), world.get(leader, SECOND / 3));
        assert_eq!(served, (true, true), "after {faults:?} for {ms} ms");
        assert_steady(&world).await;
        assert_eq!(observer::term(), term);
    }
    world
}

/// The old leader wakes up before, during and after the election of the next one.
async fn a_leader_that_stalls_during_an_election_answers_no_old_query() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    for ms in (1400..=2400).step_by(200) {
        let [old, follower, _] = world.roles();
        world.trouble(old, OnNode::Paused);
        // The history fails the run if the query misses the command.
        let query_after_command = async {
            assert!(world.put(follower, RECOVERY).await);
            assert!(world.get(old, RECOVERY).await);
        };
        let wakes_up = async {
            sleep(Duration::from_millis(ms)).await;
            world.revive(&[old]);
        };
        tokio::join!(query_after_command, wakes_up);
        join_all((0..3).map(|node| world.serves(node))).await;
    }
    world
}

/// One attempt at a command without a key.
async fn put_once(world: &World, node: usize, padding: usize, limit: Duration) -> bool {
    let token = world.history.borrow_mut().send(SINGLE[1], true_time_ms());
    let client = World::client_of([node], CLIENT_PORT, RECOVERY);
    let (kind, tokens) = (Kind::Command { key: String::new() }, token..token + 1);
    let put = clients::attempt(world, &client, APPEND, kind, SINGLE[1], tokens, padding);
    timeout(limit, put).await == Ok(true)
}

async fn a_leader_that_accepts_no_connections_hands_over() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    let [deaf, followers @ ..] = world.roles::<3>();
    // Its own connections work, so the followers get heartbeats and entries.
    world.suffer(&followers.map(|it| Fault::Link(it, deaf, OnLink::Barred)));
    world.serves(followers[0]).await;
    world.hands_over(deaf, "unreachable").await;
    world
}

async fn a_leader_whose_large_packets_are_lost_hands_over() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    let [old, followers @ ..] = world.roles::<3>();
    world.suffer(&followers.map(|it| Fault::Link(old, it, OnLink::LosesLarge)));
    assert!(!put_once(&world, old, 30_000, SECOND).await);
    world.serves(followers[0]).await;
    world.hands_over(old, "entries_lost").await;
    world
}

async fn a_leader_whose_round_trips_exceed_its_lease_is_replaced() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    let [old, followers @ ..] = world.roles::<3>();
    // Their entries must not keep the followers from an election.
    let _writers = world.keep_writing(old, 8);
    for delay in [200_000, 400_000, 520_000] {
        world.serves(old).await;
        world.suffer(&between(&[old], &followers, OnLink::Delay(delay)));
    }
    world.serves(world.replaces(old).await).await;
    world
}

async fn a_new_leader_that_has_only_missed_a_commit_stays() -> Rc<World> {
    let world = World::serving(Scenario::plain(5)).await;
    let [old, new, informed, third, down] = world.roles();
    world.crash(third);
    world.crash(down);
    // The entry reaches both followers at once, and is committed when one is cut off already.
    world.suffer(&[Fault::Link(informed, old, OnLink::Delay(300_000))]);
    let cut = async {
        sleep(SECOND / 5).await;
        world.cut(&[old], &[new]);
    };
    assert!(tokio::join!(world.put(old, SECOND), cut).0);
    let has_applied = async |node| {
        let read = Read::Stale { min_index: world.history.borrow().acknowledged() };
        let client = World::client_of([node], CLIENT_PORT, SECOND);
        clients::last(&world, &client, SINGLE[1], read).await.is_some()
    };
    assert!(has_applied(informed).await);
    world.crash(old);
    // Longer than a leader may be behind a follower.
    sleep(5 * SECOND).await;
    assert!(!has_applied(new).await);

    // Only one can win, and its first commit takes several round trips.
    world.revive(&[third]);
    world.cut(&[third], &[informed]);
    world.suffer(&between(&[new], &[informed, third], OnLink::Delay(130_000)));
    assert_eq!(world.replaces(old).await, new);
    let term = observer::term();
    world.serves(new).await;
    assert_eq!((observer::term(), observer::reached(new, Mark::StuckLeader)), (term, None));
    world
}
