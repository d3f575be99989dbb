//! A call inside a call: it runs on its caller's thread, in an instance of its own.

use super::call::{Access, Call, CallResult, State};
use super::outcome::HostError;

/// Modules that run at once for one call, with the outermost.
pub(super) const MODULES_MAX: usize = 4;

/// The modules that a running one can call.
pub trait Callees: Send {
    /// Runs the method at `path`, in the transaction of the caller's `state`. `call` has what the
    /// callee inherits. Its writes stay only if it succeeds. An error ends the caller.
    fn call(&self, path: &str, call: Call, state: &mut dyn State) -> Result<CallResult, HostError>;
}

/// The place of a call that another module has made.
#[derive(Debug)]
pub struct Nesting {
    /// Modules that wait for it: at least one.
    pub(super) depth: usize,
    /// [`Call::caller`] of the outermost call.
    pub(super) origin: String,
    /// Whether the outermost call runs on all nodes.
    pub(super) is_replicated: bool,
    /// What the command has written so far.
    pub(super) written_bytes: u64,
    /// Slots that waiting modules use of stacks that they have declared.
    pub(super) stack_slots: u32,
}

impl Call {
    /// Modules that wait for it.
    pub(crate) fn depth(&self) -> usize {
        self.nesting.as_ref().map_or(0, |nesting| nesting.depth)
    }

    /// See [`Nesting::stack_slots`].
    pub(super) fn callers_slots(&self) -> u32 {
        self.nesting.as_ref().map_or(0, |nesting| nesting.stack_slots)
    }

    /// The outermost caller.
    pub(super) fn origin(&self) -> &str {
        self.nesting.as_ref().map_or(&self.caller, |nesting| &nesting.origin)
    }

    /// Whether it must do the same on all nodes. So must a query that a command has called.
    pub(crate) fn is_replicated(&self) -> bool {
        matches!(self.access, Access::Write { .. })
            || self.nesting.as_ref().is_some_and(|nesting| nesting.is_replicated)
    }
}
