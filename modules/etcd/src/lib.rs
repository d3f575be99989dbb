//! The API of etcd 3.5. The files in `proto/` document the services.
//!
//! - [`store`] writes revisions, [`history`] reads them, and [`compaction`] forgets them
//! - [`removal`] deletes many keys at once, within an [`allowance`]
//! - [`kv`], [`range`] and [`txn`]: the service KV. A transaction has a [`budget`]
//! - [`watch`], [`lease`], [`lock`] and [`election`]: the services with these names
//! - [`maintenance`], [`cluster`], [`probes`] and [`space`]: what operators ask
//! - [`rights`]: who may use which keys
//! - [`restore`]: the revision after a restore
//! - [`note`]: stored numbers that do not hinder a rollback
//! - [`import`]: takes over the data of an etcd

mod allowance;
mod answer;
mod budget;
mod cluster;
mod compaction;
mod election;
mod error;
mod history;
mod import;
mod kv;
mod lease;
mod lock;
mod maintenance;
mod note;
mod probes;
mod range;
mod removal;
mod restore;
mod rights;
mod settings;
mod space;
mod span;
mod store;
mod txn;
mod watch;

#[cfg(test)]
mod tests;

#[allow(unreachable_pub, clippy::enum_variant_names)]
mod proto {
    balsa_sdk::include_proto!("mod");
}

use balsa_sdk::collections::{Collections, Timer};
use balsa_sdk::{Bytes, Context, Item, Limits, Map, Schedule, Status};
use proto::etcd::v1::{self, Grant, ImportProgress, Record, State, Upkeep};
use proto::{etcdserverpb as rpc, mvccpb, v3electionpb, v3lockpb};

/// The version that clients are told. Kubernetes chooses features by it.
const ETCD_VERSION: &str = "3.5.30";

const STATE: Item<State> = Item::new("state");
/// The keys that exist, or await their [`removal`]. Rows are small, to be cheap to count and list.
const KEYS: Map<Bytes, Record> = Map::new("keys");
/// Changes with their values, by revision, number and key. A compaction leaves those that are
/// still the newest of their key.
const CHANGES: Map<(i64, u32, Bytes), Record> = Map::new("changes");
/// The ends of values that do not fit into one row, by revision and number.
const TAILS: Map<(i64, u32), Bytes> = Map::new("tails");
/// The last version before a deletion, by key and revision of the deletion.
const DELETED: Map<(Bytes, i64), Record> = Map::new("deleted");
const LEASES: Map<i64, Grant> = Map::new("leases");
/// The keys of each lease.
const ATTACHED: Map<(i64, Bytes), ()> = Map::new("attached");
/// Each lease holds the time of its entry, so `Timers` would write their index by key for nothing.
const EXPIRIES: Schedule<i64> = Schedule::running("expiries").on(lease::expire);
const UPKEEP: Item<Upkeep> = Item::new("upkeep");
/// Always set, so that setting it needs no room on a full disk.
const COMPACTION: Timer = Timer::new("compaction", compaction::step);
const IMPORT: Item<ImportProgress> = Item::new("import");
// The module of c2421df8 lacks these two, so nodes refuse it while one is set. Unlike a field, an
// item is checked again at the log index of the activation.
/// Set while the state has a [`removal`], whose keys that module would bring back.
const UNFINISHED_DELETE: Item<()> = Item::new("unfinished_delete");
/// Set with [`note::LEAD`]. That module would jump so far that a later [`restore`] could fall.
const SMALL_RESTORE_JUMP: Item<()> = Item::new("small_restore_jump");
static COLLECTIONS: Collections = balsa_sdk::collections![
    STATE,
    KEYS,
    CHANGES,
    TAILS,
    DELETED,
    LEASES,
    ATTACHED,
    EXPIRIES,
    UPKEEP,
    COMPACTION,
    IMPORT,
    UNFINISHED_DELETE,
    SMALL_RESTORE_JUMP
];

const COMMAND_FUEL: u64 = 1_000_000_000;
/// etcd's clients list, count and delete any number of keys in one call.
const LIMITS: Limits = Limits::new()
    .command_fuel(COMMAND_FUEL)
    .query_fuel(60_000_000_000)
    .memory_bytes(128 << 20)
    .response_bytes(answer::QUERY_BYTES_MAX);

struct Etcd;

fn init(ctx: &mut Context) -> Result<(), Status> {
    STATE.set(ctx, &State::first(ctx))?;
    note::LEAD.set(ctx, 0);
    SMALL_RESTORE_JUMP.set(ctx, &())?;
    UPKEEP.set(ctx, &Upkeep::first())
}

fn configure(ctx: &mut Context) -> Result<(), Status> {
    settings::Settings::read(ctx).check()?;
    rights::record(ctx)?;
    COMPACTION.set(ctx, ctx.now_ms())
}

balsa_sdk::export!(
    rpc::KvServer<Etcd>,
    rpc::WatchServer<Etcd>,
    rpc::LeaseServer<Etcd>,
    rpc::ClusterServer<Etcd>,
    rpc::MaintenanceServer<Etcd>,
    rpc::AuthServer<Etcd>,
    v3lockpb::LockServer<Etcd>,
    v3electionpb::ElectionServer<Etcd>,
    v1::ProbesServer<Etcd>,
    v1::ImportServer<Etcd>,
    collections = COLLECTIONS,
    limits = LIMITS,
    init = init,
    configure = configure,
);
