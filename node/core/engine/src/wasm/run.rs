//! A call while it runs.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use balsa_protocol::command::Metadatum;
use blake3::OutputReader;
use bytes::Bytes;
use wasmtime::{Instance, Memory, ResourceLimiter};

use super::call::{Access, Call, Export, State, Waits, Written};
use super::engine::TABLE_ELEMENTS_MAX;
use super::fuel::Counter;
use super::host::log::Logs;
use super::outcome::{self, HostError, HostFault, Interrupted, bad_result};
use super::parts::Parts;
use super::profile::Sampler;
use crate::command::{Outcome, TrapClass};

/// What host functions work on.
pub(super) struct Run {
    pub(super) call: Call,
    pub(super) state: Box<dyn State>,
    /// What host functions need of the instance, also in its start function.
    pub(super) guest: Option<(Counter, Memory)>,
    /// Known once its start section has run.
    pub(super) instance: Option<(Instance, Memory)>,
    /// The export has been entered. In constructors there is no input, no state and no output.
    pub(super) begun: bool,
    /// The response, or the last message of a stream. That one is held back until the result code
    /// is known: after a failure it is the status.
    pub(super) output: Option<Bytes>,
    /// What comes before `output`, or before the next one if there is none.
    pub(super) parts: Parts,
    /// The last result of `get` or `scan` that did not fit the guest's buffer.
    pub(super) unread: Vec<u8>,
    pub(super) random: Option<Box<OutputReader>>,
    pub(super) logs: Logs,
    pub(super) written: Written,
    /// Hashes of the names of the effects that this call has sent.
    pub(super) names: BTreeSet<[u8; 32]>,
    /// Of the response.
    pub(super) metadata: Vec<Metadatum>,
    /// Fuel that a query got in addition, for its messages.
    pub(super) refuelled: u64,
    pub(super) waits: Waits,
    /// Its [`Waits::range_bytes`].
    pub(super) wait_bytes: usize,
    /// The limit that kept memory or a table from growing.
    pub(super) denied: Option<String>,
    /// Only on an engine that profiles.
    pub(super) sampler: Option<Box<Sampler>>,
}

impl Run {
    /// Between two calls.
    pub(super) fn none() -> Self {
        Self::new(Call::none(), Box::new(()))
    }

    pub(super) fn new(call: Call, state: Box<dyn State>) -> Self {
        // What a module keeps of a stream stays until it keeps something else.
        let kept = call.resumed.as_ref().map(|resumed| resumed.kept.clone()).unwrap_or_default();
        let bytes = call.nesting.as_ref().map_or(0, |nesting| nesting.written_bytes);
        let logs = Logs::of(&call);
        Self {
            call,
            state,
            guest: None,
            instance: None,
            begun: false,
            output: None,
            parts: Parts::default(),
            unread: Vec::new(),
            random: None,
            logs,
            written: Written { bytes, ..Written::default() },
            names: BTreeSet::new(),
            metadata: Vec::new(),
            refuelled: 0,
            waits: Waits { kept, ..Waits::default() },
            wait_bytes: 0,
            denied: None,
            sampler: None,
        }
    }

    /// The fuel that it has used if so much is `left`.
    pub(super) fn fuel_used(&self, left: u64) -> u64 {
        (self.call.fuel + self.refuelled).saturating_sub(left)
    }

    /// How many puts and deletes it may make, and of how many bytes. Fails for a query.
    pub(super) fn write_limits(&self) -> Result<(u64, u64), HostError> {
        match self.call.access {
            Access::Write { writes_max, bytes_max } => Ok((writes_max, bytes_max)),
            Access::Read { .. } => {
                let detail = "a query can't write; make the method a command";
                Err(HostError::trap(TrapClass::WriteInQuery, detail))
            }
        }
    }

    /// Counts one put or delete of as many bytes, before it is made.
    pub(super) fn count_write(
        &mut self,
        bytes: u64,
        (writes_max, bytes_max): (u64, u64),
    ) -> Result<(), HostError> {
        let written = &mut self.written;
        debug_assert!(written.bytes <= bytes_max, "a call has written more than its limit");
        let limit = if written.count >= writes_max {
            format!("{writes_max} puts and deletes")
        } else if bytes > bytes_max - written.bytes {
            format!("{bytes_max} bytes of keys and values")
        } else {
            written.count += 1;
            written.bytes += bytes;
            return Ok(());
        };
        let remedy = match self.call.export {
            Export::Call(_)
            | Export::Alarm
            | Export::AlarmFailed
            | Export::Answer
            | Export::Check
            | Export::CheckEffects
            | Export::Edit
            | Export::Backfill => "write less in one command, or raise limits.command_write_bytes",
            Export::Init | Export::Migrate | Export::Configure => {
                "change the rest when it is next read, by a version in each value, or raise \
                 limits.migrate_writes and limits.migrate_bytes"
            }
        };
        Err(HostError::trap(TrapClass::WriteLimit, format!("more than {limit}; {remedy}")))
    }

    /// Sends the message of a stream that is held back.
    pub(super) fn flush(&mut self) -> Result<(), HostError> {
        let Some(last) = self.output.take_if(|_| self.call.sink.is_some()) else { return Ok(()) };
        let message = self.parts.join(last, &self.call)?;
        match self.call.sink.as_mut().map(|sink| sink(message)) {
            Some(ControlFlow::Break(())) => Err(Interrupted::Disconnected.into()),
            Some(ControlFlow::Continue(())) | None => Ok(()),
        }
    }

    /// The outcome of an export that returned `code`.
    pub(super) fn returned(&mut self, code: u32) -> Result<Outcome, HostError> {
        let export = self.call.export;
        let is_unary = matches!(export, Export::Call(_)) && self.call.sink.is_none();
        if code == 0 {
            self.flush()?;
        }
        match (code, self.output.take()) {
            (0, Some(output)) if is_unary || export == Export::Edit => {
                self.parts.join(output, &self.call).map(Outcome::Ok)
            }
            (0, None) if is_unary => Err(bad_result(
                "balsa_call returned 0 (success) without an output; call output() once",
            )),
            (0, None) if !self.parts.is_empty() => {
                Err(bad_result("append() needs an output() to end its message"))
            }
            // A stream's messages have been sent, and a transition's output is not needed.
            (0, _) => Ok(Outcome::Ok(Bytes::new())),
            (1..=16, output) => outcome::status(export.name(), code, output.unwrap_or_default()),
            (other, _) => Err(bad_result(format!(
                "{} returned {other}, which is neither 0 nor a gRPC code (1..=16)",
                export.name()
            ))),
        }
    }

    /// Whether memory or a table may grow. Beyond a limit the guest gets -1, the same everywhere.
    fn may_grow(
        &mut self,
        desired: usize,
        max: usize,
        unit: &str,
        declared: Option<usize>,
    ) -> wasmtime::Result<bool> {
        let denied = match declared {
            _ if desired > max => format!("the limit is {max} {unit}"),
            Some(declared) if desired > declared => {
                "the limit is the maximum that the module itself declares".into()
            }
            _ => return Ok(true),
        };
        self.denied = Some(denied);
        Ok(false)
    }
}

/// Within the limits the host must deliver: if it cannot, this node is at fault and the guest must
/// not see it.
impl ResourceLimiter for Run {
    fn memory_growing(
        &mut self,
        _current: usize,
        desired: usize,
        declared: Option<usize>,
    ) -> wasmtime::Result<bool> {
        let max = usize::try_from(self.call.memory_bytes).unwrap_or(usize::MAX);
        self.may_grow(desired, max, "bytes of memory (`memory_bytes` in [limits])", declared)
    }

    fn memory_grow_failed(&mut self, error: wasmtime::Error) -> wasmtime::Result<()> {
        let fault = HostFault(format!("memory for a module cannot be had: {error:#}"));
        Err(wasmtime::Error::new(HostError::Fault(fault)))
    }

    fn table_growing(
        &mut self,
        _current: usize,
        desired: usize,
        declared: Option<usize>,
    ) -> wasmtime::Result<bool> {
        self.may_grow(desired, TABLE_ELEMENTS_MAX, "elements in a table", declared)
    }

    fn table_grow_failed(&mut self, error: wasmtime::Error) -> wasmtime::Result<()> {
        self.memory_grow_failed(error)
    }
}

#[cfg(test)]
mod tests {
    use balsa_protocol::limits::Replicated;

    use super::super::call::Context;
    use super::*;

    fn run(memory_bytes: u64) -> Run {
        let context = Context::default();
        let call = Call::transition(None, context, &Replicated::default());
        Run::new(Call { memory_bytes, ..call }, Box::new(()))
    }

    #[test]
    fn failed_growth_is_a_host_fault() {
        let mut run = run(100);
        assert!(run.memory_growing(0, 100, None).unwrap());
        let error = run.memory_grow_failed(wasmtime::Error::msg("no memory")).unwrap_err();
        let fault = HostFault("memory for a module cannot be had: no memory".into());
        assert_eq!(outcome::stopped(&error, None, false), HostError::Fault(fault));
    }

    #[test]
    fn growth_beyond_the_limit_or_the_declared_maximum_is_denied_and_remembered() {
        let mut run = run(100);
        assert!(run.memory_growing(0, 50, Some(50)).unwrap() && run.denied.is_none());
        assert!(!run.memory_growing(0, 51, Some(50)).unwrap());
        assert!(run.denied.take().unwrap().contains("declares"));
        assert!(!run.memory_growing(0, 101, None).unwrap());
        assert!(run.denied.unwrap().contains("100 bytes"));
    }
}
