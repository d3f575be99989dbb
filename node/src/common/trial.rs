//! The report of a trial, in words: how a new version of a module has done on the cluster's calls.
//!
//! Requests, messages and backtraces come from users. Each of their lines is indented, so that it
//! cannot pass for a line of the report. [`Terminal`](super::Terminal) escapes control characters.

use balsa_engine::command::TrapClass;
use balsa_protocol::admin::{ModuleTrialResponse, TrialDetail};
use balsa_protocol::command::{
    Activation, InvariantResult, Trial, TrialFinding, TrialFindingKind, TrialMethod, TrialVerdict,
};
use balsa_protocol::ids::short;

use super::output::{printable, table_lines};

/// Such as `trial passed`.
pub(crate) fn verdict(trial: &Trial) -> &'static str {
    match trial.verdict() {
        TrialVerdict::Passed if total(trial, calls) == 0 => "trial had no calls to try",
        TrialVerdict::Passed if has_new_errors(trial) => "trial passed with new errors",
        TrialVerdict::Passed => "trial passed",
        TrialVerdict::Inconclusive => "trial inconclusive",
        TrialVerdict::Rejected => "trial failed",
        TrialVerdict::Warned => "trial failed, but 0.5.0 activated the version",
        TrialVerdict::Accepted => "trial failed, and an operator accepted that",
        TrialVerdict::Skipped => "trial skipped",
        TrialVerdict::Unchecked => "trial checked nothing",
        TrialVerdict::Unspecified => "trial with a verdict that only a newer balsa knows",
    }
}

/// The verdict and its main figures, in one line.
pub(crate) fn summary(trial: &Trial) -> String {
    let total = |count: fn(&TrialMethod) -> u64| total(trial, count);
    let mut facts = Vec::new();
    match total(calls) {
        0 => {}
        1 => facts.push("1 call".to_owned()),
        calls => facts.push(format!("{calls} calls")),
    }
    if let different @ 1.. = total(|method| method.different) {
        facts.push(format!("{different} answered differently"));
    }
    if let errors @ 1.. = total(|method| method.new_errors) {
        facts.push(format!("{errors} OK before and now an error"));
    }
    if let trapped @ 1.. = total(|method| method.trapped) {
        facts.push(format!("{trapped} trapped"));
    }
    if let Some(change) = fuel_change(total(|it| it.active_fuel), total(|it| it.candidate_fuel)) {
        facts.push(format!("fuel {change}"));
    }
    if has_warning(trial, TrialFindingKind::ExcusedTrap) {
        facts.push("traps that may be the copy's fault".into());
    }
    if has_warning(trial, TrialFindingKind::InvariantFailedBefore) {
        facts.push("the invariant already failed before".into());
    } else if [trial.invariant_before(), trial.invariant_after()].contains(&InvariantResult::Fails)
    {
        facts.push("the invariant fails".into());
    } else if facts.is_empty() && trial.invariant_after() == InvariantResult::Passes {
        facts.push("the invariant passes".into());
    }
    if !trial.unchecked.is_empty() && trial.verdict() != TrialVerdict::Unchecked {
        facts.push("partly unchecked".into());
    }

    if facts.is_empty() {
        return verdict(trial).into();
    }
    format!("{}: {}", verdict(trial), facts.join(", "))
}

/// Whether the trial had no call to try and has nothing else to report, as on an idle cluster.
pub(crate) fn is_uneventful(trial: &Trial) -> bool {
    total(trial, calls) == 0 && trial.unchecked.is_empty() && !is_alarming(trial)
}

/// Whether an operator should read the whole report.
pub(crate) fn is_alarming(trial: &Trial) -> bool {
    has_details(trial) || has_new_errors(trial)
}

/// Whether the node that ran the trial has requests or messages about it.
pub(crate) fn has_details(trial: &Trial) -> bool {
    !trial.findings.is_empty() || !trial.warnings.is_empty()
}

fn has_new_errors(trial: &Trial) -> bool {
    total(trial, |method| method.new_errors) > 0
}

fn has_warning(trial: &Trial, kind: TrialFindingKind) -> bool {
    trial.warnings.iter().any(|it| it.kind() == kind)
}

fn total(trial: &Trial, count: fn(&TrialMethod) -> u64) -> u64 {
    trial.methods.iter().map(count).sum()
}

/// What follows the [`summary`] of the trial of `row`. `known` has the details of its findings.
pub(crate) fn report(row: &Activation, trial: &Trial, known: &ModuleTrialResponse) -> Vec<String> {
    let mut lines = Vec::new();
    if trial.verdict() == TrialVerdict::Skipped {
        return lines;
    }

    lines.extend(methods(&trial.methods));
    lines.push(invariant(trial));
    lines.extend(trial.unchecked.iter().map(|what| format!("unchecked: {}", printable(what))));

    // Two queries can have equal findings, so each detail is used once.
    let mut details: Vec<_> = known.details.iter().collect();
    for finding in trial.findings.iter().chain(&trial.warnings) {
        lines.push(String::new());
        lines.push(describe_finding(finding));
        if let Some(at) = details.iter().position(|it| it.finding.as_ref() == Some(finding)) {
            lines.extend(detail(details.remove(at)));
        }
    }
    if !known.details_missing.is_empty() {
        lines.push(format!("no details: {}", printable(&known.details_missing)));
    }

    if trial.verdict() == TrialVerdict::Rejected {
        lines.push(String::new());
        lines.extend(remedies(row));
    }
    lines
}

fn calls(method: &TrialMethod) -> u64 {
    method.equal + method.different + method.new_errors + method.trapped
}

/// Such as `+12 %`. `None` if the active version has used no fuel.
fn fuel_change(active: u64, candidate: u64) -> Option<String> {
    let percent = (active > 0).then(|| (candidate as f64 / active as f64 - 1.0) * 100.0)?;
    Some(format!("{:+} %", percent.round() as i64))
}

fn method_name(path: &str) -> String {
    printable(path.trim_start_matches('/')).into_owned()
}

/// A table of the methods that were tried, and a line with the others.
fn methods(methods: &[TrialMethod]) -> Vec<String> {
    let (tried, untried): (Vec<_>, Vec<_>) = methods.iter().partition(|method| calls(method) > 0);
    let row = |method: &&TrialMethod| {
        vec![
            method_name(&method.method),
            method.equal.to_string(),
            method.different.to_string(),
            method.new_errors.to_string(),
            method.trapped.to_string(),
            fuel_change(method.active_fuel, method.candidate_fuel).unwrap_or_else(|| "-".into()),
        ]
    };

    let mut lines = Vec::new();
    if !tried.is_empty() {
        let header = ["METHOD", "EQUAL", "DIFFERENT", "NEW ERRORS", "TRAPPED", "FUEL"];
        lines = table_lines(&header, tried.iter().map(row));
    }
    if !untried.is_empty() {
        let names: Vec<_> = untried.iter().map(|method| method_name(&method.method)).collect();
        lines.push(format!("no calls to try: {}", names.join(", ")));
    }
    lines
}

fn invariant(trial: &Trial) -> String {
    let word = |result| match result {
        InvariantResult::Passes => "passes",
        InvariantResult::Fails => "fails",
        InvariantResult::Unchecked | InvariantResult::Unspecified => "unchecked",
    };
    match (trial.invariant_before(), trial.invariant_after()) {
        (InvariantResult::Unspecified, InvariantResult::Unspecified) => "invariant: none".into(),
        (before, after) => {
            format!("invariant: {} before the calls, {} after them", word(before), word(after))
        }
    }
}

fn describe_finding(finding: &TrialFinding) -> String {
    let index = finding.index;
    let method = match method_name(&finding.method) {
        name if name.is_empty() => "a call".into(),
        name => name,
    };
    let class = match TrapClass::from_number(finding.trap) {
        // A module in TypeScript ends a `throw` in this way too.
        Some(TrapClass::Unreachable) => ": a panic or an uncaught exception".into(),
        Some(class) => format!(": {class}"),
        None => String::new(),
    };
    match finding.kind() {
        TrialFindingKind::Trap => {
            format!("{method} traps at log index {index}, where the active version did not{class}")
        }
        TrialFindingKind::ExcusedTrap => {
            format!("warning: {method} traps at log index {index}, perhaps only on the copy{class}")
        }
        TrialFindingKind::InvariantFailedBefore => {
            format!("warning: the data already broke the invariant at log index {index}")
        }
        TrialFindingKind::InvariantUnexplained => {
            format!("warning: the invariant fails at log index {index}, and the cause is not known")
        }
        TrialFindingKind::InvariantByMigration => {
            format!("the migration breaks the invariant, on the state at log index {index}")
        }
        TrialFindingKind::InvariantByCall => {
            format!("{method} breaks the invariant at log index {index}")
        }
        TrialFindingKind::Unspecified => {
            format!("{method} fails at log index {index}, in a way that only a newer balsa knows")
        }
    }
}

fn detail(detail: &TrialDetail) -> Vec<String> {
    let parts = [
        ("request", &detail.request),
        ("message", &detail.message),
        ("backtrace", &detail.backtrace),
    ];
    let mut lines = Vec::new();
    for (title, text) in parts.into_iter().filter(|(_, text)| !text.is_empty()) {
        lines.push(format!("  {title}:"));
        lines.extend(text.lines().map(|line| format!("    {line}")));
    }
    lines
}

/// How to activate a rejected version nevertheless.
fn remedies(row: &Activation) -> [String; 3] {
    let id = format!("trial:{}", short(&row.hash));
    [
        "This code stays rejected. To activate it anyway, use a flag of push or a setting in \
         [[module]]:"
            .into(),
        format!("  accept these findings:  --allow {id}  or  allow = [\"{id}\"]"),
        "  skip the trial:         --skip-trial  or  skip_trial = true".into(),
    ]
}
