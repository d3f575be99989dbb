//! Asks a module which rows of an index or a copy it derives from some entries of a map.
//!
//! The module runs one step that fills that collection, on a state that has only those entries.
//! Each row that it writes is an answer. Nothing is looked up or stored, so this costs little more
//! than the module's own function, and it works with every SDK.

use std::any::Any;

use balsa_sdk::abi::{self, Phase, Work};
use prost::Message;

use super::{Fork, sdk_rows};
use crate::command::Outcome;
use crate::guest_log::Tally;
use crate::wasm::{Call, HostFault, Module, ScanRange, State, Visit};

/// A key in a module's state, and its value.
pub type MapEntry = (Vec<u8>, Vec<u8>);

/// All that the module sees.
#[derive(Debug)]
struct Excerpt {
    /// In the order of their keys.
    entries: Vec<MapEntry>,
    work_key: Vec<u8>,
    work: Option<Vec<u8>>,
    derived: Vec<MapEntry>,
}

impl Fork {
    /// The rows that `module` gives these sorted entries in `collection`, in any order, and some
    /// perhaps twice. `None` if its step fails, or cannot take so many entries.
    pub fn derive(
        &mut self,
        module: &Module,
        collection: &str,
        entries: &[MapEntry],
    ) -> Result<Option<Vec<MapEntry>>, HostFault> {
        debug_assert!(entries.is_sorted(), "a scan would miss entries");
        let view = &self.machine.view;
        let Some(active) = view.registry.get(self.name()) else { return Ok(None) };
        let mut call = Call::alarm(view.context(view.index(), [0; 32]), &view.limits_of(active));
        call.situation.alarm_ms = Some(0);

        let step = u32::try_from(entries.len()).unwrap_or(u32::MAX);
        let work = Work { phase: Phase::Fill.into(), step, ..Work::default() };
        let excerpt = Excerpt {
            entries: entries.to_vec(),
            work_key: sdk_rows::work_key(collection, ""),
            work: Some(work.encode_to_vec()),
            derived: Vec::new(),
        };
        let result = module.in_rehearsal(&self.machine.engine).call(call, Box::new(excerpt))?;
        self.backing.note(&Tally { fuel: result.fuel_used, ..Tally::default() });

        let state: Box<dyn Any> = result.state;
        let excerpt: Box<Excerpt> = state.downcast().expect("a call hands back its state");
        let next = excerpt.work.map(|work| Work::decode(&work[..]).map(|work| work.phase()));
        let has_filled = matches!(next, None | Some(Ok(Phase::Verify)));
        Ok((has_filled && matches!(result.outcome, Outcome::Ok(_))).then_some(excerpt.derived))
    }
}

impl State for Excerpt {
    fn read(&mut self, key: &[u8], read: &mut dyn FnMut(&[u8])) -> Result<bool, HostFault> {
        Ok(self.work.as_deref().filter(|_| key == self.work_key).map(read).is_some())
    }

    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), HostFault> {
        if key == self.work_key {
            self.work = Some(value.to_vec());
        } else if !key.starts_with(abi::RESERVED.as_bytes()) {
            self.derived.push((key.to_vec(), value.to_vec()));
        }
        Ok(())
    }

    fn delete(&mut self, key: &[u8]) -> Result<Option<usize>, HostFault> {
        Ok(self.work.take_if(|_| key == self.work_key).map(|work| work.len()))
    }

    /// A scan stays within one collection, so it finds either the work or entries.
    fn scan(&mut self, range: &ScanRange, visit: Visit<'_>) -> Result<(), HostFault> {
        let is_before_end = |key: &Vec<u8>| range.end.as_ref().is_none_or(|end| key < end);
        if range.start <= self.work_key && is_before_end(&self.work_key) {
            let _ = self.work.iter().try_for_each(|work| visit(&self.work_key, work));
            return Ok(());
        }

        let rest = &self.entries[self.entries.partition_point(|(key, _)| *key < range.start)..];
        let mut found = rest[..rest.partition_point(|(key, _)| is_before_end(key))].iter();
        let _ = match range.reverse {
            true => found.rev().try_for_each(|(key, value)| visit(key, value)),
            false => found.try_for_each(|(key, value)| visit(key, value)),
        };
        Ok(())
    }
}
