//! Budgets that callers share, and the connections of a port.
//!
//! **A caller may hold as much as it leaves free**, over all its connections. One gets half of a
//! budget, the next one half of the rest, and so on.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use tokio::sync::{Mutex, Notify};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

use super::Port;
use super::seats::{Seat, Seats};

/// Callers with this many connections are the first to lose some, even with running calls.
const MANY_CONNECTIONS: usize = 16;
/// A call with so few bytes, such as a health check, needs no budget.
const CHECK_BYTES: usize = 256;
/// How often the first stream of an address that waits for memory looks for it.
const ROOM_INTERVAL: Duration = Duration::from_millis(5);
/// If none has got any for so long, streams that hold memory and do not move are closed sooner.
pub(super) const STARVED_AFTER: Duration = Duration::from_secs(5);
/// Waiting streams end if none of them has got any for so long. Stalled connections close earlier.
const ROOM_TIMEOUT: Duration = Duration::from_secs(150);

/// A budget that all callers of a port share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Share {
    /// Bytes of calls: requests that arrive or run, and replies until they are written to the
    /// socket.
    Bytes,
    /// Calls of our own services, such as watches of the health.
    Services,
    /// Queries that answer with a stream, while they run.
    Streams,
    /// Bytes of streams that wait: for their turn, for changes, or for requests.
    Live,
    /// Bytes of the results of live streams, until they are written or converted.
    Results,
}

const SHARES: usize = Share::Results as usize + 1;

/// A caller has used its part of a budget, or nothing is left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Full;

/// The size of each [`Share`], and how much of it is in use.
#[derive(Debug)]
pub(crate) struct Budgets {
    max: [usize; SHARES],
    held: [AtomicUsize; SHARES],
    /// Counts uses of connections, to order them by their last use.
    uses: AtomicUsize,
    turn_ended: Notify,
    seats: Seats,
    /// Set while a stream has waited in vain for [`STARVED_AFTER`].
    pub(super) is_starved: AtomicBool,
}

impl Budgets {
    pub(crate) fn new(bytes: usize, services: usize, streams: usize, live: usize) -> Self {
        Self {
            max: [bytes, services, streams, live, live / 2],
            held: Default::default(),
            uses: AtomicUsize::new(0),
            turn_ended: Notify::new(),
            seats: Seats::default(),
            is_starved: AtomicBool::new(false),
        }
    }
}

/// All connections from one address. Each has a clone.
#[derive(Debug)]
pub(super) struct Caller {
    pub(super) address: IpAddr,
    /// No later caller of the port has the same one.
    number: usize,
    budgets: Arc<Budgets>,
    held: [AtomicUsize; SHARES],
    /// When it last got what a stream had to wait for. Locked by its next stream, and the others
    /// wait in order.
    last_grant: [Mutex<Instant>; SHARES],
    /// Has a clone for each of its seats.
    seats: Arc<()>,
}

impl Caller {
    pub(super) fn new(address: IpAddr, budgets: Arc<Budgets>) -> Arc<Self> {
        let last_grant = std::array::from_fn(|_| Mutex::new(Instant::now()));
        Arc::new(Self {
            address,
            number: budgets.uses.fetch_add(1, Ordering::Relaxed) + 1,
            budgets,
            held: Default::default(),
            last_grant,
            seats: Arc::default(),
        })
    }

    /// The part of an address that identifies a host, which may use all of an IPv6 /64.
    pub(super) fn address(address: IpAddr) -> IpAddr {
        match address.to_canonical() {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
            address => address,
        }
    }

    pub(super) fn connections(self: &Arc<Self>) -> usize {
        Arc::strong_count(self)
    }
}

/// How a client is connected.
#[derive(Debug, Clone, Default)]
pub(crate) struct Connection {
    /// Its address, unless it is local.
    pub(crate) from: Option<IpAddr>,
    /// Whether it uses TLS.
    pub(crate) encrypted: bool,
    /// Its certificate, if it has one.
    pub(crate) certificate: Option<Arc<balsa_tls::Presented>>,
    /// Whether it came through the node's Unix socket.
    pub(crate) is_local: bool,
    /// That of its handshake; zero if it is not known.
    pub(crate) round_trip: Duration,
}

/// See [`Usage::streaming`].
pub(crate) type OpenStream = (Arc<()>, Option<Arc<Seat>>);

/// The use of one connection.
#[derive(Debug)]
pub(crate) struct Usage {
    pub(super) caller: Arc<Caller>,
    held: [AtomicUsize; SHARES],
    /// Has a clone for each running call.
    running: Arc<()>,
    /// Has a clone for each open stream.
    streams: Arc<()>,
    seat: parking_lot::Mutex<Weak<Seat>>,
    /// Number of its last use.
    used: AtomicUsize,
    /// Counts received parts of requests, and charges that ended.
    progress: AtomicUsize,
    /// Its value at the last check.
    progress_before: AtomicUsize,
    task: OnceLock<AbortHandle>,
    connection: OnceLock<Connection>,
    /// Cancelled when the connection takes no new calls. Streams of requests end then.
    pub(crate) closing: CancellationToken,
    /// Cancelled just before it is closed with calls on it. Streams of responses end then.
    pub(crate) ending: CancellationToken,
}

impl Usage {
    pub(super) fn new(caller: Arc<Caller>) -> Self {
        let usage = Self {
            caller,
            held: Default::default(),
            running: Arc::default(),
            used: AtomicUsize::new(0),
            progress: AtomicUsize::new(0),
            progress_before: AtomicUsize::new(usize::MAX),
            task: OnceLock::new(),
            connection: OnceLock::new(),
            closing: CancellationToken::new(),
            ending: CancellationToken::new(),
            streams: Arc::default(),
            seat: Default::default(),
        };
        usage.use_now();
        usage
    }

    /// A connection with budgets of its own.
    #[cfg(test)]
    pub(crate) fn for_test() -> Arc<Self> {
        let budgets = crate::api::client_port().budgets;
        Arc::new(Self::new(Caller::new(Ipv6Addr::LOCALHOST.into(), budgets)))
    }

    /// The size of a budget of its port.
    pub(crate) fn budget(&self, share: Share) -> usize {
        self.caller.budgets.max[share as usize]
    }

    /// A charge of nothing yet.
    pub(crate) fn charge(self: &Arc<Self>, share: Share) -> Charge {
        Charge { usage: Arc::clone(self), share, amount: 0 }
    }

    /// A charge of `amount`.
    pub(crate) fn take(self: &Arc<Self>, share: Share, amount: usize) -> Result<Charge, Full> {
        let mut charge = self.charge(share);
        charge.add(amount)?;
        Ok(charge)
    }

    /// Waits for a place in [`Share::Streams`], behind earlier streams of its caller. Fails once
    /// none of them has got one for the time of `patience`.
    pub(crate) async fn turn(self: &Arc<Self>, patience: Duration) -> Result<Turn, Full> {
        let asked = Instant::now();
        let mut last = self.caller.last_grant[Share::Streams as usize].lock().await;
        loop {
            let ended = self.caller.budgets.turn_ended.notified();
            if let Ok(place) = self.take(Share::Streams, 1) {
                *last = Instant::now();
                return Ok(Turn(Some(place)));
            }
            timeout_at(asked.max(*last) + patience, ended).await.map_err(|_| Full)?;
        }
    }

    /// A charge for a stream's messages, unless earlier streams of its caller wait for one.
    pub(crate) fn take_room(self: &Arc<Self>, share: Share, bytes: usize) -> Result<Charge, Full> {
        let _first = self.caller.last_grant[share as usize].try_lock().map_err(|_| Full)?;
        self.take(share, bytes)
    }

    /// Waits for such a charge. It leaves half of [`Share::Bytes`] to single calls.
    pub(crate) async fn room(self: &Arc<Self>, share: Share, bytes: usize) -> Result<Charge, Full> {
        let max = self.budget(share) / if share == Share::Bytes { 2 } else { 1 };
        // One that waits for others has not stalled.
        let _running = (share == Share::Bytes && !self.holds_bytes()).then(|| self.running());
        let asked = Instant::now();
        let mut last = self.caller.last_grant[share as usize].lock().await;
        let mut charge = self.charge(share);
        while charge.add_within(bytes.min(max / 2), max).is_err() {
            let waited = asked.max(*last).elapsed();
            if waited > ROOM_TIMEOUT {
                return Err(Full);
            }
            if waited > STARVED_AFTER {
                self.caller.budgets.is_starved.store(true, Ordering::Relaxed);
            }
            sleep(ROOM_INTERVAL).await;
        }
        *last = Instant::now();
        Ok(charge)
    }

    /// Keeps the connection from being closed for another one, if the port has a seat for it.
    pub(crate) fn seat(&self, has_requests: bool) -> Option<Arc<Seat>> {
        let mut own = self.seat.lock();
        let new = || self.caller.budgets.seats.take(&self.caller.seats, has_requests).map(Arc::new);
        own.upgrade().or_else(new).inspect(|seat| *own = Arc::downgrade(seat))
    }

    /// Whether it has streams, and holds memory for which others can wait.
    pub(super) fn holds_room(&self) -> bool {
        let holds_results = self.held[Share::Results as usize].load(Ordering::Relaxed) > 0;
        self.has_streams() && (holds_results || self.holds_bytes())
    }

    fn holds_bytes(&self) -> bool {
        self.held[Share::Bytes as usize].load(Ordering::Relaxed) > CHECK_BYTES
    }

    fn has_seat(&self) -> bool {
        self.seat.lock().strong_count() > 0
    }

    /// The connection has a stream until the token is dropped.
    pub(crate) fn streaming(&self) -> OpenStream {
        (Arc::clone(&self.streams), self.seat(true))
    }

    pub(super) fn has_streams(&self) -> bool {
        Arc::strong_count(&self.streams) > 1
    }

    /// Identifies its caller.
    pub(crate) fn caller(&self) -> usize {
        self.caller.number
    }

    /// Its caller's address as a number.
    pub(crate) fn host(&self) -> u64 {
        match self.caller.address {
            IpAddr::V4(address) => address.to_bits().into(),
            IpAddr::V6(address) => (address.to_bits() >> 64) as u64,
        }
    }

    /// How the client is connected.
    pub(crate) fn connection(&self) -> &Connection {
        self.connection.get_or_init(Connection::default)
    }

    /// Sets how the client is connected, before its first request.
    pub(super) fn set_connection(&self, connection: Connection) {
        let _ = self.connection.set(connection);
    }

    /// Records that the connection is in use.
    pub(crate) fn use_now(&self) {
        self.used
            .store(self.caller.budgets.uses.fetch_add(1, Ordering::Relaxed), Ordering::Relaxed);
    }

    /// The same until the token is dropped, in favour of connections with running calls.
    pub(crate) fn running(&self) -> Arc<()> {
        self.use_now();
        Arc::clone(&self.running)
    }

    /// Whether a call runs on it.
    pub(super) fn runs(&self) -> bool {
        Arc::strong_count(&self.running) > 1
    }

    /// A full port closes the connection with the lowest rank.
    pub(super) fn rank(&self) -> impl Ord + use<> {
        let connections = self.caller.connections();
        let running = self.runs().then_some(Reverse(connections));
        (
            self.has_seat(),
            Reverse(connections / MANY_CONNECTIONS),
            running,
            self.used.load(Ordering::Relaxed),
        )
    }

    /// Whether it held bytes and ran no call, at the last check and now, without progress between.
    /// One check alone can meet any call just before or after it runs.
    pub(super) fn has_stalled(&self) -> bool {
        let progress = self.progress.load(Ordering::Relaxed);
        let waits = !self.runs() && self.held[Share::Bytes as usize].load(Ordering::Relaxed) > 0;
        let noted = if waits { progress } else { usize::MAX };
        self.progress_before.swap(noted, Ordering::Relaxed) == progress && waits
    }

    /// The task that serves the connection.
    pub(super) fn runs_on(&self, task: AbortHandle) {
        // There is one task for each connection.
        let _ = self.task.set(task);
    }

    /// Ends the connection at once.
    pub(super) fn close(&self) {
        if let Some(task) = self.task.get() {
            task.abort();
        }
    }
}

/// A part of a budget, until it is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    usage: Arc<Usage>,
    share: Share,
    amount: usize,
}

impl Charge {
    /// Takes `more`, or nothing: even for a moment, it could get calls on other threads refused.
    pub(crate) fn add(&mut self, more: usize) -> Result<(), Full> {
        self.add_within(more, self.usage.budget(self.share))
    }

    fn add_within(&mut self, more: usize, max: usize) -> Result<(), Full> {
        debug_assert!(max <= self.usage.budget(self.share), "no charge widens its budget");

        let share = self.share as usize;
        let Caller { budgets, held, .. } = &*self.usage.caller;
        let is_check = self.share == Share::Bytes && self.amount + more <= CHECK_BYTES;
        let take = |all: usize| {
            // The caller's part is taken without `more`, so small callers can use all of the budget.
            let fits = held[share].load(Ordering::Relaxed) + all + more <= max;
            // Trailers take nothing, so the error itself can be sent.
            (fits || more == 0 || is_check).then_some(all + more)
        };
        let taken = budgets.held[share].try_update(Ordering::Relaxed, Ordering::Relaxed, take);
        taken.map_err(|_| Full)?;
        held[share].fetch_add(more, Ordering::Relaxed);
        self.usage.held[share].fetch_add(more, Ordering::Relaxed);
        self.amount += more;
        Ok(())
    }

    /// The same for a received part of a request, which is progress.
    pub(crate) fn receive(&mut self, more: usize) -> Result<(), Full> {
        self.usage.progress.fetch_add(1, Ordering::Relaxed);
        self.add(more)
    }

    /// Raises the reserved amount to `amount`. So a reply that is not larger than its request
    /// always fits.
    pub(crate) fn cover(&mut self, amount: usize) -> Result<(), Full> {
        if amount > self.amount { self.add(amount - self.amount) } else { Ok(()) }
    }

    /// See [`Usage::caller`].
    pub(crate) fn caller(&self) -> usize {
        self.usage.caller()
    }

    /// See [`Usage::running`].
    pub(crate) fn running(&self) -> Arc<()> {
        self.usage.running()
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        let share = self.share as usize;
        let caller = &self.usage.caller;
        if self.amount > 0 {
            for held in [&self.usage.held, &caller.held, &caller.budgets.held] {
                let before = held[share].fetch_sub(self.amount, Ordering::Relaxed);
                debug_assert!(before >= self.amount, "a charge returns only what it has taken");
            }
        }
        self.usage.progress.fetch_add(1, Ordering::Relaxed);
    }
}

/// A place in [`Share::Streams`], until it is dropped.
#[derive(Debug)]
pub(crate) struct Turn(Option<Charge>);

impl Drop for Turn {
    fn drop(&mut self) {
        // The place must be free before others look for it.
        if let Some(usage) = self.0.take().map(|place| Arc::clone(&place.usage)) {
            usage.caller.budgets.turn_ended.notify_waiters();
        }
    }
}

/// The connections of a port and their callers, with some that have ended.
#[derive(Default)]
pub(super) struct OpenConnections(Vec<Weak<Usage>>, BTreeMap<IpAddr, Weak<Caller>>);

impl OpenConnections {
    /// Adds a connection, if there is room.
    pub(super) fn add(&mut self, from: IpAddr, port: &Port) -> Option<Arc<Usage>> {
        let from = Caller::address(from);
        port.budgets.seats.connections_max.store(port.connections_max, Ordering::Relaxed);
        if self.0.len().max(self.1.len()) >= port.connections_max {
            self.forget_ended();
        }
        let known = self.1.entry(from).or_default();
        let caller =
            known.upgrade().unwrap_or_else(|| Caller::new(from, Arc::clone(&port.budgets)));
        *known = Arc::downgrade(&caller);
        self.make_room(port.connections_max, caller.connections()).then(|| {
            let usage = Arc::new(Usage::new(caller));
            self.0.push(Arc::downgrade(&usage));
            usage
        })
    }

    /// Whether there is room for one more, possibly in place of another. One with a running call is
    /// closed only if its caller has more than `connections`.
    fn make_room(&mut self, max: usize, connections: usize) -> bool {
        if self.0.len() < max {
            return true;
        }
        // Those that have ended are first.
        let rank = |at: &usize| self.0[*at].upgrade().map(|usage| usage.rank());
        let Some(first) = (0..self.0.len()).min_by_key(rank) else { return false };
        if let Some(usage) = self.0[first].upgrade() {
            if usage.has_seat() || usage.runs() && usage.caller.connections() <= connections {
                return false;
            }
            usage.close();
        }
        self.0.swap_remove(first);
        true
    }

    fn forget_ended(&mut self) {
        self.0.retain(|usage| usage.strong_count() > 0);
        self.1.retain(|_, caller| caller.strong_count() > 0);
    }

    pub(super) fn close_stalled(&mut self, among: fn(&Usage) -> bool) {
        self.forget_ended();
        let stalled = self
            .0
            .iter()
            .filter_map(Weak::upgrade)
            .filter(|usage| among(usage) && usage.has_stalled());
        let closed = stalled.inspect(|usage| usage.close()).count();
        if closed > 0 {
            tracing::info!("{closed} connections closed: their clients neither read nor send");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Connections, each from an address of its own.
    fn connections<const N: usize>(budget: usize) -> [Arc<Usage>; N] {
        let budgets = Arc::new(Budgets::new(budget, budget, 0, 0));
        let caller =
            |number| Caller::new(IpAddr::from([127, 0, 0, number as u8]), Arc::clone(&budgets));
        std::array::from_fn(|number| Arc::new(Usage::new(caller(number))))
    }

    /// Takes all that it gets.
    fn greedy(usage: &Arc<Usage>) -> Vec<Charge> {
        std::iter::from_fn(|| usage.take(Share::Services, 1).ok()).collect()
    }

    #[test]
    fn a_caller_gets_as_much_as_it_leaves_free_over_all_connections() {
        let usages = connections::<4>(1200);
        let held: Vec<_> = usages.iter().map(greedy).collect();
        assert_eq!(held.iter().map(Vec::len).collect::<Vec<_>>(), [600, 300, 150, 75]);
        let another = Arc::new(Usage::new(Arc::clone(&usages[0].caller)));
        assert_eq!(greedy(&another).len(), 0);
        drop(held);
        assert_eq!(greedy(&usages[3]).len(), 600, "all was given back");
    }

    #[test]
    fn small_callers_can_use_the_whole_budget() {
        let usages = connections::<9>(8);
        let held: Vec<_> = usages.iter().map(|usage| usage.take(Share::Services, 1)).collect();
        assert_eq!(
            held.iter().map(Result::is_ok).collect::<Vec<_>>(),
            [[true; 8].as_slice(), &[false]].concat()
        );
    }

    #[test]
    fn an_ipv6_network_is_one_address() {
        let same = |a: &str, b: &str| {
            Caller::address(a.parse().unwrap()) == Caller::address(b.parse().unwrap())
        };
        assert!(
            same("::ffff:10.0.0.1", "10.0.0.1") && same("2001:db8:0:1::1", "2001:db8:0:1:ffff::2")
        );
        assert!(!same("10.0.0.2", "10.0.0.1") && !same("2001:db8:0:1::1", "2001:db8:0:2::1"));
    }

    #[test]
    fn a_refused_charge_never_counts_against_others() {
        let [greedy, other] = connections(100);
        let mut refused = greedy.charge(Share::Services);
        assert_eq!(refused.add(101), Err(Full));
        assert!(other.take(Share::Services, 100).is_ok());
    }

    #[test]
    fn a_refused_charge_is_released() {
        let [usage] = connections(100);
        assert_eq!(usage.take(Share::Services, 101).err(), Some(Full));
        let mut charge = usage.take(Share::Services, 20).unwrap();
        assert_eq!((charge.cover(50), charge.amount), (Ok(()), 50));
        assert_eq!((charge.cover(10), charge.amount), (Ok(()), 50));
        drop(charge);
        assert!(usage.take(Share::Services, 50).is_ok());
    }

    #[test]
    fn a_connection_has_stalled_if_its_client_neither_reads_nor_sends() {
        let [idle, stuck, busy, moving, sending] = connections(100);
        let _stuck = stuck.take(Share::Bytes, 1);
        let (_busy, running) = (busy.take(Share::Bytes, 1), busy.running());
        let _moving = moving.take(Share::Bytes, 1);
        let mut upload = sending.take(Share::Bytes, 1).unwrap();
        let look = || [&idle, &stuck, &busy, &moving, &sending].map(|usage| usage.has_stalled());
        assert_eq!(look(), [false; 5], "nothing is known yet");
        drop(moving.take(Share::Bytes, 1));
        upload.receive(1).unwrap();
        assert_eq!(look(), [false, true, false, false, false]);
        drop(running);
        let _begun = idle.take(Share::Bytes, 1);
        assert_eq!(look(), [false, true, false, true, true], "a call has just begun, or ended");
        assert_eq!(look(), [true; 5]);
    }

    fn open(count: usize) -> (OpenConnections, Vec<Arc<Usage>>) {
        let caller =
            Caller::new(Ipv6Addr::LOCALHOST.into(), Arc::new(Budgets::new(1000, 10, 10, 0)));
        let usages: Vec<_> =
            (0..count).map(|_| Arc::new(Usage::new(Arc::clone(&caller)))).collect();
        (OpenConnections(usages.iter().map(Arc::downgrade).collect(), BTreeMap::new()), usages)
    }

    #[tokio::test]
    async fn a_full_port_closes_the_least_recently_used_connection() {
        let (mut open, usages) = open(4);
        let tasks: Vec<_> = usages
            .iter()
            .map(|usage| {
                let task = tokio::spawn(std::future::pending::<()>());
                usage.runs_on(task.abort_handle());
                task
            })
            .collect();
        usages[0].use_now();
        let running = usages[1].running();
        assert!(open.make_room(5, 0) && open.0.len() == 4, "there is room");
        assert!(open.make_room(4, 0) && open.make_room(3, 0) && open.make_room(2, 0));
        let mut closed = Vec::new();
        for task in tasks {
            tokio::task::yield_now().await;
            closed.push(task.is_finished());
        }
        assert_eq!(closed, [true, false, true, true], "the one with a running call stays");
        assert!(!open.make_room(1, 4), "the newcomer's address has as many");
        drop(running);
        assert!(open.make_room(1, 4));
    }

    #[test]
    fn a_new_address_gets_a_connection_although_all_others_have_running_calls() {
        let port = Port { connections_max: 4, ..crate::api::client_port() };
        let mut open = OpenConnections::default();
        let mut connect = |host: u8| open.add([127, 0, 0, host].into(), &port);
        let usages = [1, 1, 2, 2].map(|host| connect(host).unwrap());
        let _running = usages.each_ref().map(|usage| usage.running());
        assert!(connect(1).is_none(), "it has as many as the other");
        assert!(connect(3).is_some());
    }

    #[test]
    fn connections_that_have_ended_make_room_first() {
        let (mut open, mut usages) = open(3);
        usages.iter().for_each(|usage| usage.use_now());
        usages.pop();
        assert!(open.make_room(3, 0));
        assert_eq!(open.0.iter().filter(|usage| usage.strong_count() > 0).count(), 2);
    }
}
