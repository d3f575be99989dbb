//! What follows from the findings of a trial, and how the leader words it. The words are
//! replicated, so they have no data of users.

use balsa_engine::inspect::Allowed;
use balsa_engine::rehearsal::has_refused;
use balsa_protocol::command::activation::Outcome;
use balsa_protocol::command::{
    Activate, Activation, Limits, Trial, TrialFinding, TrialFindingKind, TrialVerdict,
};
use balsa_protocol::ids::ModuleHash;
use balsa_protocol::limits::Replicated;
use prost::Message;

/// Findings in a text. The trial in the history has more.
const NAMED_MAX: usize = 5;

/// The id of the objection. It accepts the findings of this code alone.
pub(super) fn objection_id(hash: ModuleHash) -> String {
    format!("trial:{}", hash.short())
}

/// Lets a version with findings pass if an operator accepts them.
pub(super) fn accept_if_allowed(trial: &mut Trial, hash: ModuleHash, allowed: &Allowed) {
    if trial.verdict() == TrialVerdict::Rejected && allowed.covers(&objection_id(hash)) {
        trial.set_verdict(TrialVerdict::Accepted);
    }
}

/// Why the version is refused, if it is. `push` prints only the first line, and then the whole
/// report.
pub(super) fn refusal(name: &str, hash: ModuleHash, trial: &Trial) -> Option<String> {
    (trial.verdict() == TrialVerdict::Rejected).then(|| {
        let id = objection_id(hash);
        format!(
            "its rehearsal has failed: {}\n\
             `balsa module trial {name}` shows the details. To accept these findings, push with \
             --allow {id}, or set allow = [\"{id}\"] in its [[module]]\n\
             This code gets a new trial only after a change of its settings or limits, or of the \
             active version. Then push it again, or run `balsa module retry`",
            findings(&trial.findings)
        )
    })
}

/// About a version that is activated. `push` prints the report, so it needs no pointer to that.
pub(super) fn warning(name: &str, trial: &Trial, is_pushed: bool) -> Option<String> {
    let is_trap = |it: &&TrialFinding| it.kind() == TrialFindingKind::ExcusedTrap;
    let excused: Vec<_> = trial.warnings.iter().filter(is_trap).cloned().collect();
    let new_errors: u64 = trial.methods.iter().map(|it| it.new_errors).sum();

    let mut facts = Vec::new();
    match trial.verdict() {
        TrialVerdict::Inconclusive if !excused.is_empty() => {
            facts.push(format!("its trial is inconclusive: {}", findings(&excused)));
        }
        TrialVerdict::Passed | TrialVerdict::Inconclusive => {}
        _ => return None,
    }
    match new_errors {
        0 => {}
        1 => facts.push("1 call of its trial was OK, and is now an error".into()),
        _ => facts.push(format!("{new_errors} calls of its trial were OK, and are now errors")),
    }
    if facts.is_empty() {
        return None;
    }

    if !is_pushed {
        facts.push(format!("`balsa module trial {name}` shows the details"));
    }
    Some(format!("{}. `balsa module rollback {name}` goes back", facts.join(". ")))
}

/// For [`Trial::settings_checksum`]. `limits` are those of the cluster.
pub(super) fn settings_checksum(activate: &Activate, limits: Replicated) -> u32 {
    let settings =
        Activate { limits: activate.limits, config: activate.config.clone(), ..<_>::default() };
    let bytes = [settings.encode_to_vec(), Limits::from(limits).encode_to_vec()].concat();
    let [first, second, ..] = ModuleHash::of(&bytes).0;
    u16::from_le_bytes([first, second]).into()
}

/// Whether rejected code gets a new trial, since the module has a later `generation` now.
///
/// After each push, the leader decides a refused file again by itself. That must not replace a
/// hotfix with rejected code, so a later generation counts only if an operator `has_asked`.
pub(super) fn is_tried_again(rejection: &Activation, generation: u64, has_asked: bool) -> bool {
    has_asked && generation > rejection.index
}

/// The row in which a trial has rejected this code with these settings, unless the code was
/// activated since. A second trial could fall into a quiet moment, and miss the bug. A row that
/// was stored without its trial counts for all settings.
pub(super) fn earlier_rejection(
    history: &[Activation],
    hash: ModuleHash,
    settings_checksum: u32,
) -> Option<Activation> {
    let id = objection_id(hash);
    let is_rejection = |row: &Activation| match &row.outcome {
        Some(Outcome::Refused(refused)) => {
            has_refused(refused)
                && refused.reason.contains(&id)
                && row.trial.as_ref().is_none_or(|it| it.settings_checksum == settings_checksum)
        }
        _ => false,
    };
    let is_activation = |row: &Activation| matches!(row.outcome, Some(Outcome::Activated(_)));

    let mut rows = history.iter().filter(|row| row.hash == hash.0[..]);
    let last = rows.clone().rfind(|row| is_rejection(row) || is_activation(row));
    let last = last.filter(|row| is_rejection(row))?;
    // Later rows repeat a rejection without a trial of their own.
    rows.find(|row| row.outcome == last.outcome).cloned()
}

/// The first finding of each kind for each method.
fn findings(all: &[TrialFinding]) -> String {
    let mut firsts: Vec<&TrialFinding> = Vec::new();
    for finding in all {
        if !firsts.iter().any(|it| it.kind == finding.kind && it.method == finding.method) {
            firsts.push(finding);
        }
    }

    let mut texts: Vec<_> = firsts.iter().take(NAMED_MAX).map(|it| in_words(it)).collect();
    if firsts.len() > NAMED_MAX {
        texts.push(format!("and {} more", firsts.len() - NAMED_MAX));
    }
    texts.join("; ")
}

fn in_words(finding: &TrialFinding) -> String {
    // A module chooses the names of its timers.
    let method: String = finding.method.chars().filter(|it| !it.is_control()).collect();
    let method = if method.is_empty() { "a call" } else { &method };
    let index = finding.index;
    match finding.kind() {
        TrialFindingKind::Trap | TrialFindingKind::Unspecified => {
            format!("{method} traps at log index {index}, where the active version did not")
        }
        TrialFindingKind::InvariantByMigration => {
            format!("its migration breaks the invariant, on the state at log index {index}")
        }
        TrialFindingKind::InvariantByCall => {
            format!("{method} breaks the invariant at log index {index}")
        }
        TrialFindingKind::ExcusedTrap => {
            format!("{method} traps at log index {index}, perhaps only on the trial's copy")
        }
        TrialFindingKind::InvariantFailedBefore | TrialFindingKind::InvariantUnexplained => {
            format!("the invariant fails at log index {index}")
        }
    }
}

#[cfg(test)]
mod tests {
    use balsa_protocol::command::{Activated, ModuleLimits, Refused, TrialMethod};
    use balsa_protocol::limits::REASON_BYTES_MAX;

    use super::*;

    const CODE: ModuleHash = ModuleHash([0xab; 32]);
    const OTHER_CODE: ModuleHash = ModuleHash([0xcd; 32]);

    fn trapping(methods: &[&str]) -> Trial {
        let finding = |(index, method): (u64, &&str)| TrialFinding {
            kind: TrialFindingKind::Trap.into(),
            method: (*method).into(),
            index,
            trap: 1,
        };
        let findings = (10..).zip(methods).map(finding).collect();
        Trial { verdict: TrialVerdict::Rejected.into(), findings, ..Trial::default() }
    }

    fn row(hash: ModuleHash, outcome: Outcome) -> Activation {
        Activation { hash: hash.0.to_vec().into(), outcome: Some(outcome), ..<_>::default() }
    }

    fn refused(hash: ModuleHash, reason: String) -> Activation {
        row(hash, Outcome::Refused(Refused { reason, ..Refused::default() }))
    }

    #[test]
    fn findings_reject_a_version_unless_an_operator_accepts_them_for_this_code() {
        use TrialVerdict::{Accepted, Rejected};
        for (all, id, expected) in [
            (false, "", Rejected),
            (false, "trial:cdcdcdcdcdcd", Rejected),
            (false, "trial:abababababab", Accepted),
            (true, "", Accepted),
        ] {
            let mut trial = trapping(&["a.B/C"]);
            accept_if_allowed(&mut trial, CODE, &Allowed { all, ids: vec![id.into()] });
            assert_eq!(trial.verdict(), expected, "{all} {id}");
            assert_eq!(refusal("shop", CODE, &trial).is_some(), expected == Rejected);
            assert_eq!(warning("shop", &trial, true), None);
        }
    }

    #[test]
    fn a_refusal_names_each_method_once_and_keeps_its_id_however_many_there_are() {
        let why = refusal("shop", CODE, &trapping(&["a.B/C", "a.B/C", "a.B/D"])).unwrap();
        let parts = ["a.B/C traps at log index 10", "a.B/D traps at log index 12", "trial shop"];
        assert!(parts.iter().all(|it| why.contains(it)) && !why.contains("index 11"), "{why}");
        assert!(why.starts_with("its rehearsal has failed: a.B/C traps"), "{why}");
        assert!(!why.lines().next().unwrap().contains("balsa module"), "{why}");

        let names: Vec<_> = (0..64).map(|number| format!("{number:0200}")).collect();
        let names: Vec<_> = names.iter().map(String::as_str).collect();
        let why = refusal(&"m".repeat(255), CODE, &trapping(&names)).unwrap();
        assert!(why.len() <= REASON_BYTES_MAX && why.contains("and 59 more"), "{why}");
    }

    #[test]
    fn new_errors_and_excused_traps_are_warnings() {
        let mut trial = Trial { verdict: TrialVerdict::Passed.into(), ..Trial::default() };
        assert_eq!(warning("shop", &trial, true), None);

        trial.methods.push(TrialMethod { new_errors: 7, ..TrialMethod::default() });
        let [pushed, of_files] = [true, false].map(|it| warning("shop", &trial, it).unwrap());
        assert!(pushed.starts_with("7 calls of its trial were OK, and are now errors"), "{pushed}");
        assert!(!pushed.contains("module trial") && of_files.contains("module trial shop"));

        trial.set_verdict(TrialVerdict::Inconclusive);
        trial.warnings = trapping(&["a.B/C"]).findings;
        trial.warnings[0].set_kind(TrialFindingKind::ExcusedTrap);
        let text = warning("shop", &trial, true).unwrap();
        assert!(
            text.starts_with("its trial is inconclusive: a.B/C traps at log index 10"),
            "{text}"
        );
    }

    #[test]
    fn rejected_code_gets_a_new_trial_only_with_other_settings_or_on_request_after_a_swap() {
        let limits = Replicated::default();
        let tried = settings_checksum(&Activate::default(), limits);
        let trial = Some(Trial { settings_checksum: tried, ..Trial::default() });
        let reason = refusal("shop", CODE, &trapping(&["a.B/C"])).unwrap();
        let history = [Activation { index: 20, trial, ..refused(CODE, reason) }];
        let rejection = earlier_rejection(&history, CODE, tried).unwrap();

        assert!(!is_tried_again(&rejection, 5, true), "a second push, or a retry");
        assert!(!is_tried_again(&rejection, 30, false), "the files, after a hotfix");
        assert!(is_tried_again(&rejection, 30, true));

        let own = Some(ModuleLimits { query_fuel: Some(9), ..ModuleLimits::default() });
        for other in [
            settings_checksum(&Activate { config: "a".into(), ..<_>::default() }, limits),
            settings_checksum(&Activate { limits: own, ..<_>::default() }, limits),
            settings_checksum(&Activate::default(), Replicated { command_fuel: 9, ..limits }),
        ] {
            assert_eq!(earlier_rejection(&history, CODE, other), None);
        }
    }

    #[test]
    fn a_rejection_stands_until_its_code_is_activated() {
        let rejection = refused(CODE, refusal("shop", CODE, &trapping(&["a.B/C"])).unwrap());
        let activation = |hash| row(hash, Outcome::Activated(Activated::default()));
        let after = |later| earlier_rejection(&[rejection.clone(), later], CODE, 0);

        assert_eq!(after(activation(OTHER_CODE)), Some(rejection.clone()));
        assert_eq!(after(refused(CODE, "it would break clients".into())), Some(rejection.clone()));
        assert_eq!(after(Activation { index: 9, ..rejection.clone() }), Some(rejection.clone()));
        assert_eq!(after(activation(CODE)), None);
        assert_eq!(earlier_rejection(&[rejection], OTHER_CODE, 0), None);
    }
}
