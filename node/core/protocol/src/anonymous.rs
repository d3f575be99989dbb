//! Whether a node has refused a caller that has proved no name. Such a caller needs other advice
//! than one that lacks a permission.

use crate::Reason;

/// The metadata in the `ErrorInfo` of [`Reason::NotAllowed`] for such a caller. It is `true`.
pub const FACT: &str = "anonymous";

/// Whether an error with this `reason` refuses an anonymous caller. `has_fact` is whether its
/// `ErrorInfo` has [`FACT`].
pub fn is_refused(reason: &str, has_fact: bool) -> bool {
    reason == Reason::LoginRequired.name() || reason == Reason::NotAllowed.name() && has_fact
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_anonymous_caller_is_known_by_the_fact_or_by_a_missing_login() {
        assert!(is_refused("NOT_ALLOWED", true));
        assert!(is_refused("LOGIN_REQUIRED", false));
        assert!(!is_refused("NOT_ALLOWED", false));
    }
}
