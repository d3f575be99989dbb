//! `balsa module list` and `history`.
//!
//! The list has three sources: the active modules and each node's desired state, both from the
//! nodes' status, and the history, which has the reason why a desired module is not active.

use std::collections::{BTreeMap, BTreeSet};

use balsa_protocol::admin::unused_file::Why;
use balsa_protocol::admin::{Change, ModuleStatus, StatusResponse, Task};
use balsa_protocol::command::activation::Outcome;
use balsa_protocol::command::{Activation, Source, Trial, TrialVerdict};
use balsa_protocol::ids::short;
use balsa_review::words;
use serde_json::{Value, json};

use crate::common::hints::note_unknown_module;
use crate::common::json::to_json;
use crate::common::output::{BAD, GOOD, PLAIN, WARNING, time};
use crate::common::push::{is_refused, outcome, title};
use crate::common::{Error, Exit, Session, Terminal, describe, trial};

pub(super) async fn run(session: &mut Session<'_>) -> Result<Exit, Error> {
    let client = session.observer().await?;
    let (status, history) = (client.status().await?, client.module_history("").await?);
    let modules = status.nodes.iter().flat_map(|node| {
        let desired = node.desired.iter().flat_map(|desired| &desired.modules);
        node.modules.iter().map(|module| &module.name).chain(desired.map(|module| &module.name))
    });
    let names: BTreeSet<_> = modules
        .chain(status.changes.iter().map(|change| &change.name).filter(|name| !name.is_empty()))
        .chain(history.iter().map(|row| &row.name))
        .collect();
    for module in names.into_iter().map(|name| Module::of(name, &status, &history)) {
        match session.terminal.is_json() {
            _ if module.is_gone() => {}
            true => session.terminal.line(module.to_json().to_string())?,
            false => module.print(session.terminal)?,
        }
    }
    Ok(Exit::Ok)
}

struct Module<'a> {
    name: &'a str,
    active: Option<&'a ModuleStatus>,
    /// Other desired code, by hash, with the names of the nodes.
    desired: BTreeMap<&'a [u8], Vec<&'a str>>,
    change: Option<&'a Change>,
    last: Option<&'a Activation>,
    /// The newer request that keeps the file from being deployed, in words.
    replaced_by: Option<&'a str>,
    /// The refusal that keeps the file's code or settings from being active.
    refusal: Option<&'a Activation>,
    /// Of the active code.
    trial: Option<&'a Trial>,
    has_state: bool,
    tasks: Vec<&'a Task>,
}

impl<'a> Module<'a> {
    fn of(name: &'a str, status: &'a StatusResponse, history: &'a [Activation]) -> Self {
        let active = status.nodes.iter().flat_map(|node| &node.modules);
        let active = active.filter(|module| module.name == name).max_by_key(|m| m.generation);
        let mut desired: BTreeMap<&[u8], Vec<&str>> = BTreeMap::new();
        for node in &status.nodes {
            let modules = node.desired.iter().flat_map(|desired| &desired.modules);
            // An empty hash is the built-in module.
            let other = modules.filter(|module| {
                module.name == name
                    && !module.hash.is_empty()
                    && active.is_none_or(|active| active.hash != module.hash)
            });
            other.for_each(|module| desired.entry(&module.hash).or_default().push(&node.name));
        }
        let mut rows = history.iter().rev().filter(|row| row.name == name);
        let last = rows.clone().next();
        // A change of settings alone has a row of the same code, without a trial.
        let trial = rows
            .clone()
            .filter(|row| !is_refused(row))
            .take_while(|row| active.is_some_and(|active| active.hash == row.hash))
            .find_map(|row| row.trial.as_ref());
        // A refusal changes nothing.
        let settled = rows.find(|row| !is_refused(row));
        let unused = status.unused_files.iter().find(|file| file.name == name);
        let unused = unused.and_then(|file| file.why.as_ref());
        Self {
            name,
            replaced_by: match unused {
                Some(Why::ReplacedBy(by)) => Some(by),
                _ => None,
            },
            refusal: history.iter().find(|row| unused == Some(&Why::RefusedIndex(row.index))),
            active,
            desired,
            change: status.changes.iter().find(|change| change.name == name),
            last,
            trial,
            has_state: settled.is_some_and(|row| !matches!(row.outcome, Some(Outcome::Dropped(_)))),
            tasks: status.tasks.iter().filter(|task| task.module == name).collect(),
        }
    }

    fn is_gone(&self) -> bool {
        self.active.is_none() && self.desired.is_empty() && self.change.is_none() && !self.has_state
    }

    fn print(&self, terminal: &mut Terminal) -> Result<(), Error> {
        match self.active {
            Some(active) => {
                let (module, index) = (describe::module(active), active.generation);
                terminal.styled(GOOD, format!("{module}: active since index {index}"))?;
            }
            None if self.has_state => {
                terminal.line(format!("{}: stopped; its state is kept", self.name))?;
            }
            None => terminal.line(format!("{}: not active", self.name))?,
        }
        if let Some(tried) = self.trial {
            let style = if trial::is_alarming(tried) { WARNING } else { PLAIN };
            terminal.styled(style, format!("  {}", trial::summary(tried)))?;
            trial::reservations(tried)
                .iter()
                .try_for_each(|line| terminal.line(format!("    {line}")))?;
        }
        for task in &self.tasks {
            let style = if task.stalled { BAD } else { PLAIN };
            terminal.styled(style, format!("  {}", describe::task(task)))?;
        }
        for (hash, nodes) in &self.desired {
            terminal.line(format!("  desired: {} on {}", short(hash), nodes.join(", ")))?;
        }
        if let Some(by) = self.replaced_by {
            terminal.line(format!("  {}", describe::replaced_file(self.name, by)))?;
        }

        let is_notable = |row: &&Activation| {
            is_refused(row) && (self.desired.contains_key(&row.hash[..]) || has_failed_trial(row))
        };
        if let Some(change @ Change { hash, stage, .. }) = self.change {
            let by = describe::wanted_by(change);
            let text = format!("  changing to {} ({by}): {stage}", short(hash));
            terminal.styled(WARNING, text)?;
        } else if let Some(row) = self.last.filter(is_notable).or(self.refusal) {
            let mut outcome = outcome(row);
            let verdict =
                |tried| [trial::summary(tried)].into_iter().chain(trial::reservations(tried));
            outcome.extend(row.trial.iter().flat_map(verdict).map(|line| format!("\n{line}")));
            let outcome = outcome.replace('\n', "\n    ");
            terminal.styled(BAD, format!("  {} at index {}: {outcome}", title(row), row.index))?;
        }
        Ok(())
    }

    fn to_json(&self) -> Value {
        json!({
            "name": self.name,
            "active": self.active.map(to_json),
            "change": self.change.map(to_json),
            "last": self.last.map(to_json),
            "trial": self.trial.map(to_json),
            "tasks": self.tasks.iter().copied().map(to_json).collect::<Value>(),
        })
    }
}

fn has_failed_trial(row: &Activation) -> bool {
    row.trial.as_ref().is_some_and(|tried| tried.verdict() == TrialVerdict::Rejected)
}

pub(super) async fn history(name: &str, session: &mut Session<'_>) -> Result<Exit, Error> {
    let client = session.observer().await?;
    let history = client.module_history(name).await?;
    let terminal = &mut *session.terminal;
    if terminal.is_json() {
        history.iter().try_for_each(|row| terminal.line(to_json(row).to_string()))?;
    } else if history.is_empty() {
        terminal.note("no module has such a history");
        note_unknown_module(name, &client, terminal).await;
    } else {
        let header = ["INDEX", "TIME", "MODULE", "BY", "OUTCOME"];
        terminal.table(&header, history.iter().map(row), |_| PLAIN)?;
    }
    Ok(if history.is_empty() { Exit::No } else { Exit::Ok })
}

fn row(row: &Activation) -> Vec<String> {
    let by = match row.source() {
        _ if !row.proposed_by.is_empty() => row.proposed_by.clone(),
        Source::Unspecified => "-".into(),
        source => source.as_str_name().trim_start_matches("SOURCE_").to_lowercase(),
    };

    let mut outcome = outcome(row);
    if let Some(tried) = &row.trial {
        let end_of_line = outcome.find('\n').unwrap_or(outcome.len());
        outcome.insert_str(end_of_line, &format!("; {}", trial::verdict(tried)));
        if !is_refused(row) {
            let findings = tried.findings.iter().map(|it| format!("found: {}", words::finding(it)));
            let lines: BTreeSet<_> = findings.chain(trial::reservations(tried)).collect();
            outcome.extend(lines.iter().map(|line| format!("\n{line}")));
        }
    }
    vec![row.index.to_string(), time(row.time_ms), title(row), by, outcome]
}
