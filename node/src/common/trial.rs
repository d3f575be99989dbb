//! The report of a review, in words: how a new version of a module has done on a copy of the state.
//!
//! Requests, messages and backtraces come from users. Each of their lines is indented, so that it
//! cannot pass for a line of the report. [`Terminal`](super::Terminal) escapes control characters.

use balsa_engine::command::TrapClass;
use balsa_protocol::admin::{ModuleTrialResponse, TrialDetail};
use balsa_protocol::command::{
    Activation, InvariantResult, Trial, TrialFinding, TrialFindingKind, TrialMethod, TrialVerdict,
};
use balsa_protocol::ids::short;
use balsa_review::{is_of_a_call, words};

use super::output::{printable, table_lines};

/// Such as `review passed`.
pub(crate) fn verdict(trial: &Trial) -> &'static str {
    match trial.verdict() {
        TrialVerdict::Passed if has_new_errors(trial) => "review passed with new errors",
        TrialVerdict::Passed => "review passed",
        TrialVerdict::Inconclusive => "review incomplete",
        TrialVerdict::Rejected => "review failed",
        TrialVerdict::Warned => "review failed, but 0.5.0 activated the version",
        TrialVerdict::Accepted => "review failed, and an operator accepted that",
        TrialVerdict::Skipped => "review without a trial",
        TrialVerdict::Unchecked => "review had nothing to try",
        TrialVerdict::Unspecified => "review with a verdict that only a newer balsa knows",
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

    if facts.is_empty() {
        return verdict(trial).into();
    }
    format!("{}: {}", verdict(trial), facts.join(", "))
}

/// What no verdict may be shown without: what was not checked, and what an operator has accepted.
pub(crate) fn reservations(trial: &Trial) -> Vec<String> {
    let unchecked = trial.unchecked.iter().map(|what| format!("unchecked: {}", printable(what)));
    let accepted = trial.accepted.iter().map(|id| format!("accepted: {}", printable(id)));
    unchecked.chain(accepted).collect()
}

/// The [`summary`] with its reservations, or with the whole [`report`] if that is alarming.
pub(crate) fn outline(row: &Activation, trial: &Trial, known: &ModuleTrialResponse) -> Vec<String> {
    let rest = if is_alarming(trial) { report(row, trial, known) } else { reservations(trial) };
    [summary(trial)].into_iter().chain(rest).collect()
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
    if trial.verdict() != TrialVerdict::Skipped {
        lines.extend(methods(&trial.methods));
        lines.push(invariant(trial));
    }
    lines.extend(reservations(trial));

    // Two queries can have equal findings, so each detail is used once.
    let mut details: Vec<_> = known.details.iter().collect();
    let findings = trial.findings.iter().map(|finding| ("", finding));
    for (lead, finding) in
        findings.chain(trial.warnings.iter().map(|warning| ("warning: ", warning)))
    {
        lines.push(String::new());
        lines.push(format!("{lead}{}", describe_finding(finding)));
        if let Some(at) = details.iter().position(|it| it.finding.as_ref() == Some(finding)) {
            lines.extend(detail(details.remove(at)));
        }
    }
    if !known.details_missing.is_empty() {
        lines.push(format!("no details: {}", printable(&known.details_missing)));
    }

    if trial.verdict() == TrialVerdict::Rejected {
        lines.push(String::new());
        lines.extend(remedies(row, trial));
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

/// A table of the methods that were tried.
fn methods(methods: &[TrialMethod]) -> Vec<String> {
    let tried: Vec<_> = methods.iter().filter(|method| calls(method) > 0).collect();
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

    let header = ["METHOD", "EQUAL", "DIFFERENT", "NEW ERRORS", "TRAPPED", "FUEL"];
    if tried.is_empty() { Vec::new() } else { table_lines(&header, tried.iter().map(row)) }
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
    let class = match TrapClass::from_number(finding.trap) {
        // A module in TypeScript ends a `throw` in this way too.
        Some(TrapClass::Unreachable) => ": a panic or an uncaught exception".into(),
        Some(class) => format!(": {class}"),
        None => String::new(),
    };
    format!("{}{class}", printable(&words::finding(finding)))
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
fn remedies(row: &Activation, trial: &Trial) -> [String; 4] {
    let id = format!("trial:{}", short(&row.hash));
    let outlook = match trial.findings.iter().any(|finding| is_of_a_call(finding.kind())) {
        // The cluster does not remember a check.
        true if row.index == 0 => "The trial failed, so correct the code.",
        true => "The trial failed, so this code stays rejected.",
        false => "Correct the code or the rows, and deploy again.",
    };
    [
        outlook.into(),
        "To activate it anyway, use a flag of push or a setting in [[module]]:".into(),
        format!("  accept these findings:  --allow {id}  or  allow = [\"{id}\"]"),
        "  skip the trial:         --skip-trial  or  skip_trial = true".into(),
    ]
}
