//! Budgets that callers share, and what each call uses of them.
//!
//! **A caller may hold as much as it leaves free**, over all its connections. One gets half of a
//! budget, the next one half of the rest, and so on.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, sleep, timeout_at};

use super::link::{Connection, Link};
use super::seats::{Seat, Seats};

/// A call with so few bytes, such as a health check, needs no budget.
pub(super) const CHECK_BYTES: usize = 256;
/// How often the first stream of an address that waits for memory looks for it.
const ROOM_INTERVAL: Duration = Duration::from_millis(5);
/// If none has got any for so long, streams that hold memory and do not move are ended sooner.
pub(super) const STARVED_AFTER: Duration = Duration::from_secs(5);
/// Waiting streams end if none of them has got any for so long. Stalled ones end earlier.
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

pub(super) const SHARES: usize = Share::Results as usize + 1;

/// A caller has used its part of a budget, or nothing is left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Full;

/// The size of each [`Share`], and how much of it is in use.
#[derive(Debug)]
pub(crate) struct Budgets {
    max: [usize; SHARES],
    held: [AtomicUsize; SHARES],
    /// Counts uses of connections, to order them by their last use.
    pub(super) uses: AtomicUsize,
    /// Those with a connection or a call.
    callers: parking_lot::Mutex<BTreeMap<IpAddr, Weak<Caller>>>,
    turn_ended: Notify,
    pub(super) seats: Seats,
    /// Set while a stream has waited in vain for [`STARVED_AFTER`].
    pub(super) is_starved: AtomicBool,
}

impl Budgets {
    pub(crate) fn new(bytes: usize, services: usize, streams: usize, live: usize) -> Self {
        Self {
            max: [bytes, services, streams, live, live / 2],
            held: Default::default(),
            uses: AtomicUsize::new(0),
            callers: Default::default(),
            turn_ended: Notify::new(),
            seats: Seats::default(),
            is_starved: AtomicBool::new(false),
        }
    }

    pub(super) fn max(&self, share: Share) -> usize {
        self.max[share as usize]
    }
}

/// All connections and calls from one address.
#[derive(Debug)]
pub(super) struct Caller {
    address: IpAddr,
    /// No later caller of the port has the same one.
    number: usize,
    pub(super) budgets: Arc<Budgets>,
    held: [AtomicUsize; SHARES],
    /// When it last got what a stream had to wait for. Locked by its next stream, and the others
    /// wait in order.
    last_grant: [Mutex<Instant>; SHARES],
    /// Has a clone for each of its seats.
    seats: Arc<()>,
    /// Has a clone for each of its connections.
    pub(super) connections: Arc<()>,
}

impl Caller {
    /// The caller at `address`.
    pub(super) fn at(address: IpAddr, budgets: &Arc<Budgets>) -> Arc<Self> {
        let (address, mut callers) = (Self::address(address), budgets.callers.lock());
        let known = callers.entry(address).or_default();
        known.upgrade().unwrap_or_else(|| {
            let caller = Arc::new(Self {
                address,
                number: budgets.uses.fetch_add(1, Ordering::Relaxed) + 1,
                budgets: Arc::clone(budgets),
                held: Default::default(),
                last_grant: std::array::from_fn(|_| Mutex::new(Instant::now())),
                seats: Arc::default(),
                connections: Arc::default(),
            });
            *known = Arc::downgrade(&caller);
            caller
        })
    }

    /// The part of an address that identifies a host, which may use all of an IPv6 /64.
    fn address(address: IpAddr) -> IpAddr {
        match address.to_canonical() {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
            address => address,
        }
    }

    pub(super) fn connections(&self) -> usize {
        Arc::strong_count(&self.connections) - 1
    }
}

impl Drop for Caller {
    fn drop(&mut self) {
        let mut callers = self.budgets.callers.lock();
        // Another thread may just have put a new one in its place.
        if callers.get(&self.address).is_some_and(|known| known.strong_count() == 0) {
            callers.remove(&self.address);
        }
    }
}

/// See [`Usage::streaming`].
pub(crate) type OpenStream = (Arc<()>, Option<Arc<Seat>>);

/// The use that one client makes of one connection.
#[derive(Debug)]
pub(crate) struct Usage {
    /// The client's address, unless it is local. A trusted proxy tells it with each request.
    pub(crate) from: Option<IpAddr>,
    caller: Arc<Caller>,
    pub(crate) link: Arc<Link>,
}

impl Usage {
    /// The usage of the client at the other end of `link`.
    pub(super) fn new(link: Arc<Link>, from: Option<IpAddr>) -> Arc<Self> {
        Arc::new(Self { from, caller: Arc::clone(&link.caller), link })
    }

    /// The usage of a client behind this one, which is a trusted proxy.
    pub(super) fn on_behalf_of(&self, from: IpAddr) -> Arc<Self> {
        let caller = Caller::at(from, &self.caller.budgets);
        Arc::new(Self { from: Some(from), caller, link: Arc::clone(&self.link) })
    }

    /// A connection with budgets of its own.
    #[cfg(test)]
    pub(crate) fn for_test() -> Arc<Self> {
        Self::new(Link::new(Ipv6Addr::LOCALHOST.into(), &crate::api::client_port().budgets), None)
    }

    /// The size of a budget of its port.
    pub(crate) fn budget(&self, share: Share) -> usize {
        self.caller.budgets.max(share)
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
    pub(crate) async fn turn(self: &Arc<Self>, patience: Duration) -> Result<StreamPlace, Full> {
        let asked = Instant::now();
        let mut last = self.caller.last_grant[Share::Streams as usize].lock().await;
        loop {
            let ended = self.caller.budgets.turn_ended.notified();
            if let Ok(place) = self.take(Share::Streams, 1) {
                *last = Instant::now();
                return Ok(StreamPlace(Some(place)));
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
        let _running = (share == Share::Bytes && !self.link.holds_bytes()).then(|| self.running());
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
        let mut own = self.link.seat.lock();
        let new = || self.caller.budgets.seats.take(&self.caller.seats, has_requests).map(Arc::new);
        own.upgrade().or_else(new).inspect(|seat| *own = Arc::downgrade(seat))
    }

    /// The connection has a stream until the token is dropped.
    pub(crate) fn streaming(&self) -> OpenStream {
        (Arc::clone(&self.link.streams), self.seat(true))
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
        self.link.connection.get_or_init(Connection::default)
    }

    /// Records that the connection is in use.
    pub(crate) fn use_now(&self) {
        self.link.use_now();
    }

    /// Records that the connection is in use until the token is dropped, in favour of connections
    /// with running calls.
    pub(crate) fn running(&self) -> Arc<()> {
        self.use_now();
        Arc::clone(&self.link.running)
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
        self.usage.link.held[share].fetch_add(more, Ordering::Relaxed);
        self.amount += more;
        Ok(())
    }

    /// Grows the charge by a received part of a request, which is progress.
    pub(crate) fn receive(&mut self, more: usize) -> Result<(), Full> {
        self.usage.link.progress.fetch_add(1, Ordering::Relaxed);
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
            for held in [&self.usage.link.held, &caller.held, &caller.budgets.held] {
                let before = held[share].fetch_sub(self.amount, Ordering::Relaxed);
                debug_assert!(before >= self.amount, "a charge returns only what it has taken");
            }
        }
        self.usage.link.progress.fetch_add(1, Ordering::Relaxed);
    }
}

/// A place in [`Share::Streams`], until it is dropped.
#[derive(Debug)]
pub(crate) struct StreamPlace(Option<Charge>);

impl Drop for StreamPlace {
    fn drop(&mut self) {
        // The place must be free before others look for it.
        if let Some(usage) = self.0.take().map(|place| Arc::clone(&place.usage)) {
            usage.caller.budgets.turn_ended.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Connections, each from an address of its own.
    fn connections<const N: usize>(budget: usize) -> [Arc<Usage>; N] {
        let budgets = Arc::new(Budgets::new(budget, budget, 0, 0));
        let link = |number| Link::new(IpAddr::from([127, 0, 0, number as u8]), &budgets);
        std::array::from_fn(|number| Usage::new(link(number), None))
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
        let another = Usage::new(Link::new([127, 0, 0, 0].into(), &usages[0].caller.budgets), None);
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
    fn a_client_has_one_share_through_all_proxies_and_is_forgotten_after_its_calls() {
        let [one, other] = connections(1200);
        let behind = |proxy: &Usage, host: u8| proxy.on_behalf_of([192, 0, 2, host].into());
        let held = [behind(&one, 1), behind(&other, 1), behind(&one, 2)].map(|it| greedy(&it));
        assert_eq!(held.each_ref().map(Vec::len), [600, 0, 300]);
        assert_eq!(one.caller.connections(), 1);
        drop(held);
        assert_eq!(one.caller.budgets.callers.lock().len(), 2, "only the proxies");
    }
}
