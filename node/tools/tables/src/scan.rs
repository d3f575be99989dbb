//! Which stored rows of a state belong to a table.

use std::ops::ControlFlow;

use balsa_engine::inspect::rows::retries_prefix;
use balsa_engine::inspect::typed_keys::OWN;
use balsa_engine::state_machine::View;
use balsa_engine::storage::keys::{self, Key};
use balsa_engine::wasm::{HostFault, Inspection};
use balsa_protocol::ids::ModuleHash;
use balsa_sdk::abi;

use crate::{Filter, Layout, Problem, Row, Table, Tables};

/// Ends the key of the last part of a change in a journal.
const LAST_PART: u8 = 0x80;

impl Tables {
    /// The tables of the modules that serve.
    pub fn all(view: &View) -> Vec<Self> {
        view.registry().modules().map(Self::of).collect()
    }

    /// The tables of the stopped modules whose state is kept.
    pub fn stopped(view: &View) -> Result<Vec<Self>, HostFault> {
        let mut all = Vec::new();
        for row in view.registry().rows().filter(|it| view.registry().get(&it.name).is_none()) {
            let hash = ModuleHash::try_from(&row.hash[..]).ok();
            let wasm = hash.map(|hash| view.wasm(hash)).transpose()?.flatten();
            let code = wasm.and_then(|wasm| Inspection::of(&wasm).ok());
            let declaration = code.as_ref().and_then(|it| it.metadata.declared()?.ok());
            let pool = code.map(|it| it.descriptors).unwrap_or_default();
            all.push(Self::new(&row.name, declaration.as_ref(), &pool));
        }
        Ok(all)
    }

    /// For a key of the module: the position of its table, and the key by which its row is
    /// [read](Table::read). `None` if it only keeps books.
    pub fn locate(&self, key: &[u8]) -> Option<(usize, Vec<u8>)> {
        if let Some(at) = self.typed().iter().position(|it| it.has_key(key)) {
            let mut key = key.to_vec();
            if self.tables[at].has_parts() {
                *key.last_mut()? = LAST_PART;
            }
            return Some((at, key));
        }
        if key.starts_with(abi::FAILED.as_bytes()) {
            for (at, table) in self.typed().iter().enumerate() {
                if let Some(key) = table.retried(key).filter(|key| table.has_key(key)) {
                    return Some((at, key));
                }
            }
        }
        self.is_raw(key).then(|| (self.typed().len(), key.to_vec()))
    }

    /// Visits the rows of the table at this position, unless the filter rules them out.
    pub fn scan<E: From<HostFault>>(
        &self,
        at: usize,
        view: &View,
        filter: &Filter,
        mut visit: impl FnMut(&Row) -> Result<(), E>,
    ) -> Result<(), E> {
        let table = &self.tables[at];
        let mut row = Row::default();
        let mut visit = |is_row: bool, row: &Row| {
            if is_row && filter.matches(row) != Some(false) { visit(row) } else { Ok(()) }
        };
        // The key of the last change with several parts, without the number of a part.
        let mut joined = Vec::new();
        table.each(view, &table.prefix, |key, value| {
            let is_row = match key.split_last().filter(|_| table.has_parts()) {
                Some((_, change)) if change == joined => false,
                Some((part, change)) if *part != LAST_PART => {
                    joined = change.into();
                    table.read(view, key, &mut row)?
                }
                _ if table.layout == Layout::Raw => self.decode_raw(key, value, &mut row),
                _ => table.decode(key, value, &mut row),
            };
            visit(is_row, &row)
        })?;
        let Some(retries) = table.retries() else { return Ok(()) };
        table.each(view, &retries, |key, _| match table.retried(key) {
            Some(key) if table.get(view, &key)?.is_none() => {
                visit(table.decode(&key, &[], &mut row), &row)
            }
            _ => Ok(()),
        })
    }

    /// Counts the rows that the raw table has in place of `table`.
    pub(crate) fn count_malformed_keys(
        &self,
        table: &Table,
        view: &View,
    ) -> Result<u64, HostFault> {
        let mut count = 0;
        table.each::<HostFault>(view, &table.prefix, |key, _| {
            count += u64::from(!table.has_key(key) && self.is_raw(key));
            Ok(())
        })?;
        Ok(count)
    }

    /// All but the raw one.
    fn typed(&self) -> &[Table] {
        &self.tables[..self.tables.len() - 1]
    }

    fn is_raw(&self, key: &[u8]) -> bool {
        let is_own = |name: &str| matches!(key.strip_prefix(name.as_bytes()), Some([0 | 1, ..]));
        !self.typed().iter().any(|it| it.has_key(key))
            && !self.typed().iter().any(|it| it.keeps_books_in(key))
            && !OWN.iter().any(|(name, _)| is_own(name))
    }

    fn decode_raw(&self, key: &[u8], value: &[u8], row: &mut Row) -> bool {
        if !self.is_raw(key) {
            return false;
        }
        self.tables[self.typed().len()].decode(key, value, row);
        let is_declared = self.typed().iter().any(|it| key.starts_with(&it.prefix));
        row.note(if is_declared { Problem::MalformedKey } else { Problem::Undeclared });
        true
    }
}

impl Table {
    /// Reads one row. If there is none, it returns `false`, and `row` has the cells of the key.
    pub fn read(&self, view: &View, key: &[u8], row: &mut Row) -> Result<bool, HostFault> {
        let Some(parts) = self.decode_key(key, row) else { return Ok(false) };
        let mut value: Option<Vec<u8>> = None;
        if self.has_parts() {
            self.each::<HostFault>(view, &key[..key.len() - 1], |_, part| {
                value.get_or_insert_default().extend(part);
                Ok(())
            })?;
        } else {
            value = self.get(view, key)?;
        }
        if let Some(retries) = self.retries().filter(|_| value.is_none()) {
            value = self.get(view, &[&retries, parts].concat())?;
        }
        Ok(value.is_some_and(|value| self.decode(key, &value, row)))
    }

    fn has_parts(&self) -> bool {
        matches!(self.layout, Layout::Journal | Layout::Feed)
    }

    /// The prefix of its timers that wait for a retry.
    fn retries(&self) -> Option<Vec<u8>> {
        (self.layout == Layout::Timers).then(|| retries_prefix(&self.collection.name))
    }

    /// The key that such a timer had before it failed.
    fn retried(&self, key: &[u8]) -> Option<Vec<u8>> {
        Some([&self.prefix, key.strip_prefix(&self.retries()?[..])?].concat())
    }

    /// Whether the key is one of its history, its expiries or its first index.
    fn keeps_books_in(&self, key: &[u8]) -> bool {
        let after_name = key.strip_prefix(self.collection.name.as_bytes());
        match self.layout {
            Layout::Store => key.starts_with(b"history") || key.starts_with(b"expiries\x01"),
            Layout::Versions => matches!(after_name, Some([0] | [1, 1 | 2, ..])),
            Layout::Feed => matches!(after_name, Some([0])),
            _ => false,
        }
    }

    fn get(&self, view: &View, key: &[u8]) -> Result<Option<Vec<u8>>, HostFault> {
        let key = Key::State { module: &self.module, key }.encode();
        Ok(view.state().get(&key)?.map(|value| value.to_vec()))
    }

    /// Visits the module's rows with a prefix.
    fn each<E: From<HostFault>>(
        &self,
        view: &View,
        prefix: &[u8],
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let module = keys::state_prefix(&self.module);
        let start = [&module, prefix].concat();
        let end = keys::after_prefix(&start);
        let mut result = Ok(());
        let scanned = view.state().each(&start, end.as_deref(), |key, value| {
            result = visit(&key[module.len()..], value);
            if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        scanned.map_err(HostFault::from)?;
        result
    }
}
