//! What the status leaves out for clients. An error that quotes a file may quote a secret that was
//! pasted there, and no pattern finds them all.

use balsa_consensus::log_store::Lost;
use balsa_protocol::admin::NodeStatus;

use super::warnings::EXPIRING;
use crate::service::FOR_OPERATORS;

/// How the problems begin that quote no file. Other nodes send theirs only as text.
const PUBLIC: [&str; 2] = [EXPIRING, Lost::WORDS];

/// Who reads a status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Audience {
    Operators,
    Anyone,
}

/// Leaves that there are problems, and which keys need a restart.
pub(super) fn withhold_files(node: &mut NodeStatus) {
    let count = node.problems.len();
    node.problems.retain(|problem| PUBLIC.iter().any(|start| problem.starts_with(start)));
    if node.problems.len() < count {
        node.problems.push(format!("it has a problem with its files; {FOR_OPERATORS}"));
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

/// Removes the settings that any node's file hides, and the hashes that would confirm a guess.
pub(super) fn withhold_settings(nodes: &mut [NodeStatus]) {
    let states = nodes.iter().filter_map(|node| node.desired.as_ref());
    let hidden: Vec<_> = states.flat_map(|state| state.hidden_configs.clone()).collect();
    for state in nodes.iter_mut().filter_map(|node| node.desired.as_mut()) {
        for spec in state.modules.iter_mut().filter(|spec| hidden.contains(&spec.name)) {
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
    fn anyone_learns_of_a_lost_log_and_of_an_expiring_certificate() {
        let problems = [EXPIRING, "balsa.toml:3: secret", Lost::WORDS].map(String::from).into();
        let mut node = NodeStatus { problems, ..NodeStatus::default() };
        withhold_files(&mut node);
        assert_eq!(node.problems[..2], PUBLIC);
        assert!(node.problems[2].ends_with(FOR_OPERATORS), "{node:?}");
    }

    #[test]
    fn anyone_learns_that_the_archive_fails_but_not_where_it_is() {
        let mut node = NodeStatus::default();
        let archive = node.archive.insert(Default::default());
        (archive.url, archive.error) = ("s3://secret".into(), "cannot list s3://secret".into());
        withhold_files(&mut node);
        assert!(!format!("{node:?}").contains("secret"));
        assert_eq!(node.archive.unwrap().error, FOR_OPERATORS);
    }
}
