//! `balsa import MODULE PATH...`: rows from CSV or JSON.

use std::path::PathBuf;
use std::time::Duration;

use balsa_tables::Condition;
use balsa_tables::import::{self, Doubt, Encoding, Options, Style, Target, WINDOWS_1252};

use crate::common::import::{Report, doubt, pair};
use crate::common::{Error, Exit, Session, import_dry_run};

/// For one batch with its retries. An import should outlast an election.
const BATCH_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The module; kvstore-wasm for the built-in key/value module
    module: String,
    /// Files with CSV or JSON, each named like its table, or the directory of an export
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<PathBuf>,
    /// The table of the files; of a directory, only this table
    #[arg(long)]
    table: Option<String>,
    /// Only rows with this cell, or with ^= its start; TABLE.COLUMN is for one table
    #[arg(long = "where", value_name = "COLUMN=VALUE")]
    conditions: Vec<Condition>,
    /// Fill a column of the table from one of the file, such as key=id
    #[arg(long, value_name = "COLUMN=NAME", value_parser = pair)]
    column: Vec<(String, String)>,
    /// Leave out this column of the file
    #[arg(long, value_name = "NAME")]
    ignore: Vec<String>,
    /// First raise this counter above the highest imported key; also TABLE[.COLUMN]=ITEM, or a map
    /// of counters
    #[arg(long, value_name = "ITEM")]
    counter: Vec<String>,
    /// No counter needs to be raised, besides those of --counter
    #[arg(long)]
    no_counter: bool,
    /// Replace rows that exist with another value
    #[arg(long)]
    overwrite: bool,
    /// Let --overwrite reset the columns that a file lacks
    #[arg(long, requires = "overwrite")]
    defaults: bool,
    /// Also set timers; overdue ones run at once
    #[arg(long)]
    timers: bool,
    /// Start at the first row, wherever an earlier run has stopped
    #[arg(long)]
    again: bool,
    /// This migration does not affect these rows, so they need not have been through it; can be
    /// repeated
    #[arg(long, value_name = "MIGRATION")]
    unaffected_by: Vec<String>,
    /// Only check the files, and count rows and overdue timers
    #[arg(long)]
    check: bool,
    /// Import into a copy of the state, and run the invariant there; exit code 1 unless the
    /// invariant passes
    #[arg(long, conflicts_with = "check")]
    dry_run: bool,
    /// Confirm a reading that an error has named; can be repeated
    #[arg(long, value_name = "READING", value_delimiter = ',', value_parser = doubt())]
    accept: Vec<Doubt>,
    /// Fail if a cell is ambiguous, in spite of an earlier --accept [default]
    #[arg(long = "strict", overrides_with = "accept")]
    _strict: bool,
    /// The files have no header, and these columns; TABLE=NAMES is for one table
    #[arg(long, value_name = "NAME,...")]
    header: Vec<String>,
    /// The character between the cells, or tab [default: as the header shows]
    #[arg(long, value_name = "CHARACTER", value_parser = delimiter)]
    delimiter: Option<u8>,
    /// Leave out so many lines at the start of each file
    #[arg(long, value_name = "COUNT")]
    skip_lines: Option<usize>,
    /// Quotes enclose cells; with =false, quotes are text
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    quotes: Option<bool>,
    /// Drop spaces around cells; with =false, keep them [default: as the header shows]
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    trim: Option<bool>,
    /// A cell with this text has no value, such as NULL or nan; can be repeated
    #[arg(long, value_name = "TEXT")]
    null: Vec<String>,
    /// Read \N and backslash escapes, as MySQL and the text format of COPY write them
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    escapes: Option<bool>,
    /// In the column of an enum, 3 means MONTHS_3; with =false, the value with the number 3
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    enum_labels: Option<bool>,
    /// Whether the day or the month comes first in a date such as 01/02/2026
    #[arg(long, value_name = "ORDER", value_parser = ["dmy", "mdy"])]
    date_order: Option<String>,
    /// Times without a zone are in UTC
    #[arg(long)]
    utc: bool,
    /// Numbers are written like 1.234,5; with =false, like 1,234.5
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    decimal_comma: Option<bool>,
    /// Of files without a byte order mark, such as windows-1252 or utf-16le [default: utf-8]
    #[arg(long, value_name = "NAME", value_parser = encoding)]
    encoding: Option<&'static Encoding>,
    /// The files are in the encoding of Excel's plain CSV in Western countries
    #[arg(long, conflicts_with = "encoding")]
    windows_1252: bool,
    /// Remove the ' that export --spreadsheet has put before cells [default: as its manifest says]
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    spreadsheet: Option<bool>,
}

fn delimiter(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        &[byte] if !matches!(byte, b'"' | b'\r' | b'\n') => Ok(byte),
        _ => Err("write one ASCII character other than a quote, or tab"),
    }
}

fn encoding(name: &str) -> Result<&'static Encoding, &'static str> {
    let encoding = Encoding::for_label_no_replacement(name.as_bytes());
    encoding.ok_or("write a name such as utf-8, windows-1252, utf-16le or shift_jis")
}

pub(super) async fn run(args: Args, session: &mut Session<'_>) -> Result<Exit, Error> {
    let options = Options {
        directory: session.terminal.directory.clone(),
        paths: args.paths,
        table: args.table,
        style: Style {
            columns: args.column,
            ignored: args.ignore,
            header: None,
            nulls: args.null,
            has_escapes: args.escapes,
            is_for_spreadsheets: args.spreadsheet,
            has_enum_labels: args.enum_labels,
            is_day_first: args.date_order.map(|it| it == "dmy"),
            encoding: args.encoding.or(args.windows_1252.then_some(WINDOWS_1252)),
            delimiter: args.delimiter,
            skipped_lines: args.skip_lines.unwrap_or(0),
            has_quotes: args.quotes,
            is_padded: args.trim,
            has_decimal_comma: args.decimal_comma,
            accepted: args.accept,
            is_utc: args.utc,
        },
        headers: args.header,
        conditions: args.conditions,
        counters: args.counter,
        needs_no_counter: args.no_counter,
        overwrites: args.overwrite,
        overwrites_with_defaults: args.defaults,
        sets_timers: args.timers,
        starts_again: args.again,
        only_checks: args.check,
        unaffected_by: args.unaffected_by,
    };
    if args.dry_run {
        return import_dry_run::run(&args.module, &options, session).await;
    }
    let client = session.operator(BATCH_TIMEOUT).await?;
    let target = Target::find(&client, &args.module).await?;
    let mut report = Report::on(session.terminal);
    report.only_checks = args.check;
    import::run(&target, &options, &mut report).await?;
    report.unprinted.map_or(Ok(Exit::Ok), Err)
}
