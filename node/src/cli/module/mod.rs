//! `balsa module`: for authors before a cluster sees a module, and for operators afterwards.
//!
//! The checks are the node's own code on the node's own engine: what passes here passes there.

mod build;
pub(super) mod check;
mod collections;
mod dry_run;
mod edit;
mod fuzz;
mod generate;
pub(super) mod host;
mod list;
mod new;
pub(super) mod push;
mod rehearsal;
mod rollback;
mod rows;
pub(super) mod settings;
mod try_on;
mod upgrade;
mod verdict;

use std::fmt::Write as _;
use std::fs::File;
use std::path::{Path, PathBuf};

use balsa_engine::wasm::binary;
use balsa_engine::wasm::{self, Engine, Inspection, Module, Rejection};
use balsa_host::Code;
use balsa_protocol::admin::ModuleRetryRequest;
use balsa_protocol::command::activation::Outcome;
use balsa_protocol::command::{Activated, Activation};
use balsa_protocol::ids::short;
use balsa_replica::service::why_refused;
use serde_json::json;

use super::{Error, Exit, SLOW_TIMEOUT, Session, TIMEOUT, Terminal, file_error};

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Create a project for a module
    New(new::Args),
    /// Generate src/proto from a project's .proto files, as `balsa dev` does on each save
    Generate(generate::Args),
    /// Build a project, and print the paths of the module and of its compressed form
    Build(build::Args),
    /// Replace a project's copy of the SDK by that of this binary; exit code 1 if it is kept
    Upgrade(upgrade::Args),
    /// Print name, version, methods and imports of a module's file
    Inspect {
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
    /// Check a module as a node does; exit code 1 if it would be refused
    Check(check::Args),
    /// Search for bugs with random calls, times and answers; exit code 1 if it finds one, or gets nowhere
    Fuzz(Box<fuzz::Args>),
    /// Activate a module on a copy of a backup, or replay an archive with it; exit code 1 if that would fail
    DryRun(dry_run::Args),
    /// Run a script of calls, time and answers on a node's engine; exit code 1 if it shows a bug
    Host(host::Args),
    /// The earlier form of dry-run, with its own report
    #[command(hide = true)]
    Try(try_on::Args),
    /// Make a module active; exit code 5 if it is refused, 3 if that is not decided in time
    Push(push::Args),
    /// Go back to the previous version of a module, if that is safe; exit codes as for push
    Rollback(rollback::Args),
    /// Show active and desired modules, and why a desired one is not active
    #[command(alias = "status")]
    List,
    /// Show activations and refusals
    History {
        #[arg(default_value = "")]
        name: String,
    },
    /// Retry changes that were refused or wait for a node
    Retry {
        /// Only this module
        #[arg(default_value = "")]
        name: String,
        /// Do not wait for this node; a majority must be ready
        #[arg(long, value_name = "NODE")]
        without: Vec<String>,
    },
    /// Print the stored rows of a module
    Rows(rows::Args),
    /// Correct, create or remove one row; exit code 1 if it is not as expected
    Edit(edit::Args),
    /// Delete a module that is no longer in the files, with all of its state
    Drop {
        name: String,
        /// Confirm that the state is deleted
        #[arg(long, required = true)]
        yes: bool,
    },
}

pub(super) async fn run(command: Command, session: &mut Session<'_>) -> Result<Exit, Error> {
    match command {
        Command::New(args) => new::run(&args, session.terminal),
        Command::Generate(args) => generate::run(&args, session.terminal),
        Command::Build(args) => build::run(&args, session.terminal),
        Command::Upgrade(args) => upgrade::run(&args, session.terminal),
        Command::Inspect { file } => check::inspect(&file, session.terminal),
        Command::Check(args) => check::run(&args, session).await,
        Command::Fuzz(args) => fuzz::run(&args, session.terminal),
        Command::DryRun(args) => dry_run::run(&args, session.terminal),
        Command::Host(args) => host::run(&args, session.terminal),
        Command::Try(args) => try_on::run(&args, session.terminal),
        Command::Push(args) => push::run(&args, session).await,
        Command::Rollback(args) => rollback::run(&args, session).await,
        Command::List => list::run(session).await,
        Command::History { name } => list::history(&name, session).await,
        Command::Retry { name, without } => {
            let request = ModuleRetryRequest { name, without };
            let retried = session.operator(TIMEOUT).await?.module_retry(&request).await?;
            let text = match &retried[..] {
                [] => "nothing was refused or waits".into(),
                names => format!("retrying {}; see `balsa module list`", names.join(", ")),
            };
            session.terminal.result(&json!({ "retried": retried }), text)?;
            Ok(if retried.is_empty() { Exit::No } else { Exit::Ok })
        }
        Command::Rows(args) => rows::run(&args, session).await,
        Command::Edit(args) => edit::run(args, session).await,
        Command::Drop { name, .. } => {
            session.operator(SLOW_TIMEOUT).await?.module_drop(&name).await?;
            session.terminal.result(&json!({ "dropped": name }), format!("{name} is deleted"))?;
            Ok(Exit::Ok)
        }
    }
}

/// An engine as a node has it.
pub(super) fn engine() -> Result<Engine, Error> {
    Ok(Engine::with_cache(1, wasm::Cache::of_tests())?)
}

/// Runs `work` on a thread that can run modules, so that each call does not need one of its own.
pub(super) fn on_a_deep_stack<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    wasm::on_a_deep_stack(work).expect("a thread can be started")
}

/// A module's file as it is, compressed or not.
pub(super) fn read_file(path: &Path, terminal: &Terminal) -> Result<Vec<u8>, Error> {
    let read = File::open(terminal.directory.join(path)).and_then(binary::bounded);
    let bytes = read.map_err(file_error("read", path))?;
    let too_large = || Error::ModuleFile { path: path.into(), why: binary::Error::TooLarge };
    bytes.ok_or_else(too_large)
}

/// The module in a file, uncompressed.
pub(super) fn read(path: &Path, terminal: &Terminal) -> Result<Vec<u8>, Error> {
    let wasm = binary::expand(read_file(path, terminal)?);
    wasm.map_err(|why| Error::ModuleFile { path: path.into(), why })
}

/// The metadata of the module in `path`.
pub(super) fn inspect(path: &Path, wasm: &[u8]) -> Result<Inspection, Error> {
    let why = |why| Error::Module { name: path.display().to_string(), why: Box::new(why) };
    Inspection::of(wasm).map_err(why)
}

/// Compiles and starts a module as a node does before it takes it.
pub(super) fn load(engine: &Engine, name: &str, wasm: &[u8]) -> Result<Module, Error> {
    Module::load_new(engine, wasm).map_err(|why| match why {
        Rejection::Host(fault) => fault.into(),
        why => Error::Module { name: name.into(), why: why.into() },
    })
}

pub(super) fn load_code(
    engine: &Engine,
    file: &Path,
    terminal: &mut Terminal,
) -> Result<Code, Error> {
    let wasm = read(file, terminal)?;
    Ok(Code { module: load(engine, &file.display().to_string(), &wasm)?, wasm: wasm.into() })
}

/// `counter 0.2.0 8f1d5a0c2b3e`, as far as known.
fn title(row: &Activation) -> String {
    let parts = [row.name.clone(), row.version.clone(), short(&row.hash)];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ")
}

pub(super) fn is_refused(row: &Activation) -> bool {
    matches!(row.outcome, Some(Outcome::Refused(_)))
}

/// The result of a change. The reasons of a refusal are in further lines.
fn outcome(row: &Activation) -> String {
    let activated = match &row.outcome {
        Some(Outcome::Activated(activated)) => activated,
        Some(Outcome::Refused(refused)) => {
            return format!("refused\n{}", why_refused(refused).trim_end());
        }
        Some(Outcome::Stopped(_)) => return "stopped; its state is kept".into(),
        Some(Outcome::Dropped(_)) => return "deleted with its state".into(),
        None => return "not known to this version of balsa".into(),
    };
    let Activated { from_version, from_hash, fuel, writes, bytes, configured, warning } = activated;
    let (mut text, mut ran) = ("activated".to_owned(), "init");
    if !from_version.is_empty() {
        write!(text, " in place of {from_version} {}", short(from_hash)).expect("a String grows");
        ran = "migrate";
    }
    let first = (*fuel > 0).then_some((ran, *writes, *bytes, *fuel));
    let second = configured.map(|it| ("configure", it.writes, it.bytes, it.fuel));
    for (ran, writes, bytes, fuel) in first.into_iter().chain(second) {
        write!(text, "; {ran} wrote {writes} rows ({bytes} bytes) with {fuel} fuel")
            .expect("a String grows");
    }
    text.extend(warning.iter().map(|warning| format!("\nwarning: {warning}")));
    text
}
