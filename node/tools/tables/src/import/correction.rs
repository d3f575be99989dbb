//! Changes, creates or removes one row, unless it has changed since it was read.

use balsa_protocol::admin::edit_failure::Kind;
use balsa_sdk::abi::{Mode, RowEdit};
use serde::Serialize;

use super::cells::Cells;
use super::counters::{self, Ids, Raise};
use super::encoder::Encoder;
use super::plain::own_currency;
use super::reader::find;
use super::spelling::shown;
use super::target::why_fixed;
use super::{Error, Flaw, Observer, Style, Target, doubts};
use crate::{Column, Row, Source, Table, Type};

#[derive(Debug, Default)]
pub struct Correction {
    pub table: String,
    /// A cell for each part.
    pub key: Vec<String>,
    /// New cells, by column.
    pub cells: Vec<(String, Option<String>)>,
    /// Cells that the row must have.
    pub expected: Vec<(String, String)>,
    pub creates: bool,
    /// For the key of a new row, as in an import.
    pub counter: Option<String>,
    pub needs_no_counter: bool,
    pub style: Style,
    pub removes: bool,
    pub is_dry_run: bool,
}

#[derive(Debug, Serialize)]
pub struct Corrected {
    pub changes: Vec<Change>,
    /// Of the log entry. `None` in a dry run.
    pub index: Option<u64>,
}

#[derive(Debug, Serialize)]
pub struct Change {
    pub column: String,
    pub old: Option<String>,
    pub new: Option<String>,
}

impl Correction {
    pub async fn apply(
        &self,
        target: &Target<'_>,
        observer: &mut dyn Observer,
    ) -> Result<Corrected, Error> {
        let table = target.table(&self.table)?;
        if let Some(why) = why_fixed(table) {
            return Err(Error::Usage(format!("{} cannot be edited: {why}", table.name)));
        }
        let encoder = Encoder { table, style: &self.style };
        let key = self.stored_key(encoder)?;
        self.check_readings(table)?;
        let stored = target.get(&key).await?;
        let old = stored.as_ref().and_then(|value| decoded(table, &key, value));
        self.check(encoder, old.as_ref())?;
        let value = (!self.removes).then(|| self.value(encoder, old.as_ref())).transpose()?;
        let new = value.as_ref().and_then(|value| decoded(table, &key, value));
        let changes = changes(table, old.as_ref(), new.as_ref());
        let raise = match new.as_ref().filter(|_| self.creates) {
            Some(row) => self.raise(target, table, row).await?,
            None => None,
        };
        if self.is_dry_run {
            return Ok(Corrected { changes, index: None });
        }
        if let Some(raise) = raise {
            raise.send(target, observer).await?;
        }
        let row = RowEdit {
            key: key.into(),
            value: value.map(Into::into),
            mode: Mode::Replace.into(),
            old: stored.filter(|_| old.is_some()),
        };
        let response = target.edit(&target.request(vec![row]), observer).await?;
        match response.failure {
            None => Ok(Corrected { changes, index: Some(response.index) }),
            Some(failure) if failure.kind() == Kind::Conflict => Err(Error::Unmet(failure.message)),
            Some(failure) => Err(Error::Refused(failure.message)),
        }
    }

    /// What keeps the module from giving out the id of a new row.
    async fn raise<'a>(
        &self,
        target: &'a Target<'_>,
        table: &'a Table,
        row: &Row,
    ) -> Result<Option<Raise<'a>>, Error> {
        let named = self.counter.as_ref().map(|it| counters::parse(target, &[table], it));
        let named = named.transpose()?.unwrap_or_default();
        let mut highest = vec![None; table.columns.len()];
        for at in counters::id_columns(table, &named) {
            highest[at] = row
                .get(at)
                .and_then(|cell| counters::number_in(&table.columns[at], cell, &self.style));
        }
        let ids = [Ids { name: "this edit", table, highest: &highest }];
        if !self.needs_no_counter {
            counters::demand(target, &ids, &named, false).await?;
        }
        named.first().map_or(Ok(None), |counter| counter.raise(&ids))
    }

    fn stored_key(&self, encoder: Encoder<'_>) -> Result<Vec<u8>, Flaw> {
        let parts = encoder.table.key_columns();
        if parts.len() != self.key.len() {
            let names: Vec<_> = parts.iter().map(|it| &*it.name).collect();
            let names = if names.is_empty() { "none".into() } else { names.join(", ") };
            return Err(Flaw::new(format!("give the parts of a key of {}: {names}", self.table)));
        }
        let mut cells = Cells::default();
        self.key.iter().enumerate().for_each(|(at, part)| cells.set(at, Some(part)));
        let mut key = Vec::new();
        encoder.key(&cells, &mut key).map(|()| key)
    }

    fn check_readings(&self, table: &Table) -> Result<(), Flaw> {
        self.cells.iter().try_for_each(|(name, cell)| {
            let column = &table.columns[find(table, name)?];
            let cell = cell.as_deref().unwrap_or_default();
            doubts::of_value(table, column, cell, &self.style).map_err(|flaw| flaw.in_column(name))
        })
    }

    fn check(&self, encoder: Encoder<'_>, old: Option<&Row>) -> Result<(), Error> {
        if old.is_some() == self.creates {
            let has = if self.creates { "already has this row" } else { "has no such row" };
            return Err(Error::Unmet(format!("{} {has}", self.table)));
        }
        for (name, cell) in &self.expected {
            let at = find(encoder.table, name)?;
            let found = old.and_then(|row| row.get(at));
            if !encoder.is_same(at, Some(cell), old.unwrap_or(&Row::default()))? {
                let found = found.map_or("unset".into(), shown);
                return Err(Error::Unmet(format!("{name} is {found}, not {}", shown(cell))));
            }
        }
        Ok(())
    }

    fn value(&self, encoder: Encoder<'_>, old: Option<&Row>) -> Result<Vec<u8>, Flaw> {
        let mut cells = Cells::default();
        let mut sets_stored = false;
        for (name, cell) in &self.cells {
            let at = find(encoder.table, name)?;
            let column = &encoder.table.columns[at];
            if !is_settable(column) {
                return Err(Flaw::new("it is no part of the value").in_column(name));
            }
            if cells.has(at) {
                return Err(Flaw::new("it comes twice").in_column(name));
            }
            sets_stored |= column.source == Source::Stored && cell.is_some();
            cells.set(at, cell.as_deref());
        }
        for (at, cell) in old.into_iter().flat_map(Row::cells).enumerate() {
            let column = &encoder.table.columns[at];
            let is_replaced = column.source == Source::Currency
                && cells.get(at - 1).and_then(own_currency).is_some();
            if !sets_stored && !cells.has(at) && is_settable(column) && !is_replaced {
                // It is read like the new cells.
                let has_comma = self.style.has_decimal_comma == Some(true)
                    && matches!(column.kind, Type::Float | Type::Double | Type::Decimal);
                let respelled = cell.filter(|_| has_comma).map(|it| it.replace('.', ","));
                cells.set(at, respelled.as_deref().or(cell));
            }
        }
        for (name, _) in self.cells.iter().filter(|(_, cell)| cell.is_some()) {
            let at = find(encoder.table, name)?;
            if encoder.table.columns[at].source == Source::Currency && cells.get(at - 1).is_none() {
                return Err(Flaw::new("a currency needs an amount").in_column(name));
            }
            let cell = cells.get(at).unwrap_or_default();
            let checked = doubts::of_code(&encoder.table.columns[at], cell, &self.style)
                .and_then(|()| doubts::of_currency(encoder.table, at, &cells, &self.style));
            checked.map_err(|flaw| flaw.in_column(name))?;
        }
        let mut value = Vec::new();
        encoder.value(&cells, &mut value).map(|()| value)
    }
}

fn is_settable(column: &Column) -> bool {
    !column.is_key() && column.source != Source::Info
}

fn decoded(table: &Table, key: &[u8], value: &[u8]) -> Option<Row> {
    let mut row = Row::default();
    table.decode(key, value, &mut row).then_some(row)
}

fn changes(table: &Table, old: Option<&Row>, new: Option<&Row>) -> Vec<Change> {
    let columns = table.columns.iter().enumerate().filter(|(_, it)| is_settable(it));
    let all = columns.map(|(at, column)| {
        let cell = |row: Option<&Row>| row?.get(at).map(String::from);
        Change { column: column.name.clone(), old: cell(old), new: cell(new) }
    });
    all.filter(|it| it.old != it.new).collect()
}
