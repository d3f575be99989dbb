//! epoll, edge-triggered as tokio uses it.

use std::ffi::c_int;

use super::threads::{self, ThreadId};
use super::{Kernel, Micros, Object, with};

/// A descriptor's token, and what it is ready for.
pub(super) type Ready = (u64, c_int);

#[derive(Default)]
pub(super) struct Poll {
    ready: Vec<Ready>,
    waiter: Option<ThreadId>,
}

impl Kernel {
    /// Watches a descriptor; with `None`, no longer.
    pub(super) fn watch(&mut self, fd: c_int, token: Option<u64>) {
        let Some(descriptor) = self.descriptors.get_mut(&fd) else { return };
        let before = std::mem::replace(&mut descriptor.token, token);
        // A token is an address, which tokio frees soon.
        self.processes[descriptor.owner.0].poll.ready.retain(|(it, _)| Some(*it) != before);
        if let Object::Socket(socket) = descriptor.object {
            self.report(socket);
        }
    }

    /// Tells the owner of a descriptor what it is ready for.
    pub(super) fn notify(&mut self, fd: c_int, events: c_int) {
        let Some(descriptor) = self.descriptors.get(&fd) else { return };
        let Some(token) = descriptor.token.filter(|_| events != 0) else { return };
        let poll = &mut self.processes[descriptor.owner.0].poll;
        match poll.ready.iter_mut().find(|(it, _)| *it == token) {
            Some((_, earlier)) => *earlier |= events,
            None => poll.ready.push((token, events)),
        }
        if let Some(waiter) = poll.waiter.take() {
            self.wake(waiter);
        }
    }
}

/// Waits for up to `count` ready descriptors of this process.
pub(super) fn wait(count: usize, timeout: Option<Micros>) -> Vec<Ready> {
    let (pid, now) = with(|kernel| (kernel.pid(), kernel.now));
    if timeout == Some(0) || with(|kernel| !kernel.processes[pid.0].poll.ready.is_empty()) {
        // Otherwise a busy process would stop the clock.
        threads::yield_now();
    } else {
        with(|kernel| kernel.processes[pid.0].poll.waiter = Some(kernel.running));
        threads::wait(timeout.map(|timeout| now + timeout));
    }
    with(|kernel| {
        let poll = &mut kernel.processes[pid.0].poll;
        poll.waiter = None;
        poll.ready.drain(..count.min(poll.ready.len())).collect()
    })
}
