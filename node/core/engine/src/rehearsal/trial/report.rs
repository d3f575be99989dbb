//! What a trial has counted and found, and what it could not check.

use std::collections::BTreeMap;

use balsa_protocol::admin::TrialDetail;
use balsa_protocol::command::{
    self as pb, InvariantResult, TrialFinding, TrialFindingKind, TrialMethod, TrialVerdict,
};

use crate::wasm::{Module, is_frame};

/// Methods in a report. Those with calls come first if there are more.
const METHODS_MAX: usize = 256;
const NAME_BYTES_MAX: usize = 200;
/// Findings of one method, while there are fewer than [`FINDINGS_FEW`] of all methods.
const METHOD_FINDINGS_MAX: usize = 3;
const FINDINGS_FEW: usize = 16;
/// Traps. A broken invariant is reported besides them.
const FINDINGS_MAX: usize = 64;
/// Of a request, a message or a backtrace.
const TEXT_BYTES_MAX: usize = 4 * 1024;

/// The end of a trial.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Report {
    /// It has no users' data. Its verdict is `Rejected` if there are findings. The leader changes
    /// that verdict if an operator accepts the findings.
    pub trial: pb::Trial,
    /// One for each finding, and then for each warning. These are users' data.
    pub details: Vec<TrialDetail>,
}

impl Report {
    /// For a trial that has not begun. `why` is replicated, so it must not have users' data.
    pub fn unchecked(why: &str) -> Self {
        let verdict = TrialVerdict::Unchecked.into();
        let trial = pb::Trial { verdict, unchecked: vec![why.into()], ..pb::Trial::default() };
        Self { trial, details: Vec::new() }
    }

    /// Whether the change of a module has ended the trial before it could find anything.
    pub fn is_cut_short(&self) -> bool {
        self.trial.findings.is_empty() && self.trial.unchecked.contains(&Gap::Modules.text(1))
    }
}

/// Why something is unchecked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Gap {
    // Of calls, which are counted.
    Removed,
    Building,
    Refused,
    Effect,
    Metadata,
    Limit,
    FollowUp,
    OwnTask,
    // Of the trial.
    Memory,
    Modules,
    Fault,
    // Of the invariant.
    InvariantTooLarge,
    InvariantCannotRun,
    NotKnownBefore,
    BrokenByOther,
    NoCulprit,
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
            Self::Limit => format!("{calls} above the trial's own limits of time, fuel or memory"),
            Self::FollowUp => {
                format!("{calls} that trapped, perhaps for lack of an earlier, unchecked call")
            }
            Self::OwnTask => {
                format!("{calls} of timers or background work that failed, with none to compare")
            }
            Self::Memory => "later calls, since the trial's memory was used up".into(),
            Self::Modules => "later calls, since a module has changed".into(),
            Self::Fault => "the rest, since the node could not read or run the copy".into(),
            Self::InvariantTooLarge => {
                "the invariant, which needs more time or memory than a trial has".into()
            }
            Self::InvariantCannotRun => {
                "the invariant, which needs an unfinished index or another module".into()
            }
            Self::NotKnownBefore => "whether the invariant held before the new version ran".into(),
            Self::BrokenByOther => {
                "the invariant after the calls: it fails, but no call of the new version is known \
                 to be the cause"
                    .into()
            }
            Self::NoCulprit => {
                "which call has broken the invariant: it is the named one, or one before it".into()
            }
        }
    }
}

/// How the candidate's answer compares with that of the active version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Answer {
    Equal,
    Different,
    /// It was OK, and is now an error.
    NewError,
    Trapped,
}

/// A report in the making.
pub(super) struct Score {
    from_index: u64,
    methods: BTreeMap<String, TrialMethod>,
    /// Each with the module whose timer has led to it, if one has.
    details: Vec<(TrialDetail, Option<String>)>,
    warnings: Vec<TrialDetail>,
    gaps: BTreeMap<Gap, u64>,
    /// Before and after the calls.
    pub(super) invariant: [InvariantResult; 2],
}

impl Score {
    pub(super) fn new(candidate: &Module, from_index: u64) -> Self {
        let mut score = Self {
            from_index,
            methods: BTreeMap::new(),
            details: Vec::new(),
            warnings: Vec::new(),
            gaps: BTreeMap::new(),
            invariant: [InvariantResult::Unspecified; 2],
        };
        for method in candidate.methods() {
            score.method(&method.path);
        }
        score
    }

    fn method(&mut self, path: &str) -> &mut TrialMethod {
        let method = name(path);
        self.methods.entry(method.clone()).or_insert(TrialMethod { method, ..<_>::default() })
    }

    pub(super) fn count(&mut self, path: &str, answer: Answer, [active, candidate]: [u64; 2]) {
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

    pub(super) fn note(&mut self, gap: Gap) {
        *self.gaps.entry(gap).or_default() += 1;
    }

    /// Whether another trap of this method would be listed.
    pub(super) fn lists_trap_of(&self, path: &str) -> bool {
        let method = name(path);
        match self.findings().filter(|it| it.method == method).count() {
            0 => self.details.len() < FINDINGS_MAX,
            listed => listed < METHOD_FINDINGS_MAX && self.details.len() < FINDINGS_FEW,
        }
    }

    /// `text` is a message, perhaps with a backtrace.
    pub(super) fn find(
        &mut self,
        finding: TrialFinding,
        request: String,
        text: &str,
        timer_of: Option<&str>,
    ) {
        self.details.push((detail(finding, request, text), timer_of.map(str::to_owned)));
    }

    /// Whether another excused trap of this method would be listed.
    pub(super) fn lists_excused_trap_of(&self, path: &str) -> bool {
        let method = name(path);
        let warnings = self.warnings.iter().filter_map(|it| it.finding.as_ref());
        self.warnings.len() < FINDINGS_FEW
            && warnings.filter(|it| it.method == method).count() < METHOD_FINDINGS_MAX
    }

    /// Like [`Score::find`], for a failure that rejects nothing.
    pub(super) fn warn(&mut self, warning: TrialFinding, request: String, text: &str) {
        self.warnings.push(detail(warning, request, text));
    }

    /// Takes back the traps in the timers of a module, since the active version fails there too.
    pub(super) fn excuse_timers(&mut self, module: &str) {
        let is_of_timer = |(_, timer_of): &mut (_, Option<String>)| {
            timer_of.as_deref().is_some_and(|it| it == module)
        };
        let excused: Vec<_> = self.details.extract_if(.., is_of_timer).collect();
        for finding in excused.into_iter().filter_map(|(detail, _)| detail.finding) {
            let is_last = !self.findings().any(|it| it.method == finding.method);
            let method = self.method(&finding.method);
            let traps = if is_last { method.trapped } else { method.trapped.min(1) };
            method.trapped -= traps;
            *self.gaps.entry(Gap::OwnTask).or_default() += traps;
        }
    }

    fn findings(&self) -> impl Iterator<Item = &TrialFinding> {
        self.details.iter().filter_map(|(detail, _)| detail.finding.as_ref())
    }

    pub(super) fn has_findings(&self) -> bool {
        !self.details.is_empty()
    }

    pub(super) fn calls(&self) -> u64 {
        self.methods.values().map(calls).sum()
    }

    pub(super) fn into_report(self, to_index: u64) -> Report {
        let has_run =
            |it: &InvariantResult| matches!(it, InvariantResult::Passes | InvariantResult::Fails);
        let warnings: Vec<_> = self.warnings.iter().filter_map(|it| it.finding.clone()).collect();
        let is_in_doubt = self.gaps.contains_key(&Gap::Modules)
            || warnings.iter().any(|it| it.kind() != TrialFindingKind::InvariantFailedBefore);
        let verdict = if self.has_findings() {
            TrialVerdict::Rejected
        } else if is_in_doubt {
            TrialVerdict::Inconclusive
        } else if self.calls() > 0 || self.invariant.iter().any(has_run) {
            TrialVerdict::Passed
        } else {
            TrialVerdict::Unchecked
        };

        let findings = self.findings().cloned().collect();
        let mut methods: Vec<_> = self.methods.into_values().collect();
        if methods.len() > METHODS_MAX {
            methods.sort_by_key(|it| (it.trapped == 0, it.new_errors == 0, calls(it) == 0));
            methods.truncate(METHODS_MAX);
        }

        let trial = pb::Trial {
            verdict: verdict.into(),
            from_index: self.from_index,
            to_index,
            methods,
            findings,
            invariant_before: self.invariant[0].into(),
            invariant_after: self.invariant[1].into(),
            unchecked: self.gaps.into_iter().map(|(gap, count)| gap.text(count)).collect(),
            warnings,
            settings_checksum: 0,
        };
        let details = self.details.into_iter().map(|(detail, _)| detail);
        Report { trial, details: details.chain(self.warnings).collect() }
    }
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

fn shortened(mut text: String, bytes_max: usize) -> String {
    if text.len() > bytes_max {
        text.truncate(text.floor_char_boundary(bytes_max - "...".len()));
        text.push_str("...");
        text.shrink_to_fit();
    }
    text
}
