//! The functions that a module can import, and their fuel costs.
//!
//! [`cost`] has the prices. Each function runs inside [`host`], which gives it a [`Guest`]: memory,
//! state and a fuel meter. It charges fuel *before* it acts, and accesses memory only through
//! [`Span`]s, which are checked against its size. Functions are only ever added.
//!
//! Changed prices change the outcome of entries that are already logged, so they need a new
//! `APPLY_VERSION`.

mod alarm;
mod effect;
mod effect_key;
pub(super) mod headers;
mod invoke;
mod live;
pub(super) mod log;
mod many;
mod node;
mod state;
mod wasi;

use std::time::Instant;

use wasmtime::{AsContextMut, Caller, Linker};

use super::call::{Access, Export, Pace};
use super::outcome::{HostError, Interrupted};
use super::run::Run;
use crate::command::TrapClass;

/// Namespace of ABI 1.
pub(super) const ABI: &str = "balsa_v1";
/// Namespace of WASI preview 1.
pub(super) const WASI: &str = "wasi_snapshot_preview1";

/// What a host function costs: fuel per call, per byte that moves, and per row that is visited.
///
/// One unit is about a nanosecond of the work that a small node does for it, at apply *and* later:
/// a write also costs the commit and the digest.
pub(super) mod cost {
    /// Fuel per call, byte and row.
    #[derive(Debug, Clone, Copy)]
    pub(super) struct Cost {
        pub(super) call: u64,
        pub(super) byte: u64,
        pub(super) row: u64,
    }

    const fn cost(call: u64, byte: u64, row: u64) -> Cost {
        Cost { call, byte, row }
    }

    pub(super) const INPUT_READ: Cost = cost(100, 1, 0);
    pub(super) const OUTPUT: Cost = cost(200, 1, 0);
    pub(super) const GET: Cost = cost(1_000, 1, 0);
    /// A `get` in two parts: a key may need a descent of its own.
    pub(super) const GET_MANY: Cost = cost(200, 1, 800);
    pub(super) const RESULT_READ: Cost = cost(100, 1, 0);
    pub(super) const PUT: Cost = cost(2_000, 2, 0);
    pub(super) const DELETE: Cost = cost(2_000, 2, 0);
    pub(super) const SCAN: Cost = cost(2_000, 1, 200);
    /// A value that the host reads and does not return: what a `delete` removes, what a `scan`
    /// of keys leaves out. The price of the row covers the first KiB.
    pub(super) fn unseen(value_bytes: usize) -> u64 {
        value_bytes.saturating_sub(1024) as u64 / 4
    }
    pub(super) const CONTEXT: Cost = cost(100, 0, 0);
    /// As much as a `put`: both become a row.
    pub(super) const ALARM: Cost = cost(2_000, 0, 0);
    pub(super) const BACKFILL: Cost = cost(2_000, 2, 0);
    /// An effect is checked, and becomes a row that is counted, read and deleted.
    pub(super) const SEND: Cost = cost(10_000, 4, 0);
    pub(super) const CALLER: Cost = cost(100, 1, 0);
    /// The callee's instance is made or reset.
    pub(super) const INVOKE: Cost = cost(10_000, 1, 0);
    /// Its pages are reset for each call, and those of a large one are mapped anew.
    pub(super) fn callee_memory(bytes: u64) -> u64 {
        bytes / 16 + bytes.saturating_sub(1024 * 1024) / 4
    }
    pub(super) const NODE: Cost = cost(500, 0, 0);
    /// It asks the file system for free space.
    pub(super) const MEMBERS: Cost = cost(20_000, 0, 0);
    pub(super) const SET_METADATA: Cost = cost(500, 2, 0);
    /// What a stream waits for, and keeps.
    pub(super) const LIVE: Cost = cost(200, 1, 0);
    pub(super) const LOG: Cost = cost(500, 1, 0);
    pub(super) const PANIC: Cost = cost(500, 1, 0);
    /// Rows are I/O vectors.
    pub(super) const FD_WRITE: Cost = cost(500, 1, 50);
    pub(super) const RANDOM: Cost = cost(200, 2, 0);
    /// The rest of WASI: a number is read or written.
    pub(super) const WASI: Cost = cost(100, 0, 0);
}

/// A linker with all of them.
pub(super) fn linker(engine: &wasmtime::Engine) -> wasmtime::Result<Linker<Run>> {
    let mut linker = Linker::new(engine);
    state::link(&mut linker)?;
    alarm::link(&mut linker)?;
    effect::link(&mut linker)?;
    headers::link(&mut linker)?;
    invoke::link(&mut linker)?;
    live::link(&mut linker)?;
    log::link(&mut linker)?;
    many::link(&mut linker)?;
    node::link(&mut linker)?;
    wasi::link(&mut linker)?;
    Ok(linker)
}

/// A part of guest memory, as a guest names it; it may well lie outside.
#[derive(Debug, Clone, Copy)]
pub(super) struct Span {
    ptr: u32,
    len: u32,
}

impl Span {
    pub(super) fn new(ptr: u32, len: u32) -> Self {
        Self { ptr, len }
    }

    fn bytes(self) -> u64 {
        u64::from(self.len)
    }

    /// The bytes it names.
    fn of(self, memory: &[u8]) -> Result<&[u8], HostError> {
        let size = memory.len();
        memory.get(self.range()).ok_or_else(|| self.outside(size))
    }

    /// The same, to write to.
    fn of_mut(self, memory: &mut [u8]) -> Result<&mut [u8], HostError> {
        let size = memory.len();
        memory.get_mut(self.range()).ok_or_else(|| self.outside(size))
    }

    fn range(self) -> std::ops::Range<usize> {
        let start = self.ptr as usize;
        start..start + self.len as usize
    }

    fn outside(self, size: usize) -> HostError {
        let Self { ptr, len } = self;
        bad_host_call(format!(
            "pointer {ptr} and length {len} lie outside the {size} bytes of memory"
        ))
    }
}

/// The fuel that is left.
pub(super) struct Meter(u64);

impl Meter {
    pub(super) fn charge(&mut self, fuel: u64) -> Result<(), HostError> {
        let left = self.0.checked_sub(fuel);
        self.0 = left.unwrap_or(0);
        // The caller names the limit.
        left.map(drop).ok_or_else(|| HostError::trap(TrapClass::OutOfFuel, ""))
    }
}

/// What a host function has to work with. Its parts are apart, so that memory can be read while the
/// state is written.
pub(super) struct Guest<'a> {
    pub(super) memory: &'a mut [u8],
    pub(super) run: &'a mut Run,
    pub(super) meter: Meter,
}

impl Guest<'_> {
    /// Refuses what makes sense only during `balsa_call`.
    fn begun(&self) -> Result<(), HostError> {
        if self.run.begun {
            return Ok(());
        }
        Err(bad_host_call(
            "input, output and state are there during balsa_call only, not in constructors",
        ))
    }

    /// Refuses an import that reaches beyond the module, unless the module serves. An activation
    /// and a backfill must not depend on anything else, and an edit only writes rows.
    fn may_reach(&self, import: &str) -> Result<(), HostError> {
        match self.run.call.export {
            Export::Call(_)
            | Export::Alarm
            | Export::AlarmFailed
            | Export::Answer
            | Export::Check
            | Export::CheckEffects => Ok(()),
            export @ (Export::Init
            | Export::Migrate
            | Export::Configure
            | Export::Backfill
            | Export::Edit) => {
                let name = export.name();
                Err(bad_host_call(format!("{import}: {name} cannot call this; an alarm can")))
            }
        }
    }

    /// Gives the call all of its fuel again.
    fn refuel(&mut self) {
        let fuel = self.run.call.fuel;
        self.run.refuelled += fuel - self.meter.0;
        self.meter.0 = fuel;
    }
}

/// Runs a host function: takes the fuel out of the instance, and puts back what is left.
#[allow(clippy::disallowed_methods, reason = "the clock ends queries, never a command")]
pub(super) fn host<R>(
    caller: &mut Caller<'_, Run>,
    act: impl FnOnce(&mut Guest<'_>) -> Result<R, HostError>,
) -> wasmtime::Result<R> {
    if let Access::Read { deadline: Some(deadline) } = caller.data().call.access
        && Instant::now() >= deadline
    {
        return Err(wasmtime::Error::new(HostError::from(Interrupted::Deadline)));
    }
    let (counter, memory) = caller.data().guest.expect("set before any code runs");
    let meter = Meter(counter.left(&mut *caller));
    let (memory, run) = memory.data_and_store_mut(caller.as_context_mut());
    let used_before = run.sampler.is_some().then(|| run.fuel_used(meter.0));
    let mut guest = Guest { memory, run, meter };
    if let Some(Pace(pace)) = &guest.run.call.pace {
        if pace(guest.run.fuel_used(guest.meter.0)).is_break() {
            return Err(wasmtime::Error::new(HostError::from(Interrupted::Deadline)));
        }
        guest.refuel();
    }
    let result = act(&mut guest);
    let left = guest.meter.0;
    if let Some(before) = used_before {
        let fuel = caller.data().fuel_used(left) - before;
        super::profile::count_host(caller, fuel);
    }
    counter.set(caller, left);
    result.map_err(wasmtime::Error::new)
}

pub(super) fn bad_host_call(detail: impl Into<String>) -> HostError {
    HostError::trap(TrapClass::BadHostCall, detail)
}
