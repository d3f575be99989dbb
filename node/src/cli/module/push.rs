//! `balsa module push FILE`: makes a module active, without files.
//!
//! A push stays in force until the module's file has other code.

use std::path::PathBuf;
use std::time::Duration;

use balsa_client::Client;
use balsa_protocol::REHEARSING;
use balsa_protocol::admin::ModulePushRequest;
use balsa_protocol::command::Activation;
use balsa_server::config;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::verdict::Overrides;
use super::{is_refused, outcome, read_file, title};
use crate::cli::output::{BAD, GOOD, to_json};
use crate::cli::progress::Progress;
use crate::cli::{Error, Exit, Session, Terminal};

/// Voters may have to compile the largest module.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);
/// Without `--timeout`, a rehearsal takes as long as it needs, and all else has [`TIMEOUT`].
const UNLIMITED: Duration = Duration::from_secs(30 * 24 * 3600);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// A .wasm file, or a .wasm.zst
    #[arg(value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    overrides: Overrides,
    /// Do not wait for this node; a majority must be ready
    #[arg(long, value_name = "NODE")]
    without: Vec<String>,
}

pub(super) async fn run(args: &Args, session: &mut Session<'_>) -> Result<Exit, Error> {
    let file = read_file(&args.file, session.terminal)?;
    let client = session.operator(UNLIMITED).await?;
    let rehearsal = session.global.timeout.map_or(UNLIMITED, |timeout| timeout / 2);
    let request = ModulePushRequest {
        rehearsal_ms: Some(rehearsal.as_millis() as u64),
        without: args.without.clone(),
        pushed_by: pushed_by(),
        wasm: file.into(),
        ..args.overrides.request()
    };
    report(&client, &request, session.terminal).await
}

/// Pushes a module, and prints the stages and the result.
pub(super) async fn report(
    client: &Client,
    request: &ModulePushRequest,
    terminal: &mut Terminal,
) -> Result<Exit, Error> {
    let (terminal, progress) = (Mutex::new(terminal), Progress::waiting("changing the module"));
    let on_stage = |stage: &str| progress.above(|| terminal.lock().note(stage));
    let pushed = push(client, request, &on_stage).await?;
    progress.end();
    let terminal = terminal.into_inner();
    let refused = is_refused(&pushed);
    match terminal.is_json() {
        true => terminal.line(to_json(&pushed).to_string())?,
        false => terminal.styled(if refused { BAD } else { GOOD }, describe(&pushed))?,
    }
    Ok(if refused { Exit::Rejected } else { Exit::Ok })
}

/// Pushes a module. Calls `on_stage` with each stage of the change.
pub(crate) async fn push(
    client: &Client,
    request: &ModulePushRequest,
    on_stage: &(dyn Fn(&str) + Sync),
) -> Result<Activation, Error> {
    let (last, rehearses) = (Mutex::new(String::new()), Notify::new());
    let on_stage = |stage: &str| {
        on_stage(stage);
        stage.clone_into(&mut last.lock());
        if stage.starts_with(REHEARSING) {
            rehearses.notify_one();
        }
    };

    let is_unlimited = request.rehearsal_ms == Some(UNLIMITED.as_millis() as u64);
    let stalls =
        async { while tokio::time::timeout(TIMEOUT, rehearses.notified()).await.is_ok() {} };
    let pushed = tokio::select! {
        pushed = client.module_push(request, &on_stage) => pushed,
        () = stalls, if is_unlimited => return Err(stalled(&last.lock())),
    };

    let stage = last.into_inner();
    pushed.map_err(|error| match error {
        balsa_client::Error::Unavailable { last, .. } if !stage.is_empty() => {
            Error::Undecided { stage, last }
        }
        error => error.into(),
    })
}

fn stalled(stage: &str) -> Error {
    let stage = if stage.is_empty() { "waiting for a leader" } else { stage };
    Error::Undecided { stage: stage.into(), last: format!("no answer within {TIMEOUT:?}") }
}

/// `user@host`, as far as known: for the history, not for trust.
pub(crate) fn pushed_by() -> String {
    let user = ["USER", "LOGNAME"].into_iter().find_map(|name| std::env::var(name).ok());
    let unknown = || "unknown".into();
    format!("{}@{}", user.unwrap_or_else(unknown), config::host_name().unwrap_or_else(unknown))
}

/// The result of a push. The reasons of a refusal are in further lines.
pub(crate) fn describe(pushed: &Activation) -> String {
    let (title, outcome, index) = (title(pushed), outcome(pushed), pushed.index);
    let (head, reasons) = outcome.split_once('\n').unwrap_or((&outcome, ""));
    let reasons = reasons.lines().map(|line| format!("\n  {line}"));
    format!("{title}: {head}, at index {index}{}", reasons.collect::<String>())
}
