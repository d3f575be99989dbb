//! Runs modules: the only place that knows wasmtime.
//!
//! A [`Module`] is a WebAssembly binary that was checked, instrumented and compiled once. A
//! [`Call`] gets an instance that is like new, a [`Context`] and a [`State`] to read and write; it
//! ends in a [`CallResult`].
//!
//! ```text
//! bytes ─▶ check ─▶ stack ─▶ fuel ──────▶ engine (compile) ─▶ start-up run ─▶ Module
//!                                                                               │ call
//!                                            State ◀─ host ◀─ instance ─▶ CallResult
//! ```
//!
//! # Three ways to end
//!
//! The guest's own response, a message or a status, is deterministic. So is a **trap**; only its
//! class is replicated, its text and backtrace stay on this node. A **host fault** (the disk
//! failed, memory is short) is neither: other nodes may not have met it, so it is never a reply and
//! stops this node.
//!
//! # Invariants
//!
//! - The outcome of a command and the fuel it used depend on the module's bytes, the method, the
//!   input, the context, the limits and the state it read. Not on the CPU, the load of the machine,
//!   earlier calls, or restarts. `engine.rs` holds every setting of wasmtime that matters to this,
//!   `stack.rs` bounds recursion where wasmtime's own bound depends on the machine, and `host/`
//!   charges fuel for host functions before they act. `fuel/` charges for instructions, and
//!   `self_test.rs` checks each new engine.
//! - Nothing survives a call. `reuse.rs` resets an instance before it is used again.
//! - A guest can't make the host panic, allocate without bound, or hold a thread for longer than
//!   its fuel lasts. Only a query gets more, for each message of a stream or MiB of a message.
//!
//! # Not here
//!
//! Rollback: a call that traps leaves its writes in the `State` it was given, and the owner drops
//! that overlay. A query's deadline is checked when the guest calls the host; between two host
//! calls only fuel bounds it, since wasmtime's interruption would slow every loop of every command
//! too.

#![deny(clippy::iter_over_hash_type, clippy::disallowed_methods)]

mod backtrace;
pub mod binary;
mod blank;
mod cache;
mod call;
mod cause;
mod check;
mod compile_memory;
mod declaration;
pub mod embedded;
mod engine;
mod execute;
mod fuel;
mod hollow;
mod host;
mod image;
mod lines;
mod metadata;
mod module;
mod needs;
mod nested;
mod outcome;
mod parts;
mod perf_map;
mod profile;
mod rehearsed;
mod reuse;
mod run;
mod scout;
mod self_test;
mod services;
mod situation;
mod stack;
mod surroundings;
mod tasks;
mod thread;

#[cfg(test)]
mod tests;

pub use cache::Cache;
pub use call::{
    Access, Call, CallResult, Context, Export, KeyRange, LogLine, Pace, Resumed, ScanRange, Sink,
    State, Visit, Waits, Written,
};
pub use cause::Cause;
pub(crate) use cause::has_new_id;
pub use check::{Inspection, MissingImports, Rejection};
pub use declaration::value_type;
pub use engine::Engine;
pub use metadata::SECTION as METADATA_SECTION;
pub use module::{Method, MethodKind, Module};
pub use needs::Needs;
pub use nested::{Callees, Nesting};
pub use outcome::{HostError, HostFault, Interrupted, is_frame};
pub use profile::{HOST_FRAME, Stacks};
pub use rehearsed::exceeds_caps;
pub use services::{is_reserved, reads_only};
pub use situation::Situation;
pub use surroundings::{Member, Node, Reserved, Surroundings, Usage};
pub use tasks::{Task, TaskMeter};
pub use thread::{on_a_deep_stack, spawn};
