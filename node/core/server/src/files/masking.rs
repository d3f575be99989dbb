//! Finds what the status must not quote of `balsa.toml`.
//!
//! No pattern knows all secrets. So each value is masked by its place, as `<balsa.toml:7: url>`,
//! unless it is known to be none.

use std::path::Path;

use balsa_replica::desired::{Mask, is_plain_key};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::download;
use crate::config::{DEFAULTS, Error, without_secrets};

/// Shorter values are parts of too many words.
const VALUE_BYTES_MIN: usize = 4;
/// A word of this length is also masked without the rest of its value.
const WORD_BYTES_MIN: usize = 12;

/// A version of `balsa.toml`.
pub(super) struct Text<'a> {
    pub(super) path: &'a Path,
    pub(super) text: &'a str,
}

impl Text<'_> {
    /// Masks all that may be secrets.
    pub(super) fn mask_values(&self, mask: &mut Mask) {
        let Ok(sections) = DeTable::parse(self.text) else { return };
        for (name, section) in sections.get_ref() {
            self.mask_value(name.get_ref(), name.get_ref(), section, mask);
        }
    }

    /// Masks an error that quotes a line. The parser's words can quote any part of that too.
    pub(super) fn mask_error(&self, error: &Error, mask: &mut Mask) {
        let Error::Value { line: Some(number), problem, .. } = error else { return };
        let line = self.text.lines().nth(number - 1).unwrap_or_default();
        // Base64 can end with `=`.
        let pair = line.split_once('=').filter(|(_, it)| !it.trim_matches(['=', ' ']).is_empty());
        let place = self.place(*number, pair.map_or("", |(key, _)| key.trim()));
        let mut causes = ["unknown field", "missing field", "invalid type"].into_iter();
        let cause = causes.find(|cause| problem.starts_with(cause)).unwrap_or("not valid");
        let shown = format!("{place}: {cause} (see the node's log, or `balsa config check`)");
        mask.insert(error.to_string(), shown);
    }

    fn mask_value(&self, section: &str, key: &str, value: &Spanned<DeValue<'_>>, mask: &mut Mask) {
        match value.get_ref() {
            DeValue::Table(table) => {
                for (key, value) in table {
                    self.mask_value(section, key.get_ref(), value, mask);
                }
            }
            DeValue::Array(items) => {
                items.iter().for_each(|item| self.mask_value(section, key, item, mask));
            }
            DeValue::String(text) if self.is_public(section, key, text) => mask.remove(text),
            DeValue::String(text) => {
                let line = self.text[..value.span().start].matches('\n').count() + 1;
                let shown = format!("<{}>", self.place(line, key));
                forms(text).for_each(|form| mask.insert(form, shown.clone()));
            }
            _ => {}
        }
    }

    /// Names that the status has anyway, words of the manual, and the names of real files.
    fn is_public(&self, section: &str, key: &str, value: &str) -> bool {
        let is_name = match (section, key) {
            ("module" | "target" | "webhook", "name") | ("target", "modules") => true,
            ("module", "path") => {
                !value.contains(':') && [".wasm", ".zst"].iter().any(|end| value.ends_with(end))
            }
            _ => false,
        };
        is_name
            || DEFAULTS.contains(&format!("\"{value}\""))
            || self.path.with_file_name(value).exists()
    }

    fn place(&self, line: usize, key: &str) -> String {
        let file = self.path.file_name().unwrap_or_default().display();
        if is_plain_key(key) { format!("{file}:{line}: {key}") } else { format!("{file}:{line}") }
    }
}

/// How messages write a value.
fn forms(value: &str) -> impl Iterator<Item = String> {
    let mut forms = vec![value.to_owned(), value.trim().trim_end_matches('/').to_owned()];
    for quoted in [format!("{value:?}"), toml::Value::from(value).to_string()] {
        forms.push(quoted.trim_matches(['"', '\'']).to_owned());
    }
    forms.extend(forms.clone().iter().map(|form| without_secrets(form)));
    if value.starts_with("http") {
        forms.push(download::shown(value));
    }
    let words = value.split(|letter: char| !letter.is_alphanumeric());
    forms.extend(words.filter(|word| word.len() >= WORD_BYTES_MIN).map(String::from));
    forms.into_iter().filter(|form| form.len() >= VALUE_BYTES_MIN)
}
