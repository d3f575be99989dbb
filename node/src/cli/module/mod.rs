//! `balsa module`: for authors before a cluster sees a module, and for operators afterwards.

mod build;
mod check;
mod collections;
mod dry_run;
mod edit;
mod fuzz;
mod generate;
mod host;
mod list;
mod new;
mod profile;
mod push;
mod rehearsal;
mod rollback;
mod rows;
mod save;
mod script_files;
mod trial;
mod upgrade;
mod verdict;
mod wait;
mod warnings;

use std::path::PathBuf;

use balsa_protocol::admin::ModuleRetryRequest;
use serde_json::json;

use crate::common::hints::note_unknown_module;
use crate::common::{Error, Exit, SLOW_TIMEOUT, Session, TIMEOUT};

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Create a project for a module
    New(new::Args),
    /// Generate src/proto from a project's .proto files, as `balsa dev` does on each save
    Generate(generate::Args),
    /// Build a project, and print the paths of the module and of its compressed form
    Build(build::Args),
    /// Replace a project's copy of the SDK with this binary's SDK; exit code 1 if the old copy is
    /// kept
    Upgrade(upgrade::Args),
    /// Print name, version, methods and imports of a module's file
    Inspect {
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
    /// Review a module without deploying it; exit code 1 if it would be rejected
    Check(check::Args),
    /// Fuzz a module with random calls, times and responses; exit code 1 if it finds a bug, or
    /// makes no progress
    Fuzz(Box<fuzz::Args>),
    /// Review a module on a backup, or replay an archive with it; exit code 1 if it would be
    /// rejected
    DryRun(dry_run::Args),
    /// Run a script of calls, time and responses in the test harness; exit code 1 if it shows a bug
    Host(host::Args),
    /// Show where the fuel of one call goes, on a copy of a backup; exit code 1 if the call fails
    Profile(Box<profile::Args>),
    /// Deploy a module; exit code 5 if it is rejected, 3 if that is not decided in time
    Push(push::Args),
    /// Write a module into a directory of manifests for Kubernetes
    Save(save::Args),
    /// Wait until a version in the nodes' files is active; exit code 5 if it is rejected
    Wait(wait::Args),
    /// Go back to the previous version of a module, if that is safe; exit codes as for push
    Rollback(rollback::Args),
    /// Show active and desired modules, and why a desired one is not active
    List,
    /// Show the deployment history: deployed and rejected versions
    History {
        #[arg(default_value = "")]
        name: String,
    },
    /// Show the review of the last new version; exit code 1 if there is none
    Trial { name: String },
    /// Deploy the version in the files again, if it was rejected or replaced, or waits
    Retry {
        /// Only this module, also if its file was accepted before a push or a rollback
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
    /// Delete a module that is no longer in balsa.toml, with all of its state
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
        Command::Profile(args) => profile::run(&args, session.terminal),
        Command::Push(args) => push::run(&args, session).await,
        Command::Save(args) => save::run(&args, session.terminal),
        Command::Wait(args) => wait::run(&args, session).await,
        Command::Rollback(args) => rollback::run(&args, session).await,
        Command::List => list::run(session).await,
        Command::History { name } => list::history(&name, session).await,
        Command::Trial { name } => trial::run(&name, session).await,
        Command::Retry { name, without } => {
            let request = ModuleRetryRequest { name, without };
            let client = session.operator(TIMEOUT).await?;
            let retried = client.module_retry(&request).await?;
            let text = match &retried[..] {
                [] => "nothing was refused or waits".into(),
                names => format!("retrying {}; see `balsa module list`", names.join(", ")),
            };
            session.terminal.result(&json!({ "retried": retried }), text)?;
            if retried.is_empty() {
                session.terminal.flush()?;
                note_unknown_module(&request.name, &client, session.terminal).await;
            }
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
