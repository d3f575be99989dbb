//! `balsa module trial NAME`: the report of the last review of a new version.

use balsa_protocol::command::TrialVerdict;

use crate::common::hints::note_unknown_module;
use crate::common::json::to_json;
use crate::common::output::{BAD, GOOD, PLAIN, WARNING, time};
use crate::common::push::{is_refused, title};
use crate::common::{Error, Exit, Session, TIMEOUT, trial};

pub(super) async fn run(name: &str, session: &mut Session<'_>) -> Result<Exit, Error> {
    let client = session.operator(TIMEOUT).await?;
    let last = client.module_trial(name).await?;
    let terminal = &mut *session.terminal;
    let tried = last.activation.as_ref().and_then(|row| Some((row, row.trial.as_ref()?)));
    let Some((row, tried)) = tried else {
        terminal.note(&format!("no review of {name} is known; only a change of its code gets one"));
        note_unknown_module(name, &client, terminal).await;
        return Ok(Exit::No);
    };

    // The report stands without this note, so an error is no reason to fail.
    let history = client.module_history(name).await.unwrap_or_default();
    if let Some(later) = history.iter().rfind(|it| it.index > row.index && it.hash != row.hash) {
        let how = if is_refused(later) { "was refused before its trial" } else { "had no trial" };
        let what = format!("{} {how}, at index {}", title(later), later.index);
        terminal.note(&format!("{what}; this report is of an earlier version"));
    }
    if terminal.is_json() {
        return terminal.line(to_json(&last).to_string()).map(|()| Exit::Ok);
    }

    let outcome = if is_refused(row) { "refused" } else { "activated" };
    let when = format!("at index {}, {}", row.index, time(row.time_ms));
    terminal.line(format!("{}: {outcome} {when}", title(row)))?;
    let style = match tried.verdict() {
        TrialVerdict::Rejected => BAD,
        _ if trial::is_alarming(tried) => WARNING,
        TrialVerdict::Passed => GOOD,
        _ => PLAIN,
    };
    terminal.styled(style, trial::summary(tried))?;
    trial::report(row, tried, &last).iter().try_for_each(|line| terminal.line(line))?;
    Ok(Exit::Ok)
}
