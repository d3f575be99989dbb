//! What the status leaves out for clients. An error that quotes a file may quote a secret that was
//! pasted there, and no pattern finds them all.

use balsa_protocol::admin::NodeStatus;

use crate::service::FOR_OPERATORS;

/// Who reads a status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Audience {
    Operators,
    Anyone,
}

/// Leaves that there are problems, and which keys need a restart.
pub(super) fn withhold_files(node: &mut NodeStatus) {
    if !node.problems.is_empty() {
        node.problems = vec![format!("it has a problem with its files; {FOR_OPERATORS}")];
    }
    for change in &mut node.restart_for {
        change.truncate(change.find(':').unwrap_or(0));
    }
}
