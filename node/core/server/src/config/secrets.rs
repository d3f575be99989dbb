//! Keeps secrets out of the errors that repeat a setting or an argument.

use super::policy::without_tokens;

/// How a private key of `age` begins.
pub(super) const PRIVATE_KEY: &str = "AGE-SECRET-KEY-";

/// A message without tokens, private keys, and URLs that have a user or a query.
pub fn without_secrets(message: &str) -> String {
    let message = without_tokens(&without_private_keys(message));
    message.split_inclusive(ends_word).map(without_credentials).collect()
}

fn ends_word(letter: char) -> bool {
    letter.is_whitespace() || letter.is_control()
}

fn without_credentials(word: &str) -> String {
    let Some((start, rest)) = word.split_once(":/").filter(|it| it.1.contains(['@', '?'])) else {
        return word.into();
    };
    let url = rest.trim_end_matches(|it| ends_word(it) || "'\"`,:;)".contains(it));
    format!("{start}://...{}", &rest[url.len()..])
}

fn without_private_keys(message: &str) -> String {
    let (mut said, mut rest) = (String::new(), message);
    while let Some(at) = rest.to_ascii_uppercase().find(PRIVATE_KEY) {
        said = said + &rest[..at] + PRIVATE_KEY + "...";
        rest = rest[at..].trim_start_matches(|it: char| it.is_ascii_alphanumeric() || it == '-');
        rest = rest.trim_start_matches("...");
    }
    said + rest
}
