//! The SDK for modules of Balsa.
//!
//! A module is a `cdylib` crate with a `.proto`, the code that `balsa module generate` creates from
//! it in `src/proto`, and an implementation:
//!
//! ```ignore
//! use balsa_sdk::collections::Collections;
//! use balsa_sdk::{Context, Item, Status, View};
//! use proto::counter::v1::*;
//!
//! mod proto;
//!
//! struct MyCounter;
//!
//! impl Counter for MyCounter {
//!     // A command.
//!     fn add(ctx: &mut Context, request: AddRequest) -> Result<AddResponse, Status> { .. }
//!     // A query.
//!     fn total(ctx: &View, request: TotalRequest) -> Result<TotalResponse, Status> { .. }
//! }
//!
//! const TOTAL: Item<u64> = Item::new("total");
//! static COLLECTIONS: Collections = balsa_sdk::collections![TOTAL];
//!
//! balsa_sdk::export!(CounterServer<MyCounter>, collections = COLLECTIONS);
//! ```
//!
//! A method with `option idempotency_level = NO_SIDE_EFFECTS;` in the `.proto` is a query. It runs
//! on one node and gets a [`View`], which cannot write. All other methods are commands. They run on
//! every node, in the order of the log, and get a [`Context`], which can write.
//!
//! - **Calls are atomic.** If a method returns a [`Status`], panics, or runs out of fuel or memory,
//!   its writes are undone.
//! - **Only stored state survives a call.** Each call runs in a new instance, with the initial
//!   values of all `static` variables.
//! - **Calls are deterministic.** Time and randomness come from the log, even those of `std::time`
//!   and the seeds of `HashMap`.
//!
//! Store one value in an [`Item`], and many, ordered by typed keys, in a [`Map`]. An [`IndexedMap`]
//! also finds them by other keys, and [`Versions`] keeps earlier values. [`View::get`] and
//! [`Context::put`] access raw keys.
//!
//! A module that declares its [`collections`](mod@collections) cannot be replaced by a version that
//! would misread them. It gets its indexes built and its values converted, and can have timers and
//! feeds of changes.
//!
//! A command can call other modules in its transaction (see [`Rpc`]), and have requests sent to
//! services outside the cluster ([`effects`]).
//!
//! [`testing`] is an in-memory host for native tests. `ABI.md` specifies the interface to the host,
//! for modules in other languages.
//!
//! # What to use
//!
//! | To run code later | use |
//! |---|---|
//! | for each key, such as the expiry of each order | [`Timers`] |
//! | at one time for the whole module | a [`Timer`] |
//! | again and again, such as a daily report | a [`Job`](collections::Job) |
//!
//! | To convert stored data in a new version | use |
//! |---|---|
//! | the values of a map, while the module serves | [`Map::versioned`] |
//! | the same for an item, or to another type | [`Versioned`] values |
//! | the keys of a map, while the module serves | a [`MapCopy`](collections::MapCopy) |
//! | in one transaction | [`Migration::new`](collections::Migration::new) |
//! | in a map of any size | [`Migration::each_row`](collections::Migration::each_row) |
//! | in steps of your own | [`Migration::in_steps`](collections::Migration::in_steps) |
//!
//! | To send clients | use |
//! |---|---|
//! | the newest result of a query | a live query (`balsa call --watch`), which needs no code |
//! | every change of a map | a [`Feed`](collections::Feed) |
//! | every event that your commands record | a [`Journal`] |
//! | the newest state, from a streaming method of your own | [`Sender::wait_for`] |
//!
//! These rest on a low-level layer, which also works without a declaration: the
//! [alarm](Context::alarm_at), [`Schedule`], and `migrate` and `backfill` in [`export!`]. The
//! manual's page "Low-level APIs" (`docs/reference/low-level.md`) says when to use that layer.

#![deny(missing_docs)]

#[doc(hidden)]
pub mod abi;
mod alarm;
#[cfg(any(target_arch = "wasm32", test))]
mod arena;
mod caller;
pub mod collections;
mod config;
mod context;
#[cfg(all(feature = "dynamic", target_arch = "wasm32"))]
#[doc(hidden)]
pub mod dynamic;
mod edit;
pub mod effects;
mod export;
mod fields;
mod imports;
mod item;
mod key;
pub mod limits;
mod local;
mod log;
mod map;
mod metadata;
mod name;
mod node;
mod outlined;
mod parts;
mod random;
mod rpc;
mod scan;
mod sender;
mod service;
mod situation;
pub mod status;
#[cfg(not(target_arch = "wasm32"))]
pub mod testing;
mod value;
mod version;

pub use caller::{Caller, Claims};
pub use collections::{Timer, Timers};
pub use config::Config;
pub use context::{Context, View};
pub use item::Item;
pub use key::{AsKey, Key, Prefix, Start};
pub use limits::Limits;
pub use log::Level;
pub use map::{
    Changes, Entries, EntryPage, Index, IndexedMap, Journal, Keys, Map, Schedule, Versions,
    page_limit,
};
pub use metadata::Metadata;
pub use node::{Member, Node, Usage};
pub use prost;
pub use prost::bytes::{self, Bytes};
pub use prost_types::{self, Any};
pub use random::Random;
pub use rpc::Rpc;
pub use scan::{Items, Page, Pages, Range};
pub use sender::Sender;
#[cfg(feature = "json")]
pub use serde_json;
pub use service::{Kind, Method, Reply, Service};
pub use status::{Code, Status};
pub use value::{Upgrade, VERSION_FIELD, Value, Versioned};
pub use version::{InvalidVersion, Version};

/// Used by generated code and macros.
#[doc(hidden)]
pub mod private {
    pub use crate::edit::{Refusal, WriteEdit, answer_edit};
    pub use crate::fields::{Fields, Sample, Sieve};
    #[cfg(target_arch = "wasm32")]
    pub use crate::imports::{
        context, enter, enter_answer, enter_backfill, enter_configure, enter_edit, enter_failed,
        enter_init, enter_migrate, input, reply, report_panics, transition,
    };
    pub use crate::log::line;
    pub use crate::rpc::invoke;
    pub use crate::service::{
        Module, answer, answer_all, check, listen, names_len, names_section, section, stream,
        unknown_method,
    };

    /// What the derived code of generated messages calls.
    pub mod prost {
        pub use crate::outlined::*;
    }

    /// The type of `init` and `alarm` in `export!`.
    pub type Init = fn(&mut crate::Context) -> Result<(), crate::Status>;
    /// The type of `invariant` in `export!`.
    pub type Invariant = fn(&crate::View) -> Result<(), crate::Status>;
    /// The type of `effects_invariant` in `export!`.
    pub type EffectsInvariant =
        fn(&crate::View, &crate::effects::Effects) -> Result<(), crate::Status>;
    /// The type of `migrate` in `export!`.
    pub type Migrate = fn(&mut crate::Context, crate::Version) -> Result<(), crate::Status>;
    /// The type of what runs after a failed alarm.
    pub type Failed = fn(&mut crate::Context, &str) -> Result<(), crate::Status>;
    /// The type of what runs the handler of an answer.
    pub type Answered = fn(&mut crate::Context, crate::Bytes) -> Result<(), crate::Status>;
    /// The type of `backfill` in `export!`.
    pub type Backfill =
        fn(&mut crate::Context, crate::Bytes) -> Result<crate::Bytes, crate::Status>;
}
