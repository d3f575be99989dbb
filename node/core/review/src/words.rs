//! Findings in words. These words are replicated, so they have no data of users.

use balsa_protocol::command::{TrialFinding, TrialFindingKind};
use balsa_protocol::ids::ModuleHash;

use crate::compare::Objection;

/// How the reason begins for which a version is rejected on the copy. Stored rows are known by it.
pub(crate) const FAILED: &str = "its rehearsal has failed";
/// Stands for a text that can have users' data.
pub(crate) const WITHHELD: &str = "only operators with the right \"backup\" see the details";
/// Findings in a text. The record in the history has more.
const NAMED_MAX: usize = 5;

/// The id that accepts the findings of this code alone.
pub(crate) fn objection_id(hash: ModuleHash) -> String {
    format!("trial:{}", hash.short())
}

/// Why a version with these findings is rejected. `push` prints only the first line, and then the
/// whole report.
pub(crate) fn rejection(name: &str, hash: ModuleHash, all: &[TrialFinding]) -> String {
    let id = objection_id(hash);
    format!(
        "{FAILED}: {}\n\
         `balsa module trial {name}` shows the details. To accept these findings, push with \
         --allow {id}, or set allow = [\"{id}\"] in its [[module]]",
        findings(all)
    )
}

/// The objection to a version whose migrations or conversions were not tried. `all` says why.
pub(crate) fn untried(all: &[String]) -> String {
    let more = if all.len() > NAMED_MAX { "; and more" } else { "" };
    let named = all[..all.len().min(NAMED_MAX)].join("; ");
    format!("a rollback cannot undo what its review has not tried: {named}{more}")
}

/// An objection with the way to accept it, in one line.
pub(crate) fn with_remedy(objection: &Objection) -> String {
    let id = objection.id();
    format!(
        "{} [{id}]. To accept that, pass --allow {id}, or set allow = [\"{id}\"] in its [[module]]",
        objection.text
    )
}

/// The first finding of each kind for each method.
pub(crate) fn findings(all: &[TrialFinding]) -> String {
    let mut firsts: Vec<&TrialFinding> = Vec::new();
    for next in all {
        if !firsts.iter().any(|first| first.kind == next.kind && first.method == next.method) {
            firsts.push(next);
        }
    }

    let mut texts: Vec<_> = firsts.iter().take(NAMED_MAX).map(|first| finding(first)).collect();
    if firsts.len() > NAMED_MAX {
        texts.push(format!("and {} more", firsts.len() - NAMED_MAX));
    }
    texts.join("; ")
}

/// A finding or a warning.
pub fn finding(finding: &TrialFinding) -> String {
    // A module chooses the names of its collections.
    let name: String = finding.method.chars().filter(|letter| !letter.is_control()).collect();
    let method = if name.is_empty() { "a call" } else { name.trim_start_matches('/') };
    let place = match finding.index {
        0 if method == crate::replay::TIMER => "when the clock moves on".into(),
        0 => "on a remembered request".into(),
        index => format!("at log index {index}"),
    };

    match finding.kind() {
        TrialFindingKind::Trap => {
            format!("{method} traps {place}, where the active version did not")
        }
        TrialFindingKind::InvariantByMigration => {
            format!("its migration breaks the invariant, on the state {place}")
        }
        TrialFindingKind::InvariantByCall => format!("{method} breaks the invariant {place}"),
        TrialFindingKind::ActiveInvariantByMigration => {
            format!("its migration breaks the active version's invariant, on the state {place}")
        }
        TrialFindingKind::ActiveInvariantByCall => {
            format!("{method} breaks the active version's invariant {place}")
        }
        TrialFindingKind::InvariantRemoved => {
            "it has no invariant, although the active version has one".into()
        }
        TrialFindingKind::BackgroundWork => {
            format!("the background work on `{method}` cannot finish with the stored rows")
        }
        TrialFindingKind::ExcusedTrap => {
            format!("{method} traps {place}, perhaps only on the copy")
        }
        TrialFindingKind::InvariantFailedBefore => {
            format!("the data already broke the invariant {place}")
        }
        TrialFindingKind::InvariantUnexplained => {
            format!("the invariant fails {place}, and the cause is not known")
        }
        TrialFindingKind::InvariantByBoth => {
            "the calls break the invariant, and do so in the active version too".into()
        }
        TrialFindingKind::NearFuelLimit => {
            format!("{method} uses more than 80 % of its fuel limit {place}")
        }
        TrialFindingKind::Unspecified => {
            format!("{method} fails {place}, in a way that only a newer balsa knows")
        }
    }
}

#[cfg(test)]
mod tests {
    use balsa_protocol::limits::REASON_BYTES_MAX;

    use super::*;

    const CODE: ModuleHash = ModuleHash([0xab; 32]);

    fn traps(methods: &[&str]) -> Vec<TrialFinding> {
        let trap = |(index, method): (u64, &&str)| TrialFinding {
            kind: TrialFindingKind::Trap.into(),
            method: (*method).into(),
            index,
            trap: 1,
        };
        (10..).zip(methods).map(trap).collect()
    }

    #[test]
    fn a_rejection_names_each_method_once_and_keeps_its_id_however_many_there_are() {
        let why = rejection("shop", CODE, &traps(&["a.B/C", "a.B/C", "a.B/D"]));
        let parts = ["a.B/C traps at log index 10", "a.B/D traps at log index 12", "trial shop"];
        assert!(parts.iter().all(|part| why.contains(part)) && !why.contains("index 11"), "{why}");
        assert!(why.starts_with("its rehearsal has failed: a.B/C traps"), "{why}");
        assert!(!why.lines().next().unwrap().contains("balsa module"), "{why}");

        let names: Vec<_> = (0..64).map(|number| format!("{number:0200}")).collect();
        let names: Vec<_> = names.iter().map(String::as_str).collect();
        let why = rejection(&"m".repeat(255), CODE, &traps(&names));
        assert!(why.len() <= REASON_BYTES_MAX && why.contains("and 59 more"), "{why}");
    }
}
