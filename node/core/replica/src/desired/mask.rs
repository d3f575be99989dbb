//! Keeps the values of a node's files out of the texts that clients can read.

use std::collections::BTreeMap;
use std::fmt;

/// Texts that may be secrets, each with what is shown in its place.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Mask(BTreeMap<String, String>);

impl Mask {
    /// Shows `shown` in place of `secret`.
    pub fn insert(&mut self, secret: String, shown: String) {
        if !secret.is_empty() {
            self.0.insert(secret, shown);
        }
    }

    /// Shows this text again.
    pub fn remove(&mut self, text: &str) {
        self.0.remove(text);
    }

    /// `text` without the secrets. Of those that begin at one place, the longest counts.
    pub fn apply(&self, text: &str) -> String {
        let found: Vec<_> = self.0.iter().filter(|(secret, _)| text.contains(*secret)).collect();
        let mut masked = String::new();
        let mut rest = text;
        while let Some(next) = rest.chars().next() {
            // A text sorts after its prefixes.
            let longest = found.iter().rfind(|(secret, _)| rest.starts_with(*secret));
            if let Some((secret, shown)) = longest {
                masked.push_str(shown);
                rest = &rest[secret.len()..];
            } else {
                masked.push(next);
                rest = &rest[next.len_utf8()..];
            }
        }
        masked
    }
}

impl fmt::Debug for Mask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mask").finish_non_exhaustive()
    }
}

/// Whether this looks like the name of a setting, such as `sha256`, and not like a token.
pub fn is_plain_key(key: &str) -> bool {
    let is_word = |word: &str| {
        let letters = word.trim_end_matches(|it: char| it.is_ascii_digit());
        (1..=12).contains(&letters.len())
            && word.len() - letters.len() <= 3
            && letters.bytes().all(|it| it.is_ascii_lowercase())
    };
    key.split(['_', '-', '.']).all(is_word)
}
