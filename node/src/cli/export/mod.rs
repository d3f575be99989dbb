//! `balsa export DIR`: the rows of modules as tables, all at one log index.
//!
//! They are read from a temporary copy of the state, so a node only sends a backup.

mod follow;

use std::path::{Path, PathBuf};

use balsa_archive::store::Place;
use balsa_archive::{Point, Scratch};
use balsa_engine::state_machine::StateMachine;
use balsa_history::StateCopy;
use balsa_host::Code;
use balsa_server::transport::descriptors;
use balsa_tables::export::{self, Options};
use balsa_tables::format::Format;
use balsa_tables::manifest::Manifest;
use balsa_tables::sql::Dialect;
use balsa_tables::{Condition, Selection};

use crate::common::code::{engine, load_code, on_a_deep_stack};
use crate::common::log::logged;
use crate::common::origin::{Origin, copy_cluster};
use crate::common::output::{PLAIN, for_shell, time};
use crate::common::progress::Reading;
use crate::common::settings::{self, Settings};
use crate::common::{Error, Exit, Session, Terminal, keep_private, place};

const NEEDS_SETTINGS: &str = "its migrations may depend on its settings; add the `config` with \
    which they have run in the cluster, as in --settings '{\"rate\":4}', or --settings '{}' for none";

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Exit code 1 if rows could not be decoded. A copy of the whole state is kept in TMPDIR meanwhile.")]
pub(super) struct Args {
    /// A new or empty directory, for the tables and the SQL that loads them
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// From this backup instead of the cluster; - for standard input
    #[arg(long, value_name = "FILE|URL", value_parser = place::input())]
    #[arg(conflicts_with_all = ["archive", "until"])]
    backup: Option<Place>,
    /// From this archive instead of the cluster
    #[arg(long, value_name = "DIR|URL", value_parser = place::archive())]
    archive: Option<Place>,
    /// With --archive: the last log index or time, such as 2026-12-27T08:30:00Z [default: its end]
    #[arg(long, value_name = "TIME|INDEX", requires = "archive")]
    until: Option<Point>,
    /// First run this version's migrations on the copy, so that the rows are compatible with that
    /// version; can be repeated
    #[arg(long, value_name = "FILE", conflicts_with = "follow")]
    with_module: Vec<PathBuf>,
    /// The settings of the cluster's migration, such as '{"rate":4}'; one for each version that
    /// reads settings
    #[arg(long, value_name = "JSON", requires = "with_module", value_parser = settings::parse)]
    settings: Vec<Settings>,
    /// Only this module's tables, or this table; can be repeated
    #[arg(long = "table", value_name = "MODULE[.COLLECTION]")]
    tables: Vec<String>,
    /// Only rows with this cell, or with ^= this start, of the tables that have the column; can be
    /// repeated
    #[arg(long = "where", value_name = "[TABLE.]COLUMN=VALUE")]
    conditions: Vec<Condition>,
    /// CSV or JSON lines [default: csv]; with --follow, JSON lines or SQL for psql [default: jsonl]
    #[arg(long, value_parser = ["csv", "jsonl", "sql"])]
    format: Option<String>,
    /// CSV with ' before text and long numbers, so that a spreadsheet does not run or change them
    #[arg(long)]
    spreadsheet: bool,
    /// Print all rows, and then their changes; DIR keeps a copy of the whole state, to resume
    #[arg(long, conflicts_with_all = ["backup", "archive", "until", "spreadsheet"])]
    follow: bool,
    /// With --follow: the last position that the reader has stored; empty if it has none
    #[arg(long, value_name = "POSITION", requires = "follow")]
    after: Option<String>,
    #[command(flatten)]
    decrypt: place::Decrypt,
}

impl Args {
    fn selection(&self) -> Selection {
        Selection { names: self.tables.clone(), conditions: self.conditions.clone() }
    }

    /// The `config` of each version that reads settings. Those in the copy may be from before a
    /// migration that depends on them.
    fn configs(&self, versions: &[Code]) -> Result<Vec<Option<String>>, Error> {
        let (mut given, mut configs) = (self.settings.iter(), Vec::new());
        for Code { module, .. } in versions {
            let failed = |why: String| Error::Conversion { module: module.name().into(), why };
            let config = match module.reads_config().then(|| given.next()) {
                None => None,
                Some(None) => return Err(failed(NEEDS_SETTINGS.into())),
                Some(Some(it)) => {
                    Some(balsa_host::settings(it).map_err(|it| failed(it.to_string()))?)
                }
            };
            configs.push(config);
        }

        match given.next() {
            Some(_) => Err(Error::Usage("--settings is only for a version that reads settings")),
            None => Ok(configs),
        }
    }

    fn file_format(&self) -> Result<Format, Error> {
        match self.format.as_deref() {
            None | Some("csv") => Ok(Format::Csv),
            _ if self.spreadsheet => Err(Error::Usage("--spreadsheet is only for CSV")),
            Some("jsonl") => Ok(Format::Jsonl),
            Some(_) => Err(Error::Usage("this format needs --follow")),
        }
    }
}

pub(super) async fn run(args: &Args, session: &mut Session<'_>) -> Result<Exit, Error> {
    keep_private();
    // Each table stays open until all are whole.
    descriptors::raise_limit();
    if args.follow {
        return follow::run(args, session).await;
    }
    let name = &args.directory;
    let directory = session.terminal.directory.join(name);
    let format = args.file_format()?;
    export::check_directory(&directory)?;
    if let Some(hint) = meant_by(name) {
        session.terminal.note(&format!("exporting to the directory `{}`; {hint}", name.display()));
    }

    let engine = engine()?;
    let versions = args.with_module.iter().map(|file| load_code(&engine, file, session.terminal));
    let versions = versions.collect::<Result<Vec<_>, _>>()?;
    let configs = args.configs(&versions)?;

    let mut scratch = on_a_deep_stack(|| Ok::<_, Error>(Scratch::small(engine.clone())?))?;
    let machine = &mut scratch.machine;
    let terminal = &mut *session.terminal;
    let cluster_id = match (&args.backup, &args.archive) {
        (Some(place), _) => on_a_deep_stack(|| copy_backup(place, args, machine, terminal))?,
        (_, Some(place)) => on_a_deep_stack(|| copy_archive(place, args, machine, terminal))?,
        _ => copy_cluster(machine, session).await?,
    };
    for (code, config) in versions.into_iter().zip(configs) {
        scratch = on_a_deep_stack(|| convert_copy(scratch, code, config.as_deref()))?;
    }

    let options =
        Options { cluster_id, selection: args.selection(), format, spreadsheet: args.spreadsheet };
    let view = scratch.machine.reader().view();
    let manifest = export::write(&view, &options, &directory, &mut Reading::on(session.terminal))?;
    report(name, &manifest, session.terminal)?;
    Ok(if manifest.tables.iter().any(|it| it.undecoded > 0) { Exit::No } else { Exit::Ok })
}

/// A hint, if the name of a directory is a subcommand in other tools.
fn meant_by(name: &Path) -> Option<&'static str> {
    Some(match name.to_str()? {
        "list" | "ls" | "show" => "`balsa module rows NAME` prints rows",
        "follow" => "`balsa export --follow DIR` prints changes",
        "help" => "`balsa export --help` shows the help",
        _ => return None,
    })
}

/// Gives `machine` the state, and returns the id of its cluster. So does the next one.
fn copy_backup(
    place: &Place,
    args: &Args,
    machine: &mut StateMachine,
    terminal: &mut Terminal,
) -> Result<String, Error> {
    Origin::Backup(args.decrypt.backup(place, terminal)?.into()).install(machine, terminal)
}

fn copy_archive(
    place: &Place,
    args: &Args,
    machine: &mut StateMachine,
    terminal: &mut Terminal,
) -> Result<String, Error> {
    let archive = args.decrypt.archive(place, terminal)?;
    let history = archive.history_to_restore(args.until)?;
    Origin::Archive(&archive, history, args.until).install(machine, terminal)
}

/// Lets a version take over the copy, and convert its rows.
fn convert_copy(scratch: Scratch, code: Code, config: Option<&str>) -> Result<Scratch, Error> {
    let mut copy = StateCopy::of(scratch);
    match logged(|| copy.convert(&code.module, code.wasm, config))? {
        Some(why) => Err(Error::Conversion { module: code.module.name().into(), why }),
        None => Ok(copy.into_scratch()),
    }
}

fn report(name: &Path, manifest: &Manifest, terminal: &mut Terminal) -> Result<(), Error> {
    if terminal.is_json() {
        return terminal.line(serde_json::to_string(manifest).expect("its keys are texts"));
    }
    let Manifest { index, time_ms, .. } = *manifest;
    terminal.line(format!(
        "{}: the state after index {index} ({})",
        name.display(),
        time(time_ms)
    ))?;
    let rows = manifest.tables.iter().map(|it| vec![it.file.clone(), it.rows.to_string()]);
    terminal.table(&["FILE", "ROWS"], rows, |_| PLAIN)?;
    if !manifest.spreadsheet {
        terminal.line("Load them with one of:")?;
        for dialect in Dialect::ALL {
            terminal.line(format!("  (cd {} && {})", for_shell(name), dialect.command()))?;
        }
    }
    terminal.flush()?;
    for warning in &manifest.warnings {
        terminal.note(&format!("warning: {warning}"));
    }
    Ok(())
}
