//! The open connections of a port: which one makes room, and what ends when a client stalls.

use std::cmp::Reverse;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use tokio::task::AbortHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Port;
use super::call::{Call, Calls};
use super::head::HEAD_TIMEOUT;
use super::seats::Seat;
use super::usage::{Budgets, CHECK_BYTES, Caller, SHARES, Share};
use super::windows::Windows;

/// Callers with this many connections are the first to lose some, even with running calls.
const MANY_CONNECTIONS: usize = 16;

/// How a client is connected.
#[derive(Debug, Clone, Default)]
pub(crate) struct Connection {
    /// Whether it uses TLS.
    pub(crate) encrypted: bool,
    /// Its certificate, if it has one.
    pub(crate) certificate: Option<Arc<balsa_tls::Presented>>,
    /// Whether it came through the node's Unix socket.
    pub(crate) is_local: bool,
    /// Whether it came through loopback, and so crosses no network.
    pub(crate) is_loopback: bool,
    /// The round trip of its handshake; zero if it is not known.
    pub(crate) round_trip: Duration,
}

/// An open connection.
#[derive(Debug)]
pub(crate) struct Link {
    /// The one at its other end, which may be a proxy.
    pub(super) caller: Arc<Caller>,
    _counted: Arc<()>,
    pub(super) held: [AtomicUsize; SHARES],
    /// Has a clone for each running call.
    pub(super) running: Arc<()>,
    /// Has a clone for each open stream.
    pub(super) streams: Arc<()>,
    pub(super) calls: Calls,
    pub(super) windows: Windows,
    pub(super) seat: parking_lot::Mutex<Weak<Seat>>,
    /// Number of its last use.
    used: AtomicUsize,
    /// The time of that, in milliseconds since `opened`.
    used_ms: AtomicU64,
    opened: Instant,
    /// Counts received parts of requests, and charges that ended.
    pub(super) progress: AtomicUsize,
    /// Its value at the last check.
    progress_before: AtomicUsize,
    task: OnceLock<AbortHandle>,
    pub(super) connection: OnceLock<Connection>,
    /// Whether it has had a request of HTTP/1.
    pub(super) is_http1: AtomicBool,
    /// Whether it has had a request that says that it was forwarded.
    pub(super) is_shared: AtomicBool,
    /// For its calls without a token, and for those with one: whether it is known if a closed
    /// cluster would deny them.
    pub(crate) is_surveyed: [AtomicBool; 2],
    /// Whether it has reached its age.
    pub(super) is_old: AtomicBool,
    /// Cancelled when the connection takes no new calls. Streams of requests end then.
    pub(crate) closing: CancellationToken,
    /// Cancelled just before it is closed with calls on it. Streams of responses end then.
    pub(crate) ending: CancellationToken,
}

impl Link {
    pub(super) fn new(from: IpAddr, budgets: &Arc<Budgets>) -> Arc<Self> {
        let caller = Caller::at(from, budgets);
        let link = Self {
            _counted: Arc::clone(&caller.connections),
            caller,
            held: Default::default(),
            running: Arc::default(),
            streams: Arc::default(),
            calls: Calls::default(),
            windows: Windows::default(),
            seat: Default::default(),
            used: AtomicUsize::new(0),
            used_ms: AtomicU64::new(0),
            opened: Instant::now(),
            progress: AtomicUsize::new(0),
            progress_before: AtomicUsize::new(usize::MAX),
            task: OnceLock::new(),
            connection: OnceLock::new(),
            is_http1: AtomicBool::new(false),
            is_shared: AtomicBool::new(false),
            is_surveyed: Default::default(),
            is_old: AtomicBool::new(false),
            closing: CancellationToken::new(),
            ending: CancellationToken::new(),
        };
        link.use_now();
        Arc::new(link)
    }

    pub(super) fn use_now(&self) {
        let number = self.caller.budgets.uses.fetch_add(1, Ordering::Relaxed);
        self.used.store(number, Ordering::Relaxed);
        self.used_ms.store(self.opened.elapsed().as_millis() as u64, Ordering::Relaxed);
    }

    /// Whether it has streams, and holds memory for which others can wait.
    pub(super) fn holds_room(&self) -> bool {
        let holds_results = self.held[Share::Results as usize].load(Ordering::Relaxed) > 0;
        self.has_streams() && (holds_results || self.holds_bytes())
    }

    pub(super) fn holds_bytes(&self) -> bool {
        self.held[Share::Bytes as usize].load(Ordering::Relaxed) > CHECK_BYTES
    }

    fn has_seat(&self) -> bool {
        self.seat.lock().strong_count() > 0
    }

    pub(super) fn has_streams(&self) -> bool {
        Arc::strong_count(&self.streams) > 1
    }

    /// Whether a call runs on it.
    fn runs(&self) -> bool {
        Arc::strong_count(&self.running) > 1
    }

    /// Whether it is only kept in case its client of HTTP/1.1 comes back.
    fn is_spare(&self) -> bool {
        let used = self.opened + Duration::from_millis(self.used_ms.load(Ordering::Relaxed));
        self.is_http1.load(Ordering::Relaxed)
            && !self.runs()
            && !self.has_streams()
            && !self.holds_bytes()
            && used.elapsed() > HEAD_TIMEOUT
    }

    /// A full port closes the connection with the lowest rank.
    fn rank(&self) -> impl Ord + use<> {
        let connections = self.caller.connections();
        let running = self.runs().then_some(Reverse(connections));
        (
            self.has_seat(),
            !self.is_spare(),
            Reverse(connections / MANY_CONNECTIONS),
            running,
            self.used.load(Ordering::Relaxed),
        )
    }

    /// Whether it held bytes and ran no call, at the last check and now, without progress between.
    /// One check alone can meet any call just before or after it runs.
    fn has_stalled(&self) -> bool {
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
    fn close(&self) {
        if let Some(task) = self.task.get() {
            task.abort();
        }
    }
}

/// Why a port looks for clients that have stalled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Check {
    /// It does so now and then.
    Routine,
    /// Streams wait for memory.
    Starved,
    /// Only to see whether the last resets have worked.
    FollowUp,
}

/// The connections of a port.
#[derive(Default)]
pub(super) struct Links {
    /// With some that have ended.
    open: Vec<Weak<Link>>,
    /// The calls that the last check has reset.
    reset: Vec<(Weak<Link>, Vec<Weak<Call>>)>,
}

impl Links {
    /// Adds a connection, if there is room.
    pub(super) fn add(&mut self, from: IpAddr, port: &Port) -> Option<Arc<Link>> {
        port.budgets.seats.connections_max.store(port.connections_max, Ordering::Relaxed);
        if self.open.len() >= port.connections_max {
            self.forget_ended();
        }
        let link = Link::new(from, &port.budgets);
        self.make_room(port.connections_max, link.caller.connections()).then(|| {
            self.open.push(Arc::downgrade(&link));
            link
        })
    }

    /// Whether there is room for one more, possibly in place of another. One with a running call is
    /// closed only if its caller has more than `connections`.
    fn make_room(&mut self, max: usize, connections: usize) -> bool {
        if self.open.len() < max {
            return true;
        }
        // Those that have ended are first.
        let rank = |at: &usize| self.open[*at].upgrade().map(|link| link.rank());
        let Some(first) = (0..self.open.len()).min_by_key(rank) else { return false };
        if let Some(link) = self.open[first].upgrade() {
            if link.has_seat() || link.runs() && link.caller.connections() <= connections {
                return false;
            }
            link.close();
        }
        self.open.swap_remove(first);
        true
    }

    fn forget_ended(&mut self) {
        self.open.retain(|link| link.strong_count() > 0);
    }

    /// Ends what has stalled since the last check.
    ///
    /// A connection on which all has stalled is closed, unless a proxy may use it again at any
    /// moment: clients take that for a reason to reconnect. Otherwise only its stalled calls end.
    ///
    /// Libraries report what they have read in large steps, so a slow reader can look stalled. While
    /// no memory is needed, it stays if its client does something else. A proxy always does.
    pub(super) fn end_stalled(&mut self, check: Check) {
        let among = |link: &Link| match check {
            Check::Routine => true,
            Check::Starved => link.holds_room(),
            Check::FollowUp => false,
        };
        let (mut connections, mut calls) = (0, 0);
        // No reset reaches a client that does not read its socket.
        for (link, reset) in self.reset.drain(..) {
            let is_stuck = reset.iter().filter_map(Weak::upgrade).any(|call| call.has_unwritten());
            if let Some(link) = link.upgrade().filter(|_| is_stuck) {
                link.close();
                connections += 1;
            }
        }
        self.forget_ended();
        for link in self.open.iter().filter_map(Weak::upgrade).filter(|link| among(link)) {
            let (stalled, others): (Vec<_>, Vec<_>) =
                link.calls.open().into_iter().partition(|call| call.has_stalled());
            let (is_still, is_shared) =
                (link.has_stalled(), link.is_shared.load(Ordering::Relaxed));
            let is_spared = !stalled.is_empty() && is_shared;
            if is_still && others.is_empty() && !is_spared {
                link.close();
                connections += 1;
            } else if !stalled.is_empty() && (is_still || is_shared || check == Check::Starved) {
                stalled.iter().for_each(|call| call.reset());
                calls += stalled.len();
                let reset = stalled.iter().map(Arc::downgrade).collect();
                self.reset.push((Arc::downgrade(&link), reset));
            }
        }
        if connections > 0 {
            tracing::info!("{connections} connections closed: their clients neither read nor send");
        }
        if calls > 0 {
            tracing::info!("{calls} calls ended: their clients do not read");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::Usage;
    use super::*;

    #[test]
    fn a_connection_has_stalled_if_its_client_neither_reads_nor_sends() {
        let [idle, stuck, busy, moving, sending] = open(5).1.try_into().unwrap();
        let _stuck = stuck.take(Share::Bytes, 1);
        let (_busy, running) = (busy.take(Share::Bytes, 1), busy.running());
        let _moving = moving.take(Share::Bytes, 1);
        let mut upload = sending.take(Share::Bytes, 1).unwrap();
        let look =
            || [&idle, &stuck, &busy, &moving, &sending].map(|usage| usage.link.has_stalled());
        assert_eq!(look(), [false; 5], "nothing is known yet");
        drop(moving.take(Share::Bytes, 1));
        upload.receive(1).unwrap();
        assert_eq!(look(), [false, true, false, false, false]);
        drop(running);
        let _begun = idle.take(Share::Bytes, 1);
        assert_eq!(look(), [false, true, false, true, true], "a call has just begun, or ended");
        assert_eq!(look(), [true; 5]);
    }

    fn open(count: usize) -> (Links, Vec<Arc<Usage>>) {
        let budgets = Arc::new(Budgets::new(1000, 10, 10, 0));
        let links: Vec<_> =
            (0..count).map(|_| Link::new([127, 0, 0, 1].into(), &budgets)).collect();
        let open = Links { open: links.iter().map(Arc::downgrade).collect(), ..Links::default() };
        (open, links.into_iter().map(|link| Usage::new(link, None)).collect())
    }

    #[tokio::test]
    async fn a_full_port_closes_the_least_recently_used_connection() {
        let (mut open, usages) = open(4);
        let tasks: Vec<_> = usages
            .iter()
            .map(|usage| {
                let task = tokio::spawn(std::future::pending::<()>());
                usage.link.runs_on(task.abort_handle());
                task
            })
            .collect();
        usages[0].use_now();
        let running = usages[1].running();
        assert!(open.make_room(5, 0) && open.open.len() == 4, "there is room");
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
        let mut open = Links::default();
        let mut connect = |host: u8| open.add([127, 0, 0, host].into(), &port);
        let usages = [1, 1, 2, 2].map(|host| Usage::new(connect(host).unwrap(), None));
        let _running = usages.each_ref().map(|usage| usage.running());
        assert!(connect(1).is_none(), "it has as many as the other");
        assert!(connect(3).is_some());
    }

    #[tokio::test]
    async fn connections_that_have_been_idle_for_long_make_room_for_a_proxy() {
        let port = Port { connections_max: 64, ..crate::api::client_port() };
        let mut open = Links::default();
        let idle: Vec<_> =
            (2..66).map(|host| open.add([127, 0, 0, host].into(), &port).unwrap()).collect();
        idle.iter().for_each(|link| link.is_http1.store(true, Ordering::Relaxed));
        tokio::time::sleep(HEAD_TIMEOUT + Duration::from_millis(2)).await;

        let mut busy = Vec::new();
        for _ in 0..40 {
            let usage =
                Usage::new(open.add([127, 0, 0, 1].into(), &port).expect("there is room"), None);
            busy.push((usage.running(), usage));
        }
    }

    #[test]
    fn connections_that_have_ended_make_room_first() {
        let (mut open, mut usages) = open(3);
        usages.iter().for_each(|usage| usage.use_now());
        usages.pop();
        assert!(open.make_room(3, 0));
        assert_eq!(open.open.iter().filter(|usage| usage.strong_count() > 0).count(), 2);
    }
}
