//! What a streaming query waits for, and what it keeps for its next call.

use balsa_protocol::limits::{
    KEPT_BYTES_MAX, STORED_KEY_BYTES_MAX, WAIT_BYTES_MAX, WAIT_RANGES_MAX,
};
use bytes::Bytes;
use wasmtime::{Caller, Linker};

use super::{ABI, Guest, Span, bad_host_call, cost, host};
use crate::command::TrapClass;
use crate::wasm::call::KeyRange;
use crate::wasm::outcome::HostError;
use crate::wasm::run::Run;

pub(super) fn link(linker: &mut Linker<Run>) -> wasmtime::Result<()> {
    type Calling<'a> = Caller<'a, Run>;
    linker.func_wrap(
        ABI,
        "wait_range",
        |mut caller: Calling<'_>, start: u32, start_len: u32, end: u32, end_len: u32| {
            host(&mut caller, |guest| {
                wait_range(guest, Span::new(start, start_len), Span::new(end, end_len))
            })
        },
    )?;
    linker.func_wrap(ABI, "wait_until", |mut caller: Calling<'_>, time_ms: i64| {
        host(&mut caller, |guest| wait_until(guest, time_ms))
    })?;
    linker.func_wrap(ABI, "keep", |mut caller: Calling<'_>, ptr: u32, len: u32| {
        host(&mut caller, |guest| keep(guest, Span::new(ptr, len)))
    })?;
    linker.func_wrap(ABI, "kept", |mut caller: Calling<'_>, ptr: u32, cap: u32| {
        host(&mut caller, |guest| kept(guest, Span::new(ptr, cap)))
    })?;
    linker.func_wrap(ABI, "seen", |mut caller: Calling<'_>| host(&mut caller, seen))?;
    linker.func_wrap(ABI, "has_input", |mut caller: Calling<'_>| host(&mut caller, has_input))?;
    Ok(())
}

/// Charges for a function that only streaming queries may call.
fn begin(guest: &mut Guest<'_>, bytes: u64) -> Result<(), HostError> {
    guest.begun()?;
    guest.meter.charge(cost::LIVE.call + cost::LIVE.byte * bytes)?;
    match guest.run.call.sink {
        Some(_) => Ok(()),
        None => Err(bad_host_call("only a query that returns a stream can wait for changes")),
    }
}

fn wait_range(guest: &mut Guest<'_>, start: Span, end: Span) -> Result<(), HostError> {
    begin(guest, start.bytes() + end.bytes())?;
    let (start, end) = (bound(start.of(guest.memory)?), bound(end.of(guest.memory)?));
    let waits = &mut guest.run.waits;
    let bytes = guest.run.wait_bytes + start.len() + end.len();
    if waits.ranges.len() == WAIT_RANGES_MAX || bytes > WAIT_BYTES_MAX {
        return Err(bad_host_call(format!(
            "wait_range: more than {WAIT_RANGES_MAX} ranges, or {WAIT_BYTES_MAX} bytes of them"
        )));
    }
    guest.run.wait_bytes = bytes;
    waits.ranges.push(KeyRange { start, end: Some(end).filter(|end| !end.is_empty()) });
    Ok(())
}

/// A bound that is longer than any key means the same without the rest.
fn bound(bytes: &[u8]) -> Vec<u8> {
    bytes[..bytes.len().min(STORED_KEY_BYTES_MAX + 1)].to_vec()
}

/// The earliest time counts.
fn wait_until(guest: &mut Guest<'_>, time_ms: i64) -> Result<(), HostError> {
    begin(guest, 0)?;
    let time_ms = u64::try_from(time_ms)
        .map_err(|_| bad_host_call(format!("wait_until: {time_ms} ms is a time before 1970")))?;
    let until_ms = &mut guest.run.waits.until_ms;
    *until_ms = Some(until_ms.map_or(time_ms, |earlier| earlier.min(time_ms)));
    Ok(())
}

fn keep(guest: &mut Guest<'_>, from: Span) -> Result<(), HostError> {
    if guest.run.call.situation.has_seeds {
        return super::effect::name_cause(guest, from);
    }
    begin(guest, from.bytes())?;
    let bytes = from.of(guest.memory)?;
    if bytes.len() > KEPT_BYTES_MAX {
        let text = format!("keep: {} bytes; at most {KEPT_BYTES_MAX} are kept", bytes.len());
        return Err(HostError::trap(TrapClass::TooLarge, text));
    }
    guest.run.waits.kept = Bytes::copy_from_slice(bytes);
    Ok(())
}

/// Writes as much as fits, and returns how much there is, or -1 at the first call of a stream.
fn kept(guest: &mut Guest<'_>, to: Span) -> Result<i32, HostError> {
    if guest.run.call.situation.has_seeds {
        return super::effect::seed(guest, to);
    }
    let kept = guest.run.call.resumed.as_ref().map(|resumed| resumed.kept.clone());
    begin(guest, kept.as_ref().map_or(0, |kept| kept.len() as u64))?;
    let to = to.of_mut(guest.memory)?;
    let Some(kept) = kept else { return Ok(-1) };
    let fits = to.len().min(kept.len());
    to[..fits].copy_from_slice(&kept[..fits]);
    Ok(i32::try_from(kept.len()).expect("at most 4 MiB are kept"))
}

fn seen(guest: &mut Guest<'_>) -> Result<i64, HostError> {
    begin(guest, 0)?;
    Ok(guest.run.call.resumed.as_ref().map_or(0, |resumed| resumed.seen.cast_signed()))
}

/// Whether the input is new: always at the first call of a stream.
fn has_input(guest: &mut Guest<'_>) -> Result<u32, HostError> {
    begin(guest, 0)?;
    Ok(guest.run.call.resumed.as_ref().is_none_or(|resumed| resumed.has_input).into())
}
