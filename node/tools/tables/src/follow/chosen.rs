//! The tables that are followed, and their rows that differ between two states.

use std::collections::BTreeSet;

use balsa_engine::inspect::collections::kind;
use balsa_engine::state_machine::View;
use balsa_engine::storage::keys::Key;
use balsa_engine::wasm::{HostFault, Module};
use balsa_protocol::ids::ModuleHash;

use super::tally::Tally;
use super::{Change, Error, schema};
use crate::{Filter, Layout, Problem, Row, SelectError, Selection, Table, Tables};

pub(super) struct Chosen {
    hashes: Vec<ModuleHash>,
    modules: Vec<Tables>,
    choices: Vec<Choice>,
    /// A hash of all that decides how a stored row is printed.
    pub(super) schema: blake3::Hash,
}

struct Choice {
    module: usize,
    table: usize,
    filter: Filter,
}

impl Chosen {
    pub(super) fn new(view: &View, selection: &Selection) -> Result<Self, SelectError> {
        let active = || view.registry().modules();
        let modules: Vec<_> = active().map(Tables::of).collect();
        selection.check(&modules)?;
        let mut choices = Vec::new();
        let mut schema = blake3::Hasher::new();
        schema::add_selection(&mut schema, selection);
        for (module, code) in active().enumerate() {
            for (table, it) in modules[module].tables.iter().enumerate() {
                let Some(filter) = selection.filter(it) else { continue };
                choices.push(Choice { module, table, filter });
            }
            if choices.last().is_some_and(|last| last.module == module) {
                schema::add(&mut schema, &modules[module], code.descriptors());
            }
        }
        let hashes = active().map(Module::hash).collect();
        Ok(Self { hashes, modules, choices, schema: schema.finalize() })
    }

    pub(super) fn has_modules_of(&self, view: &View) -> bool {
        view.registry().modules().map(Module::hash).eq(self.hashes.iter().copied())
    }

    pub(super) fn table(&self, at: usize) -> &Table {
        let choice = &self.choices[at];
        &self.modules[choice.module].tables[choice.table]
    }

    pub(super) fn tables(&self) -> Vec<&Table> {
        (0..self.choices.len()).map(|at| self.table(at)).collect()
    }

    /// A module that is migrating, or rewriting the values of a chosen table.
    pub(super) fn converting(&self, view: &View) -> Result<Option<String>, HostFault> {
        let tables = self.tables();
        let task = view.tasks()?.into_iter().find(|task| {
            tables.iter().filter(|it| it.module == task.module).any(|it| match &*task.kind {
                kind::BACKFILL => true,
                kind::REWRITE => it.collection.name == task.collection,
                _ => false,
            })
        });
        Ok(task.map(|task| task.module))
    }

    pub(super) fn scan(
        &self,
        view: &View,
        mut visit: impl FnMut(usize, &Row) -> Result<(), Error>,
    ) -> Result<Tally, Error> {
        let mut tally = Tally::default();
        let tables = self.tables();
        for (at, choice) in self.choices.iter().enumerate() {
            let module = &self.modules[choice.module];
            let table = tables[at];
            module.scan(choice.table, view, &choice.filter, |row| {
                if tally.admits(table, &choice.filter, row) { visit(at, row) } else { Ok(()) }
            })?;
            if !tables.iter().any(|it| it.module == table.module && it.layout == Layout::Raw) {
                let count = module.count_malformed_keys(table, view)?;
                tally.add(table, Problem::MalformedKey, false, count);
            }
        }
        Ok(tally)
    }

    /// Visits each changed row once. One that no longer passes its filter is deleted.
    pub(super) fn changes(
        &self,
        written: &BTreeSet<Vec<u8>>,
        before: &View,
        after: &View,
        mut visit: impl FnMut(usize, Change, &Row) -> Result<(), Error>,
    ) -> Result<Tally, Error> {
        let mut tally = Tally::default();
        let rows: BTreeSet<_> = written.iter().filter_map(|key| self.locate(key)).collect();
        let mut old = Row::default();
        let mut new = Row::default();
        for (at, key) in rows {
            let table = self.table(at);
            let filter = &self.choices[at].filter;
            let was_sent =
                table.read(before, &key, &mut old)? && filter.matches(&old) == Some(true);
            let is_sent = table.read(after, &key, &mut new)? && tally.admits(table, filter, &new);
            match (was_sent, is_sent) {
                (false, true) => visit(at, Change::Insert, &new)?,
                (true, true) if old != new => visit(at, Change::Update, &new)?,
                (true, false) => visit(at, Change::Delete, &old)?,
                _ => {}
            }
        }
        Ok(tally)
    }

    /// The table and the row that a key of the state belongs to.
    fn locate(&self, stored: &[u8]) -> Option<(usize, Vec<u8>)> {
        let Key::State { module, key } = Key::decode(stored)? else { return None };
        let module = self.modules.iter().position(|it| it.module == module)?;
        let (table, key) = self.modules[module].locate(key)?;
        let at = self.choices.iter().position(|it| it.module == module && it.table == table)?;
        Some((at, key))
    }
}
