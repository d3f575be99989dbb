//! The alarm of a module, its backfills, and what its leases and counters need to know.

use balsa_protocol::limits::STORED_KEY_BYTES_MAX;
use bytes::Bytes;
use wasmtime::{Caller, Linker};

use super::{ABI, Guest, Span, bad_host_call, cost, host};
use crate::command::TrapClass;
use crate::wasm::call::{Context, Export};
use crate::wasm::outcome::HostError;
use crate::wasm::run::Run;

pub(super) fn link(linker: &mut Linker<Run>) -> wasmtime::Result<()> {
    type Calling<'a> = Caller<'a, Run>;
    linker.func_wrap(ABI, "alarm", |mut caller: Calling<'_>, time_ms: i64| {
        host(&mut caller, |guest| alarm(guest, time_ms))
    })?;
    linker.func_wrap(ABI, "backfill", |mut caller: Calling<'_>, ptr: u32, len: u32| {
        host(&mut caller, |guest| backfill(guest, Span::new(ptr, len)))
    })?;
    link_number(linker, "running", |context| context.running_ms)?;
    link_number(linker, "elected", |context| context.elected_ms)?;
    link_number(linker, "restored", |context| context.restored_at)
}

/// Sets the module's alarm, if the call succeeds. The last time counts; 0 cancels the alarm.
fn alarm(guest: &mut Guest<'_>, time_ms: i64) -> Result<(), HostError> {
    guest.begun()?;
    guest.run.write_limits()?;
    guest.meter.charge(cost::ALARM.call)?;
    let time_ms = u64::try_from(time_ms)
        .map_err(|_| bad_host_call(format!("alarm: {time_ms} ms is a time before 1970")))?;
    guest.run.written.alarm = Some(time_ms);
    Ok(())
}

/// Schedules `balsa_backfill` with this token, if the call succeeds.
fn backfill(guest: &mut Guest<'_>, token: Span) -> Result<(), HostError> {
    guest.begun()?;
    let limits = guest.run.write_limits()?;
    guest.meter.charge(cost::BACKFILL.call + cost::BACKFILL.byte * token.bytes())?;
    if !matches!(guest.run.call.export, Export::Init | Export::Migrate | Export::Backfill) {
        return Err(bad_host_call(
            "backfill: only balsa_init, balsa_migrate and balsa_backfill can call this",
        ));
    }
    let token = token.of(guest.memory)?;
    if token.len() > STORED_KEY_BYTES_MAX {
        let size = token.len();
        let text = format!("backfill: a token of {size} bytes; at most {STORED_KEY_BYTES_MAX}");
        return Err(HostError::trap(TrapClass::TooLarge, text));
    }
    guest.run.count_write(token.len() as u64, limits)?;
    guest.run.written.backfill = Some(Bytes::copy_from_slice(token));
    Ok(())
}

/// Links a function that returns a field of the context.
fn link_number(
    linker: &mut Linker<Run>,
    name: &str,
    field: fn(&Context) -> u64,
) -> wasmtime::Result<()> {
    linker.func_wrap(ABI, name, move |mut caller: Caller<'_, Run>| {
        host(&mut caller, |guest| {
            guest.meter.charge(cost::CONTEXT.call)?;
            guest.run.state.note_clock();
            Ok(field(&guest.run.call.context).cast_signed())
        })
    })?;
    Ok(())
}
