//! `balsa effects`: the requests to targets that wait or have failed.
//!
//! A change first reads where its effects are, and then names these places. So it leaves alone what
//! has happened since, and can be repeated if an answer is lost.

use std::time::Duration;

use balsa_client::Client;
use balsa_protocol::admin::effects_change::Kind;
use balsa_protocol::admin::{EffectStatus, EffectsChange, EffectsRequest, EffectsResponse};
use balsa_protocol::command::EffectState;
use balsa_replica::effect_queues;
use clap::builder::NonEmptyStringValueParser as NonEmpty;
use serde_json::json;

use crate::common::json::to_json;
use crate::common::output::{BAD, PLAIN, WARNING, printable, time};
use crate::common::{Error, Exit, Session, Terminal};

/// A call may wait for an election.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Show the effects that are waiting, held (blocked or awaiting approval) or failed, and why
    List {
        #[command(flatten)]
        filter: Filter,
        /// Show at most this many; 0: all
        #[arg(long, value_name = "N", default_value_t = 100)]
        limit: u32,
        /// Continue an earlier list
        #[arg(long, value_name = "CURSOR")]
        after: Option<String>,
    },
    /// Try effects again now; if a handler has failed, only the handler runs again
    Retry {
        #[command(flatten)]
        filter: Filter,
        /// With KEY, send even an overdue effect. Without KEY, also send effects that may have been
        /// sent before a restore. A target may then act twice
        #[arg(long)]
        yes: bool,
    },
    /// Delete effects; if an effect has no response, its handler is told that the outcome is
    /// unknown
    Drop {
        #[command(flatten)]
        filter: Filter,
        /// Confirm a drop without KEY
        #[arg(long)]
        yes: bool,
    },
    /// Stop sending to all targets
    Pause,
    /// Resume sending, after a pause, a restore or `recover`
    Resume,
}

#[derive(Debug, clap::Args)]
pub(super) struct Filter {
    /// Only the effects with these idempotency keys
    #[arg(value_name = "KEY")]
    keys: Vec<String>,
    /// Only those in this state; failed includes unknown, which cannot be retried
    #[arg(long, value_parser = ["waiting", "held", "failed", "unknown"])]
    state: Option<String>,
    /// Only those for this target
    #[arg(long, value_name = "NAME", value_parser = NonEmpty::new())]
    target: Option<String>,
    /// Only those of this module
    #[arg(long, value_name = "NAME", value_parser = NonEmpty::new())]
    module: Option<String>,
}

impl From<Filter> for EffectsRequest {
    fn from(Filter { keys, state, target, module }: Filter) -> Self {
        let [state, target, module] = [state, target, module].map(Option::unwrap_or_default);
        Self { keys, state, target, module, ..Self::default() }
    }
}

pub(super) async fn run(command: Command, session: &mut Session<'_>) -> Result<Exit, Error> {
    match command {
        Command::List { filter, limit, after } => {
            let request =
                EffectsRequest { limit, after: after.unwrap_or_default(), ..filter.into() };
            print(&find(&session.operator(TIMEOUT).await?, request).await?, session.terminal)?;
            Ok(Exit::Ok)
        }
        Command::Retry { filter, .. } | Command::Drop { filter, .. }
            if filter.keys.is_empty() && filter.state.is_none() =>
        {
            Err(Error::Usage("pass the keys of effects, or --state"))
        }
        Command::Drop { filter, yes: false } if filter.keys.is_empty() => {
            Err(Error::Usage("this drops all effects that match, for good; pass --yes to confirm"))
        }
        Command::Retry { filter, yes } => change(Kind::Retry, filter.into(), yes, session).await,
        Command::Drop { filter, yes } => change(Kind::Drop, filter.into(), yes, session).await,
        Command::Pause => {
            switch(Kind::Pause, "paused; requests under way may still arrive", session).await
        }
        Command::Resume => switch(Kind::Resume, "resumed", session).await,
    }
}

async fn switch(kind: Kind, done: &str, session: &mut Session<'_>) -> Result<Exit, Error> {
    let change = EffectsChange { kind: kind.into(), ..EffectsChange::default() };
    session.operator(TIMEOUT).await?.change_effects(&change).await?;
    session.terminal.result(&json!({ "paused": kind == Kind::Pause }), done)?;
    Ok(Exit::Ok)
}

/// Joins pages, up to the limit of the request.
async fn find(client: &Client, mut request: EffectsRequest) -> Result<EffectsResponse, Error> {
    let mut effects = Vec::new();
    loop {
        let mut page = client.effects(&request).await?;
        let count = u32::try_from(page.effects.len()).unwrap_or(u32::MAX);
        effects.append(&mut page.effects);
        if page.next.is_empty() || (1..=count).contains(&request.limit) {
            return Ok(EffectsResponse { effects, ..page });
        }
        (request.after, request.limit) = (page.next, request.limit.saturating_sub(count));
    }
}

fn print(found: &EffectsResponse, terminal: &mut Terminal) -> Result<(), Error> {
    if terminal.is_json() {
        return terminal.line(to_json(found).to_string());
    }
    for effect in &found.effects {
        let style = match effect.queue() {
            EffectState::Waiting => PLAIN,
            EffectState::Held => WARNING,
            EffectState::Failed | EffectState::Unknown => BAD,
        };
        terminal.styled(style, describe(effect))?;
    }
    terminal.flush()?;
    if !found.next.is_empty() {
        terminal.note(&format!("more follow: pass --after {}, or --limit 0", found.next));
    } else if found.effects.is_empty() {
        terminal.note("no effects");
    }
    Ok(())
}

/// A line, and one each for reason, request, answer and tag. These would not fit into a table.
fn describe(effect: &EffectStatus) -> String {
    let EffectStatus { key, state, module, target, method, path, reason, attempts, .. } = effect;
    let (time, path, reason) = (time(effect.time_ms), printable(path), printable(reason));
    let state = if effect.queue() == EffectState::Unknown { "unknown" } else { state };
    let mut line = format!("{key}  {time}  {state:<7}  {module} -> {target}  {method} {path}");
    if !effect.handler.is_empty() {
        line += &format!("  handler {}", printable(&effect.handler));
    }
    let lines = match attempts {
        _ if reason.is_empty() => line,
        0 => format!("{line}\n  {reason}"),
        _ => format!("{line}\n  {reason} (failed attempts: {attempts})"),
    };
    let data = [
        ("request", &effect.request_excerpt),
        ("answer", &effect.excerpt),
        ("tag", &effect.tag_text),
    ];
    let data = data.into_iter().filter(|(_, text)| !text.is_empty());
    data.fold(lines, |lines, (name, text)| format!("{lines}\n  {name}: {}", printable(text)))
}

fn has_doubts(place: &EffectsChange, found: &EffectsResponse) -> bool {
    place.queue() == EffectState::Held
        && found.targets.iter().any(|target| target.name == place.target && target.in_doubt > 0)
}

async fn change(
    kind: Kind,
    request: EffectsRequest,
    is_confirmed: bool,
    session: &mut Session<'_>,
) -> Result<Exit, Error> {
    let client = session.operator(TIMEOUT).await?;
    let (found, places) = if request.keys.is_empty() {
        let found = client.effects(&EffectsRequest { limit: 1, ..request.clone() }).await?;
        let places = of_queues(&request, &found);
        if !is_confirmed && places.iter().any(|place| has_doubts(place, &found)) {
            return Err(Error::Usage(
                "some held effects may have been sent before a restore, and their target could act \
                 twice; name those to send by their keys, or pass --yes to send all",
            ));
        }
        (found, places)
    } else {
        let found = find(&client, request.clone()).await?;
        let places = request.keys.iter().map(|key| of_key(kind, key, &found));
        let mut places = places.collect::<Result<Vec<_>, _>>()?.concat();
        places.iter_mut().for_each(|place| place.confirmed = is_confirmed);
        (found, places)
    };
    let mut count = 0;
    for place in places {
        if (kind, place.queue()) == (Kind::Retry, EffectState::Unknown) {
            let left = "those whose module was told that the outcome is unknown are not retried";
            session.terminal.note(&format!("{}: {left}", place.target));
            continue;
        }
        let mut next = Some(place.first);
        while let Some(first) = next {
            let change = EffectsChange { kind: kind.into(), first, ..place.clone() };
            let step = client.change_effects(&change).await?;
            (count, next) = (count + step.count, step.next);
        }
    }
    if found.paused && kind == Kind::Retry {
        session.terminal.note("warning: nothing is sent until `balsa effects resume`");
    }
    let verb = match (kind, count) {
        (Kind::Retry, 0) => "retried",
        (Kind::Retry, _) if request.keys.is_empty() => {
            "retried; those that fail again stay in `balsa effects list`. Overdue ones fail again \
             unsent: to send one, retry it by its key"
        }
        (Kind::Retry, _) => "retried; those that fail again stay in `balsa effects list`",
        _ => "dropped",
    };
    session.terminal.result(&json!({ "count": count }), format!("{count} {verb}"))?;
    Ok(Exit::Ok)
}

/// The queues that are asked for, up to their present ends.
fn of_queues(request: &EffectsRequest, found: &EffectsResponse) -> Vec<EffectsChange> {
    let queues = effect_queues(&request.state).expect("clap has checked the state");
    let targets = found.targets.iter();
    let targets = targets.filter(|it| request.target.is_empty() || it.name == request.target);
    let all = targets.flat_map(|target| queues.iter().map(move |queue| (target, *queue)));
    all.filter(|(target, queue)| *queue != EffectState::Unknown || target.unknown > 0)
        .map(|(target, queue)| EffectsChange {
            target: target.name.clone(),
            queue: queue.into(),
            last: target.last_number,
            module: request.module.clone(),
            ..EffectsChange::default()
        })
        .collect()
}

/// Several effects can have a key that a module has named.
fn of_key(kind: Kind, key: &str, found: &EffectsResponse) -> Result<Vec<EffectsChange>, Error> {
    let refuse = |why| Err(Error::Effect { key: key.into(), why });
    let all: Vec<_> = found.effects.iter().filter(|effect| effect.key == key).collect();
    let Some(first) = all.first() else {
        return refuse("is not in the list, and may be done; or this is not a whole key");
    };
    if all.iter().any(|it| it.target != first.target || it.module != first.module) {
        return refuse("is the key of several targets or modules; add --target and --module");
    }
    if kind == Kind::Retry && all.iter().all(|it| it.queue() == EffectState::Unknown) {
        return refuse("cannot be retried: its module was told that the outcome is unknown");
    }
    let place = |effect: &EffectStatus| EffectsChange {
        target: effect.target.clone(),
        queue: effect.queue,
        first: effect.number,
        last: effect.number,
        ..EffectsChange::default()
    };
    Ok(all.into_iter().map(place).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_cannot_pose_as_another_effect() {
        let effect = EffectStatus { reason: "a\nb\x1b[2J".into(), ..EffectStatus::default() };
        assert_eq!(describe(&effect).lines().skip(1).collect::<Vec<_>>(), [r"  a\nb\u001b[2J"]);
    }
}
