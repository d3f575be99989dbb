//! Threads with the stack that modules need.
//!
//! The frames of a module lie on the stack of the thread that runs it. The counter of `stack.rs`
//! decides how deep calls may nest, so the stack is far larger than what it lets through. That
//! costs address space alone: only what was touched of a stack is in memory. The worst call that we
//! know of touches four times its budget, usually 2 MiB, which its thread keeps.
//!
//! [`spawn`] is for threads that run many calls. On any other thread, a call gets one for itself
//! ([`on_a_deep_stack`]), so that no caller can forget it.

use std::cell::Cell;
use std::io;
use std::thread::{self, Builder, JoinHandle};

use super::nested::MODULES_MAX;
use super::outcome::HostFault;
use super::stack::{SLOT_BYTES_MAX, SLOTS, SLOTS_MAX};

/// Of this, the frames of a module may take all: see `stack.rs`.
pub(super) const MODULE_BYTES: usize = SLOTS_MAX as usize * SLOT_BYTES_MAX;
/// And this is for the host's frames, above and below.
const HOST_BYTES: usize = 16 * 1024 * 1024;
/// And this is for the modules that wait for a callee. Those with a stack of their own share one.
const CALLERS_BYTES: usize = MODULE_BYTES + (MODULES_MAX - 2) * SLOTS as usize * SLOT_BYTES_MAX;

thread_local! {
    static IS_DEEP: Cell<bool> = const { Cell::new(false) };
}

/// Starts a thread that can run modules.
pub fn spawn<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    builder(name).spawn(|| deep(work))
}

/// Runs `work` on this thread if it can run modules, else on one that can.
pub fn on_a_deep_stack<T: Send>(work: impl FnOnce() -> T + Send) -> Result<T, HostFault> {
    if IS_DEEP.get() {
        return Ok(work());
    }
    thread::scope(|scope| match builder("module").spawn_scoped(scope, || deep(work)) {
        Ok(thread) => Ok(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))),
        Err(error) => Err(HostFault(format!("no thread to run a module on: {error}"))),
    })
}

fn builder(name: &str) -> Builder {
    Builder::new().name(name.to_owned()).stack_size(MODULE_BYTES + HOST_BYTES + CALLERS_BYTES)
}

fn deep<T>(work: impl FnOnce() -> T) -> T {
    IS_DEEP.set(true);
    work()
}
