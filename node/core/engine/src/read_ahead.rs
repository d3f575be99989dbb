//! Threads that read what another thread will need, so that reads from the disk overlap.
//!
//! Their jobs only warm the caches, so each may be late or left out. Waits for the disk pay for
//! jobs: without waits there is no job and no thread. They leave enough threads for other work:
//! see [`Share`].

use std::cell::Cell;
use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize};
use std::sync::{Arc, LazyLock, Weak};
use std::time::Duration;

use parking_lot::{Condvar, Mutex, Once};

use crate::measure::Stopwatch;
use crate::platform::{self, allowance::Allowance};
use crate::wasm::{self, HostFault};

/// Of one [`ReadAhead`], and so its reads at once.
pub(crate) const THREADS_MAX: u32 = 16;
/// Commands, queries and checkpoints each have a [`ReadAhead`].
const KINDS: u32 = 3;
/// A thread ends after this time without a job.
const IDLE_MAX: Duration = Duration::from_secs(1);
/// A read that takes this long, and sleeps, was not from the kernel's cache.
const WAIT_MIN: Duration = Duration::from_micros(50);
/// Only this much of a wait counts, since the thread may have waited for a core instead.
const WAIT_MAX: Duration = Duration::from_millis(1);
/// About the processor time of a job, and so the wait that pays for one.
const JOB_TIME: Duration = Duration::from_micros(25);
/// Jobs that can be paid for in advance, and that can wait for a thread.
const JOBS_MAX: u32 = 4096;
/// Credit that is never spent, so that a few slow reads start no threads.
const CREDIT_MIN: u32 = 200;
/// How far a [`Window`] reaches. Its pages must stay in the cache until they are used.
const WINDOW_ITEMS: usize = 256;

static WAITS: AtomicU64 = AtomicU64::new(0);
static WAITED_MICROS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// Jobs that the waits of this thread have paid for, and that no [`ReadAhead`] knows of yet.
    static EARNED: Cell<u32> = const { Cell::new(0) };
    /// The bytes that it has read in those waits.
    static COLD_BYTES: Cell<usize> = const { Cell::new(0) };
}

/// Runs a read of the state file, and also returns whether it has waited for the disk.
pub(crate) fn timed<T>(bytes: usize, read: impl FnOnce() -> T) -> (T, bool) {
    let sleeps = platform::current().sleeps();
    let watch = Stopwatch::start();
    let result = read();
    let copying = Duration::from_nanos(bytes as u64);
    let took = watch.stop().elapsed().saturating_sub(copying);
    // A thread that has only lost its core does not count: jobs would take even more of the cores.
    let has_waited =
        took >= WAIT_MIN && (sleeps.is_none() || sleeps < platform::current().sleeps());
    if has_waited {
        let jobs = took.min(WAIT_MAX).div_duration_f32(JOB_TIME) as u32;
        EARNED.set(JOBS_MAX.min(EARNED.get() + jobs));
        COLD_BYTES.set(COLD_BYTES.get() + bytes);
        WAITS.fetch_add(1, Relaxed);
        WAITED_MICROS.fetch_add(took.as_micros() as u64, Relaxed);
    }
    (result, has_waited)
}

/// Runs reads that the usual jobs could not make ahead, so that their waits pay for no jobs. Also
/// returns whether they have waited for the disk.
pub(crate) fn unpaid<T>(read: impl FnOnce() -> T) -> (T, bool) {
    let earned = EARNED.take();
    let cold_bytes = COLD_BYTES.get();
    let result = read();
    COLD_BYTES.set(cold_bytes);
    (result, EARNED.replace(earned) > 0)
}

/// How many reads of a state file in this process have waited for the disk, and how long in all.
pub fn waits() -> (u64, Duration) {
    (WAITS.load(Relaxed), Duration::from_micros(WAITED_MICROS.load(Relaxed)))
}

type Read = dyn Fn() -> Result<(), HostFault> + Send + Sync;

/// Reads that are made ahead, unless this is dropped before a thread is free.
pub struct Job(Arc<Read>);

impl Job {
    pub(crate) fn new(read: impl Fn() -> Result<(), HostFault> + Send + Sync + 'static) -> Self {
        Self(Arc::new(read))
    }

    #[cfg(test)]
    pub(crate) fn run_here(self) -> Result<(), HostFault> {
        self.0()
    }
}

impl fmt::Debug for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Job")
    }
}

/// The threads for one kind of work. They end with it.
#[derive(Default)]
pub(crate) struct ReadAhead(Arc<Pool>);

/// The threads of a process that read ahead. The default is the share of this process.
#[derive(Clone)]
struct Share {
    /// The limit of each [`ReadAhead`].
    each: Arc<AtomicU32>,
    /// The threads of all of them.
    running: Arc<AtomicU32>,
}

#[derive(Default)]
struct Pool {
    share: Share,
    /// Jobs that are paid for.
    credit: AtomicU32,
    cold_bytes: AtomicUsize,
    queue: Mutex<Queue>,
    more: Condvar,
    warning: Once,
}

#[derive(Default)]
struct Queue {
    jobs: VecDeque<Weak<Read>>,
    threads: u32,
    is_closed: bool,
}

impl Default for Share {
    fn default() -> Self {
        static OWN: LazyLock<Share> =
            LazyLock::new(|| Share::new(Allowance::current().read_ahead_threads()));
        OWN.clone()
    }
}

impl Share {
    fn new(threads: u64) -> Self {
        let each = (threads / u64::from(KINDS)).min(THREADS_MAX.into()) as u32;
        Self { each: Arc::new(each.into()), running: Arc::default() }
    }

    fn each(&self) -> u32 {
        self.each.load(Relaxed)
    }

    /// Gives up half of the running threads for good, because the system has refused one. A limit
    /// may be shared with other processes, or hidden, like that of a pod.
    fn give_way(&self) {
        let each = (self.running.load(Relaxed) / 2 / KINDS).max(1);
        if self.each.fetch_min(each, Relaxed) > each {
            tracing::warn!(threads = each * KINDS, "no thread is left, so fewer read ahead");
        }
    }
}

impl ReadAhead {
    /// Lets the waits of this thread since the last call pay for jobs.
    pub(crate) fn note_waits(&self) {
        self.0.note_waits();
    }

    /// What this kind of work and its jobs have read from the disk so far.
    pub(crate) fn cold_bytes(&self) -> usize {
        self.0.cold_bytes.load(Relaxed)
    }

    /// Whether another job is paid for, and can get a thread.
    pub(crate) fn is_useful(&self) -> bool {
        self.0.credit.load(Relaxed) > CREDIT_MIN && self.0.share.each() > 0
    }

    pub(crate) fn start(&self, job: Job) -> Job {
        let _ = self.0.credit.fetch_update(Relaxed, Relaxed, |credit| credit.checked_sub(1));
        let mut queue = self.0.queue.lock();
        if queue.jobs.len() < JOBS_MAX as usize {
            queue.jobs.push_back(Arc::downgrade(&job.0));
        }
        if !self.0.more.notify_one() && queue.threads < self.0.share.each() {
            queue.threads += 1;
            drop(queue);
            let pool = self.0.clone();
            if wasm::spawn("read-ahead", move || pool.work()).is_err() {
                self.0.queue.lock().threads -= 1;
                self.0.share.give_way();
            }
        }
        job
    }

    /// For a thread that works through `items`, in their order.
    pub(crate) fn window<'a, T>(&'a self, items: &'a [T]) -> Window<'a, T> {
        Window { threads: self, waiting: items, jobs: VecDeque::new() }
    }
}

impl Drop for ReadAhead {
    fn drop(&mut self) {
        self.0.queue.lock().is_closed = true;
        self.0.more.notify_all();
    }
}

impl Pool {
    fn note_waits(&self) {
        let earned = EARNED.take();
        if earned > 0 {
            let add = |credit| Some(JOBS_MAX.min(credit + earned));
            let _ = self.credit.fetch_update(Relaxed, Relaxed, add);
            self.cold_bytes.fetch_add(COLD_BYTES.take(), Relaxed);
        }
    }

    fn work(&self) {
        self.share.running.fetch_add(1, Relaxed);
        while let Some(read) = self.next() {
            // After a failed read, redb fails all others without naming the cause.
            if let Err(error) = read() {
                self.warning.call_once(|| tracing::warn!(%error, "reading ahead has failed"));
            }
            self.note_waits();
        }
        self.share.running.fetch_sub(1, Relaxed);
    }

    /// The next job of this thread; `None` if the thread must end.
    fn next(&self) -> Option<Arc<Read>> {
        let (mut queue, mut is_idle) = (self.queue.lock(), false);
        while !queue.is_closed && queue.threads <= self.share.each() {
            match queue.jobs.pop_front().map(|job| job.upgrade()) {
                Some(Some(read)) => return Some(read),
                Some(None) => {}
                None if is_idle => break,
                None => is_idle = self.more.wait_for(&mut queue, IDLE_MAX).timed_out(),
            }
        }
        queue.threads -= 1;
        None
    }
}

/// Keeps jobs running for the next items of a list.
pub(crate) struct Window<'a, T> {
    threads: &'a ReadAhead,
    waiting: &'a [T],
    /// For the first ones of `waiting`.
    jobs: VecDeque<Job>,
}

impl<T> Window<'_, T> {
    /// Call this before each item.
    pub(crate) fn advance(&mut self, job_for: impl Fn(&T) -> Job) {
        self.waiting.split_off_first();
        self.jobs.pop_front();
        self.threads.note_waits();
        while self.threads.is_useful()
            && self.jobs.len() < WINDOW_ITEMS
            && let Some(item) = self.waiting.get(self.jobs.len())
        {
            self.jobs.push_back(self.threads.start(job_for(item)));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    /// How many jobs a window has made after each item.
    fn jobs_made(threads: &ReadAhead, earned: u32) -> Vec<usize> {
        let made = Cell::new(0);
        let mut window = threads.window(&[(); 1000]);
        EARNED.set(CREDIT_MIN + earned);
        let advance = |_| {
            window.advance(|()| {
                made.update(|count| count + 1);
                Job::new(|| Ok(()))
            });
            made.get()
        };
        (0..1000).map(advance).collect()
    }

    fn with_share(threads: u64) -> ReadAhead {
        ReadAhead(Arc::new(Pool { share: Share::new(threads), ..Pool::default() }))
    }

    fn until(mut condition: impl FnMut() -> bool) {
        let watch = Stopwatch::start();
        while !condition() {
            assert!(watch.stop().elapsed() < Duration::from_secs(120));
            std::thread::park_timeout(Duration::from_millis(1));
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_slow_read_has_waited_for_the_disk_only_if_its_thread_has_slept() {
        let compute = || {
            let watch = Stopwatch::start();
            while watch.stop().elapsed() < 4 * WAIT_MIN {}
        };
        // Only its first sleep shows that the kernel counts them.
        assert!(timed(0, || std::thread::park_timeout(Duration::from_millis(50))).1);
        // The first may have to wait for its code.
        assert!((0..10).any(|_| !timed(0, compute).1));
    }

    #[test]
    fn unpaid_waits_are_noticed_and_leave_the_credit_as_it_was() {
        EARNED.set(7);
        assert!(!unpaid(|| ()).1);
        let wait = || timed(4096, || std::thread::park_timeout(Duration::from_millis(50)));
        assert!(unpaid(wait).1);
        assert_eq!((EARNED.get(), COLD_BYTES.get()), (7, 0));
    }

    #[test]
    fn without_spare_threads_there_are_no_jobs() {
        assert_eq!(jobs_made(&with_share(0), 300)[999], 0);
    }

    #[test]
    fn busy_threads_give_way_and_idle_ones_end() {
        let threads = with_share(36);
        let share = &threads.0.share;
        let (release, released) = mpsc::channel();
        let released = Arc::new(Mutex::new(released));
        let mut jobs = Vec::new();
        for released in std::iter::repeat_n(released, 100) {
            jobs.push(threads.start(Job::new(move || {
                let _ = released.lock().recv();
                Ok(())
            })));
        }
        until(|| share.running.load(Relaxed) == 12);

        share.give_way();
        (0..12).for_each(|_| release.send(()).unwrap());
        until(|| share.running.load(Relaxed) == 2);

        drop(release);
        until(|| share.running.load(Relaxed) == 0);
    }

    #[test]
    fn a_few_waits_start_no_job_and_no_thread() {
        let threads = ReadAhead::default();
        assert_eq!(jobs_made(&threads, 0)[999], 0);
        assert_eq!(threads.0.queue.lock().threads, 0);
    }

    #[test]
    fn jobs_stay_within_the_window_and_end_with_their_credit() {
        let made = jobs_made(&ReadAhead::default(), 300);
        assert_eq!([made[0], made[1], made[999]], [WINDOW_ITEMS, WINDOW_ITEMS + 1, 300]);
    }
}
