//! `balsa import MODULE PATH...`: rows from CSV or JSON lines.

use std::path::PathBuf;
use std::time::Duration;

use balsa_tables::Condition;
use balsa_tables::import::{self, Imported, Observer, Options, Style, Target};
use serde_json::json;

use super::progress::{Progress, Unit};
use super::{Error, Exit, Session, Terminal};

/// For one batch with its retries. An import should outlast an election.
const BATCH_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The module; kvstore-wasm for the built-in store
    module: String,
    /// Files with CSV or JSON lines, each named like its table, or the directory of an export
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
    /// Raise this item above the highest key first; also TABLE[.COLUMN]=ITEM, or a map of counters
    #[arg(long, value_name = "ITEM")]
    counter: Vec<String>,
    /// No counters are concerned, besides those of --counter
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
    /// This migration does not concern these rows, so they need not have it; can be repeated
    #[arg(long, value_name = "MIGRATION")]
    unaffected_by: Vec<String>,
    /// Only check the files, and count rows and overdue timers
    #[arg(long)]
    check: bool,
    /// Times without a zone are in UTC
    #[arg(long)]
    utc: bool,
    /// Numbers are written like 1234,5
    #[arg(long)]
    decimal_comma: bool,
    /// The files are in the encoding of Excel's plain CSV in Western countries
    #[arg(long)]
    windows_1252: bool,
    /// Remove the ' that export --spreadsheet has put before cells [default: as its manifest says]
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    spreadsheet: Option<bool>,
}

pub(super) async fn run(args: Args, session: &mut Session<'_>) -> Result<Exit, Error> {
    let client = session.operator(BATCH_TIMEOUT).await?;
    let target = Target::find(&client, &args.module).await?;
    let options = Options {
        directory: session.terminal.directory.clone(),
        paths: args.paths,
        table: args.table,
        style: Style {
            columns: args.column,
            ignored: args.ignore,
            is_for_spreadsheets: args.spreadsheet,
            is_windows_1252: args.windows_1252,
            has_decimal_comma: args.decimal_comma,
            is_utc: args.utc,
        },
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
    let mut report = Report { only_checks: args.check, ..Report::on(session.terminal) };
    import::run(&target, &options, &mut report).await?;
    report.unprinted.map_or(Ok(Exit::Ok), Err)
}

pub(super) fn pair(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(name, value)| (name.into(), value.into())).ok_or("it has no =")
}

pub(super) struct Report<'a> {
    terminal: &'a mut Terminal,
    progress: Option<Progress>,
    only_checks: bool,
    /// A closed output does not stop an import.
    unprinted: Option<Error>,
}

impl<'a> Report<'a> {
    pub(super) fn on(terminal: &'a mut Terminal) -> Self {
        Self { terminal, progress: None, only_checks: false, unprinted: None }
    }
}

impl Observer for Report<'_> {
    fn checking(&mut self) {
        self.progress = Some(Progress::new("checked", Unit::Rows, None));
    }

    fn sending(&mut self, rows: u64) {
        // The old bar goes before the new one is drawn.
        self.progress = None;
        self.progress = Some(Progress::new("imported", Unit::Rows, Some(rows)));
    }

    fn advance(&mut self, rows: usize) {
        if let Some(progress) = &mut self.progress {
            progress.add(rows, self.terminal);
        }
    }

    fn note(&mut self, text: &str) {
        match &self.progress {
            Some(progress) => progress.above(|| self.terminal.note(text)),
            None => self.terminal.note(text),
        }
    }

    fn done(&mut self, file: &Imported) {
        self.progress = None;
        let Imported { table, rows, changed, unchanged, earlier, .. } = file;
        let text = match earlier {
            _ if self.only_checks => format!("{table}: {rows} checked"),
            0 => format!("{table}: {changed} changed, {unchanged} unchanged"),
            _ => {
                format!("{table}: {changed} changed, {unchanged} unchanged, {earlier} sent earlier")
            }
        };
        let printed = self.terminal.result(&json!(file), text).and_then(|()| self.terminal.flush());
        self.unprinted = self.unprinted.take().or(printed.err());
    }
}

impl From<import::Error> for Error {
    fn from(error: import::Error) -> Self {
        match error {
            import::Error::Client(error) => Self::Client(error),
            other => Self::Import(Box::new(other)),
        }
    }
}

pub(super) fn exit(error: &import::Error) -> Exit {
    match error {
        import::Error::Unmet(_) => Exit::No,
        import::Error::Refused(_) => Exit::Rejected,
        _ => Exit::Usage,
    }
}
