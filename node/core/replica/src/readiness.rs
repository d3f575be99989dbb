//! Whether clients should be sent to a node.

/// The readiness checks of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Readiness {
    /// In the order in which they are shown.
    pub checks: Vec<Check>,
}

/// A readiness check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Check {
    /// `leader_known`
    pub name: &'static str,
    /// Why it fails, if it does.
    pub result: Result<(), String>,
    /// Whether the node is not ready while this check fails. Other checks are only shown.
    pub needed: bool,
}

impl Check {
    /// Whether this check makes the node unready.
    pub fn is_blocking(&self) -> bool {
        self.needed && self.result.is_err()
    }
}

impl Readiness {
    /// Whether all needed checks pass.
    pub fn is_ready(&self) -> bool {
        !self.checks.iter().any(Check::is_blocking)
    }

    /// Why the node is not ready.
    pub fn failures(self) -> Vec<String> {
        let needed = self.checks.into_iter().filter(|check| check.needed);
        needed.filter_map(|check| check.result.err()).collect()
    }
}
