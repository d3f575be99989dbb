//! Tests of what `lock.proto` documents, on the SDK's in-memory host, whose clock the tests set.

mod line;

use balsa_sdk::prost::Message;
use balsa_sdk::testing::{Host, Live};
use balsa_sdk::{Bytes, Code, Schedule};

use super::*;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// A host with helpers for common calls. Leases have a time to live of 10 seconds.
struct Cluster(Host);

impl Cluster {
    fn new() -> Self {
        let mut host = Host::with(&COLLECTIONS);
        host.set_now(1_000_000 * SECOND);
        Self(host)
    }

    fn acquire(&mut self, name: &str, owner: &str) -> AcquireResponse {
        let request =
            AcquireRequest { name: name.into(), owner: owner.into(), ttl_ms: 10_000, wait: false };
        self.0.command(Locks::acquire, request).unwrap()
    }

    /// Acquires a lock and returns the token, or `None` if it is held by another owner.
    fn token(&mut self, name: &str, owner: &str) -> Option<u64> {
        let response = self.acquire(name, owner);
        response.acquired.then(|| response.lease.unwrap().token)
    }

    fn renew(&mut self, name: &str, token: u64, ttl: Duration) -> Result<Lease, Status> {
        let request = RenewRequest { name: name.into(), token, ttl_ms: ttl.as_millis() as u64 };
        self.0.command(Locks::renew, request).map(|response| response.lease.unwrap())
    }

    fn release(&mut self, name: &str, token: u64) -> bool {
        self.0
            .command(
                Locks::release,
                ReleaseRequest { name: name.into(), token, owner: String::new() },
            )
            .unwrap()
            .released
    }

    fn owner(&mut self, name: &str) -> Option<String> {
        let response = self.0.query(Locks::inspect, InspectRequest { name: name.into() }).unwrap();
        response.lease.map(|lease| lease.owner)
    }

    fn list(&mut self, prefix: &str, limit: u32, page_token: Bytes) -> ListResponse {
        self.0.query(Locks::list, ListRequest { prefix: prefix.into(), limit, page_token }).unwrap()
    }
}

/// A client that follows a lock.
struct Follower(Live<FollowRequest, FollowResponse>);

impl Follower {
    fn new(name: &str) -> Self {
        Self(Live::new(Locks::follow, FollowRequest { name: name.into() }))
    }

    /// The owners in all responses since the last call; empty where the lock was free.
    fn owners(&mut self, cluster: &mut Cluster) -> Vec<String> {
        let responses = self.0.next(&mut cluster.0).unwrap();
        let owner = |response: FollowResponse| response.lease.unwrap_or_default().owner;
        responses.into_iter().map(owner).collect()
    }
}

#[test]
fn the_conformance_scripts_pass_on_this_host_too() {
    balsa_conformance::run_natively::<LockServer<Locks>>(BALSA_EXPORTS, "modules/lock").unwrap();
}

#[test]
fn acquire_of_a_held_lock_returns_its_lease() {
    let mut cluster = Cluster::new();
    assert!(cluster.acquire("db", "ann").acquired);
    let refused = cluster.acquire("db", "bob");
    let lease = refused.lease.unwrap();
    assert_eq!((refused.acquired, lease.owner.as_str()), (false, "ann"));
    assert_eq!(lease.expires_ms - refused.now_ms, 10_000);
}

#[test]
fn a_lease_expires_at_its_exact_time() {
    let mut cluster = Cluster::new();
    let first = cluster.token("db", "ann").unwrap();
    cluster.0.advance(10 * SECOND - MS);
    assert_eq!((cluster.owner("db").as_deref(), cluster.token("db", "bob")), (Some("ann"), None));
    cluster.0.advance(MS);
    assert_eq!(cluster.owner("db"), None);
    assert!(cluster.token("db", "bob").unwrap() > first);
}

#[test]
fn a_released_lock_is_free_at_once() {
    let mut cluster = Cluster::new();
    let token = cluster.token("db", "ann").unwrap();
    assert!(cluster.release("db", token));
    assert!(cluster.acquire("db", "bob").acquired);
}

#[test]
fn tokens_increase_across_all_locks() {
    let mut cluster = Cluster::new();
    let mut last = 0;
    for name in ["a", "b", "a", "c", "b"] {
        let token = cluster.token(name, "ann").unwrap();
        assert!(token > last);
        last = token;
        cluster.release(name, token);
    }
}

/// Acquires and releases a lock five times at one log index, and returns the tokens.
fn tokens_of_one_command(cluster: &mut Cluster) -> Vec<u64> {
    let turn = |ctx: &mut Context| {
        let request =
            AcquireRequest { name: "db".into(), owner: "jobs".into(), ttl_ms: 1000, wait: false };
        let token = Locks::acquire(ctx, request)?.lease.unwrap().token;
        assert!(
            Locks::release(ctx, ReleaseRequest { name: "db".into(), token, owner: String::new() })?
                .released
        );
        Ok(token)
    };
    cluster.0.set_caller("module:jobs", &[]);
    cluster.0.change(|ctx| (0..5).map(|_| turn(ctx)).collect()).unwrap()
}

#[test]
fn tokens_increase_within_one_log_index_and_after_it() {
    let mut cluster = Cluster::new();
    assert_eq!(tokens_of_one_command(&mut cluster), [1, 2, 3, 4, 5]);
    assert_eq!(cluster.token("db", "ann"), Some(6));
}

#[test]
fn tokens_increase_after_a_restore_has_lost_the_last_one() {
    let mut cluster = Cluster::new();
    cluster.acquire("mail", "ann");
    let backup = cluster.0.state().clone();
    let lost = tokens_of_one_command(&mut cluster);
    *cluster.0.state_mut() = backup;
    cluster.0.restore_at(cluster.0.now().as_micros() as u64);
    assert!(cluster.token("db", "ann").unwrap() > lost[4]);
}

#[test]
fn tokens_of_versions_without_a_counter_stay_valid_and_lower() {
    static BEFORE: Collections = balsa_sdk::collections![LEASES, EXPIRIES];
    let mut cluster = Cluster(Host::with(&BEFORE));
    cluster.0.set_index(99);
    let lease = Lease { name: "db".into(), token: 100, expires_ms: 1000, ..Lease::default() };
    cluster.0.change(|ctx| LEASES.insert(ctx, "db", &lease)).unwrap();
    cluster.0.activate("0.4.0", &COLLECTIONS, |_, _| Ok(())).unwrap();
    assert!(cluster.release("db", 100));
    assert!(cluster.token("db", "ann").unwrap() > 100);
}

#[test]
fn leases_of_a_version_with_a_schedule_are_extended_and_expire() {
    const OLD: Schedule<String> = Schedule::running("expiries").on(lease::expire);
    static BEFORE: Collections = balsa_sdk::collections![LEASES, OLD];
    let mut cluster = Cluster(Host::with(&BEFORE));
    for name in ["db", "cache"] {
        let (owner, expires_ms) = ("ann".into(), 1000);
        let lease = Lease { name: name.into(), owner, expires_ms, ..Lease::default() };
        let store = |ctx: &mut Context| {
            LEASES.insert(ctx, name, &lease).and(OLD.set(ctx, name, expires_ms))
        };
        cluster.0.change(store).unwrap();
    }
    cluster.0.activate("0.5.0", &COLLECTIONS, |_, _| Ok(())).unwrap();
    cluster.acquire("db", "ann");
    cluster.0.advance(2 * SECOND);
    let held = cluster.0.read(|ctx| LEASES.range(ctx, ..).keys().collect());
    assert_eq!(held, Ok(vec!["db".to_owned()]));
}

#[test]
fn acquire_extends_the_owners_lease_but_never_shortens_it() {
    let mut cluster = Cluster::new();
    let first = cluster.acquire("db", "ann").lease.unwrap();
    cluster.0.advance(4 * SECOND);
    let second = cluster.acquire("db", "ann").lease.unwrap();
    assert_eq!(second, Lease { expires_ms: first.expires_ms + 4000, ..first });
    let short = AcquireRequest { name: "db".into(), owner: "ann".into(), ttl_ms: 1, wait: false };
    assert_eq!(cluster.0.command(Locks::acquire, short).unwrap().lease.unwrap(), second);
}

#[test]
fn renew_can_extend_or_shorten_a_lease() {
    let mut cluster = Cluster::new();
    let token = cluster.token("db", "ann").unwrap();
    cluster.0.advance(9 * SECOND);
    cluster.renew("db", token, 10 * SECOND).unwrap();
    cluster.0.advance(9 * SECOND);
    assert_eq!(cluster.owner("db").as_deref(), Some("ann"));
    cluster.renew("db", token, MS).unwrap();
    cluster.0.advance(MS);
    assert_eq!(cluster.owner("db"), None);
}

#[test]
fn an_expired_lease_cannot_be_renewed() {
    let mut cluster = Cluster::new();
    let token = cluster.token("db", "ann").unwrap();
    cluster.0.advance(10 * SECOND);
    let status = cluster.renew("db", token, SECOND).unwrap_err();
    assert_eq!(status.message(), "lease 1 of db is no longer held: the lock is free");
    cluster.acquire("db", "bob");
    let status = cluster.renew("db", token, SECOND).unwrap_err();
    assert_eq!(status.code(), Code::FailedPrecondition);
    let detail = NotHeld::decode(status.details()[0].value.as_slice()).unwrap();
    assert_eq!(detail.holder.unwrap().owner, "bob");
}

#[test]
fn the_owner_of_an_old_lease_does_not_release_the_new_one() {
    let mut cluster = Cluster::new();
    let old = cluster.token("db", "ann").unwrap();
    cluster.0.advance(10 * SECOND);
    cluster.acquire("db", "bob");
    assert!(!cluster.release("db", old));
    assert_eq!(cluster.owner("db").as_deref(), Some("bob"));
}

#[test]
fn a_follower_is_sent_each_new_lease_and_its_end() {
    let (mut cluster, mut follower) = (Cluster::new(), Follower::new("db"));
    assert_eq!(follower.owners(&mut cluster), [""], "the first response comes at once");
    let token = cluster.token("db", "ann").unwrap();
    assert_eq!(follower.owners(&mut cluster), ["ann"]);
    cluster.release("db", token);
    assert_eq!(follower.owners(&mut cluster), [""]);
    cluster.acquire("db", "bob");
    cluster.0.advance(10 * SECOND - MS);
    assert_eq!(follower.owners(&mut cluster), ["bob"]);
    cluster.0.advance(MS);
    assert_eq!(follower.owners(&mut cluster), [""]);
    cluster.acquire("mail", "ann");
    assert!(follower.owners(&mut cluster).is_empty());
}

#[test]
fn a_follower_is_sent_the_end_of_a_lease_before_a_late_alarm() {
    let (mut cluster, mut follower) = (Cluster::new(), Follower::new("db"));
    cluster.acquire("db", "ann");
    assert_eq!(follower.owners(&mut cluster), ["ann"]);
    cluster.0.advance_without_timers(10 * SECOND);
    assert_eq!(follower.owners(&mut cluster), [""]);
}

#[test]
fn a_follower_is_not_sent_renewals() {
    let (mut cluster, mut follower) = (Cluster::new(), Follower::new("db"));
    let token = cluster.token("db", "ann").unwrap();
    assert_eq!(follower.owners(&mut cluster), ["ann"]);
    cluster.0.advance(SECOND);
    cluster.renew("db", token, 20 * SECOND).unwrap();
    assert!(follower.owners(&mut cluster).is_empty());
    cluster.release("db", token);
    cluster.acquire("db", "ann");
    assert_eq!(follower.owners(&mut cluster), ["ann"], "it has a new lease");
}

#[test]
fn keep_alive_renews_a_lease() {
    let mut cluster = Cluster::new();
    let token = cluster.token("db", "ann").unwrap();
    let request = RenewRequest { name: "db".into(), token, ttl_ms: 20_000 };
    cluster.0.command(Locks::keep_alive, request).unwrap();
    cluster.0.advance(19 * SECOND);
    assert_eq!(cluster.owner("db").as_deref(), Some("ann"));
}

#[test]
fn a_list_has_only_held_leases() {
    let mut cluster = Cluster::new();
    cluster.acquire("job/1", "ann");
    cluster.0.advance(6 * SECOND);
    cluster.acquire("job/2", "bob");
    cluster.acquire("db", "bob");
    let names = |response: &ListResponse| {
        response.leases.iter().map(|lease| lease.name.clone()).collect::<Vec<_>>().join(" ")
    };
    let first = cluster.list("job/", 1, Bytes::new());
    let second = cluster.list("job/", 1, first.next_page_token.clone());
    assert_eq!((names(&first).as_str(), names(&second).as_str()), ("job/1", "job/2"));
    cluster.0.advance(4 * SECOND);
    assert_eq!(names(&cluster.list("job/", 0, Bytes::new())), "job/2");
}

#[test]
fn expired_leases_are_deleted() {
    let mut cluster = Cluster::new();
    for number in 0..100 {
        cluster.acquire(&format!("job/{number}"), "ann");
        cluster.0.advance(SECOND);
    }
    // The leases of the last nine seconds are held, with two rows each. The last token stays.
    assert_eq!(cluster.0.dump().lines().count(), 3 * 9 + 1, "{}", cluster.0.dump());
    cluster.0.advance(9 * SECOND);
    assert_eq!((cluster.0.dump().lines().count(), cluster.0.alarm()), (1, None));
}

#[test]
fn leases_do_not_expire_while_the_cluster_is_down() {
    let mut cluster = Cluster::new();
    let token = cluster.token("db", "ann").unwrap();
    cluster.0.advance(9 * SECOND);
    cluster.0.pass_outage(3600 * SECOND);
    assert_eq!(cluster.owner("db").as_deref(), Some("ann"));
    cluster.renew("db", token, 10 * SECOND).unwrap();
    cluster.0.advance(10 * SECOND);
    assert_eq!(cluster.owner("db"), None);
}

#[test]
fn leases_of_versions_without_an_alarm_expire_too() {
    let mut cluster = Cluster::new();
    cluster.acquire("db", "ann");
    let mut state = cluster.0.state().clone();
    state.retain(|key, _| !key.starts_with(b"last-token"));
    let mut cluster = Cluster::new();
    *cluster.0.state_mut() = state;
    cluster.0.activate("0.3.0", &COLLECTIONS, |_, _| Ok(())).unwrap();
    cluster.0.advance(10 * SECOND);
    assert!(cluster.0.dump().is_empty());
}

#[test]
fn invalid_leases_are_refused() {
    let mut cluster = Cluster::new();
    let long = "n".repeat(257);
    let day = 86_400_000;
    for (name, owner, ttl_ms) in
        [("", "a", 1), ("n", "", 1), (&long, "a", 1), ("n", "a", 0), ("n", "a", day + 1)]
    {
        let request =
            AcquireRequest { name: name.into(), owner: owner.into(), ttl_ms, wait: false };
        assert_eq!(
            cluster.0.command(Locks::acquire, request).unwrap_err().code(),
            Code::InvalidArgument
        );
    }
    assert!(cluster.0.dump().is_empty());
}
