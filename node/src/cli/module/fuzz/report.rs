//! What a search has done and found, as text and as JSON.

use std::path::PathBuf;
use std::time::Duration;

use balsa_engine::wasm::{MethodKind, Module};
use balsa_fuzz::{Calls, Tally};
use balsa_host::script::Finding;
use balsa_sdk::abi::RESERVED;
use serde_json::{Value, json};

use super::deeds::Deeds;
use super::stage::Stage;
use crate::common::output::{BAD, PLAIN, WARNING, printable};
use crate::common::{Error, Exit, Terminal};

/// Characters that the text shows of a refusal, and of a step.
const REFUSAL_SHOWN: usize = 70;
const STEP_SHOWN: usize = 400;

#[derive(Default)]
pub(super) struct Report {
    pub(super) seed: u64,
    /// Without shrinking.
    pub(super) took: Duration,
    pub(super) interrupted: bool,
    /// Whether that was before a length that the user has asked for.
    pub(super) is_cut_short: bool,
    pub(super) has_check: bool,
    pub(super) has_invariant: bool,
    /// With the methods of the module under test only.
    pub(super) tally: Tally,
    /// Its timers and handlers.
    pub(super) tasks: Vec<(String, Calls)>,
    /// The commands and tasks that the version under test has never run with success.
    pub(super) never_succeeded: Vec<String>,
    pub(super) requires_success: bool,
    /// The texts of known findings, and how often each was met.
    pub(super) allowed: Vec<(String, u64)>,
    pub(super) effects_unchecked: bool,
    /// Why the search says nothing about the module.
    pub(super) in_vain: Option<String>,
    pub(super) found: Option<Found>,
}

pub(super) struct Found {
    pub(super) finding: Finding,
    /// The length before shrinking.
    pub(super) found_steps: usize,
    pub(super) steps: Vec<Deeds>,
    pub(super) file: Option<PathBuf>,
}

pub(super) fn progress(tally: &Tally, took: Duration) -> String {
    let Tally { steps, runs, behaviours, .. } = tally;
    let (seconds, rate) = (took.as_secs_f64(), *steps as f64 / took.as_secs_f64());
    let (steps, runs) = (counted(*steps, "step"), counted(*runs, "run"));
    let kinds = counted(*behaviours, "kind");
    format!("{seconds:.1} s: {steps} in {runs}, {rate:.0} a second, {kinds} of outcome")
}

fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

impl Report {
    pub(super) fn count(
        &mut self,
        tally: &Tally,
        Stage { module, has_invariant, plan, host, .. }: &Stage,
    ) {
        self.tally = tally.clone();
        self.allowed = host.known_findings();
        self.effects_unchecked = !host.unchecked_effects().is_empty();
        self.count_successes(module);
        let counts = &mut self.tally.methods;
        counts.retain(|_, calls| calls.module == module.name());
        self.has_check = module.has_check() || module.checks_effects();
        self.has_invariant = *has_invariant || module.checks_effects();
        let commands = module.methods().iter().filter(|it| it.kind == MethodKind::Command);
        let commands: Vec<_> = commands.filter_map(|it| counts.get(&it.path)).collect();
        let lacks = |what| format!("no {what}; show it valid calls with --examples");
        self.in_vain = if plan.upgrade.is_some() && tally.upgrades.succeeded == 0 {
            let why = tally.upgrades.commonest_refusal().unwrap_or("the search was too short");
            Some(format!("no upgrade succeeded: {why}"))
        } else if commands.is_empty() {
            counts.values().all(|it| it.succeeded == 0).then(|| lacks("query succeeded"))
        } else if tally.accepted == 0 {
            Some(lacks("command succeeded"))
        } else {
            // If all of its commands succeed without a write, the module keeps no rows.
            let is_shut_out = tally.changes == 0 && commands.iter().any(|it| it.succeeded == 0);
            is_shut_out.then(|| lacks("command changed anything"))
        };
    }

    fn count_successes(&mut self, module: &Module) {
        let Tally { methods, code, .. } = &self.tally;
        let runs = |place: &str| code.get(place).cloned().unwrap_or_default();
        self.tasks = tasks(module).into_iter().map(|it| (it.clone(), runs(&it))).collect();
        let commands = module.methods().iter().filter(|it| it.kind == MethodKind::Command);
        let commands = commands.filter(|it| methods.contains_key(&it.path));
        let commands = commands.map(|it| (short(&it.path).to_owned(), runs(&it.path)));
        for (name, _) in commands.chain(self.tasks.clone()).filter(|it| it.1.succeeded == 0) {
            match self.allowed.iter_mut().find(|(text, _)| *text == never_succeeded(&name)) {
                Some((_, count)) => *count += 1,
                None => self.never_succeeded.push(name),
            }
        }
    }

    pub(super) fn print(mut self, terminal: &mut Terminal) -> Result<Exit, Error> {
        self.in_vain.take_if(|_| self.found.is_some());
        let falls_short = self.requires_success && !self.never_succeeded.is_empty();
        let ok =
            self.found.is_none() && !falls_short && self.in_vain.is_none() && !self.is_cut_short;
        if terminal.is_json() {
            terminal.line(self.to_json(ok).to_string())?;
        } else {
            if self.tally.steps > 0 {
                self.print_counts(terminal)?;
            }
            self.print_result(terminal)?;
            terminal.verdict(ok)?;
        }
        Ok(if ok { Exit::Ok } else { Exit::No })
    }

    fn print_counts(&self, terminal: &mut Terminal) -> Result<(), Error> {
        let Tally { methods, upgrades, rollbacks, timers, answers, .. } = &self.tally;
        let changes = [("upgrade", upgrades), ("rollback", rollbacks)];
        let rows = methods.iter().map(|(path, calls)| (short(path), calls));
        let rows = rows.chain(self.tasks.iter().map(|(name, runs)| (name.as_str(), runs)));
        let rows: Vec<_> = rows.chain(changes.into_iter().filter(|it| it.1.tried > 0)).collect();
        let cells = rows.iter().map(|(name, calls)| {
            let refusal = cut(calls.commonest_refusal().unwrap_or_default(), REFUSAL_SHOWN);
            vec![name.to_string(), calls.tried.to_string(), calls.succeeded.to_string(), refusal]
        });
        let style = |at: usize| if rows[at].1.succeeded == 0 { WARNING } else { PLAIN };
        terminal.table(&["METHOD", "CALLS", "SUCCEEDED", "COMMONEST REFUSAL"], cells, style)?;
        terminal.line(format!("\n{}", progress(&self.tally, self.took)))?;
        let end = if self.interrupted { "; interrupted" } else { "" };
        let (timers, answers) = (counted(*timers, "timer"), counted(*answers, "answer"));
        terminal.line(format!("{timers}, {answers}, seed {}{end}", self.seed))?;
        for (text, count) in &self.allowed {
            terminal.line(format!("allowed {}: {}", counted(*count, "time"), printable(text)))?;
        }
        let is_finding = |text: &str| !text.ends_with(&never_succeeded(""));
        if self.has_check && self.allowed.iter().any(|(text, met)| *met > 0 && is_finding(text)) {
            terminal
                .warn("while an allowed rule or index is broken, later rules are not checked")?;
        }
        if self.effects_unchecked {
            terminal.warn(balsa_host::EFFECTS_UNCHECKED)?;
        }
        for (name, calls) in rows {
            if let Some(error) = &calls.internal {
                terminal.warn(format!("{name} returned {}", cut(error, STEP_SHOWN)))?;
            }
        }
        Ok(())
    }

    fn print_result(&self, terminal: &mut Terminal) -> Result<(), Error> {
        if let Some(found) = &self.found {
            return found.print(terminal);
        }
        if let Some(why) = &self.in_vain {
            return terminal.styled(BAD, format!("the search got nowhere: {why}"));
        }
        if self.is_cut_short {
            terminal.styled(BAD, "the search was interrupted before its --steps or --duration")?;
        }
        if !self.has_check {
            terminal.warn(
                "no invariant or index was checked: the module has none, or its SDK needs \
                 `balsa module upgrade`",
            )?;
        } else if !self.has_invariant {
            terminal.warn("the module has no invariant; add one to its export! or defineModule")?;
        }
        for (was_tried, what) in [
            (true, "never succeeded; --examples can show valid calls"),
            (false, "got no calls; search for longer"),
        ] {
            let methods = self.tally.methods.iter();
            let missed = methods.filter(|(_, it)| it.succeeded == 0 && (it.tried > 0) == was_tried);
            let missed = missed.map(|(path, _)| short(path)).filter(|it| !self.lists(it));
            let missed = missed.collect::<Vec<_>>().join(", ");
            if !missed.is_empty() {
                terminal.warn(format!("{missed} {what}"))?;
            }
        }
        self.print_never_succeeded(terminal)
    }

    /// Whether another line says that this method has never succeeded.
    fn lists(&self, name: &str) -> bool {
        self.never_succeeded.iter().any(|it| it == name)
            || self.allowed.iter().any(|(text, _)| *text == never_succeeded(name))
    }

    fn print_never_succeeded(&self, terminal: &mut Terminal) -> Result<(), Error> {
        for line in self.never_succeeded.iter().map(|it| never_succeeded(it)) {
            match self.requires_success {
                true => terminal.styled(BAD, line)?,
                false => terminal.warn(line)?,
            }
        }
        if !self.never_succeeded.is_empty() {
            terminal
                .line("that code is untested: add --examples or --archive, or search for longer")?;
        }
        Ok(())
    }

    fn to_json(&self, ok: bool) -> Value {
        let counts = |it: &Calls| json!({ "calls": it.tried, "succeeded": it.succeeded, "refusal": it.commonest_refusal() });
        let Tally { steps, runs, timers, answers, methods, upgrades, rollbacks, .. } = &self.tally;
        let methods = methods.iter().map(|(path, calls)| {
            let mut json = counts(calls);
            json["method"] = json!(path);
            json["internal"] = json!(calls.internal);
            json
        });
        let tasks = self.tasks.iter().map(|(name, runs)| {
            let mut json = counts(runs);
            json["task"] = json!(name);
            json
        });
        let allowed =
            self.allowed.iter().map(|(text, count)| json!({ "text": text, "count": count }));
        json!({
            "ok": ok, "seed": self.seed, "steps": steps, "runs": runs,
            "seconds": self.took.as_secs_f64(), "interrupted": self.interrupted,
            "got_nowhere": self.in_vain.is_some(), "methods": methods.collect::<Vec<_>>(),
            "timers": timers, "answers": answers, "has_check": self.has_check,
            "has_invariant": self.has_invariant, "effects_unchecked": self.effects_unchecked,
            "tasks": Value::from_iter(tasks), "never_succeeded": self.never_succeeded,
            "allowed": Value::from_iter(allowed),
            "upgrades": counts(upgrades), "rollbacks": counts(rollbacks),
            "failure": self.found.as_ref().map(Found::to_json),
        })
    }
}

impl Found {
    fn print(&self, terminal: &mut Terminal) -> Result<(), Error> {
        if let count @ 1.. = self.steps.len() {
            let steps = if count == 1 { "step" } else { "steps" };
            let found = self.found_steps;
            terminal.line(format!("\na failure in {count} {steps}, shrunk from {found}:"))?;
        }
        for step in &self.steps {
            terminal.line(format!("  {}", cut(&step.line, STEP_SHOWN)))?;
            for line in step.describe() {
                terminal.line(format!("      {}", cut(&line, STEP_SHOWN)))?;
            }
        }
        terminal.styled(BAD, self.finding.to_string().trim_end())?;
        if let Some(file) = &self.file {
            terminal.line(format!("saved as {}", file.display()))?;
            terminal.line("`balsa module host` with that file replays it")?;
        }
        Ok(())
    }

    fn to_json(&self) -> Value {
        let Finding { kind, module, place, message } = &self.finding;
        let steps = self.steps.iter().map(|it| it.line.parse().unwrap_or_else(|_| json!(it.line)));
        json!({
            "kind": kind.name(), "module": module, "place": place, "message": message,
            "file": self.file.as_ref().map(|file| file.to_string_lossy()),
            "found_steps": self.found_steps, "steps": steps.collect::<Vec<Value>>(),
            "did": Value::from_iter(self.steps.iter().map(|it| it.json.clone())),
        })
    }
}

/// Its timers and handlers, as their runs are named.
fn tasks(module: &Module) -> Vec<String> {
    let named = module.tasks().filter(|it| !it.name.is_empty() && !it.name.starts_with(RESERVED));
    let mut tasks: Vec<_> = named.map(ToString::to_string).collect();
    tasks.extend(module.handlers().is_none().then(|| "handler".into()));
    tasks.extend((module.takes_alarms() && module.declaration().is_none()).then(|| "alarm".into()));
    tasks
}

fn never_succeeded(name: &str) -> String {
    format!("{name} never succeeded")
}

/// `Service/Method`
fn short(path: &str) -> &str {
    path.rsplit('.').next().unwrap_or(path).trim_start_matches('/')
}

/// One line of at most `length` characters, and dots if there are more.
fn cut(text: &str, length: usize) -> String {
    let text = printable(text);
    match text.char_indices().nth(length) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.into(),
    }
}
