//! The scheduler. A thread that waits takes the next event, and lets its thread run instead.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use rand::RngExt;
use rustix::thread::futex;

use super::{Event, EventKey, Kernel, Micros, Pid, calls, with};

/// The usual longest wait for a processor.
const LATENCY: Micros = 40;
/// So rarely, the wait is up to [`Conditions::jitter`](super::Conditions::jitter).
const JITTER_ODDS: u32 = 100;

pub(super) type ThreadId = usize;

pub(super) struct Thread {
    pub(super) process: Pid,
    pub(super) has_ended: bool,
    /// The real thread; `None` for the first one.
    pub(super) handle: Option<libc::pthread_t>,
    permit: Arc<RunPermit>,
    /// Whether [`Kernel::wake`] ends its wait.
    is_waiting: bool,
    timeout: Option<EventKey>,
    joiner: Option<ThreadId>,
}

/// A thread's permission to run.
#[derive(Default)]
pub(super) struct RunPermit(AtomicU32);

impl RunPermit {
    fn give(&self) {
        self.0.store(1, Ordering::Release);
        futex::wake(&self.0, futex::Flags::PRIVATE, 1).expect("the address is valid");
    }

    /// Waits for the permission.
    pub(super) fn take(&self) {
        while self.0.swap(0, Ordering::Acquire) == 0 {
            let _ = futex::wait(&self.0, futex::Flags::PRIVATE, 0, None);
        }
        // It still frees memory, and addresses must not depend on how soon.
        if let Some(ended) = with(|kernel| kernel.ended.take()) {
            calls::join_really(ended);
        }
    }
}

impl Thread {
    pub(super) fn new(process: Pid) -> Self {
        Self {
            process,
            has_ended: false,
            handle: None,
            permit: Arc::default(),
            is_waiting: false,
            timeout: None,
            joiner: None,
        }
    }
}

impl Kernel {
    /// Adds a thread to the running process. It runs soon.
    pub(super) fn add_thread(&mut self) -> (ThreadId, Arc<RunPermit>) {
        let id = self.threads.len();
        self.threads.push(Thread { is_waiting: true, ..Thread::new(self.pid()) });
        self.wake(id);
        (id, self.threads[id].permit.clone())
    }

    fn latency(&mut self) -> Micros {
        let is_long = self.chance.random_ratio(1, JITTER_ODDS);
        self.chance.random_range(1..=LATENCY + if is_long { self.conditions.jitter } else { 0 })
    }

    /// Ends the wait of a thread, if it waits.
    pub(super) fn wake(&mut self, id: ThreadId) {
        let thread = &mut self.threads[id];
        if std::mem::take(&mut thread.is_waiting) {
            if let Some(timeout) = thread.timeout.take() {
                self.events.remove(&timeout);
            }
            let at = self.now + self.latency();
            self.schedule(at, Event::Run(id));
        }
    }

    /// Advances to the next thread that can run.
    fn next(&mut self) -> Arc<RunPermit> {
        loop {
            let ((at, _), event) = self.events.pop_first().expect("all threads wait for ever");
            (self.now, self.readings) = (at.max(self.now + 1), 0);
            let id = match event {
                Event::Run(id) => id,
                Event::Arrive(socket) => {
                    self.arrive(socket);
                    continue;
                }
            };
            let thread = &mut self.threads[id];
            let process = &self.processes[thread.process.0];
            (thread.is_waiting, thread.timeout) = (false, None);
            if process.is_dead || process.is_frozen {
                continue;
            }
            if self.conditions.paused[process.host] {
                thread.is_waiting = true;
                self.held.push(id);
                continue;
            }
            self.running = id;
            let step = self.trace.rotate_left(17) ^ self.now ^ ((id as u64) << 48);
            self.trace = step.wrapping_mul(0x9e37_79b9_7f4a_7c15);
            return thread.permit.clone();
        }
    }
}

/// Waits until this thread is woken, or `until`. Callers check why.
pub(super) fn wait(until: Option<Micros>) {
    let (own, next) = with(|kernel| {
        let id = kernel.running;
        let timeout = until.map(|at| kernel.schedule(at, Event::Run(id)));
        let thread = &mut kernel.threads[id];
        (thread.is_waiting, thread.timeout) = (true, timeout);
        (thread.permit.clone(), kernel.next())
    });
    if !Arc::ptr_eq(&own, &next) {
        next.give();
        own.take();
    }
}

pub(super) fn sleep(span: Micros) {
    let until = with(|kernel| kernel.now.saturating_add(span));
    while with(|kernel| kernel.now) < until {
        wait(Some(until));
    }
}

/// Lets other threads run for a moment.
pub(super) fn yield_now() {
    sleep(with(Kernel::latency));
}

/// A thread that has woken another one often loses its processor.
pub(super) fn maybe_yield() {
    if with(|kernel| kernel.chance.random_ratio(1, 4)) {
        yield_now();
    }
}

/// Waits until the [`Conditions`](super::Conditions) change.
pub(super) fn hold() {
    with(|kernel| kernel.held.push(kernel.running));
    wait(None);
}

/// Waits for [`wake_address`]. Returns false if `until` came first.
pub(super) fn wait_on_address(address: usize, until: Option<Micros>) -> bool {
    with(|kernel| kernel.futexes.entry(address).or_default().push(kernel.running));
    wait(until);
    with(|kernel| {
        let Some(waiting) = kernel.futexes.get_mut(&address) else { return true };
        let is_woken = !waiting.contains(&kernel.running);
        waiting.retain(|id| *id != kernel.running);
        is_woken || until.is_none_or(|until| kernel.now < until)
    })
}

/// Wakes up to `count` threads that wait on `address`, and returns how many.
pub(super) fn wake_address(address: usize, count: usize) -> usize {
    let woken = with(|kernel| {
        let mut waiting = kernel.futexes.remove(&address).unwrap_or_default();
        waiting.retain(|id| !kernel.processes[kernel.threads[*id].process.0].is_dead);
        if waiting.len() > count {
            kernel.futexes.insert(address, waiting.split_off(count));
        }
        waiting.iter().for_each(|id| kernel.wake(*id));
        waiting.len()
    });
    if woken > 0 {
        maybe_yield();
    }
    woken
}

/// Waits until a thread has ended.
pub(super) fn join(id: ThreadId) {
    while !with(|kernel| kernel.threads[id].has_ended) {
        with(|kernel| kernel.threads[id].joiner = Some(kernel.running));
        wait(None);
    }
}

/// The last thing that a thread does.
pub(super) fn end() {
    let next = with(|kernel| {
        let thread = &mut kernel.threads[kernel.running];
        (thread.has_ended, kernel.ended) = (true, thread.handle);
        if let Some(joiner) = thread.joiner {
            kernel.wake(joiner);
        }
        kernel.next()
    });
    super::IS_SIMULATED.set(false);
    next.give();
}
