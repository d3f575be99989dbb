//! Waiting in line.

use super::*;

const DAY_MS: u64 = 86_400_000;

impl Cluster {
    /// Ann holds `db` for 10 seconds, and these wait for it.
    fn with_line(owners: &[&str]) -> (Self, u64) {
        let mut cluster = Self::new();
        let token = cluster.token("db", "ann").unwrap();
        for owner in owners {
            assert!(!cluster.wait(owner, DAY_MS).acquired);
        }
        (cluster, token)
    }

    fn wait(&mut self, owner: &str, ttl_ms: u64) -> AcquireResponse {
        let request = AcquireRequest { name: "db".into(), owner: owner.into(), ttl_ms, wait: true };
        let response = self.0.command(Locks::acquire, request).unwrap();
        self.0.read(invariant::check).unwrap();
        response
    }

    fn leave(&mut self, owner: &str, token: u64) -> bool {
        let request = ReleaseRequest { name: "db".into(), token, owner: owner.into() };
        self.0.command(Locks::release, request).unwrap().released
    }

    /// Releases each lease until the lock is free, and returns their owners.
    fn turns(&mut self) -> Vec<String> {
        let turn = || self.owner("db").inspect(|owner| assert!(self.leave(owner, 0)));
        std::iter::from_fn(turn).collect()
    }
}

#[test]
fn waiters_get_the_lock_in_their_order_whoever_asks_first() {
    let owners = ["h", "c", "f", "a", "g", "b", "e", "d"];
    let (mut cluster, mut token) = Cluster::with_line(&owners);
    for (at, owner) in owners.iter().enumerate() {
        assert!(cluster.release("db", token));
        for other in owners[at + 1..].iter().rev() {
            assert_eq!(cluster.wait(other, 10_000).lease.unwrap().owner, *owner);
        }
        let AcquireResponse { acquired, lease, now_ms } = cluster.wait(owner, 10_000);
        let lease = lease.unwrap();
        assert!(acquired && lease.token > token && lease.expires_ms == now_ms + 10_000);
        token = lease.token;
    }
}

#[test]
fn a_follower_sees_its_turn() {
    let ((mut cluster, token), mut follower) = (Cluster::with_line(&["bob"]), Follower::new("db"));
    assert_eq!(follower.owners(&mut cluster), ["ann"]);
    cluster.release("db", token);
    assert_eq!(follower.owners(&mut cluster), ["bob"]);
}

#[test]
fn a_caller_that_does_not_wait_neither_joins_nor_jumps_the_line() {
    let (mut cluster, _) = Cluster::with_line(&["bob"]);
    cluster.0.advance_without_timers(10 * SECOND);
    let refused = cluster.acquire("db", "cy");
    assert_eq!((refused.acquired, refused.lease.unwrap().owner.as_str()), (false, "bob"));
    cluster.0.advance(SECOND);
    assert_eq!(cluster.turns(), ["bob"]);
}

#[test]
fn a_holder_whose_lease_has_expired_goes_last() {
    let (mut cluster, _) = Cluster::with_line(&["bob", "cy"]);
    cluster.0.advance_without_timers(10 * SECOND);
    assert!(!cluster.wait("ann", 10_000).acquired);
    assert_eq!(cluster.turns(), ["bob", "cy", "ann"]);
}

#[test]
fn a_dead_waiter_holds_up_the_next_for_three_seconds() {
    let (mut cluster, token) = Cluster::with_line(&["dead", "bob"]);
    cluster.release("db", token);
    cluster.0.advance(3 * SECOND - MS);
    assert_eq!(cluster.owner("db").as_deref(), Some("dead"));
    cluster.0.advance(MS);
    assert_eq!(cluster.turns(), ["bob"]);
}

#[test]
fn many_dead_waiters_hold_up_the_next_until_their_places_lapse() {
    let (mut cluster, token) = Cluster::with_line(&[]);
    for number in 0..100 {
        cluster.wait(&format!("dead-{number}"), DAY_MS);
    }
    cluster.0.advance(SECOND);
    cluster.release("db", token);
    for _ in 1..15 {
        assert!(!cluster.wait("bob", 10_000).acquired);
        cluster.0.advance(SECOND);
    }
    assert!(cluster.wait("bob", 10_000).acquired);
    cluster.0.advance(10 * SECOND);
    assert_eq!((cluster.0.dump().lines().count(), cluster.0.alarm()), (1, None));
}

#[test]
fn a_place_lapses_at_its_exact_time() {
    for (pause, turns) in [(SECOND - MS, ["ann", "bob", "cy"]), (SECOND, ["ann", "cy", "bob"])] {
        let (mut cluster, _) = Cluster::with_line(&[]);
        cluster.wait("bob", 1000);
        cluster.wait("cy", 10_000);
        cluster.0.advance(pause);
        cluster.wait("bob", 1000);
        assert_eq!(cluster.turns(), turns);
    }
}

#[test]
fn places_and_turns_do_not_lapse_while_the_cluster_is_down() {
    let (mut cluster, token) = Cluster::with_line(&["bob", "cy"]);
    cluster.release("db", token);
    cluster.0.pass_outage(3600 * SECOND);
    cluster.0.advance(SECOND);
    assert_eq!(cluster.turns(), ["bob", "cy"]);
}

#[test]
fn a_waiter_leaves_before_or_in_its_turn() {
    let (mut cluster, token) = Cluster::with_line(&["bob", "cy", "di"]);
    assert!(!cluster.leave("cy", 0));
    cluster.release("db", token);
    assert!(!cluster.leave("bob", token), "a token names one lease");
    assert!(!cluster.leave("", 0));
    assert!(cluster.leave("bob", 0));
    assert_eq!(cluster.turns(), ["di"]);
}

#[test]
fn a_full_line_takes_a_waiter_once_there_is_room() {
    let (mut cluster, _) = Cluster::with_line(&[]);
    let until_ms = cluster.0.read(|ctx| Ok(ctx.running_ms() + 1000)).unwrap();
    let fill = |ctx: &mut Context| {
        (1..crate::line::LENGTH_MAX as u64).try_for_each(|number| {
            let place = crate::line::Place { number, until_ms };
            PLACES.insert(ctx, &("db", number.to_string()), &place)
        })
    };
    cluster.0.change(fill).unwrap();
    cluster.wait("last", 10_000);
    assert_eq!(cluster.wait("too many", 10_000).lease.unwrap().owner, "ann");
    cluster.0.advance(SECOND);
    cluster.wait("later", 10_000);
    assert_eq!(cluster.turns(), ["ann", "last", "later"]);
}
