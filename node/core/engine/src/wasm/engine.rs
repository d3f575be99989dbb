//! One configured wasmtime engine, and how many of its instance slots each kind of call may use.
//!
//! Commands and queries share compiled code, so they share one engine (two would compile every
//! module twice). Commands, queries, start-up runs and streams, which wait for their clients, have
//! slots of their own ([`Slots`]), so that queries never delay commands, and the pool of instances
//! is never exhausted. A free slot can keep an instance for the next call ([`super::reuse`]).
//!
//! Callees have slots for each depth. So a call that holds a slot waits only for a deeper one, and
//! the deepest calls wait for nothing: there is no deadlock. A callee never waits for a client.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::num::NonZeroUsize;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use balsa_protocol::Opaque;
use balsa_protocol::ids::ModuleHash;
use balsa_protocol::limits::{LIVE_THREADS_MIN, MEMORY_BYTES_MAX, STREAMS_MAX};
use parking_lot::{Condvar, Mutex};
use wasmparser::WasmFeatures;
use wasmtime::{
    Config, Enabled, Inlining, InstanceAllocationStrategy, Linker, OptLevel,
    PoolingAllocationConfig, Store, Strategy,
};

use super::cache::Cache;
use super::host;
use super::module::Compiled;
use super::nested::MODULES_MAX;
use super::outcome::HostFault;
use super::rehearsed::{self, Rehearsed};
use super::reuse::Idle;
use super::run::Run;
use super::{backtrace, lines, profile, scout, self_test, thread};
use crate::measure::{ByMethod, RunMeter};
use crate::platform;
use crate::platform::allowance::Allowance;

/// Elements of a module's table: functions whose address is taken. The kvstore has about 50.
pub(super) const TABLE_ELEMENTS_MAX: usize = 10_000;
/// Only one thread applies commands. The other slots keep instances of other modules, and allow an
/// operator's dry run at the same time.
const COMMAND_SLOTS: u32 = 8;
/// The same for the callees of commands, at each depth. Those of queries have at least as many.
const CALLEE_SLOTS: u32 = 4;
/// Modules are loaded rarely, and one after the other.
const START_UP_SLOTS: u32 = 1;
/// Compiled modules kept for the next `Module::load` of the same bytes.
const COMPILED_MAX: usize = 8;
/// Memory that a slot keeps mapped between calls. With `PAGEMAP_SCAN` only pages that were written
/// are looked at, so more costs nothing; without, all of it is cleared by every call, so it is no
/// more than a small module's data.
const KEEP_RESIDENT_BYTES: (usize, usize) = (1024 * 1024, 64 * 1024);

/// Address space of a slot in the pool: all that a module can address, so that its code needs no
/// checks of bounds.
const SLOT_BYTES: u64 = 4 << 30;
/// Address space of an instance without the pool. A memory that outgrows it is moved, once.
const UNPOOLED_BYTES: u64 = 32 << 20;

/// What a module may use of WebAssembly: what `wasm32-wasip1` compilers emit by default, and SIMD.
/// Threads, 64-bit memory, relaxed SIMD, tail calls (they would escape `stack.rs`), exceptions and
/// GC are off.
pub(super) const FEATURES: WasmFeatures = WasmFeatures::LIME1
    .union(WasmFeatures::BULK_MEMORY)
    .union(WasmFeatures::REFERENCE_TYPES)
    .union(WasmFeatures::SIMD)
    .difference(WasmFeatures::GC_TYPES);

/// The wasm engine of a node. Cheap to clone; one is enough for a process.
#[derive(Clone)]
pub struct Engine {
    pub(super) shared: Opaque<Shared>,
    pub(super) rehearsed: Option<Arc<Rehearsed>>,
    pub(super) only_checks: bool,
}

pub(super) struct Shared {
    pub(super) wasmtime: wasmtime::Engine,
    pub(super) linker: Linker<Run>,
    pub(super) commands: Slots,
    pub(super) queries: Slots,
    pub(super) streams: Slots,
    /// For streams that are called again.
    pub(super) live: Slots,
    pub(super) command_callees: [Slots; MODULES_MAX - 1],
    pub(super) query_callees: [Slots; MODULES_MAX - 1],
    pub(super) scouts: [Slots; MODULES_MAX],
    pub(super) rehearsals: [Slots; MODULES_MAX],
    pub(super) rollbacks: [Slots; MODULES_MAX],
    pub(super) start_ups: Slots,
    /// Of the methods of what is loaded.
    pub(super) meters: ByMethod<RunMeter>,
    pub(super) task_meters: ByMethod<super::TaskMeter>,
    pub(super) cache: OnceLock<Cache>,
    /// Of the modules whose projects a test host has built.
    pub(super) lines: Mutex<BTreeMap<ModuleHash, lines::Source>>,
    profiles: bool,
    compiled: Mutex<VecDeque<Arc<Compiled>>>,
}

impl Engine {
    /// An engine for as many queries at once. Fails on a host where modules would not run as on
    /// all others.
    pub fn new(query_slots: u32) -> Result<Self, HostFault> {
        let engine = Self::configured(query_slots, |_| ())?;
        self_test::run(&engine)?;
        Ok(engine)
    }

    /// The same, and keeps compiled code in `cache`.
    pub fn with_cache(query_slots: u32, cache: Option<Cache>) -> Result<Self, HostFault> {
        Ok(Self::new(query_slots)?.caching(cache))
    }

    /// An engine that rejects the same modules as any other, in a fraction of the time. Its modules
    /// must not be called, because they may have no code.
    pub fn checking() -> Result<Self, HostFault> {
        Ok(Self { only_checks: true, ..Self::new(1)? })
    }

    /// Whether it is from [`Self::checking`].
    pub fn only_checks(&self) -> bool {
        self.only_checks
    }

    /// An engine for a test host, whose calls say where their fuel goes. They are slower.
    pub fn profiling(cache: Option<Cache>) -> Result<Self, HostFault> {
        let engine = Self::build(1, true, |config| {
            config.wasm_backtrace_max_frames(NonZeroUsize::new(profile::FRAMES_MAX));
        })?;
        self_test::run(&engine)?;
        Ok(engine.caching(cache))
    }

    /// Whether it is from [`Self::profiling`].
    pub fn profiles(&self) -> bool {
        self.shared.profiles
    }

    fn caching(self, cache: Option<Cache>) -> Self {
        if let Some(cache) = cache {
            self.shared.cache.get_or_init(|| cache).give_way();
        }
        self
    }

    /// An engine with some other configuration, and without the test of the host.
    pub(super) fn configured(
        query_slots: u32,
        change: impl FnOnce(&mut Config),
    ) -> Result<Self, HostFault> {
        Self::build(query_slots, false, change)
    }

    fn build(
        query_slots: u32,
        profiles: bool,
        change: impl FnOnce(&mut Config),
    ) -> Result<Self, HostFault> {
        let live_slots = query_slots.max(LIVE_THREADS_MIN);
        let others = live_slots.saturating_add(COMMAND_SLOTS + START_UP_SLOTS + STREAMS_MAX);
        let query_callees = query_slots.saturating_add(live_slots).max(CALLEE_SLOTS);
        let callees =
            query_callees.saturating_add(CALLEE_SLOTS).saturating_mul(MODULES_MAX as u32 - 1);
        let slots = query_slots.saturating_add(others).saturating_add(callees);
        let slots = slots.saturating_add(scout::SLOTS.iter().sum());
        let slots = slots.saturating_add(2 * rehearsed::SLOTS.iter().sum::<u32>());
        let fault = |error: wasmtime::Error| {
            HostFault(format!("the wasm engine cannot be set up: {error:#}"))
        };
        let mut config = config(slots);
        change(&mut config);
        let wasmtime = within_address_space(config, slots).map_err(fault)?;
        let mut linker = host::linker(&wasmtime).map_err(fault)?;
        if profiles {
            profile::link(&mut linker).map_err(fault)?;
        }
        let shared = Shared {
            wasmtime,
            linker,
            commands: Slots::new(COMMAND_SLOTS),
            queries: Slots::new(query_slots),
            streams: Slots::new(STREAMS_MAX),
            live: Slots::new(live_slots),
            command_callees: std::array::from_fn(|_| Slots::new(CALLEE_SLOTS)),
            query_callees: std::array::from_fn(|_| Slots::new(query_callees)),
            scouts: scout::SLOTS.map(Slots::new),
            rehearsals: rehearsed::SLOTS.map(Slots::new),
            rollbacks: rehearsed::SLOTS.map(Slots::new),
            start_ups: Slots::new(START_UP_SLOTS),
            meters: ByMethod::default(),
            task_meters: ByMethod::default(),
            cache: OnceLock::new(),
            lines: Mutex::default(),
            profiles,
            compiled: Mutex::default(),
        };
        Ok(Self { shared: Opaque::new(shared), rehearsed: None, only_checks: false })
    }

    /// Whether modules can import `name`, such as `balsa_v1.get`.
    pub fn offers(&self, name: &str) -> bool {
        let Some((namespace, name)) = name.split_once('.') else { return false };
        let mut store = Store::new(&self.shared.wasmtime, Run::none());
        self.shared.linker.get(&mut store, namespace, name).is_ok()
    }

    /// Compiled code for the module with this hash, if it was made lately.
    pub(super) fn compiled(&self, hash: ModuleHash) -> Option<Arc<Compiled>> {
        let candidate = self.rehearsed.iter().map(|it| &it.candidate);
        let kept = self.shared.compiled.lock();
        candidate.chain(kept.iter()).find(|compiled| compiled.hash == hash).cloned()
    }

    /// Keeps `compiled` for the next load of the same bytes.
    pub(super) fn keep(&self, compiled: Arc<Compiled>) {
        let mut kept = self.shared.compiled.lock();
        if kept.len() == COMPILED_MAX {
            kept.pop_front();
        }
        kept.push_back(compiled);
    }
}

impl fmt::Debug for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Engine").finish_non_exhaustive()
    }
}

/// An engine with the pool of `config` if there is ample address space for it. Otherwise each
/// instance maps its own memory, and code checks bounds. Outcomes and fuel are the same.
fn within_address_space(mut config: Config, slots: u32) -> wasmtime::Result<wasmtime::Engine> {
    let pool_bytes = u64::from(slots) * SLOT_BYTES;
    // Only the attempt shows how many addresses the kernel has.
    if pool_bytes <= Allowance::current().pool_bytes()
        && let Ok(engine) = wasmtime::Engine::new(&config)
    {
        return Ok(engine);
    }

    tracing::info!(pool_bytes, "modules run more slowly, for lack of address space");
    config.allocation_strategy(InstanceAllocationStrategy::OnDemand);
    config.memory_reservation(UNPOOLED_BYTES);
    config.memory_reservation_for_growth(MEMORY_BYTES_MAX);
    config.memory_guard_size(super::check::PAGE_BYTES);
    wasmtime::Engine::new(&config)
}

/// Every knob of wasmtime that decides what a call computes, what it costs, or how fast it is.
///
/// A change in the first group changes the result of applying an entry: it needs a new
/// `APPLY_VERSION`.
fn config(slots: u32) -> Config {
    let mut config = Config::new();

    // What a module may be and what its instructions compute.
    config.wasm_features(WasmFeatures::all(), false);
    config.wasm_features(FEATURES, true);
    config.cranelift_nan_canonicalization(true);
    config.relaxed_simd_deterministic(true);

    // What it costs. Modules count their own fuel (`fuel/`), and the clock has no say in it.
    config.consume_fuel(false);
    config.epoch_interruption(false);
    config.compiler_inlining(Inlining::No);
    // Code that is moved out of a loop would run even where no fuel is paid for it.
    // SAFETY: this only switches an optimization off, as wasmtime does for its own fuel.
    #[allow(unsafe_code, reason = "wasmtime has no safe way to set a flag of the compiler")]
    unsafe {
        config.cranelift_flag_set("enable_licm", "false");
    }
    // No fuel pays for copying a module's data into a new instance; see `image.rs`.
    config.memory_init_cow(true);

    // The native stack; see `stack.rs`. The second is not used, but the first may not be larger.
    config.max_wasm_stack(thread::MODULE_BYTES);
    config.async_stack_size(thread::MODULE_BYTES);

    // What a trap tells the author.
    config.wasm_backtrace_max_frames(NonZeroUsize::new(backtrace::FRAMES_MAX));

    // How fast a fresh instance is: slots that are mapped once and cleared between calls.
    config.strategy(Strategy::Cranelift);
    // A debug build compiles modules more often than it runs them: at each start of a test's node.
    let quick = cfg!(all(debug_assertions, not(test)));
    config.cranelift_opt_level(if quick { OptLevel::None } else { OptLevel::Speed });
    config.allocation_strategy(InstanceAllocationStrategy::Pooling(pool(slots)));
    config
}

fn pool(slots: u32) -> PoolingAllocationConfig {
    let has_pagemap = platform::current().proc_path("self/pagemap").is_some();
    let resident = if has_pagemap && PoolingAllocationConfig::is_pagemap_scan_available() {
        KEEP_RESIDENT_BYTES.0
    } else {
        KEEP_RESIDENT_BYTES.1
    };
    let mut pool = PoolingAllocationConfig::new();
    pool.total_core_instances(slots);
    pool.total_memories(slots);
    pool.total_tables(slots);
    pool.max_memories_per_module(1);
    pool.max_tables_per_module(1);
    pool.max_memory_size(MEMORY_BYTES_MAX as usize);
    pool.table_elements(TABLE_ELEMENTS_MAX);
    pool.max_unused_warm_slots(slots);
    pool.linear_memory_keep_resident(resident);
    pool.table_keep_resident(resident);
    pool.pagemap_scan(if has_pagemap { Enabled::Auto } else { Enabled::No });
    pool
}

/// The slots of one kind of call.
pub(super) struct Slots {
    free: Mutex<Free>,
    returned: Condvar,
}

/// Slots that no call uses.
struct Free {
    empty: u32,
    /// With an instance, the most recently used one at the end.
    idle: Vec<Idle>,
}

impl Free {
    /// A slot, with an instance of `module` if there is one. `None`: calls use all slots.
    fn take(&mut self, module: &Arc<Compiled>) -> Option<Option<Idle>> {
        if let Some(at) = self.idle.iter().rposition(|idle| idle.is_of(module)) {
            return Some(Some(self.idle.remove(at)));
        }
        if self.empty > 0 {
            self.empty -= 1;
        } else if self.idle.is_empty() {
            return None;
        } else {
            self.idle.remove(0);
        }
        Some(None)
    }
}

impl Slots {
    fn new(slots: u32) -> Self {
        let free = Free { empty: slots, idle: Vec::new() };
        Self { free: Mutex::new(free), returned: Condvar::new() }
    }

    /// Drops all instances, so that the next call gets a new one.
    pub(super) fn clear(&self) {
        let mut free = self.free.lock();
        free.empty += free.idle.len() as u32;
        free.idle.clear();
    }

    /// The number of instances that wait for a call.
    #[cfg(test)]
    pub(super) fn idle(&self) -> usize {
        self.free.lock().idle.len()
    }

    /// Waits for a slot for a call of `module`; `None` when `deadline` came first.
    pub(super) fn take(
        &self,
        module: &Arc<Compiled>,
        deadline: Option<Instant>,
    ) -> Option<Slot<'_>> {
        let mut free = self.free.lock();
        loop {
            if let Some(idle) = free.take(module) {
                return Some(Slot { slots: self, idle });
            }
            match deadline {
                None => self.returned.wait(&mut free),
                Some(deadline) if self.returned.wait_until(&mut free, deadline).timed_out() => {
                    return None;
                }
                Some(_) => {}
            }
        }
    }
}

/// Leave to use one instance slot, given back when dropped: after the instance, so declare it
/// before the store.
pub(super) struct Slot<'a> {
    slots: &'a Slots,
    /// The instance in it, until the call takes it, and after the call has returned one.
    pub(super) idle: Option<Idle>,
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        let mut free = self.slots.free.lock();
        match self.idle.take() {
            Some(idle) => free.idle.push(idle),
            None => free.empty += 1,
        }
        self.slots.returned.notify_one();
    }
}
