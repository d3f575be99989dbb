//! epoll, edge-triggered as tokio uses it.

use std::ffi::c_int;

use super::threads::{self, ThreadId};
use super::{Kernel, Micros, Object, with};

/// A descriptor's token, and what it is ready for.
pub(super) type Ready = (u64, c_int);

pub(super) type PollId = usize;

#[derive(Default)]
pub(super) struct Poll {
    ready: Vec<Ready>,
    waiter: Option<ThreadId>,
}

impl Kernel {
    /// Makes `fd` the descriptor of a new instance.
    pub(super) fn add_poll(&mut self, fd: c_int) {
        self.add_descriptor(fd, Object::Poll(self.polls.len()));
        self.polls.push(Poll::default());
    }

    /// Watches a descriptor; with `None`, no longer.
    pub(super) fn watch(&mut self, fd: c_int, token: Option<(PollId, u64)>) {
        let Some(descriptor) = self.descriptors.get_mut(&fd) else { return };
        if let Some((poll, before)) = std::mem::replace(&mut descriptor.token, token) {
            // A token is an address, which tokio frees soon.
            self.polls[poll].ready.retain(|(it, _)| *it != before);
        }
        if let Object::Socket(socket) = descriptor.object {
            self.report(socket);
        }
    }

    /// Tells the owner of a descriptor what it is ready for.
    pub(super) fn notify(&mut self, fd: c_int, events: c_int) {
        let Some(descriptor) = self.descriptors.get(&fd) else { return };
        let Some((poll, token)) = descriptor.token.filter(|_| events != 0) else { return };
        let poll = &mut self.polls[poll];
        match poll.ready.iter_mut().find(|(it, _)| *it == token) {
            Some((_, earlier)) => *earlier |= events,
            None => poll.ready.push((token, events)),
        }
        if let Some(waiter) = poll.waiter.take() {
            self.wake(waiter);
        }
    }
}

/// Waits for up to `count` ready descriptors.
pub(super) fn wait(id: PollId, count: usize, timeout: Option<Micros>) -> Vec<Ready> {
    let now = with(|kernel| kernel.now);
    if timeout == Some(0) || with(|kernel| !kernel.polls[id].ready.is_empty()) {
        // Otherwise a busy process would stop the clock.
        threads::yield_now();
    } else {
        with(|kernel| kernel.polls[id].waiter = Some(kernel.running));
        threads::wait(timeout.map(|timeout| now + timeout));
    }
    with(|kernel| {
        let poll = &mut kernel.polls[id];
        poll.waiter = None;
        poll.ready.drain(..count.min(poll.ready.len())).collect()
    })
}
