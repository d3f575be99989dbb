//! `get_many`: the values of several keys, in one call of the host.
//!
//! Keys that follow each other closely, like the numbers of rows, are read by one scan, which
//! descends the tree once. Result and fuel are the same either way.

use std::ops::ControlFlow;

use balsa_protocol::limits::{SCAN_BYTES_MAX, SCAN_ITEMS_MAX};
use wasmtime::{Caller, Linker};

use super::state::{deliver, is_key};
use super::{ABI, Guest, Meter, Span, bad_host_call, cost, host};
use crate::wasm::call::{ScanRange, State};
use crate::wasm::outcome::HostError;
use crate::wasm::run::Run;

/// The length of a value that does not exist.
const ABSENT: u32 = u32::MAX;
/// Fewer keys are found faster one by one.
const RUN_KEYS_MIN: usize = 4;
/// Rows that a scan steps over between two keys. No fuel pays for them, so they must be small.
const GAP_ROWS_MAX: u16 = 4;
const GAP_ROW_BYTES_MAX: usize = 1024;

pub(super) fn link(linker: &mut Linker<Run>) -> wasmtime::Result<()> {
    linker.func_wrap(
        ABI,
        "get_many",
        |mut caller: Caller<'_, Run>, keys: u32, len: u32, budget: u32, buf: u32, cap: u32| {
            let (keys, buf) = (Span::new(keys, len), Span::new(buf, cap));
            host(&mut caller, |guest| get_many(guest, keys, budget, buf))
        },
    )?;
    Ok(())
}

fn get_many(guest: &mut Guest<'_>, keys: Span, budget: u32, buf: Span) -> Result<i64, HostError> {
    guest.begun()?;
    guest.meter.charge(cost::GET_MANY.call + cost::GET_MANY.byte * keys.bytes())?;
    buf.of(guest.memory)?;
    let keys = split(keys.of(guest.memory)?)?;
    let budget = (budget as usize).min(SCAN_BYTES_MAX);
    let mut values = Values { keys: &keys, bytes: Vec::new(), budget, meter: &mut guest.meter };
    let state = &mut *guest.run.state;

    // After a scan that has met too many other rows, the next one would meet them too.
    let mut may_scan = true;
    while let Some(key) = values.next_key() {
        let run = if may_scan { run(values.keys) } else { &[] };
        if run.len() >= RUN_KEYS_MIN {
            may_scan = values.scan(state, run)?;
        } else {
            let mut added = Ok(());
            let is_found =
                is_key(key) && state.read(key, &mut |it| added = values.add(Some(it)))?;
            if is_found { added } else { values.add(None) }?;
        }
    }

    // Its bytes were charged row by row.
    let bytes = values.bytes;
    deliver(guest, bytes, buf, 0)
}

/// The first [`SCAN_ITEMS_MAX`] keys of a list, in which each follows its length.
fn split(mut list: &[u8]) -> Result<Vec<&[u8]>, HostError> {
    let mut keys = Vec::new();
    while !list.is_empty() && keys.len() < SCAN_ITEMS_MAX {
        let split = list
            .split_first_chunk()
            .and_then(|(len, rest)| rest.split_at_checked(u32::from_le_bytes(*len) as usize));
        let (key, rest) = split.ok_or_else(|| bad_host_call("get_many: a key is cut off"))?;
        keys.push(key);
        list = rest;
    }
    Ok(keys)
}

/// The first keys, as long as each is close to the one before, in one direction.
fn run<'a, 'k>(keys: &'a [&'k [u8]]) -> &'a [&'k [u8]] {
    let step = |pair: &[&[u8]]| {
        let ((stem, from), (other, to)) =
            (pair[0].split_last_chunk()?, pair[1].split_last_chunk()?);
        let (from, to) = (u16::from_be_bytes(*from), u16::from_be_bytes(*to));
        (stem == other && (1..=GAP_ROWS_MAX).contains(&from.abs_diff(to))).then_some(from < to)
    };
    let mut steps = keys.windows(2).map_while(step);
    match steps.next() {
        Some(ascends) => &keys[..2 + steps.take_while(|step| *step == ascends).count()],
        None => &[],
    }
}

/// The result under construction: for each key `u32 length, value`; little-endian.
struct Values<'a> {
    /// Those that have no value yet.
    keys: &'a [&'a [u8]],
    bytes: Vec<u8>,
    budget: usize,
    meter: &'a mut Meter,
}

impl<'a> Values<'a> {
    /// `None` if the result is complete.
    fn next_key(&self) -> Option<&'a [u8]> {
        let has_room = self.bytes.is_empty() || self.bytes.len() < self.budget;
        self.keys.first().copied().filter(|_| has_room)
    }

    /// Adds the value of the next key.
    fn add(&mut self, value: Option<&[u8]>) -> Result<(), HostError> {
        let bytes = value.unwrap_or_default();
        self.meter.charge(cost::GET_MANY.row + cost::GET_MANY.byte * bytes.len() as u64)?;
        let len = value.map_or(ABSENT, |value| value.len() as u32);
        self.bytes.extend_from_slice(&len.to_le_bytes());
        self.bytes.extend_from_slice(bytes);
        self.keys = &self.keys[1..];
        Ok(())
    }

    /// Adds values for a [`run`] of the next keys. Returns whether it has got to the last one.
    fn scan(&mut self, state: &mut dyn State, run: &[&[u8]]) -> Result<bool, HostError> {
        let (first, last) = (run[0], run[run.len() - 1]);
        let (reverse, keys_after) = (last < first, self.keys.len() - run.len());
        let end = Some([first.max(last), &[0]].concat());
        let range = ScanRange { start: first.min(last).to_vec(), end, reverse };

        let (mut others, mut paid) = (0, Ok(()));
        state.scan(&range, &mut |row, value| {
            while let Some(key) = self.next_key().filter(|_| paid.is_ok()) {
                if key == row {
                    (others, paid) = (0, self.add(Some(value)));
                    let goes_on = paid.is_ok() && self.next_key().is_some();
                    return if goes_on {
                        ControlFlow::Continue(())
                    } else {
                        ControlFlow::Break(())
                    };
                }
                if (key < row) != reverse {
                    paid = self.add(None);
                    continue;
                }
                others += 1;
                if others <= GAP_ROWS_MAX && value.len() <= GAP_ROW_BYTES_MAX {
                    return ControlFlow::Continue(());
                }
                break;
            }
            ControlFlow::Break(())
        })?;
        debug_assert!(self.keys.len() >= keys_after, "a scan has answered a key beyond its range");
        paid.map(|()| self.keys.len() == keys_after)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_has_close_keys_in_one_direction() {
        let length = |numbers: &[u32]| {
            let keys: Vec<_> = numbers.iter().map(|number| number.to_be_bytes()).collect();
            run(&Vec::from_iter(keys.iter().map(|key| &key[..]))).len()
        };
        assert_eq!(length(&[254, 255, 256, 260, 265]), 4);
        assert_eq!(length(&[9, 8, 7, 8]), 3);
        assert_eq!([&[7, 7][..], &[7, 1 << 16 | 8], &[7], &[]].map(length), [0; 4]);
    }
}
