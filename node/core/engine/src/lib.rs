//! The deterministic part of Balsa: what a log entry does.
//!
//! [`state_machine`] applies committed entries one at a time. A command runs in a new or reset
//! instance of its module ([`wasm`]), which reads and writes an overlay of the state ([`storage`]).
//! This crate does not know about consensus, sockets or configuration.
//!
//! # Invariants
//!
//! - **Deterministic.** The result of an entry depends only on the log: not on clocks, randomness,
//!   configuration or hash order. Lints enforce this for the whole crate. Metrics and logs are
//!   exempt, because nothing reads them back.
//! - **A call ends in one of three ways.** An *outcome* (response, status or trap) is the same on
//!   every node, and kept for retries. A *refusal* is the host's deterministic error. A *host
//!   fault* is never an answer: it stops the node.
//! - **Atomic.** The writes of a command and its stored outcome are committed together, or not at
//!   all.

#![deny(clippy::iter_over_hash_type, clippy::disallowed_methods)]

pub mod clock;
pub mod command;
pub mod fail_point;
#[cfg(test)]
mod fuzz;
#[allow(clippy::disallowed_methods)] // No outcome depends on logs.
pub mod guest_log;
pub mod inspect;
pub mod marks;
#[allow(clippy::disallowed_methods)] // Nor are metrics.
pub mod measure;
#[allow(clippy::disallowed_methods)] // Results are the same on all platforms.
pub mod platform;
pub mod policy;
pub mod read_ahead;
pub mod sending;
pub mod state_machine;
pub mod storage;
#[cfg(any(test, feature = "testing"))]
#[allow(missing_docs, missing_debug_implementations)]
#[allow(clippy::disallowed_methods, clippy::unwrap_used)]
pub mod testing;
pub mod wasm;
