//! What the status leaves out for clients. An error that quotes a file may quote a secret that was
//! pasted there, and no pattern finds them all.

use balsa_engine::state_machine::Registry;
use balsa_protocol::admin::{ModuleSpec, NodeStatus};
use balsa_protocol::command::{Refused, Status};

use super::released_sdks::{self, RefusedSetting};
use crate::desired::is_plain_key;
use crate::service::Audience;
use crate::service::{FOR_OPERATORS, why_refused};

impl Audience {
    /// Removes a module's own words from a refusal. They may quote its settings or its data.
    pub fn withhold_words(self, refused: &mut Refused) {
        let Some(status) = &mut refused.status else { return };
        let message = match self {
            Self::Anyone => FOR_OPERATORS.into(),
            Self::Open
                if refused.by_configure || released_sdks::mentions_setting(&status.message) =>
            {
                without_values(&status.message)
            }
            Self::Open | Self::Operators => return,
        };
        *status = Status { code: status.code, message, ..Status::default() };
        // The history repeats them here.
        refused.reason.clear();
        refused.reason = why_refused(refused);
    }
}

/// Keeps the name of the setting, if a module's words begin with it as those of the SDKs do.
fn without_values(words: &str) -> String {
    const DETAILS: &str = "for the details, use --socket or `balsa config check`";
    match released_sdks::refused_setting(words).filter(|setting| is_plain_key(setting.name)) {
        Some(RefusedSetting { is_unknown: true, .. }) => words.into(),
        Some(RefusedSetting { name, .. }) => format!("config.{name} is not valid; {DETAILS}"),
        None => DETAILS.into(),
    }
}

/// Leaves the `public` problems, that there are others, and which keys need a restart.
pub(super) fn withhold_files(node: &mut NodeStatus, public: &[String]) {
    let count = node.problems.len();
    node.problems.retain(|problem| public.contains(problem));
    if node.problems.len() < count {
        node.problems.push(format!("it has a problem with its files; {FOR_OPERATORS}"));
    }
    if !node.unread_claim.is_empty() {
        node.unread_claim = format!("cannot read the volume claim; {FOR_OPERATORS}");
    }
    if let Some(archive) = &mut node.archive {
        archive.url.clear();
        for text in [&mut archive.gap, &mut archive.error].into_iter().filter(|it| !it.is_empty()) {
            *text = FOR_OPERATORS.into();
        }
    }
    for change in &mut node.restart_for {
        change.truncate(change.find(':').unwrap_or(0));
    }
}

/// Removes modules' settings, and the hashes that would confirm a guess. Where anyone may call the
/// modules, the settings stay that a module has accepted and that no node's file hides.
pub(super) fn withhold_settings(nodes: &mut [NodeStatus], active: &Registry, audience: Audience) {
    let states = nodes.iter().filter_map(|node| node.desired.as_ref());
    let hidden: Vec<_> = states.flat_map(|state| state.hidden_configs.clone()).collect();
    let is_public = |spec: &ModuleSpec| {
        let is_accepted = active.get(&spec.name).is_some_and(|it| it.config == spec.config);
        let is_shown = is_accepted && audience == Audience::Open;
        !hidden.contains(&spec.name) && (is_shown || spec.config.is_empty())
    };
    for state in nodes.iter_mut().filter_map(|node| node.desired.as_mut()) {
        for spec in state.modules.iter_mut().filter(|spec| !is_public(spec)) {
            spec.config.clear();
            spec.spec_hash.clear();
            state.hash.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_of_settings_keeps_only_their_name() {
        for (words, start) in [
            ("config.seats is \"HUSH\": invalid digit", "config.seats is not valid; "),
            ("config.seets is unknown; there are: seats", "config.seets is unknown; there"),
            ("config.HUSH is unknown; there are: seats", "for the details"),
            ("HUSH is no colour", "for the details"),
        ] {
            let shown = without_values(words);
            assert!(shown.starts_with(start) && !shown.contains("HUSH"), "{shown}");
        }
    }

    #[test]
    fn anyone_learns_of_the_public_problems_only() {
        let public = ["it expires", "it is lost"].map(String::from);
        let problems =
            ["it expires", "balsa.toml:3: secret", "it is lost"].map(String::from).into();
        let mut node = NodeStatus { problems, ..NodeStatus::default() };
        withhold_files(&mut node, &public);
        assert_eq!(node.problems[..2], public);
        assert!(node.problems[2].ends_with(FOR_OPERATORS), "{node:?}");
    }

    #[test]
    fn anyone_learns_that_the_archive_fails_but_not_where_it_is() {
        let mut node = NodeStatus::default();
        let archive = node.archive.insert(Default::default());
        (archive.url, archive.error) = ("s3://secret".into(), "cannot list s3://secret".into());
        withhold_files(&mut node, &[]);
        assert!(!format!("{node:?}").contains("secret"));
        assert_eq!(node.archive.unwrap().error, FOR_OPERATORS);
    }
}
