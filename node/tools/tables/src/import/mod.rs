//! Rows from files, and corrections of one row. The module itself writes them, in `balsa_edit`.
//!
//! All files are checked first. Then come counters, so that no command gives out an id of the rows
//! that follow. Timers come last, since overdue ones run at once and need their rows.
//!
//! | module | |
//! |---|---|
//! | `shape`, `survey`, `style` | how a file is written |
//! | `inputs`, `lines`, `csv`, `jsonl`, `reader`, `cells` | from files to cells |
//! | `spelling`, `numbers`, `times`, `plain`, `fields`, `encoder` | from cells to rows |
//! | `doubts`, `rounding`, `nested` | cells that would change, or that have two readings |
//! | `check`, `spool`, `repeats`, `counters`, `migrations` | before the first row is sent |
//! | `target`, `send`, `position` | batches, and resuming |
//! | `correction` | one row |

mod cells;
mod check;
mod correction;
mod counters;
mod csv;
mod doubts;
mod encoder;
mod error;
mod fields;
mod inputs;
mod jsonl;
mod lines;
mod migrations;
mod nested;
mod numbers;
mod plain;
mod position;
mod reader;
mod repeats;
mod rounding;
mod send;
mod shape;
mod spelling;
mod spool;
mod style;
mod survey;
mod target;
#[cfg(test)]
mod tests;
mod times;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Seek};
use std::path::PathBuf;

pub use encoding_rs::{Encoding, WINDOWS_1252};
use serde::Serialize;

use self::check::{Check, Checked};
pub use self::correction::{Change, Corrected, Correction};
use self::counters::{Counter, Ids};
pub use self::error::{Error, Flaw};
use self::inputs::Input;
pub(crate) use self::plain::Meaning;
pub(crate) use self::spelling::variant;
pub use self::style::{Doubt, Style};
pub use self::target::{Answer, Cluster, Target};
use crate::{Condition, Layout, Table};

/// The flags of `balsa import`.
#[derive(Debug, Default)]
pub struct Options {
    /// Where relative paths begin.
    pub directory: PathBuf,
    /// Files, and directories of exports.
    pub paths: Vec<PathBuf>,
    pub table: Option<String>,
    pub style: Style,
    /// `[TABLE=]NAME,NAME` for files without a header.
    pub headers: Vec<String>,
    pub conditions: Vec<Condition>,
    /// `[TABLE[.COLUMN]=]ITEM`, or the name of a map of counters.
    pub counters: Vec<String>,
    pub needs_no_counter: bool,
    pub overwrites: bool,
    /// Also with a file that lacks columns.
    pub overwrites_with_defaults: bool,
    pub sets_timers: bool,
    pub starts_again: bool,
    pub only_checks: bool,
    /// Migrations that do not concern the rows.
    pub unaffected_by: Vec<String>,
}

/// What became of the rows of one file.
#[derive(Debug, Default, Serialize)]
pub struct Imported {
    pub table: String,
    pub rows: u64,
    pub changed: u64,
    pub unchanged: u64,
    /// Sent by another run.
    pub earlier: u64,
    /// Keys of the built-in store that were left out.
    pub expired: u64,
}

pub trait Observer {
    fn checking(&mut self) {}
    fn sending(&mut self, _rows: u64) {}
    fn advance(&mut self, _rows: usize) {}
    /// A line for the operator.
    fn note(&mut self, _text: &str) {}
    fn done(&mut self, _file: &Imported) {}
}

pub async fn run(
    target: &Target<'_>,
    options: &Options,
    observer: &mut dyn Observer,
) -> Result<(), Error> {
    let mut inputs = inputs::find(target, options, observer)?;
    inputs.sort_by_key(|it| {
        (it.table.layout == Layout::Timers, !counters::only_rises(it.table, options))
    });
    let is_export = inputs.iter().all(|it| it.rows.is_some());
    let tables: Vec<_> = inputs.iter().map(|it| it.table).collect();
    check_renamed(&tables, &options.style)?;
    let headers = headers(target, options)?;
    let mut counters = Vec::new();
    for text in &options.counters {
        counters.extend(counters::parse(target, &tables, text)?);
    }

    observer.checking();
    let mut files = Vec::new();
    for input in &inputs {
        let is_sent = options.sets_timers || input.table.layout != Layout::Timers;
        let header = |of| headers.get(&of).cloned();
        let header = header(Some(&*input.table.name)).or_else(|| header(None));
        let file = check(target, input.clone(), header, &counters, options, observer);
        // A migration also explains columns that are gone.
        if is_sent && !file.as_ref().is_ok_and(|file| file.spool.count == 0) {
            migrations::check_export(target, input, options, observer)?;
        }
        files.extend(is_sent.then_some(file?));
    }
    if inputs.iter().any(|input| input.migrations.is_none()) {
        migrations::check_positions(target, &mut files, options, observer).await?;
    }

    if files.is_empty() && !options.only_checks {
        return Err(Error::Usage("no table is left to import".into()));
    }
    let ids: Vec<_> = files
        .iter()
        .map(|it| Ids { name: &it.name, table: it.table, highest: &it.highest })
        .collect();
    if !options.needs_no_counter {
        counters::demand(target, &ids, &counters, is_export).await?;
        for file in files.iter().filter(|it| it.spool.count > 0) {
            counters::check_overwrite(file.table, options)?;
        }
        if let Some(origin) = inputs.iter().find_map(|input| input.cluster_id.as_deref()) {
            counters::demand_exported(target, &ids, &counters, origin).await?;
        }
    }
    let raises = counters.iter().map(|it| it.raise(&ids)).collect::<Result<Vec<_>, _>>()?;
    check_keys(&mut files, options)?;
    if options.overwrites && !options.starts_again {
        send::check_repetition(target, &mut files, options, observer).await?;
    }
    if options.only_checks {
        files.iter().for_each(|file| observer.done(&file.summary()));
        return Ok(());
    }

    for raise in raises.into_iter().flatten() {
        raise.send(target, observer).await?;
    }
    for mut file in files {
        let imported = send::send(target, &mut file, options, observer).await?;
        observer.done(&imported);
    }
    Ok(())
}

/// Fails if one row of a file would overwrite another.
fn check_keys(files: &mut [Checked<'_>], options: &Options) -> Result<(), Error> {
    for file in files {
        if options.overwrites
            && !counters::only_rises(file.table, options)
            && let Some(flaw) = repeats::find(file.table, &mut file.spool)?
        {
            return Err(Error::Rows { file: file.name.clone(), flaws: vec![flaw] });
        }
    }
    Ok(())
}

/// A misspelt target would drop the file's column.
fn check_renamed(tables: &[&Table], style: &Style) -> Result<(), Flaw> {
    for (name, _) in &style.columns {
        tables.iter().map(|table| reader::find(table, name)).reduce(Result::or).transpose()?;
    }
    Ok(())
}

/// By the table that they are for.
fn headers<'a>(
    target: &'a Target<'_>,
    options: &Options,
) -> Result<BTreeMap<Option<&'a str>, Vec<String>>, Error> {
    let mut headers = BTreeMap::new();
    for text in &options.headers {
        let (table, names) = match text.split_once('=') {
            Some((table, names)) => (Some(&*target.table(table)?.name), names),
            None => (None, &**text),
        };
        if headers.insert(table, names.split(',').map(|it| it.trim().into()).collect()).is_some() {
            return Err(Error::Usage("--header comes twice; give each its TABLE=".into()));
        }
    }
    Ok(headers)
}

fn check<'a>(
    target: &Target<'_>,
    input: Input<'a>,
    header: Option<Vec<String>>,
    counters: &[Counter<'_>],
    options: &Options,
    observer: &mut dyn Observer,
) -> Result<Checked<'a>, Error> {
    let Input { path, table, filter, .. } = input;
    let mut style = Style { header, ..options.style.clone() };
    style.is_for_spreadsheets = style.is_for_spreadsheets.or(input.is_for_spreadsheets);
    // Exports that record no migrations are too old to have quotes around texts such as `1.0`.
    if input.is_for_spreadsheets.is_some() && input.migrations.is_none() {
        style.accepted.push(Doubt::NumbersAsText);
    }

    let ids = counters::id_columns(table, counters);
    let schema = &target.schema;
    let now_ms = if table.collection.running { schema.running_ms } else { target.now_ms() };
    let check = Check { name: path.display().to_string(), table, style, filter, ids, now_ms };
    let file = File::open(options.directory.join(&path));
    let mut file = file.map_err(|error| Error::File { path, error })?;
    if file.rewind().is_err() {
        // A pipe can be read only once.
        let mut copy = tempfile::tempfile()?;
        io::copy(&mut file, &mut copy)?;
        copy.rewind()?;
        file = copy;
    }
    let checked = check.run(file, observer)?;

    let name = &checked.name;
    let is_exported = input.is_for_spreadsheets.is_some();
    if !is_exported && !checked.is_empty {
        observer.note(&format!("{name}: {}", checked.reading));
    }
    if let Some(rows) = input.rows.filter(|rows| *rows != checked.rows_read) {
        return Err(Error::Usage(format!(
            "{name} has {} rows, and the export had {rows}; if that is right, name the files \
             instead of their directory",
            checked.rows_read
        )));
    }
    if checked.is_empty && !is_exported {
        return Err(Error::Usage(format!("{name} is empty")));
    }
    if !checked.defaulted.is_empty() {
        let columns = checked.defaulted.join(", ");
        observer
            .note(&format!("{name}: NULL becomes 0, false or empty in {columns} (not optional)"));
    }
    if checked.spool.count == 0 && checked.rows_read > 0 {
        observer.note(&format!(
            "{name}: no row matches --where, whose values are spelled as in an export"
        ));
    }
    if !checked.missing.is_empty() {
        let lacks = format!("{name} lacks {}", checked.missing.join(", "));
        if options.overwrites && !options.overwrites_with_defaults {
            return Err(Error::Usage(format!(
                "{lacks}, and --overwrite replaces whole rows; --defaults resets what is missing"
            )));
        }
        observer.note(&format!("{lacks}; the rows get default values there"));
    }
    if table.layout == Layout::Timers && checked.spool.count > 0 {
        observer.note(&about_timers(&checked, options));
    }
    Ok(checked)
}

fn about_timers(file: &Checked<'_>, options: &Options) -> String {
    let clock = match file.table.collection.running {
        true => " by this cluster's running time, which differs from any other's",
        false => "",
    };
    let fate = match options.sets_timers {
        true => "those run at once",
        false => "all are left out without --timers",
    };
    format!(
        "{}: {} of {} timers are overdue{clock}; {fate}",
        file.name, file.overdue, file.spool.count
    )
}
