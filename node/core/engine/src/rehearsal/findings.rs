//! What a rehearsal has found, and what follows from it for an activation and for a check.

use balsa_protocol::command as pb;
use balsa_sdk::abi::{Collection, Work};

use super::Pause;
use crate::inspect::{Allowed, Objection};

/// How the reason begins for which a rehearsal refuses a version.
pub(super) const FAILED: &str = "its rehearsal has failed";
/// Stands for a text that can have users' data.
pub(super) const WITHHELD: &str = "only operators with the right \"backup\" see the details";

/// Whether the refusal in a row of the history is by a rehearsal.
pub fn has_refused(refused: &pb::Refused) -> bool {
    // Rows that were stored before 0.5.0 have only the words.
    refused.by_rehearsal || refused.reason.starts_with("its rehearsal has failed")
}

/// What a rehearsal has found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Findings {
    /// Why a migration in steps would stop.
    pub failure: Option<String>,
    /// Why the activation itself would be refused. A leader logs it anyway, which records why.
    pub(super) refused: Option<String>,
    /// Why a unique index that differs cannot be repaired. It would never take a new key again.
    pub(super) beyond_repair: Option<String>,
    /// For [`pb::Activate::changed_indexes`].
    pub changed_indexes: Vec<String>,
    /// For [`pb::Activate::unchanged_indexes`].
    pub unchanged_indexes: Vec<String>,
    /// What an author should know, although it is no reason to refuse the version.
    pub warnings: Vec<String>,
    /// Says that the rehearsal has not come to its end, and why.
    pub unfinished: Option<String>,
    /// `None` unless the version replaces one that serves, and has steps of which none fails.
    pub pause: Option<Pause>,
}

/// The findings for someone who only asks what an activation would do.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Forecast {
    /// Why the leader would reject the version.
    pub refusal: Option<String>,
    /// The same as an objection, if an operator can accept it.
    pub objection: Option<Objection>,
    /// See [`Pause::ms`].
    pub pause_ms: u64,
    /// What an author should know, although it is no reason to reject the version.
    pub warnings: Vec<String>,
    /// What was not rehearsed.
    pub unchecked: Option<String>,
}

impl Findings {
    /// The findings of a rehearsal that has not begun.
    pub fn not_rehearsed(why: &str) -> Self {
        let unfinished = format!("migrations and unique indexes were not rehearsed: {why}");
        Self { unfinished: Some(unfinished), ..Self::default() }
    }

    /// Why the leader is to refuse the version. An index blocks no rollback, and becomes a warning.
    pub fn refusal(&mut self, is_rollback: bool) -> Option<String> {
        match self.beyond_repair.take() {
            Some(why) if is_rollback => self.warnings.push(format!("{why}; it takes no new keys")),
            Some(why) => return Some(format!("{FAILED}: {why}")),
            None => {}
        }
        self.failure.take()
    }

    /// What a check or a dry run reports.
    pub fn forecast(self, allowed: &Allowed) -> Forecast {
        let refused = self.failure.or(self.refused).or(self.beyond_repair);
        let pause = self.pause.as_ref().filter(|_| refused.is_none());
        Forecast {
            refusal: refused.or_else(|| pause?.refusal(allowed)),
            objection: pause.and_then(|pause| pause.objection(allowed)),
            pause_ms: pause.map_or(0, Pause::ms),
            warnings: self.warnings,
            unchecked: self.unfinished,
        }
    }

    pub(super) fn note_check(&mut self, index: &Collection, check: &Work, shows_data: bool) {
        let Collection { name: index, unique, .. } = index;
        if check.repaired > 0 && !self.changed_indexes.contains(index) {
            self.changed_indexes.push(index.clone());
        }

        let error = if shows_data { check.error.as_str() } else { WITHHELD };
        let why = || format!("the index `{index}` cannot be checked: {error}");
        match (check.failures, check.repaired) {
            (0, _) => {}
            (_, 1..) if *unique => self.beyond_repair = Some(why()),
            _ => self.warnings.push(why()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn by_mail(unique: bool) -> Collection {
        Collection { name: "by-mail".into(), unique, ..Collection::default() }
    }

    #[test]
    fn an_index_that_is_not_unique_never_refuses_a_version() {
        let check = Work { repaired: 1, failures: 1, error: "no mail".into(), ..Work::default() };
        let mut findings = Findings::default();
        findings.note_check(&by_mail(false), &check, true);
        assert_eq!(findings.refusal(false), None);
        assert_eq!(findings.warnings, ["the index `by-mail` cannot be checked: no mail"]);
        assert_eq!(findings.changed_indexes, ["by-mail"]);
    }

    #[test]
    fn an_index_that_cannot_be_repaired_refuses_a_new_version_and_its_check_but_no_rollback() {
        let check = Work { repaired: 1, failures: 1, error: "no mail".into(), ..Work::default() };
        let mut findings = Findings::default();
        findings.note_check(&by_mail(true), &check, true);

        let why = "the index `by-mail` cannot be checked: no mail";
        assert_eq!(
            findings.clone().forecast(&Allowed::default()),
            Forecast { refusal: Some(why.into()), ..Forecast::default() }
        );
        assert_eq!(findings.clone().refusal(false), Some(format!("{FAILED}: {why}")));
        assert_eq!(findings.refusal(true), None);
        assert_eq!(findings.warnings, [format!("{why}; it takes no new keys")]);
    }

    #[test]
    fn the_error_of_an_index_can_be_withheld() {
        let check = Work { failures: 1, error: "no mail".into(), ..Work::default() };
        let mut findings = Findings::default();
        findings.note_check(&by_mail(true), &check, false);
        let why = format!("the index `by-mail` cannot be checked: {WITHHELD}");
        assert_eq!(findings.warnings, [why]);
    }

    #[test]
    fn a_refusal_by_a_rehearsal_is_known_by_its_flag_or_by_its_stored_text() {
        let by_text = |reason: &str| {
            has_refused(&pb::Refused { reason: reason.into(), ..pb::Refused::default() })
        };
        assert!(has_refused(&pb::Refused { by_rehearsal: true, ..pb::Refused::default() }));
        assert!(by_text("its rehearsal has failed: the index `a` cannot be checked: no"));
        assert!(by_text(FAILED), "older rows have only the text");
        assert!(!by_text("it would break clients"));
    }
}
