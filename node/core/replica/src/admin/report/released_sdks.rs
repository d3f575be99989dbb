//! The words with which the SDKs refuse a setting.
//!
//! These errors have no code. They are compiled into modules, and stored in the history, so no
//! later release can change them.

/// A setting that a module has refused.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct RefusedSetting<'a> {
    pub(super) name: &'a str,
    /// The module has no such setting. Its words then quote no value.
    pub(super) is_unknown: bool,
}

/// Whether a module's words are about a setting. A migration may put its own words first.
pub(super) fn mentions_setting(words: &str) -> bool {
    words.contains("config.")
}

/// The setting with which a module's words begin.
pub(super) fn refused_setting(words: &str) -> Option<RefusedSetting<'_>> {
    let (name, why) = words.strip_prefix("config.")?.split_once([' ', ':'])?;
    Some(RefusedSetting { name, is_unknown: why.starts_with("is unknown; there are: ") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_refusals_of_the_sdks_of_0_4_0_name_their_setting() {
        for (words, is_unknown) in [
            ("config.seats is \"many\": invalid digit found in string", false),
            ("config.seats is unknown; there are: size", true),
        ] {
            assert_eq!(refused_setting(words), Some(RefusedSetting { name: "seats", is_unknown }));
            assert!(mentions_setting(&format!("migration `prices`: {words}")));
        }
        assert_eq!(refused_setting("red is no colour"), None);
    }
}
