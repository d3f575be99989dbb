//! Runs one call, on a new or reset instance.

use std::time::Instant;

use balsa_protocol::limits::RESULT_BYTES_MAX;
use bytes::Bytes;
use wasmtime::{Store, Trap};

use super::call::{Access, Call, CallResult, DETAIL_BYTES_MAX, Export, State};
use super::check::{Rejection, refuse};
use super::engine::Slots;
use super::fuel::{self, Counter};
use super::module::Module;
use super::outcome::{self, HostError, HostFault, Interrupted};
use super::profile::Sampler;
use super::reuse::{Entry, Faults, Idle};
use super::run::Run;
use super::stack;
use super::thread::on_a_deep_stack;
use crate::command::{GuestStatus, Outcome, TrapClass};
use crate::measure::Stopwatch;

/// gRPC's code for a call that ended early.
const CANCELLED: u32 = 1;

impl Module {
    /// Runs an export. `balsa_init` and `balsa_migrate` of a module that does not have them succeed
    /// without fuel.
    pub fn call(&self, mut call: Call, state: Box<dyn State>) -> Result<CallResult, HostFault> {
        call.module = Some(self.hash());
        call.response_bytes = self.response_bytes().max(RESULT_BYTES_MAX);
        call.stack_slots = stack::budget(self.limits(), &call);
        call.fuel = call.fuel.min(Counter::MAX);
        self.engine.cap(&mut call);
        if call.is_scout {
            super::scout::limit(&mut call, self.compiled.initial_memory.size);
        }
        call.situation.has_seeds = call.context.has_seeds
            && call.situation.alarm_ms.is_some()
            && (self.sends() || self.invokes());

        match call.export {
            Export::Init if !self.has_init() => Ok(CallResult::new(state)),
            Export::Migrate if !self.has_migrate() => Ok(CallResult::new(state)),
            _ => on_a_deep_stack(|| self.run(call, state))?,
        }
    }

    /// The slots for `call`, and how long it waits for one.
    fn slots(&self, call: &Call) -> (&Slots, Option<Instant>) {
        if let Some(slots) = self.engine.rehearsal_slots(call.depth()) {
            return match call.access {
                Access::Read { deadline } => (slots, deadline),
                Access::Write { .. } => (slots, None),
            };
        }

        let shared = &self.engine.shared;
        match (call.access, call.depth()) {
            (_, depth) if call.is_scout => (&shared.scouts[depth], None),
            (Access::Write { .. }, 0) => (&shared.commands, None),
            // Slow clients of other streams do not hold them up.
            (Access::Read { deadline }, 0) if call.is_live || call.resumed.is_some() => {
                (&shared.live, deadline)
            }
            (Access::Read { deadline }, 0) if call.sink.is_some() => (&shared.streams, deadline),
            (Access::Read { deadline }, 0) => (&shared.queries, deadline),
            (Access::Read { deadline }, depth) if !call.is_replicated() => {
                (&shared.query_callees[depth - 1], deadline)
            }
            (_, depth) => (&shared.command_callees[depth - 1], None),
        }
    }

    fn run(&self, call: Call, state: Box<dyn State>) -> Result<CallResult, HostFault> {
        let export = call.export;
        let faults = Faults::last_counted();
        let fuel = call.fuel;
        let is_stream = call.sink.is_some();
        // First calls of streams are rare, and their many slots would each keep an instance.
        let keeps_instance = !is_stream || call.resumed.is_some();
        let (slots, deadline) = self.slots(&call);
        let Some(mut slot) = slots.take(&self.compiled, deadline) else {
            let why = Interrupted::Deadline;
            let result = CallResult::new(state);
            return Ok(CallResult { outcome: why.outcome(), interrupted: Some(why), ..result });
        };

        let watch = Stopwatch::start();
        let (mut store, mut entry) = match slot.idle.take().filter(|idle| idle.fits(&call)) {
            Some(idle) => {
                let (store, entry) = idle.begin(call, state);
                (store, Some(entry))
            }
            None => (self.store(call, state)?, None),
        };
        let returned = self.enter(&mut store, &mut entry);
        let took = watch.stop();

        let memory = store.data().instance.map(|(_, memory)| memory.data_size(&store));
        let refuelled = store.data().refuelled;
        let left = store.data().guest.map_or(fuel, |(counter, _)| counter.left(&mut store));
        debug_assert!(left <= fuel + refuelled, "a call has gained fuel");
        debug_assert!(
            memory.is_none_or(|bytes| bytes as u64 <= store.data().call.memory_bytes),
            "a call has more memory than its limit"
        );
        let fuel_used = fuel + refuelled - left;

        if let Export::Call(method) = export
            && self.is_measured(&store.data().call)
        {
            let meter = &self.compiled.meters[method as usize];
            meter.fuel.observe(fuel_used);
            meter.memory.observe(memory.unwrap_or(0) as u64);
            if !is_stream {
                meter.time.took(took.elapsed());
            }
        }

        let ended = match returned {
            Ok(code) => store.data_mut().returned(code).map_err(|error| (error, None)),
            Err(error) => {
                entry = None;
                let stopped = self.stopped(&mut store, &error);
                let is_trap = matches!(stopped, HostError::Trap { .. });
                Err((stopped, is_trap.then(|| self.backtrace(&store, &error)).flatten()))
            }
        };

        let mut run = match entry.filter(|_| keeps_instance && self.compiled.symbols.is_none()) {
            Some(entry) => {
                let run = std::mem::replace(store.data_mut(), Run::none());
                slot.idle = Idle::new(store, entry, &self.compiled, faults);
                run
            }
            None => store.into_data(),
        };
        debug_assert!(
            matches!(run.call.access, Access::Write { .. }) || run.written.count == 0,
            "a query has written"
        );

        let panic = run.logs.panic.clone();
        let Ending { outcome, interrupted, trap_detail } = Ending::of(ended, &mut run)?;

        let goes_on = matches!(outcome, Outcome::Ok(_))
            && (!run.waits.ranges.is_empty() || run.waits.until_ms.is_some());
        // Fuel does not limit a stream that gets more, and a trap is logged in any case.
        let may_warn =
            refuelled == 0 && run.call.nesting.is_none() && !matches!(outcome, Outcome::Trap(_));
        let fuel_warning = may_warn.then(|| self.fuel_warning(&run.call, fuel_used)).flatten();
        Ok(CallResult {
            metadata: if trap_detail.is_none() { run.metadata } else { Vec::new() },
            outcome,
            interrupted,
            fuel_used,
            fuel_limit: fuel + refuelled,
            profile: run.sampler.map(|sampler| sampler.finish(fuel_used)).unwrap_or_default(),
            export,
            is_callee: run.call.nesting.is_some(),
            took,
            task: self.task_of(&run.call).filter(|_| !self.engine.rehearses()),
            nested: Vec::new(),
            ends_entry: false,
            memory_bytes: memory.unwrap_or(0) as u64,
            trap_detail,
            panic,
            logs: run.logs.into_lines(),
            fuel_warning,
            written: run.written,
            waits: goes_on.then_some(run.waits),
            state: run.state,
        })
    }

    /// Whether metrics and warnings count `call`.
    fn is_measured(&self, call: &Call) -> bool {
        !call.is_scout && !self.engine.rehearses()
    }

    /// The warning for a call that used at least half of its fuel. It is only repeated for a call
    /// that used notably more.
    fn fuel_warning(&self, call: &Call, used: u64) -> Option<String> {
        // Imports and migrations fit their batches to the limit.
        let is_fitted = call.export == Export::Edit || call.is_batch;
        if used < call.fuel / 2 || is_fitted || !self.is_measured(call) {
            return None;
        }
        let mut warned = self.compiled.warned_fuel.lock();
        let last = warned.entry(call.export).or_default();
        if used <= *last + call.fuel / 10 {
            return None;
        }
        *last = used;
        Some(format!("the call used {used} fuel; {}", call.fuel_limit()))
    }

    /// Makes an instance and runs what runs before a call, to find out at load whether that works.
    pub(super) fn start_up(&self) -> Result<(), Rejection> {
        let _slot = self.engine.shared.start_ups.take(&self.compiled, None);
        let mut store = self.store(Call::none(), Box::new(()))?;
        let Err(error) = self.start(&mut store, &mut None) else { return Ok(()) };
        let why = match self.stopped(&mut store, &error) {
            HostError::Fault(fault) => return Err(fault.into()),
            HostError::Trap { class, detail } if class.is_limit() => format!("{class}: {detail}"),
            stopped => stopped.to_string(),
        };

        let why = format!(
            "the module cannot start: {why}; constructors and `_initialize` must do without input \
             and state, and be quick"
        );
        let mut logs = store.into_data().logs;
        let panic = logs.panic.take().map(|message| format!("panic: {message}"));
        let lines = logs.into_lines().into_iter().map(|line| format!("output: {}", line.text));
        refuse(describe([Some(why), panic, lines.reduce(|all, line| all + "\n" + &line)]))
    }

    fn store(&self, call: Call, state: Box<dyn State>) -> Result<Store<Run>, HostFault> {
        let mut store = Store::try_new(&self.engine.shared.wasmtime, Run::new(call, state))
            .map_err(|error| HostFault(format!("wasm: {error:#}")))?;
        store.limiter(|run| run);
        Ok(store)
    }

    /// Makes an instance, pays for it, and runs its start function.
    fn instantiate(&self, store: &mut Store<Run>) -> wasmtime::Result<Entry> {
        let instance = self.compiled.instance.instantiate(&mut *store)?;
        let entry = Entry::new(store, instance, &self.compiled)?;
        store.data_mut().guest = Some((entry.fuel, entry.memory));
        if let Some(symbols) = &self.compiled.symbols {
            let sampler = Sampler::new(store, instance, symbols.clone());
            store.data_mut().sampler = Some(Box::new(sampler));
        }

        let left = store.data().call.fuel.saturating_sub(self.compiled.instance_fuel);
        entry.fuel.set(&mut *store, left);
        if left == 0 && self.compiled.instance_fuel > 0 {
            return Err(Trap::OutOfFuel.into());
        }

        if let Some(start) = instance.get_func(&mut *store, fuel::START) {
            start.call(&mut *store, &[], &mut [])?;
        }
        store.data_mut().instance = Some((instance, entry.memory));
        Ok(entry)
    }

    /// Everything before the call itself.
    fn start<'a>(
        &self,
        store: &mut Store<Run>,
        entry: &'a mut Option<Entry>,
    ) -> wasmtime::Result<&'a Entry> {
        let entry = match entry {
            Some(entry) => entry,
            None => entry.insert(self.instantiate(store)?),
        };
        if let Some(initialize) = &entry.initialize {
            initialize.call(&mut *store, ())?;
        }
        Ok(entry)
    }

    /// Makes an instance, unless there is an `entry`.
    fn enter(&self, store: &mut Store<Run>, entry: &mut Option<Entry>) -> wasmtime::Result<u32> {
        let entry = self.start(store, entry)?;
        let run = store.data_mut();
        run.begun = true;
        let export = run.call.export;
        let input_len =
            u32::try_from(run.call.input.len()).expect("requests are bounded far below 4 GiB");

        let instance = entry.instance;
        let slots = run.call.stack_slots;
        if slots > stack::SLOTS {
            stack::counter(&mut *store, instance).set(&mut *store, slots.cast_signed().into())?;
        }

        match export {
            Export::Call(method) => entry.call.call(store, (method, input_len)),
            Export::Init | Export::Alarm | Export::Configure | Export::Check => {
                instance.get_typed_func::<(), u32>(&mut *store, export.name())?.call(store, ())
            }
            Export::Migrate
            | Export::Backfill
            | Export::AlarmFailed
            | Export::Answer
            | Export::CheckEffects
            | Export::Edit => {
                let function = instance.get_typed_func::<u32, u32>(&mut *store, export.name())?;
                function.call(store, input_len)
            }
        }
    }

    fn backtrace(&self, store: &Store<Run>, error: &wasmtime::Error) -> Option<String> {
        let run = store.data();
        // Nobody reads the trap of a scout.
        if run.call.is_scout {
            return None;
        }

        // After the trap of a callee, which is no `Trap` here, the panic is the callee's.
        let panic = run.logs.panic.as_ref().filter(|_| error.is::<Trap>());
        let has_trace = panic.is_some_and(|panic| panic.lines().any(outcome::is_frame));
        let memory = run.guest.filter(|_| !has_trace).map(|(_, memory)| memory.data(store));
        self.compiled.tracer.of(error, memory)
    }

    fn stopped(&self, store: &mut Store<Run>, error: &wasmtime::Error) -> HostError {
        if store.data().guest.is_some_and(|(counter, _)| counter.is_spent(&mut *store)) {
            return HostError::trap(TrapClass::OutOfFuel, store.data().call.fuel_limit());
        }

        // What overflows in a start function is `Unreachable`, everywhere.
        let stack_spent = store.data().instance.is_some_and(|(instance, _)| {
            stack::counter(&mut *store, instance).get(&mut *store).i32() == Some(stack::SPENT)
        });
        let instance = store.data().instance;
        let is_below_stack =
            instance.is_some_and(|(instance, _)| stack::is_below_memory(&mut *store, instance));

        let run = store.data();
        match outcome::stopped(error, run.denied.as_deref(), stack_spent) {
            HostError::Trap { class: TrapClass::OutOfFuel, .. } => {
                HostError::trap(TrapClass::OutOfFuel, run.call.fuel_limit())
            }
            // The stack overflow of a callee has its text already.
            HostError::Trap { class: class @ TrapClass::StackOverflow, .. }
                if error.is::<Trap>() =>
            {
                let slots = run.call.stack_slots;
                HostError::trap(
                    class,
                    format!("the limit is {slots} slots of 8 bytes for all frames"),
                )
            }
            HostError::Trap { class: class @ TrapClass::OutOfBounds, detail }
                if is_below_stack && error.is::<Trap>() =>
            {
                let cause = "the module's stack is probably full, by recursion or a large array";
                HostError::trap(class, format!("{detail}: {cause}"))
            }
            stopped => stopped,
        }
    }
}

/// How a call has ended, as its caller learns it.
struct Ending {
    outcome: Outcome,
    interrupted: Option<Interrupted>,
    trap_detail: Option<String>,
}

impl Ending {
    /// `ended` has the module's outcome, or else what has stopped the module, with its backtrace.
    fn of(
        ended: Result<Outcome, (HostError, Option<String>)>,
        run: &mut Run,
    ) -> Result<Self, HostFault> {
        let (error, backtrace) = match ended {
            Ok(outcome) => return Ok(Self { outcome, interrupted: None, trap_detail: None }),
            Err(stopped) => stopped,
        };

        match error {
            HostError::Fault(fault) => Err(fault),
            HostError::Interrupted(why) => {
                Ok(Self { outcome: why.outcome(), interrupted: Some(why), trap_detail: None })
            }
            HostError::Refused(refusal, why) => {
                let _ = run.flush();
                let outcome = Outcome::Refused(refusal);
                Ok(Self { outcome, interrupted: None, trap_detail: Some(why) })
            }
            HostError::Trap { class, detail } => {
                // The stream's last message was made before the trap. Its client may be gone.
                let _ = run.flush();

                // The text of a callee's trap begins with its panic.
                let panic = run.logs.panic.take().filter(|panic| !detail.starts_with(panic));
                let detail = Some(detail);
                // Of a limit, clients get the first line.
                let [first, second] =
                    if class.is_limit() { [detail, panic] } else { [panic, detail] };
                let trap_detail = Some(describe([first, second, backtrace]));
                Ok(Self { outcome: Outcome::Trap(class), interrupted: None, trap_detail })
            }
        }
    }
}

impl Interrupted {
    fn outcome(self) -> Outcome {
        let message = self.to_string();
        Outcome::Status(GuestStatus { code: CANCELLED, message, details: Bytes::new() })
    }
}

/// A trap's text: what the guest said, what the host saw, and where.
fn describe(parts: [Option<String>; 3]) -> String {
    let mut text = parts.into_iter().flatten().collect::<Vec<_>>().join("\n");
    text.truncate(text.floor_char_boundary(DETAIL_BYTES_MAX));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_of_a_trap_is_cut_between_characters() {
        let text = describe([Some("\u{e4}".repeat(3_000)), None, None]);
        assert_eq!(text.len(), DETAIL_BYTES_MAX);
    }
}
