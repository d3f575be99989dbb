//! Input, context, caller, state and output.
//!
//! Keys and values go from guest memory to the [`State`](crate::wasm::State) without a copy in
//! between. A result that does not fit the guest's buffer is kept for `result_read`, so that the
//! guest can make room and fetch it without a second look-up.

use std::ops::ControlFlow;

use balsa_protocol::limits::{
    RESULT_BYTES_MAX, SCAN_BYTES_MAX, SCAN_ITEMS_MAX, SCAN_READ_BYTES_MAX, STORED_KEY_BYTES_MAX,
    STORED_VALUE_BYTES_MAX,
};
use bytes::Bytes;
use smallvec::SmallVec;
use wasmtime::{Caller, Linker};

use super::{ABI, Guest, Meter, Span, bad_host_call, cost, host};
use crate::command::TrapClass;
use crate::wasm::call::{Access, Call, Export, ScanRange};
use crate::wasm::outcome::{HostError, bad_result};
use crate::wasm::run::Run;

/// `scan` flag: descending.
const REVERSE: u32 = 1;
/// `scan` flag: values are left empty.
const KEYS_ONLY: u32 = 2;
/// `scan` flag: to the last key; the end is ignored.
const NO_END: u32 = 4;
/// A page's count and its mark of whether there is more.
const PAGE_HEADER_BYTES: usize = 5;
/// An item's two lengths.
const ITEM_HEADER_BYTES: usize = 8;

pub(super) fn link(linker: &mut Linker<Run>) -> wasmtime::Result<()> {
    type Calling<'a> = Caller<'a, Run>;

    linker.func_wrap(ABI, "context", |mut caller: Calling<'_>, ptr: u32, cap: u32| {
        host(&mut caller, |guest| context(guest, Span::new(ptr, cap)))
    })?;
    linker.func_wrap(ABI, "caller", |mut caller: Calling<'_>, ptr: u32, cap: u32| {
        host(&mut caller, |guest| of_caller(guest, |call| &call.caller, Span::new(ptr, cap)))
    })?;
    linker.func_wrap(ABI, "claims", |mut caller: Calling<'_>, ptr: u32, cap: u32| {
        host(&mut caller, |guest| of_caller(guest, |call| &call.claims, Span::new(ptr, cap)))
    })?;
    linker.func_wrap(
        ABI,
        "input_read",
        |mut caller: Calling<'_>, ptr: u32, off: u32, len: u32| {
            host(&mut caller, |guest| input_read(guest, Span::new(ptr, len), off))
        },
    )?;
    linker.func_wrap(ABI, "config", |mut caller: Calling<'_>, ptr: u32, cap: u32| {
        host(&mut caller, |guest| of_call(guest, |call| &call.config, Span::new(ptr, cap)))
    })?;

    linker.func_wrap(
        ABI,
        "count",
        |mut caller: Calling<'_>, start: u32, start_len: u32, end: u32, end_len: u32, limit| {
            let start = Span::new(start, start_len);
            let end = Span::new(end, end_len);
            host(&mut caller, |guest| count(guest, start, end, limit))
        },
    )?;
    linker.func_wrap(ABI, "append", |mut caller: Calling<'_>, ptr: u32, len: u32| {
        host(&mut caller, |guest| append(guest, Span::new(ptr, len)))
    })?;
    linker.func_wrap(ABI, "output", |mut caller: Calling<'_>, ptr: u32, len: u32| {
        host(&mut caller, |guest| output(guest, Span::new(ptr, len)))
    })?;

    linker.func_wrap(
        ABI,
        "get",
        |mut caller: Calling<'_>, key: u32, key_len: u32, buf: u32, cap: u32| {
            host(&mut caller, |guest| get(guest, Span::new(key, key_len), Span::new(buf, cap)))
        },
    )?;
    linker.func_wrap(
        ABI,
        "result_read",
        |mut caller: Calling<'_>, ptr: u32, off: u32, len: u32| {
            host(&mut caller, |guest| result_read(guest, Span::new(ptr, len), off))
        },
    )?;

    linker.func_wrap(
        ABI,
        "put",
        |mut caller: Calling<'_>, key: u32, key_len: u32, value: u32, value_len: u32| {
            host(&mut caller, |guest| {
                put(guest, Span::new(key, key_len), Span::new(value, value_len))
            })
        },
    )?;
    linker.func_wrap(ABI, "delete", |mut caller: Calling<'_>, key: u32, key_len: u32| {
        host(&mut caller, |guest| delete(guest, Span::new(key, key_len)))
    })?;

    linker.func_wrap(
        ABI,
        "scan",
        |mut caller: Calling<'_>,
         start: u32,
         start_len: u32,
         end: u32,
         end_len: u32,
         flags: u32,
         limit: u32,
         budget: u32,
         buf: u32,
         cap: u32| {
            let start = Span::new(start, start_len);
            let end = Span::new(end, end_len);
            let asked = Asked { start, end, flags, limit, budget };
            host(&mut caller, |guest| scan(guest, &asked, Span::new(buf, cap)))
        },
    )?;
    Ok(())
}

/// Writes as much as fits, and returns how much there is.
fn context(guest: &mut Guest<'_>, to: Span) -> Result<u32, HostError> {
    guest.meter.charge(cost::CONTEXT.call)?;
    guest.run.state.note_clock();
    let context = &guest.run.call.context;
    let index = context.index.to_le_bytes();
    let time = context.time_ms.to_le_bytes();
    let mut bytes = [&index[..], &time, &context.random].concat();
    let Call { situation, export, access, .. } = &guest.run.call;
    situation.encode(
        matches!(
            (export, access),
            (Export::Call(_) | Export::Check | Export::CheckEffects, Access::Read { .. })
        ),
        &mut bytes,
    );
    let to = to.of_mut(guest.memory)?;
    let fits = to.len().min(bytes.len());
    to[..fits].copy_from_slice(&bytes[..fits]);
    Ok(bytes.len() as u32)
}

/// Like [`of_call`], for a text that differs from client to client.
pub(super) fn of_caller(
    guest: &mut Guest<'_>,
    text: fn(&Call) -> &str,
    to: Span,
) -> Result<i32, HostError> {
    guest.run.state.note_caller();
    of_call(guest, text, to)
}

/// Writes a text about the call, as far as it fits. Returns its full length, or -1 if it is empty.
fn of_call(guest: &mut Guest<'_>, text: fn(&Call) -> &str, to: Span) -> Result<i32, HostError> {
    let text = text(&guest.run.call).as_bytes();
    guest.meter.charge(cost::CALLER.call + cost::CALLER.byte * text.len() as u64)?;
    let to = to.of_mut(guest.memory)?;
    let fits = to.len().min(text.len());
    to[..fits].copy_from_slice(&text[..fits]);
    let len = i32::try_from(text.len()).expect("an entry of the log is far below 2 GiB");
    Ok(if len == 0 { -1 } else { len })
}

fn input_read(guest: &mut Guest<'_>, to: Span, off: u32) -> Result<(), HostError> {
    guest.begun()?;
    guest.meter.charge(cost::INPUT_READ.call + cost::INPUT_READ.byte * to.bytes())?;
    copy_out(guest.memory, to, &guest.run.call.input, off, "the input")
}

/// Copies `source[off..off + to.len]` to guest memory.
fn copy_out(
    memory: &mut [u8],
    to: Span,
    source: &[u8],
    off: u32,
    what: &str,
) -> Result<(), HostError> {
    let range = Span::new(off, to.len).range();
    let Some(bytes) = source.get(range) else {
        let len = to.len;
        let size = source.len();
        return Err(bad_host_call(format!(
            "offset {off} and length {len} lie outside {what} of {size} bytes"
        )));
    };
    to.of_mut(memory)?.copy_from_slice(bytes);
    Ok(())
}

fn output(guest: &mut Guest<'_>, from: Span) -> Result<(), HostError> {
    guest.begun()?;
    if guest.run.call.sink.is_none() && guest.run.output.is_some() {
        return Err(bad_result("output() was called twice; a unary method has one"));
    }
    if from.len as usize > RESULT_BYTES_MAX {
        return Err(bad_result(format!(
            "an output of {} bytes; at most {RESULT_BYTES_MAX} fit a gRPC message",
            from.len
        )));
    }
    guest.meter.charge(cost::OUTPUT.call + cost::OUTPUT.byte * from.bytes())?;
    let message = Bytes::copy_from_slice(from.of(guest.memory)?);
    guest.run.flush()?;
    guest.run.output = Some(message);
    // The client is still reading. Later calls of a live stream do not wait for it.
    if guest.run.call.sink.is_some() && guest.run.call.resumed.is_none() {
        guest.refuel();
    }
    Ok(())
}

fn append(guest: &mut Guest<'_>, from: Span) -> Result<(), HostError> {
    guest.begun()?;
    if guest.run.call.sink.is_none() && guest.run.output.is_some() {
        return Err(bad_result("append() was called after output(), which ends the message"));
    }
    guest.meter.charge(cost::OUTPUT.call + cost::OUTPUT.byte * from.bytes())?;
    let part = from.of(guest.memory)?;
    guest.run.flush()?;
    let is_step = guest.run.parts.add(part, &guest.run.call)?;
    if is_step
        && guest.run.call.nesting.is_none()
        && matches!(guest.run.call.access, Access::Read { .. })
    {
        guest.refuel();
    }
    Ok(())
}

fn get(guest: &mut Guest<'_>, key: Span, buf: Span) -> Result<i64, HostError> {
    guest.begun()?;
    guest.meter.charge(cost::GET.call + cost::GET.byte * key.bytes())?;
    buf.of(guest.memory)?;
    let key = key.of(guest.memory)?;
    if !is_key(key) {
        return Ok(-1);
    }

    // The guest's buffer may overlap the key.
    let key = SmallVec::<[u8; 64]>::from_slice(key);
    let to = buf.of_mut(guest.memory)?;
    let mut len = None;
    guest.run.state.read(&key, &mut |value| {
        len = Some(value.len());
        match to.get_mut(..value.len()) {
            Some(to) => to.copy_from_slice(value),
            None => value.clone_into(&mut guest.run.unread),
        }
    })?;
    let Some(len) = len else { return Ok(-1) };
    guest.meter.charge(cost::GET.byte * len as u64)?;
    Ok(i64::try_from(len).expect("a value is a few megabytes at most"))
}

/// Whether there can be a value at `key` at all.
pub(super) fn is_key(key: &[u8]) -> bool {
    (1..=STORED_KEY_BYTES_MAX).contains(&key.len())
}

/// Hands a result over, or keeps it when the guest's buffer is too small; in both ways its length
/// is the answer.
pub(super) fn deliver(
    guest: &mut Guest<'_>,
    result: Vec<u8>,
    buf: Span,
    byte: u64,
) -> Result<i64, HostError> {
    let len = result.len();
    guest.meter.charge(byte * len as u64)?;
    match buf.of_mut(guest.memory)?.get_mut(..len) {
        Some(to) => to.copy_from_slice(&result),
        None => guest.run.unread = result,
    }
    Ok(i64::try_from(len).expect("a value or a page is a few megabytes at most"))
}

fn result_read(guest: &mut Guest<'_>, to: Span, off: u32) -> Result<(), HostError> {
    guest.begun()?;
    guest.meter.charge(cost::RESULT_READ.call + cost::RESULT_READ.byte * to.bytes())?;
    copy_out(guest.memory, to, &guest.run.unread, off, "the last result")
}

fn put(guest: &mut Guest<'_>, key: Span, value: Span) -> Result<(), HostError> {
    guest.begun()?;
    let limits = guest.run.write_limits()?;
    guest.meter.charge(cost::PUT.call + cost::PUT.byte * (key.bytes() + value.bytes()))?;
    let key = key.of(guest.memory)?;
    let value = value.of(guest.memory)?;
    check_key(key)?;
    if value.len() > STORED_VALUE_BYTES_MAX {
        let bytes = value.len();
        return Err(too_large(format!(
            "put: a value of {bytes} bytes; at most {STORED_VALUE_BYTES_MAX} are stored"
        )));
    }
    guest.run.count_write((key.len() + value.len()) as u64, limits)?;
    Ok(guest.run.state.put(key, value)?)
}

fn delete(guest: &mut Guest<'_>, key: Span) -> Result<u32, HostError> {
    guest.begun()?;
    let limits = guest.run.write_limits()?;
    guest.meter.charge(cost::DELETE.call + cost::DELETE.byte * key.bytes())?;
    let key = key.of(guest.memory)?;
    check_key(key)?;
    if guest.run.written.count == 0 && guest.run.call.export == crate::wasm::Export::Alarm {
        guest.run.call.deletes_first(key);
        guest.run.written.first_deleted = Some(key.into());
    }
    guest.run.count_write(key.len() as u64, limits)?;
    let deleted = guest.run.state.delete(key)?;
    // Known only now: a command that cannot pay is rolled back.
    guest.meter.charge(deleted.map_or(0, cost::unseen))?;
    Ok(deleted.is_some().into())
}

fn check_key(key: &[u8]) -> Result<(), HostError> {
    if is_key(key) {
        return Ok(());
    }
    Err(too_large(format!("a key of {} bytes; 1 to {STORED_KEY_BYTES_MAX} are stored", key.len())))
}

fn too_large(detail: String) -> HostError {
    HostError::trap(TrapClass::TooLarge, detail)
}

/// The arguments of `scan`.
struct Asked {
    start: Span,
    end: Span,
    flags: u32,
    limit: u32,
    budget: u32,
}

fn scan(guest: &mut Guest<'_>, asked: &Asked, buf: Span) -> Result<i64, HostError> {
    guest.begun()?;
    let range_bytes = asked.start.bytes() + asked.end.bytes();
    guest.meter.charge(cost::SCAN.call + cost::SCAN.byte * range_bytes)?;
    buf.of(guest.memory)?;
    let range = range(guest.memory, asked)?;

    let mut page = Page::new(asked);
    if range.end.as_ref().is_none_or(|end| range.start < *end) {
        let state = &mut guest.run.state;
        let meter = &mut guest.meter;
        let mut spent = None;
        state.scan(
            &range,
            &mut |key, value| match charge_row(meter, key, value, page.keys_only) {
                Ok(()) => page.offer(key, value),
                Err(stop) => {
                    spent = Some(stop);
                    ControlFlow::Break(())
                }
            },
        )?;
        if let Some(stop) = spent {
            return Err(stop);
        }
    }

    // Its bytes were charged row by row.
    deliver(guest, page.finish(), buf, 0)
}

fn count(guest: &mut Guest<'_>, start: Span, end: Span, limit: u32) -> Result<u32, HostError> {
    guest.begun()?;
    guest.meter.charge(cost::SCAN.call + cost::SCAN.byte * (start.bytes() + end.bytes()))?;
    let flags = if end.len == 0 { NO_END } else { 0 };
    let range = range(guest.memory, &Asked { start, end, flags, limit, budget: 0 })?;

    let mut count = 0;
    let mut paid = Ok(());
    if limit > 0 && range.end.as_ref().is_none_or(|end| range.start < *end) {
        guest.run.state.scan(&range, &mut |key, value| {
            count += 1;
            paid = guest.meter.charge(cost::SCAN.row + cost::unseen(key.len() + value.len()));
            if paid.is_ok() && count < limit {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
    }
    paid.map(|()| count)
}

fn charge_row(
    meter: &mut Meter,
    key: &[u8],
    value: &[u8],
    keys_only: bool,
) -> Result<(), HostError> {
    let (bytes, unseen) = match keys_only {
        true => (key.len(), cost::unseen(value.len())),
        false => (key.len() + value.len(), 0),
    };
    meter.charge(cost::SCAN.row + cost::SCAN.byte * bytes as u64 + unseen)
}

fn range(memory: &[u8], asked: &Asked) -> Result<ScanRange, HostError> {
    if asked.flags & !(REVERSE | KEYS_ONLY | NO_END) != 0 {
        return Err(bad_host_call(format!(
            "scan: flags {:#x} are not known; 1, 2 and 4 are",
            asked.flags
        )));
    }
    let start = asked.start.of(memory)?.to_vec();
    let end = asked.end.of(memory)?.to_vec();
    let end = (asked.flags & NO_END == 0).then_some(end);
    Ok(ScanRange { start, end, reverse: asked.flags & REVERSE != 0 })
}

/// A page under construction: `u32 count, u8 more`, then for each item
/// `u32 length, key, u32 length, value`; little-endian.
struct Page {
    bytes: Vec<u8>,
    count: u32,
    more: bool,
    keys_only: bool,
    items_max: u32,
    bytes_max: usize,
    /// Bytes of the values so far, also of those that are left out.
    read: usize,
}

impl Page {
    fn new(asked: &Asked) -> Self {
        Self {
            bytes: vec![0; PAGE_HEADER_BYTES],
            count: 0,
            more: false,
            keys_only: asked.flags & KEYS_ONLY != 0,
            items_max: asked.limit.min(SCAN_ITEMS_MAX as u32),
            bytes_max: (asked.budget as usize).min(SCAN_BYTES_MAX),
            read: 0,
        }
    }

    /// Takes the item, or notes that there is more than fits. The first always fits, so that a
    /// guest that pages gets on.
    fn offer(&mut self, key: &[u8], value: &[u8]) -> ControlFlow<()> {
        self.read += value.len();
        let value = if self.keys_only { &[] } else { value };
        let grown = self.bytes.len() + ITEM_HEADER_BYTES + key.len() + value.len();
        let full = grown > self.bytes_max || self.read > SCAN_READ_BYTES_MAX;
        if self.count == self.items_max || (self.count > 0 && full) {
            self.more = true;
            return ControlFlow::Break(());
        }

        self.count += 1;
        for part in [key, value] {
            let len =
                u32::try_from(part.len()).expect("keys and values are bounded far below 4 GiB");
            self.bytes.extend_from_slice(&len.to_le_bytes());
            self.bytes.extend_from_slice(part);
        }
        ControlFlow::Continue(())
    }

    fn finish(mut self) -> Vec<u8> {
        self.bytes[..4].copy_from_slice(&self.count.to_le_bytes());
        self.bytes[4] = self.more.into();
        self.bytes
    }
}
