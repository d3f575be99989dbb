//! What a review has counted and found on the copy, and what it could not check there.

use std::collections::{BTreeMap, BTreeSet};

use balsa_engine::wasm::{Method, Module, is_frame};
use balsa_protocol::admin::TrialDetail;
use balsa_protocol::command::{
    self as pb, InvariantResult, TrialFinding, TrialFindingKind, TrialMethod,
};

use crate::words;

/// Methods in a record. Those with calls come first if there are more.
const METHODS_MAX: usize = 256;
const NAME_BYTES_MAX: usize = 200;
/// Findings of one method, while there are fewer than [`FINDINGS_FEW`] of all methods.
const METHOD_FINDINGS_MAX: usize = 3;
const FINDINGS_FEW: usize = 16;
/// Traps. A broken invariant is reported besides them.
const FINDINGS_MAX: usize = 64;
/// Of a request, a message or a backtrace.
const TEXT_BYTES_MAX: usize = 4 * 1024;

/// Why some calls are unchecked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Gap {
    Removed,
    Building,
    Refused,
    Effect,
    Metadata,
    Limit,
    FollowUp,
    Costly,
    Alone,
    FailingTimers,
}

impl Gap {
    fn text(self, count: u64) -> String {
        let calls = if count == 1 { "1 call".into() } else { format!("{count} calls") };
        match self {
            Self::Removed => format!("{calls} of methods that the new version lacks"),
            Self::Building => format!("{calls} that needed an index that was still being built"),
            Self::Refused => format!("{calls} that the copy of the state could not run"),
            Self::Effect => format!("{calls} of handlers whose effects the copy lacks"),
            Self::Metadata => format!("{calls} without metadata that only the new version reads"),
            Self::Limit => format!("{calls} above the review's own limits of time, fuel or memory"),
            Self::FollowUp => {
                format!("{calls} that trapped, perhaps for lack of an earlier, unchecked call")
            }
            Self::Costly => {
                format!("{calls} of methods that had used up their share of the review")
            }
            Self::Alone => format!(
                "the invariant after {calls}, which ran alone since their methods had used up \
                 their share of the review's memory"
            ),
            Self::FailingTimers => {
                format!("{calls} of timers that trapped, as timers of the active version do")
            }
        }
    }
}

/// How the candidate's response compares with that of the active version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Answer {
    Equal,
    Different,
    /// It was OK, and is now an error.
    NewError,
    Trapped,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Score {
    /// The log indexes of the copied state, and of the last real entry that was tried.
    pub(crate) from_index: u64,
    pub(crate) to_index: u64,
    methods: BTreeMap<String, TrialMethod>,
    /// The methods that have answered OK at least once, in either version.
    succeeded: BTreeSet<String>,
    /// Each with the module whose timer has led to it, if one has.
    findings: Vec<(TrialDetail, Option<String>)>,
    warnings: Vec<TrialDetail>,
    gaps: BTreeMap<Gap, u64>,
    /// Before and after the calls.
    pub(crate) invariant: [InvariantResult; 2],
}

impl Score {
    /// Lists the methods of the candidate, also those that get no call.
    pub(crate) fn begin_trial(&mut self, candidate: &Module) {
        for method in candidate.methods().iter().filter(|method| !is_login(method)) {
            self.method(&method.path);
        }
    }

    fn method(&mut self, path: &str) -> &mut TrialMethod {
        let method = name(path);
        self.methods.entry(method.clone()).or_insert(TrialMethod { method, ..<_>::default() })
    }

    pub(crate) fn count(&mut self, path: &str, answer: Answer, [active, candidate]: [u64; 2]) {
        let method = self.method(path);
        match answer {
            Answer::Equal => method.equal += 1,
            Answer::Different => method.different += 1,
            Answer::NewError => method.new_errors += 1,
            Answer::Trapped => method.trapped += 1,
        }
        method.active_fuel = method.active_fuel.saturating_add(active);
        method.candidate_fuel = method.candidate_fuel.saturating_add(candidate);
    }

    pub(crate) fn note_success(&mut self, path: &str) {
        self.succeeded.insert(name(path));
    }

    pub(crate) fn note(&mut self, gap: Gap) {
        *self.gaps.entry(gap).or_default() += 1;
    }

    /// Whether another trap of this method would be listed.
    pub(crate) fn lists_trap_of(&self, path: &str) -> bool {
        let method = name(path);
        let findings = self.findings.iter().filter_map(|(detail, _)| detail.finding.as_ref());
        match findings.filter(|finding| finding.method == method).count() {
            0 => self.findings.len() < FINDINGS_MAX,
            listed => listed < METHOD_FINDINGS_MAX && self.findings.len() < FINDINGS_FEW,
        }
    }

    /// `text` is a message, perhaps with a backtrace.
    pub(crate) fn find(
        &mut self,
        finding: TrialFinding,
        request: String,
        text: &str,
        timer_of: Option<&str>,
    ) {
        self.findings.push((detail(finding, request, text), timer_of.map(str::to_owned)));
    }

    /// Whether another warning of this kind about this method would be listed.
    pub(crate) fn lists_warning(&self, kind: TrialFindingKind, path: &str) -> bool {
        let method = name(path);
        let warnings = self.warnings.iter().filter_map(|detail| detail.finding.as_ref());
        let listed = warnings.filter(|other| other.method == method && other.kind() == kind);
        let most = if kind == TrialFindingKind::ExcusedTrap { METHOD_FINDINGS_MAX } else { 1 };
        self.warnings.len() < FINDINGS_FEW && listed.count() < most
    }

    /// Like [`Score::find`], for what rejects nothing.
    pub(crate) fn warn(&mut self, warning: TrialFinding, request: String, text: &str) {
        self.warnings.push(detail(warning, request, text));
    }

    /// Turns the traps in the timers of a module into warnings, since timers trap in the active
    /// version too. The two versions need not put the same timers into the same entry.
    pub(crate) fn excuse_timers(&mut self, module: &str) {
        let is_of_timer = |(_, timer_of): &mut (_, Option<String>)| {
            timer_of.as_deref().is_some_and(|owner| owner == module)
        };
        let excused: Vec<_> = self.findings.extract_if(.., is_of_timer).collect();
        for (mut detail, _) in excused {
            let Some(finding) = &mut detail.finding else { continue };
            let is_last = !self.findings().iter().any(|other| other.method == finding.method);
            let method = self.method(&finding.method);
            let traps = if is_last { method.trapped } else { method.trapped.min(1) };
            method.trapped -= traps;
            *self.gaps.entry(Gap::FailingTimers).or_default() += traps;

            finding.set_kind(TrialFindingKind::ExcusedTrap);
            if self.lists_warning(finding.kind(), &finding.method) {
                self.warnings.push(detail);
            }
        }
    }

    pub(crate) fn findings(&self) -> Vec<TrialFinding> {
        self.findings.iter().filter_map(|(detail, _)| detail.finding.clone()).collect()
    }

    fn warnings(&self) -> Vec<TrialFinding> {
        self.warnings.iter().filter_map(|detail| detail.finding.clone()).collect()
    }

    pub(crate) fn has_findings(&self) -> bool {
        !self.findings.is_empty()
    }

    pub(crate) fn has_broken_invariant(&self) -> bool {
        use TrialFindingKind::{InvariantByCall, InvariantByMigration};
        self.findings().iter().any(|it| matches!(it.kind(), InvariantByCall | InvariantByMigration))
    }

    pub(crate) fn has_details(&self) -> bool {
        self.has_findings() || !self.warnings.is_empty()
    }

    pub(crate) fn details(&self) -> Vec<TrialDetail> {
        let findings = self.findings.iter().map(|(detail, _)| detail);
        findings.chain(&self.warnings).cloned().collect()
    }

    pub(crate) fn calls(&self) -> u64 {
        self.methods.values().map(calls).sum()
    }

    pub(crate) fn calls_of(&self, path: &str) -> u64 {
        self.methods.get(&name(path)).map_or(0, calls)
    }

    pub(crate) fn traps_of(&self, path: &str) -> u64 {
        self.methods.get(&name(path)).map_or(0, |method| method.trapped)
    }

    pub(crate) fn traps(&self) -> u64 {
        self.methods.values().map(|method| method.trapped).sum()
    }

    pub(crate) fn has_tried_anything(&self) -> bool {
        let has_run = |result| matches!(result, InvariantResult::Passes | InvariantResult::Fails);
        self.calls() > 0 || !self.gaps.is_empty() || self.invariant.into_iter().any(has_run)
    }

    /// The methods that no call has reached, and those that have only returned errors.
    pub(crate) fn untried_methods(&self) -> [Vec<&str>; 2] {
        let failing = self.methods.values().filter(|tried| !self.succeeded.contains(&tried.method));
        let (uncalled, failing): (Vec<_>, Vec<_>) = failing.partition(|tried| calls(tried) == 0);
        [uncalled, failing].map(|all| all.into_iter().map(|tried| tried.method.as_str()).collect())
    }

    pub(crate) fn gaps_in_words(&self) -> impl Iterator<Item = String> {
        self.gaps.iter().map(|(gap, count)| gap.text(*count))
    }

    pub(crate) fn warnings_in_words(&self) -> Vec<String> {
        let mut texts = Vec::from_iter(match self.methods.values().map(|it| it.new_errors).sum() {
            0_u64 => None,
            1 => Some("1 tried call was OK, and is now an error".to_owned()),
            calls => Some(format!("{calls} tried calls were OK, and are now errors")),
        });
        if !self.warnings.is_empty() {
            texts.push(words::findings(&self.warnings()));
        }
        texts
    }

    /// The part of the record that this has.
    pub(crate) fn record(&self) -> pb::Trial {
        let mut methods: Vec<_> = self.methods.values().cloned().collect();
        if methods.len() > METHODS_MAX {
            methods.sort_by_key(|it| (it.trapped == 0, it.new_errors == 0, calls(it) == 0));
            methods.truncate(METHODS_MAX);
        }
        pb::Trial {
            from_index: self.from_index,
            to_index: self.to_index,
            methods,
            findings: self.findings(),
            invariant_before: self.invariant[0].into(),
            invariant_after: self.invariant[1].into(),
            warnings: self.warnings(),
            ..pb::Trial::default()
        }
    }
}

/// The node answers a login, so the module never gets such a call.
pub fn is_login(method: &Method) -> bool {
    let options = method.descriptor.options();
    let own = options.extensions().find(|(option, _)| option.full_name() == "balsa_v1.method");
    own.and_then(|(_, own)| own.as_message()?.get_field_by_name("login")?.as_bool()) == Some(true)
}

fn detail(finding: TrialFinding, request: String, text: &str) -> TrialDetail {
    let (frames, message): (Vec<_>, Vec<_>) = text.lines().partition(|line| is_frame(line));
    TrialDetail {
        finding: Some(TrialFinding { method: name(&finding.method), ..finding }),
        request: shortened(request, TEXT_BYTES_MAX),
        message: shortened(message.join("\n"), TEXT_BYTES_MAX),
        backtrace: shortened(frames.join("\n"), TEXT_BYTES_MAX),
    }
}

fn calls(method: &TrialMethod) -> u64 {
    method.equal + method.different + method.new_errors + method.trapped
}

/// As `dry-run --replay` names a method.
fn name(path: &str) -> String {
    shortened(path.trim_start_matches('/').into(), NAME_BYTES_MAX)
}

pub(crate) fn shortened(mut text: String, bytes_max: usize) -> String {
    if text.len() > bytes_max {
        text.truncate(text.floor_char_boundary(bytes_max - "...".len()));
        text.push_str("...");
        text.shrink_to_fit();
    }
    text
}
