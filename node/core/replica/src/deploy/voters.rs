//! Which voters a deployment waits for.
//!
//! A voter that answers, but has not compiled the new version, would stall when it applies the
//! activation. A voter that does not answer serves nobody, and compiles the version when it
//! returns.

/// How far a voter is with a new version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Readiness {
    Ready,
    /// The voter answers, but is compiling, behind, short of memory, or needs an upgrade.
    Unready,
    /// The voter does not answer, or an operator has excused it.
    Skipped,
}

/// Whether the version can be activated now.
pub(crate) fn are_ready(voters: &[Readiness]) -> bool {
    let ready = voters.iter().filter(|voter| **voter == Readiness::Ready).count();
    ready > voters.len() / 2 && !voters.contains(&Readiness::Unready)
}
