//! A simulated operating system, on which unchanged nodes run.
//!
//! This program defines the functions of libc that wait, tell the time, draw random bytes, or use a
//! socket or a file ([`calls`]). Threads are real, but only one runs at a time, until it calls one
//! of these. Then the seed decides which is next ([`threads`]). Computing takes no simulated time.
//!
//! A *process* is a group of threads with their descriptors, on a *host* with a clock and a volume.
//! The threads of a killed process never run again. Their memory stays, so each seed needs a real
//! process of its own.

#[allow(unsafe_code, reason = "it defines functions of libc")]
mod calls;
mod disk;
mod net;
mod poll;
mod threads;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::c_int;
use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

pub(crate) use self::calls::{exit, fix_addresses};
pub(crate) use self::disk::{
    Disk, Hang, Image, Part, Trap, remove, tamper, volume_bytes, volume_dir,
};
pub(crate) use self::net::{Link, address, hurry, reset_connections};
use self::threads::{Thread, ThreadId};

/// Hosts of nodes, numbered from 0.
pub(crate) const NODES_MAX: usize = 5;
/// The host of clients, operators and faults.
pub(crate) const WORLD: usize = NODES_MAX;
const HOSTS: usize = NODES_MAX + 1;
/// A right clock at the start, in seconds since 1970.
pub(crate) const EPOCH: u64 = 2_000_000_000;

/// Simulated time since the start, or a span of it.
pub(crate) type Micros = u64;
type Errno = c_int;

/// A simulated process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Pid(usize);

/// How hosts and links behave at present.
#[derive(Debug, Clone, Default)]
pub(crate) struct Conditions {
    /// By sender and receiver.
    pub(crate) links: [[Link; HOSTS]; HOSTS],
    pub(crate) disks: [Disk; HOSTS],
    /// Milliseconds that each wall clock is ahead.
    pub(crate) clocks: [i64; HOSTS],
    /// No thread runs there.
    pub(crate) paused: [bool; HOSTS],
    /// Sent bytes that a connection holds until they are read.
    pub(crate) window: usize,
    /// The longest time that a thread waits for a processor.
    pub(crate) jitter: Micros,
}

struct Kernel {
    now: Micros,
    /// Readings of the clock in this microsecond. They are its nanoseconds, so no two are equal.
    readings: u64,
    events: BTreeMap<EventKey, Event>,
    scheduled: u64,
    /// Of all steps so far.
    trace: u64,
    chance: Xoshiro256PlusPlus,
    /// For `getrandom`. A source of its own, so that a new hash map changes no schedule.
    entropy: Xoshiro256PlusPlus,
    conditions: Conditions,
    /// Hosts without power answer no packet.
    is_off: [bool; HOSTS],
    processes: Vec<Process>,
    threads: Vec<Thread>,
    running: ThreadId,
    /// The threads that wait on each address.
    futexes: BTreeMap<usize, Vec<ThreadId>>,
    /// Threads that wait for other conditions.
    held: Vec<ThreadId>,
    /// A thread that has ended, and that the next one must join.
    ended: Option<libc::pthread_t>,
    descriptors: BTreeMap<c_int, Descriptor>,
    polls: Vec<poll::Poll>,
    network: net::Network,
    volumes: [disk::Volume; HOSTS],
    /// Of all files of each volume. The real ones are no use, since a power cut recreates the files.
    birth_times: [u128; HOSTS],
}

/// Its time, and its number.
type EventKey = (Micros, u64);

enum Event {
    Run(ThreadId),
    /// The next segment of this socket arrives.
    Arrive(net::SocketId),
}

#[derive(Default)]
struct Process {
    host: usize,
    is_dead: bool,
    /// By a [`Trap`].
    is_frozen: bool,
    /// The errors that the disk has given it.
    disk_errors: BTreeSet<Errno>,
}

struct Descriptor {
    owner: Pid,
    object: Object,
    /// The instance of epoll that watches it, and its data there.
    token: Option<(poll::PollId, u64)>,
}

#[derive(Clone)]
enum Object {
    Socket(net::SocketId),
    Poll(poll::PollId),
    /// An eventfd.
    Waker,
    File(disk::Opened),
    /// A Unix socket. It is real, and nothing connects to it.
    Other,
}

/// What a process uses.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Usage {
    pub(crate) threads: usize,
    pub(crate) descriptors: usize,
    pub(crate) is_frozen: bool,
}

/// Never contended, since one thread runs at a time.
static KERNEL: Mutex<Option<Kernel>> = Mutex::new(None);

thread_local! {
    /// Whether this thread's calls of libc are simulated. The kernel's own are not.
    static IS_SIMULATED: Cell<bool> = const { Cell::new(false) };
}

/// Runs `work` with the real libc, and without a change of threads.
pub(crate) fn unsimulated<T>(work: impl FnOnce() -> T) -> T {
    let was = IS_SIMULATED.replace(false);
    let result = work();
    IS_SIMULATED.set(was);
    result
}

fn with<T>(work: impl FnOnce(&mut Kernel) -> T) -> T {
    unsimulated(|| {
        let mut kernel = KERNEL.try_lock().expect("one thread runs at a time");
        work(kernel.as_mut().expect("the kernel was started"))
    })
}

/// Makes the calling thread the first of the simulation, on the host [`WORLD`].
pub(crate) fn start(seed: u64) {
    let mut chance = Xoshiro256PlusPlus::seed_from_u64(!seed);
    let kernel = Kernel {
        now: 0,
        readings: 0,
        events: BTreeMap::new(),
        scheduled: 0,
        trace: 0,
        entropy: Xoshiro256PlusPlus::from_rng(&mut chance),
        chance,
        conditions: Conditions::default(),
        is_off: [false; HOSTS],
        processes: vec![Process { host: WORLD, ..Process::default() }],
        threads: vec![Thread::new(Pid(0))],
        running: 0,
        futexes: BTreeMap::new(),
        held: Vec::new(),
        ended: None,
        descriptors: BTreeMap::new(),
        polls: Vec::new(),
        network: net::Network::default(),
        volumes: Default::default(),
        birth_times: [1; HOSTS],
    };
    *KERNEL.lock().expect("nothing has used it") = Some(kernel);
    IS_SIMULATED.set(true);
}

/// The simulated time, the host of the running thread, and the hash of all steps. Zeros if the
/// kernel itself has panicked.
pub(crate) fn position() -> (Duration, usize, u64) {
    let kernel = KERNEL.try_lock().ok();
    let kernel = kernel.as_ref().and_then(|kernel| kernel.as_ref());
    kernel.map_or_else(Default::default, |it| (Duration::from_micros(it.now), it.host(), it.trace))
}

/// The simulated time since the start.
pub(crate) fn now() -> Duration {
    position().0
}

/// Moves all clocks on at once. All that was due meanwhile happens late.
pub(crate) fn skip(span: Duration) {
    with(|kernel| kernel.now += span.as_micros() as Micros);
}

/// Changes how hosts and links behave.
pub(crate) fn set(conditions: Conditions) {
    with(|kernel| {
        kernel.conditions = conditions;
        for thread in std::mem::take(&mut kernel.held) {
            kernel.wake(thread);
        }
    });
}

/// Starts a process on `host`, which gets power. It ends when `main` returns.
pub(crate) fn spawn(host: usize, main: impl FnOnce() + Send + 'static) -> Pid {
    let (pid, own) = with(|kernel| {
        kernel.is_off[host] = false;
        kernel.processes.push(Process { host, ..Process::default() });
        let pid = Pid(kernel.processes.len() - 1);
        // A new thread belongs to the process of the one that starts it.
        (pid, std::mem::replace(&mut kernel.threads[kernel.running].process, pid))
    });
    let main = move || {
        main();
        kill(pid);
        threads::wait(None);
    };
    let started = std::thread::Builder::new().stack_size(8 << 20).spawn(main);
    started.expect("a thread can be started");
    with(|kernel| kernel.threads[kernel.running].process = own);
    pid
}

/// Ends a process at once, and closes its descriptors.
pub(crate) fn kill(pid: Pid) {
    with(|kernel| kernel.kill(pid));
}

/// Ends the processes of `host`. Its connections fall silent, and its volume loses some of what was
/// not synced.
pub(crate) fn cut_power(host: usize) {
    with(|kernel| {
        kernel.is_off[host] = true;
        kernel.network.forget(host);
        for pid in (0..kernel.processes.len()).map(Pid) {
            if kernel.processes[pid.0].host == host {
                kernel.kill(pid);
            }
        }
    });
    write_volume(host, &snapshot(host));
}

/// The volume of `host` at this moment. It lacks some of what was not synced.
pub(crate) fn snapshot(host: usize) -> Image {
    with(|kernel| kernel.volumes[host].image(&volume_dir(host), &mut kernel.chance))
}

/// Replaces the files of `host`, which must have no process. Their birth time stays.
pub(crate) fn write_volume(host: usize, image: &Image) {
    with(|kernel| kernel.volumes[host] = disk::Volume::of_image(host, image));
}

/// Makes the files of `host` look like copies of themselves.
pub(crate) fn renew_birth_time(host: usize) {
    with(|kernel| kernel.birth_times[host] += 1);
}

/// The birth time of a file of the running process.
pub(crate) fn birth_time(file: &Path) -> Option<u128> {
    with(|kernel| file.exists().then(|| kernel.birth_times[kernel.host()]))
}

/// Gives `host` an empty volume. It must have no process.
pub(crate) fn replace_volume(host: usize) {
    with(|kernel| kernel.volumes[host] = disk::Volume::empty(host));
}

/// Freezes the process on `host` at a later operation on its disk; `None`: at none.
pub(crate) fn set_trap(host: usize, trap: Option<Trap>) {
    with(|kernel| kernel.volumes[host].trap = trap);
}

/// What the process uses.
pub(crate) fn usage(pid: Pid) -> Usage {
    with(|kernel| Usage {
        threads: kernel.threads.iter().filter(|it| it.process == pid && !it.has_ended).count(),
        descriptors: kernel.descriptors.values().filter(|it| it.owner == pid).count(),
        is_frozen: kernel.processes[pid.0].is_frozen,
    })
}

/// The errors that the disk has given the process.
pub(crate) fn disk_errors(pid: Pid) -> BTreeSet<Errno> {
    with(|kernel| kernel.processes[pid.0].disk_errors.clone())
}

impl Kernel {
    fn pid(&self) -> Pid {
        self.threads[self.running].process
    }

    fn host(&self) -> usize {
        self.processes[self.pid().0].host
    }

    fn schedule(&mut self, at: Micros, event: Event) -> EventKey {
        self.scheduled += 1;
        self.events.insert((at, self.scheduled), event);
        (at, self.scheduled)
    }

    /// Between half of `usual` and one and a half times it.
    fn about(&mut self, usual: Micros) -> Micros {
        self.chance.random_range(usual / 2..=usual + usual / 2)
    }

    /// Reads a clock of the running thread's host.
    fn read_clock(&mut self, is_wall: bool) -> Duration {
        self.readings = (self.readings + 1).min(999);
        let now = Duration::from_nanos(self.now * 1000 + self.readings);
        let skew = if is_wall { self.conditions.clocks[self.host()] } else { 0 };
        now + Duration::from_millis((EPOCH * 1000).saturating_add_signed(skew))
    }

    fn add_descriptor(&mut self, fd: c_int, object: Object) {
        self.descriptors.insert(fd, Descriptor { owner: self.pid(), object, token: None });
    }

    fn object(&self, fd: c_int) -> Option<Object> {
        self.descriptors.get(&fd).map(|descriptor| descriptor.object.clone())
    }

    /// Forgets a descriptor, before it is really closed.
    fn close(&mut self, fd: c_int) {
        if let Some(Descriptor { object: Object::Socket(socket), .. }) =
            self.descriptors.remove(&fd)
        {
            self.close_socket(socket);
        }
    }

    fn kill(&mut self, pid: Pid) {
        self.processes[pid.0].is_dead = true;
        let owned = self.descriptors.iter().filter(|(_, descriptor)| descriptor.owner == pid);
        for fd in owned.map(|(fd, _)| *fd).collect::<Vec<_>>() {
            self.close(fd);
            calls::close_really(fd);
        }
    }
}
