//! Pushes a module to a cluster, and describes the result.

use std::fmt::Write as _;
use std::time::Duration;

use balsa_client::Client;
use balsa_protocol::Stage;
use balsa_protocol::admin::{ModulePushRequest, ModuleTrialResponse, StageKind};
use balsa_protocol::command::activation::Outcome;
use balsa_protocol::command::{Activated, Activation, TrialVerdict};
use balsa_protocol::ids::short;
use balsa_replica::service::why_refused;
use balsa_server::config;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::error::{Error, Exit};
use super::json::to_json;
use super::output::{BAD, GOOD, Terminal};
use super::progress::Progress;
use super::{Session, interrupted, session, trial};

/// Voters may have to compile the largest module.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);
/// Without `--timeout`, a client waits while a review reports progress, and else for [`TIMEOUT`].
pub(crate) const UNLIMITED: Duration = Duration::from_secs(30 * 24 * 3600);
/// Each activation writes the SDK's record of the module's collections, even without an `init` or a
/// migration. Only the JSON output reports so few writes.
const SDK_WRITES: u64 = 1;

/// Pushes a module, and prints the stages and the result. A timeout ends only the wait, but Ctrl-C
/// and SIGTERM cancel the push.
pub(crate) async fn report(
    client: &Client,
    request: ModulePushRequest,
    session: &mut Session<'_>,
) -> Result<Exit, Error> {
    let request_id = rand::random_range(1..=u64::MAX);
    let cancel = ModulePushRequest { request_id, cancel: true, ..ModulePushRequest::default() };
    let request = ModulePushRequest { request_id, ..request };
    let timeout = session.global.timeout;

    let pushed = with_stages("changing the module", session.terminal, async |on_stage| {
        let push =
            async |on_stage: &(dyn Fn(&Stage) + Sync)| client.module_push(&request, on_stage).await;
        tokio::select! {
            pushed = follow(timeout, on_stage, push) => return pushed,
            () = interrupted() => on_stage(&Stage::other("cancelling the push")),
        }
        // The result may be an activation that came first.
        tokio::select! {
            pushed = client.module_push(&cancel, &|_| ()) => Ok(pushed?),
            () = interrupted() => Err(stalled("cancelling the push", "interrupted again".into())),
            () = tokio::time::sleep(session::TIMEOUT) => {
                Err(stalled("cancelling the push", no_answer(session::TIMEOUT)))
            }
        }
    })
    .await?;
    report_outcome(client, &pushed, session.terminal).await
}

/// Prints the result of a change, and the verdict of its review.
pub(crate) async fn report_outcome(
    client: &Client,
    pushed: &Activation,
    terminal: &mut Terminal,
) -> Result<Exit, Error> {
    let refused = is_refused(pushed);
    match terminal.is_json() {
        true => terminal.line(to_json(pushed).to_string())?,
        false => {
            terminal.styled(if refused { BAD } else { GOOD }, describe(&without_advice(pushed)))?
        }
    }
    if !terminal.is_json() {
        report_trial(client, pushed, terminal).await?;
        terminal.flush()?;
        note_pause(pushed.pause_ms, terminal);
    }
    Ok(if refused { Exit::Rejected } else { Exit::Ok })
}

/// Prints the stages that `work` reports, above a spinner with the words `what`.
pub(crate) async fn with_stages<T>(
    what: &'static str,
    terminal: &mut Terminal,
    work: impl AsyncFnOnce(&(dyn Fn(&Stage) + Sync)) -> T,
) -> T {
    let terminal = Mutex::new(terminal);
    let progress = Progress::waiting(what);
    let result = work(&|stage: &Stage| progress.above(|| terminal.lock().note(&stage.text))).await;
    progress.end();
    result
}

/// After its first line, a rejection by a trial has advice that the report gives too.
pub(crate) fn without_advice(pushed: &Activation) -> Activation {
    let mut pushed = pushed.clone();
    if pushed.trial.as_ref().is_some_and(|it| it.verdict() == TrialVerdict::Rejected)
        && let Some(Outcome::Refused(refused)) = &mut pushed.outcome
        && let Some(end) = refused.reason.find('\n')
    {
        refused.reason.truncate(end);
    }
    pushed
}

/// Prints the estimate of a migration's pause, if there is one.
pub(crate) fn note_pause(pause_ms: u64, terminal: &mut Terminal) {
    let time = match pause_ms {
        0 => return,
        1..1000 => format!("{pause_ms} ms"),
        _ => format!("{:.1} s", Duration::from_millis(pause_ms).as_secs_f64()),
    };
    terminal.note(&format!("migration: calls of the module wait for about {time}"));
}

/// Prints the verdict of the review. It goes to standard error, because scripts read the result of
/// a push from standard output.
async fn report_trial(
    client: &Client,
    pushed: &Activation,
    terminal: &mut Terminal,
) -> Result<(), Error> {
    let Some(tried) = &pushed.trial else { return Ok(()) };
    let known = match trial::has_details(tried) {
        true => trial_details(client, pushed).await,
        false => ModuleTrialResponse::default(),
    };
    terminal.flush()?;
    trial::outline(pushed, tried, &known).iter().for_each(|line| terminal.note(line));
    Ok(())
}

/// The push is decided, so an error here only becomes the reason why details are missing.
async fn trial_details(client: &Client, pushed: &Activation) -> ModuleTrialResponse {
    let is_of_push = |row: &Activation| row.hash == pushed.hash;
    let asked = tokio::time::timeout(session::TIMEOUT, client.module_trial(&pushed.name));
    let details_missing = match asked.await {
        Ok(Ok(last)) if last.activation.as_ref().is_some_and(is_of_push) => return last,
        Ok(Ok(last)) if last.activation.is_some() => "another trial has followed".into(),
        Ok(Ok(_)) => "no node has them any more".into(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no answer in time; try `balsa module trial {}`", pushed.name),
    };
    ModuleTrialResponse { details_missing, ..ModuleTrialResponse::default() }
}

/// Pushes a module. Calls `on_stage` with each stage of the change.
pub(crate) async fn push(
    client: &Client,
    request: &ModulePushRequest,
    on_stage: &(dyn Fn(&Stage) + Sync),
) -> Result<Activation, Error> {
    follow(Some(UNLIMITED), on_stage, async |on_stage| client.module_push(request, on_stage).await)
        .await
}

/// Waits for the result of a push or a check. Without a `timeout`, which the client enforces, that
/// is for as long as the review reports progress.
pub(crate) async fn follow<T>(
    timeout: Option<Duration>,
    on_stage: &(dyn Fn(&Stage) + Sync),
    call: impl AsyncFnOnce(&(dyn Fn(&Stage) + Sync)) -> Result<T, balsa_client::Error>,
) -> Result<T, Error> {
    let (last, rehearses) = (Mutex::new(String::new()), Notify::new());
    let on_stage = |stage: &Stage| {
        on_stage(stage);
        stage.text.clone_into(&mut last.lock());
        if matches!(stage.kind, StageKind::Rehearsing | StageKind::Trial) {
            rehearses.notify_one();
        }
    };

    let stalls =
        async { while tokio::time::timeout(TIMEOUT, rehearses.notified()).await.is_ok() {} };
    let pushed = tokio::select! {
        pushed = call(&on_stage) => pushed,
        () = stalls, if timeout.is_none() => return Err(stalled(&last.lock(), no_answer(TIMEOUT))),
    };

    let stage = last.into_inner();
    pushed.map_err(|error| match error {
        balsa_client::Error::Unavailable { last, .. } if !stage.is_empty() => {
            Error::Undecided { stage, last }
        }
        error => error.into(),
    })
}

fn no_answer(time: Duration) -> String {
    format!("no answer within {time:?}")
}

fn stalled(stage: &str, last: String) -> Error {
    let stage = if stage.is_empty() { "waiting for a leader" } else { stage };
    Error::Undecided { stage: stage.into(), last }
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

/// `counter 0.2.0 8f1d5a0c2b3e`, as far as known.
pub(crate) fn title(row: &Activation) -> String {
    let parts = [row.name.clone(), row.version.clone(), short(&row.hash)];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ")
}

pub(crate) fn is_refused(row: &Activation) -> bool {
    matches!(row.outcome, Some(Outcome::Refused(_)))
}

/// The result of a change. The reasons of a refusal are in further lines.
pub(crate) fn outcome(row: &Activation) -> String {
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
    let mut text = "activated".to_owned();
    if !from_version.is_empty() {
        write!(text, " in place of {from_version} {}", short(from_hash)).expect("a String grows");
    }
    // The SDK also writes for indexes, timers and versioned values. So these writes do not show
    // that an `init` or a migration has run.
    let first = (*writes > SDK_WRITES).then_some(("activation", *writes, *bytes, *fuel));
    let second = configured.map(|it| ("configure", it.writes, it.bytes, it.fuel));
    for (ran, writes, bytes, fuel) in first.into_iter().chain(second) {
        let rows = if writes == 1 { "row" } else { "rows" };
        write!(text, "; {ran} wrote {writes} {rows} ({bytes} bytes) with {fuel} fuel")
            .expect("a String grows");
    }
    text.extend(warning.iter().map(|warning| format!("\nwarning: {warning}")));
    text
}
