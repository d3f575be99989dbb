//! Reuse of instances.
//!
//! Each call must find the memory, globals and tables of a new instance. Creating one takes longer
//! than a small command. So if a call returns without a trap, its instance is reset and reused:
//!
//! - **memory**: the kernel lists the pages that were ever written, and those get their initial
//!   contents. The first write to a page causes a page fault, so after a call without page faults,
//!   the last list is still complete. An instance whose memory has grown is not used again.
//! - **globals**: `stack.rs` exports those that can change, unless there are many.
//! - **tables and segments** never change: a module that could change them gets a new instance for
//!   each call ([`InitialMemory`]).
//! - **fuel**: where making an instance costs some, as with a start function, each call gets a new
//!   one, too. Otherwise the cost of a call would depend on earlier calls.
//!
//! Only Linux lists pages, so elsewhere each call gets a new instance. Debug builds compare the
//! whole memory after each reset.

use std::cell::Cell;
use std::ops::Range;
use std::sync::Arc;

use wasmparser::{Data, DataKind, Operator, Payload};
use wasmtime::{Global, Instance, Memory, Store, TypedFunc, Val};

use super::call::{Call, State};
use super::check::PAGE_BYTES;
use super::fuel::Counter;
use super::module::Compiled;
use super::run::Run;
use super::stack;
use crate::platform;

/// Instances with more memory are not reused.
const MEMORY_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The most pages to reset. With more, a new instance is as fast.
const WRITTEN_PAGES_MAX: usize = 48;
/// From this much data on, a module counts as a snapshot, such as of an interpreter's heap.
pub(super) const SNAPSHOT_BYTES_MIN: usize = 128 * 1024;
/// Each call of a snapshot writes all over it, so its instance may have this much to reset. It
/// keeps that memory while it is idle.
const SNAPSHOT_WRITTEN_BYTES_MAX: usize = 1024 * 1024;

thread_local! {
    /// The number of this thread's page faults, when they were last counted.
    static FAULTS: Cell<u64> = const { Cell::new(0) };
}

/// No more page faults than this thread has had. A call takes it at its start, since the reset of
/// a callee counts them again.
#[derive(Clone, Copy)]
pub(super) struct Faults(u64);

impl Faults {
    pub(super) fn last_counted() -> Self {
        Self(FAULTS.get())
    }

    /// Whether there have been more since.
    fn have_grown(self) -> bool {
        let faults = platform::current().page_faults();
        FAULTS.set(faults);
        // An emulated kernel may not count them.
        faults != self.0 || faults == 0
    }
}

/// The memory of a new instance of a module.
#[derive(Debug)]
pub(super) struct InitialMemory {
    /// `None` if its instances are not reused.
    bytes: Option<Vec<u8>>,
    /// How much of it comes from segments.
    data_bytes: usize,
    /// In bytes.
    pub(super) size: u64,
}

impl Default for InitialMemory {
    fn default() -> Self {
        Self { bytes: Some(Vec::new()), data_bytes: 0, size: 0 }
    }
}

impl InitialMemory {
    /// All of it, if it is a [snapshot](SNAPSHOT_BYTES_MIN).
    pub(super) fn snapshot(&self) -> Option<&[u8]> {
        self.bytes.as_deref().filter(|_| self.data_bytes >= SNAPSHOT_BYTES_MIN)
    }

    pub(super) fn section(&mut self, payload: &Payload<'_>) -> wasmparser::Result<()> {
        match payload {
            Payload::MemorySection(memories) => {
                for memory in memories.clone() {
                    let bytes = memory?.initial.saturating_mul(PAGE_BYTES);
                    self.size = bytes;
                    let is_small = bytes <= MEMORY_BYTES_MAX as u64;
                    self.bytes = is_small.then(|| vec![0; bytes as usize]);
                }
            }
            Payload::DataSection(segments) => {
                for segment in segments.clone() {
                    self.fill(&segment?);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn fill(&mut self, segment: &Data<'_>) {
        let DataKind::Active { offset_expr, .. } = &segment.kind else { return };
        let mut offset = offset_expr.get_operators_reader();
        let place = match (offset.read(), offset.read()) {
            (Ok(Operator::I32Const { value }), Ok(Operator::End)) => value as u32 as usize,
            _ => usize::MAX,
        };
        self.data_bytes += segment.data.len();
        let memory = self.bytes.as_mut().and_then(|memory| memory.get_mut(place..));
        match memory.and_then(|memory| memory.get_mut(..segment.data.len())) {
            Some(memory) => memory.copy_from_slice(segment.data),
            None => self.bytes = None,
        }
    }

    pub(super) fn instruction(&mut self, operator: &Operator<'_>) {
        use Operator::{DataDrop, ElemDrop, TableCopy, TableFill, TableGrow, TableInit, TableSet};
        if matches!(
            operator,
            DataDrop { .. }
                | ElemDrop { .. }
                | TableCopy { .. }
                | TableFill { .. }
                | TableGrow { .. }
                | TableInit { .. }
                | TableSet { .. }
        ) {
            self.bytes = None;
        }
    }
}

/// What calls need of an instance.
pub(super) struct Entry {
    pub(super) instance: Instance,
    pub(super) memory: Memory,
    pub(super) fuel: Counter,
    pub(super) initialize: Option<TypedFunc<(), ()>>,
    pub(super) call: TypedFunc<(u32, u32), u32>,
    /// Globals that can change, with their initial values. Empty: the instance is not reused.
    globals: Vec<(Global, Val)>,
    /// The pages of its memory that were ever written.
    written: Vec<Range<usize>>,
    is_snapshot: bool,
}

impl Entry {
    /// For an instance that was just made.
    pub(super) fn new(
        store: &mut Store<Run>,
        instance: Instance,
        module: &Compiled,
    ) -> wasmtime::Result<Self> {
        let memory = instance.get_memory(&mut *store, "memory").expect("checked: it is exported");
        let mut globals = Vec::new();
        if module.instance_fuel == 0 && module.initial_memory.bytes.is_some() {
            for name in stack::globals() {
                let Some(global) = instance.get_global(&mut *store, &name) else { break };
                globals.push((global, global.get(&mut *store)));
            }
        }
        let initialize = match instance.get_func(&mut *store, "_initialize") {
            Some(initialize) => Some(initialize.typed(&*store)?),
            None => None,
        };
        let call = instance.get_typed_func(&mut *store, "balsa_call")?;
        let fuel = Counter::of(store, instance);
        let is_snapshot = module.initial_memory.snapshot().is_some();
        Ok(Self {
            instance,
            memory,
            fuel,
            initialize,
            call,
            globals,
            written: Vec::new(),
            is_snapshot,
        })
    }
}

/// A reset instance that waits for its next call.
pub(super) struct Idle {
    store: Store<Run>,
    entry: Entry,
    module: Arc<Compiled>,
}

impl Idle {
    /// Resets an instance whose last call returned. `None` if it cannot be reused.
    pub(super) fn new(
        mut store: Store<Run>,
        mut entry: Entry,
        module: &Arc<Compiled>,
        faults: Faults,
    ) -> Option<Self> {
        let initial = module.initial_memory.bytes.as_ref().filter(|_| !entry.globals.is_empty())?;
        let memory = entry.memory.data_mut(&mut store);
        if memory.len() != initial.len() || !reset(memory, initial, &mut entry, faults) {
            return None;
        }
        debug_assert!(
            *memory == *initial.as_slice(),
            "a page was written that the kernel did not report"
        );
        for (global, value) in &entry.globals {
            global.set(&mut store, *value).expect("it had this value");
        }
        Some(Self { store, entry, module: module.clone() })
    }

    pub(super) fn is_of(&self, module: &Arc<Compiled>) -> bool {
        Arc::ptr_eq(&self.module, module)
    }

    /// Whether a new instance would fit the memory limit of `call`.
    pub(super) fn fits(&self, call: &Call) -> bool {
        self.entry.memory.data_size(&self.store) as u64 <= call.memory_bytes
    }

    /// Begins the next call.
    pub(super) fn begin(mut self, call: Call, state: Box<dyn State>) -> (Store<Run>, Entry) {
        self.entry.fuel.set(&mut self.store, call.fuel);
        let run = self.store.data_mut();
        *run = Run::new(call, state);
        run.guest = Some((self.entry.fuel, self.entry.memory));
        run.instance = Some((self.entry.instance, self.entry.memory));
        (self.store, self.entry)
    }
}

/// Gives the pages that were ever `written` their `initial` contents, unless there are too many or
/// the kernel does not list them. An emulated one may list none.
fn reset(memory: &mut [u8], initial: &[u8], entry: &mut Entry, faults: Faults) -> bool {
    let Entry { written, is_snapshot, .. } = entry;
    if faults.have_grown() || written.is_empty() {
        *written = platform::current().written_pages(memory).unwrap_or_default();
    }
    let Some(page_bytes) = written.first().map(Range::len) else { return false };
    let of_snapshot = if *is_snapshot { SNAPSHOT_WRITTEN_BYTES_MAX / page_bytes } else { 0 };
    if written.len() > WRITTEN_PAGES_MAX.max(of_snapshot) {
        return false;
    }
    for page in written.iter().cloned() {
        memory[page.clone()].copy_from_slice(&initial[page]);
    }
    true
}
