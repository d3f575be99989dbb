//! The real state machine without Raft or a disk, as a host for tests of modules.
//!
//! A [`Host`] stands for a leader: it makes the entries that one would log, and applies them at
//! once. Nothing happens by itself. Time moves, timers run and effects are answered only when it is
//! told, and no effect is ever sent. So all that it does follows from its seed and its orders.
//!
//! Use it within [`on_a_deep_stack`](balsa_engine::wasm::on_a_deep_stack), or each run of a module
//! starts a thread.

#![deny(clippy::iter_over_hash_type)]

mod calls;
mod effects;
pub mod entries;
mod host;
mod inspect;
mod lines;
mod memory;
mod modules;
mod operator;
mod policy;
pub mod script;
mod sent;
mod streams;
mod time;
mod types;

pub use balsa_engine::command::Outcome;
pub use balsa_engine::guest_log::Run;
pub use balsa_engine::sending::target;
pub use balsa_engine::state_machine::Fate;

pub use self::calls::collect;
pub use self::entries::why;
pub use self::host::{Host, Input, Mark, START_MS};
pub use self::lines::settings;
pub use self::sent::EFFECTS_UNCHECKED;
pub use self::types::{Activation, Answer, Broken, Call, Called, Caller, Code, Error, Failure};
