//! Keeps a module from giving out an imported id again.
//!
//! No declaration says which item counts the ids of which map. So the operator must, unless no item
//! can be behind.

use balsa_sdk::abi::{Mode, RowEdit};

use super::cells::Cells;
use super::encoder::Encoder;
use super::{Error, Observer, Options, Style, Target, reader, spelling};
use crate::{Column, Layout, Row, Source, Table, Type};

const UUID_DIGITS: usize = 32;

/// An item, and a column with the ids that it gives out.
pub(super) struct Counter<'a> {
    item: &'a Table,
    table: &'a Table,
    column: usize,
}

/// What a file or a new row brings.
pub(super) struct Ids<'a> {
    pub(super) name: &'a str,
    pub(super) table: &'a Table,
    /// For each of the [`id_columns`].
    pub(super) highest: &'a [Option<i128>],
}

/// A new lowest value for an item.
pub(super) struct Raise<'a> {
    item: &'a Table,
    number: i128,
    value: Vec<u8>,
}

pub(super) fn is_counter(table: &Table) -> bool {
    table.layout == Layout::Item && holds_integers(table)
}

/// Whether `[TABLE[.COLUMN]=]ITEM` names this counter.
pub(super) fn names_item(text: &str, table: &Table) -> bool {
    is_counter(table) && text.rsplit('=').next() == Some(&table.collection.name)
}

/// Its entries may be counters, such as one for each tenant, or else balances.
fn is_map_of_integers(table: &Table) -> bool {
    table.layout == Layout::Map && holds_integers(table)
}

pub(super) fn only_rises(table: &Table, options: &Options) -> bool {
    is_counter(table) || (is_map_of_integers(table) && options.counters.contains(&table.name))
}

fn holds_integers(table: &Table) -> bool {
    table.columns.iter().any(|it| it.source == Source::Value && is_integer(it))
}

/// Fails if overwriting may lower counters in a map, or in the fields of an item.
pub(super) fn check_overwrite(table: &Table, options: &Options) -> Result<(), Error> {
    if !options.overwrites || only_rises(table, options) {
        return Ok(());
    }
    let name = &table.name;
    let remedy = if is_map_of_integers(table) {
        format!("pass --counter {name} if they must only rise, or else --no-counter")
    } else if table.layout == Layout::Item && table.columns.iter().any(is_integer) {
        "leave that item out if one of them counts ids, or else pass --no-counter".into()
    } else {
        return Ok(());
    };
    Err(Error::Usage(format!("--overwrite can lower the numbers in {name}; {remedy}")))
}

/// The number in a cell. Of text such as `INV-7`, it is the digits at its end.
pub(super) fn number_in(column: &Column, cell: &str, style: &Style) -> Option<i128> {
    if !is_text(column) {
        return spelling::integer(cell, style).ok();
    }
    let start = cell.trim_end_matches(|it: char| it.is_ascii_digit());
    let is_hex = cell.bytes().all(|it| it.is_ascii_hexdigit() || it == b'-');
    let is_random = is_hex && cell.len() >= UUID_DIGITS;
    if is_random { None } else { cell[start.len()..].parse().ok() }
}

fn is_text(column: &Column) -> bool {
    matches!(column.kind, Type::Text)
}

fn is_integer(column: &Column) -> bool {
    matches!(column.kind, Type::Integer { .. })
}

/// The numbers in the key of a map, or else its last text.
fn ids_in_key(table: &Table) -> Vec<usize> {
    let numbers = parts_of_key(table, is_integer);
    if numbers.is_empty() { Vec::from_iter(parts_of_key(table, is_text).pop()) } else { numbers }
}

fn parts_of_key(table: &Table, fits: fn(&Column) -> bool) -> Vec<usize> {
    let is_map = matches!(table.layout, Layout::Map | Layout::Versions);
    (0..table.key_columns().len()).filter(|at| is_map && fits(&table.columns[*at])).collect()
}

/// The columns of a table that may have ids.
pub(super) fn id_columns(table: &Table, counters: &[Counter<'_>]) -> Vec<usize> {
    if is_counter(table) {
        return vec![0];
    }
    let named = counters.iter().filter(|it| it.table.name == table.name);
    let named: Vec<_> = named.map(|it| it.column).collect();
    if named.is_empty() { ids_in_key(table) } else { named }
}

/// Reads `[TABLE[.COLUMN]=]ITEM`. Without a table, it counts for all of `tables`.
pub(super) fn parse<'a>(
    target: &'a Target<'_>,
    tables: &[&'a Table],
    text: &str,
) -> Result<Vec<Counter<'a>>, Error> {
    if tables.iter().any(|it| is_map_of_integers(it) && it.name == text) {
        return Ok(Vec::new());
    }
    let wrong = |why: &str| Error::Usage(format!("--counter {text}: {why}"));
    let (place, item) = text.split_once('=').unwrap_or(("", text));
    // A map can have the same name.
    let item = target.tables.tables.iter().find(|it| is_counter(it) && it.collection.name == item);
    let item = item.ok_or_else(|| wrong("the module has no such item with a whole number"))?;
    let is_alone = tables.iter().filter(|it| !is_counter(it)).count() == 1;
    let mut counters = Vec::new();
    for &table in tables {
        let named = place.strip_prefix(&table.name).and_then(|rest| rest.strip_prefix('.'));
        let columns = match named.and_then(|name| reader::find(table, name).ok()) {
            Some(at) if is_integer(&table.columns[at]) || is_text(&table.columns[at]) => vec![at],
            _ if place == table.name || (place.is_empty() && is_alone) => ids_in_key(table),
            _ if place.is_empty() => parts_of_key(table, is_integer),
            _ => continue,
        };
        if columns.len() > 1 {
            return Err(wrong("a key has several numbers; choose one with TABLE.COLUMN=ITEM"));
        }
        counters.extend(columns.into_iter().map(|column| Counter { item, table, column }));
    }
    if counters.is_empty() {
        return Err(wrong(
            "no such table with a number in its key, or in that column, is imported",
        ));
    }
    Ok(counters)
}

/// Fails if a file has keys that the module may give out again, and no counter is named for it.
pub(super) async fn demand(
    target: &Target<'_>,
    files: &[Ids<'_>],
    counters: &[Counter<'_>],
    is_export: bool,
) -> Result<(), Error> {
    let all = &target.tables.tables;
    let has_counters = all.iter().any(is_counter);
    let mut others = Vec::new();
    for item in all.iter().filter(|it| it.layout == Layout::Item) {
        let may_count = is_counter(item) || (!has_counters && item.columns.iter().any(is_integer));
        let own = files.iter().find(|it| it.table.name == item.name);
        // An export's counters fit its rows.
        if may_count && !(own.is_some() && is_export) {
            // A file may say that the highest key is the last id.
            let brought = own.and_then(|it| it.highest[0]).map_or(0, |it| it + 1);
            others.push((&*item.collection.name, current(target, item).await?.max(brought)));
        }
    }
    for file in
        files.iter().filter(|file| counters.iter().all(|it| it.table.name != file.table.name))
    {
        let highest = file.highest.iter().flatten().max();
        let Some(&highest) = highest.filter(|_| !is_counter(file.table)) else { continue };
        let behind = others.iter().filter(|(_, number)| *number <= highest);
        let behind = behind.map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
        let table = &file.table.name;
        let has_numbers = !parts_of_key(file.table, is_integer).is_empty();
        let remedy = match (behind.is_empty(), has_counters) {
            (false, true) => format!(
                "pass --counter {table}=ITEM with the item that counts them ({behind}), or \
                 --no-counter if none does"
            ),
            (false, false) => format!(
                "if a field of an item counts them ({behind}), raise it with `balsa module edit`; \
                 then pass --no-counter"
            ),
            (true, false) if has_numbers && highest > target.index.into() => format!(
                "pass --no-counter, unless it makes them from the log index, which is only {}",
                target.index
            ),
            (true, _) => continue,
        };
        return Err(Error::Usage(format!(
            "{} has keys up to {highest}, which the module might give out again; {remedy}",
            file.name
        )));
    }
    Ok(())
}

/// Fails if an export of the cluster `origin` brings ids that this cluster has not given out, and
/// not their counter. The highest key would not cover the ids of deleted rows.
pub(super) async fn demand_exported(
    target: &Target<'_>,
    files: &[Ids<'_>],
    counters: &[Counter<'_>],
    origin: &str,
) -> Result<(), Error> {
    let is_missing = |item: &Table| files.iter().all(|file| file.table.name != item.name);
    let has_ids = files.iter().any(|file| file.highest.iter().any(Option::is_some));
    // Unless the operator has named the counter, it may be any of the module's.
    let items: Vec<_> = target.tables.tables.iter().filter(|table| is_counter(table)).collect();
    let may_be_any = counters.is_empty() && has_ids && items.iter().all(|item| is_missing(item));

    for item in items.into_iter().filter(|item| is_missing(item)) {
        let named = counters.iter().filter(|counter| counter.item.name == item.name);
        let highest = named.filter_map(|counter| counter.highest(files)).max();
        let is_needed = may_be_any || highest.is_some();
        if is_needed && (highest > Some(current(target, item).await?) || !target.is(origin).await) {
            return Err(Error::Usage(format!(
                "the counter {name} does not come with the export's rows, so the module could \
                 give out the ids of deleted rows again; export with --table {} as well and \
                 import with --counter {name}, or add --no-counter if no deleted row had a higher \
                 id",
                item.full_name(),
                name = item.collection.name,
            )));
        }
    }
    Ok(())
}

/// 0 if it is not known. Reading takes another right than importing.
async fn current(target: &Target<'_>, item: &Table) -> Result<i128, Error> {
    let value = match target.get(&item.prefix).await {
        Ok(Some(value)) if is_counter(item) => value,
        Ok(_) | Err(balsa_client::Error::Refused(_)) => return Ok(0),
        Err(error) => return Err(error.into()),
    };
    let mut row = Row::default();
    item.decode(&item.prefix, &value, &mut row);
    Ok(row.get(0).and_then(|cell| cell.parse().ok()).unwrap_or(0))
}

impl<'a> Counter<'a> {
    fn highest(&self, files: &[Ids<'_>]) -> Option<i128> {
        let files = files.iter().filter(|file| file.table.name == self.table.name);
        files.filter_map(|file| file.highest[self.column]).max()
    }

    /// To one above the highest id, since the item can hold the last id or the next.
    pub(super) fn raise(&self, files: &[Ids<'_>]) -> Result<Option<Raise<'a>>, Error> {
        let Some(highest) = self.highest(files).filter(|it| *it >= 0) else { return Ok(None) };
        let number = highest.saturating_add(1);
        let mut cells = Cells::default();
        cells.set(0, Some(&number.to_string()));
        let mut value = Vec::new();
        let encoded =
            Encoder { table: self.item, style: &Style::default() }.value(&cells, &mut value);
        encoded.map_err(|_| Error::Usage(format!("{} cannot hold {number}", self.item.name)))?;
        Ok(Some(Raise { item: self.item, number, value }))
    }
}

impl Raise<'_> {
    pub(super) async fn send(
        self,
        target: &Target<'_>,
        observer: &mut dyn Observer,
    ) -> Result<(), Error> {
        let row = RowEdit {
            key: self.item.prefix.clone().into(),
            value: Some(self.value.into()),
            mode: Mode::Raise.into(),
            old: None,
        };
        let response = target.edit(&target.request(vec![row]), observer).await?;
        if let Some(failure) = response.failure {
            return Err(Error::Refused(format!("{}: {}", self.item.name, failure.message)));
        }
        if response.changed > 0 {
            observer.note(&format!("{} is raised to {}", self.item.name, self.number));
        }
        Ok(())
    }
}
