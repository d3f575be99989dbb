//! Whether a node has refused a caller that has proved no name. Such a caller needs other advice
//! than one that lacks a permission.

use crate::Reason;

/// The metadata in the `ErrorInfo` of [`Reason::NotAllowed`] for such a caller. It is `true`.
pub const FACT: &str = "anonymous";

/// Whether an error with this `reason` and `message` refuses an anonymous caller. `has_fact` is
/// whether its `ErrorInfo` has [`FACT`].
pub fn is_refused(reason: &str, has_fact: bool, message: &str) -> bool {
    let is_not_allowed = reason == Reason::NotAllowed.name();
    reason == Reason::LoginRequired.name()
        || is_not_allowed && (has_fact || is_refused_by_older_node(message))
}

/// Nodes before 0.5.0 say it only in the message.
fn is_refused_by_older_node(message: &str) -> bool {
    message.starts_with("an anonymous caller")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_anonymous_caller_is_known_by_the_fact_or_by_the_text_of_0_4_0() {
        let released = "an anonymous caller may not call Backup: it needs an [[allow]] in \
                        balsa.toml with operate = [\"backup\"]";
        assert!(is_refused("NOT_ALLOWED", false, released));
        assert!(is_refused("NOT_ALLOWED", true, "any words"));
        assert!(is_refused("LOGIN_REQUIRED", false, "any words"));
        assert!(!is_refused("NOT_ALLOWED", false, "cert:ann may not call Backup"));
    }
}
