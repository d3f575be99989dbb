//! The edition in a project's manifest, which says how strict the SDK is.
//!
//! The manifest is the author's, so a change keeps all its other text. Both formats can write a
//! table in several ways; an edit is chosen by whether its result parses as intended.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::language::Language;
use crate::{Error, file_error};

/// A project's `Cargo.toml` or `package.json`.
pub(super) struct Setting {
    path: PathBuf,
    language: Language,
    text: String,
}

impl Setting {
    pub(super) fn read(project: &Path, language: Language) -> Result<Self, Error> {
        let path = project.join(language.manifest());
        let text = fs::read_to_string(&path).map_err(file_error("read", &path))?;
        Ok(Self { path, language, text })
    }

    /// The edition, if the manifest has one.
    pub(super) fn get(&self) -> Option<i64> {
        self.place(&mut self.parse(&self.text)?)?.as_i64()
    }

    pub(super) fn set(&self, edition: i64) -> Result<(), Error> {
        let text = self.text_with(edition).ok_or_else(|| Error::Project {
            path: self.path.clone(),
            why: format!("set `edition` to {edition} under {} first", self.language.settings()),
        })?;
        fs::write(&self.path, text).map_err(file_error("write", &self.path))
    }

    fn text_with(&self, edition: i64) -> Option<String> {
        let text = &self.text;
        let mut intended = self.parse(text)?;
        *self.place(&mut intended)? = edition.into();

        let newline = if text.contains("\r\n") { "\r\n" } else { "\n" };
        for (old, new) in self.edits(edition) {
            let new = new.replace('\n', newline);
            for (at, _) in text.rmatch_indices(&old) {
                let edited = [&text[..at], &new, &text[at + old.len()..]].concat();
                if self.parse(&edited).as_ref() == Some(&intended) {
                    return Some(edited);
                }
            }
        }
        None
    }

    /// Texts with their replacements, of which one may set the edition. The tidiest come first.
    fn edits(&self, edition: i64) -> Vec<(String, String)> {
        if let Some(old) = self.get() {
            return vec![(old.to_string(), edition.to_string())];
        }

        let additions: &[(&str, &str)] = match self.language {
            Language::Rust => &[
                ("[package.metadata.balsa]", "\nedition = N"),
                (&self.text, "\n[package.metadata.balsa]\nedition = N\n"),
                ("{", " edition = N,"),
                ("\n", "edition = N\n"),
                ("\n", "balsa.edition = N\n"),
                ("\n", "metadata.balsa.edition = N\n"),
            ],
            Language::TypeScript => &[
                ("{", "\n    \"edition\": N,"),
                ("{", " \"edition\": N "),
                (",", "\n  \"balsa\": {\n    \"edition\": N\n  },"),
            ],
        };
        let number = edition.to_string();
        additions
            .iter()
            .map(|&(old, more)| (old.into(), old.replace('\r', "") + &more.replace('N', &number)))
            .collect()
    }

    fn parse(&self, text: &str) -> Option<Value> {
        let text = text.trim_start_matches('\u{feff}');
        match self.language {
            Language::Rust => toml::from_str(text).ok(),
            Language::TypeScript => serde_json::from_str(text).ok(),
        }
    }

    /// The edition's place in a parsed manifest. Missing tables are added.
    fn place<'a>(&self, root: &'a mut Value) -> Option<&'a mut Value> {
        let keys: &[&str] = match self.language {
            Language::Rust => &["package", "metadata", "balsa", "edition"],
            Language::TypeScript => &["balsa", "edition"],
        };
        keys.iter().try_fold(root, |table, key| {
            Some(table.as_object_mut()?.entry(*key).or_insert(serde_json::json!({})))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_edition_is_added_to_each_form_of_a_manifest() {
        // The addition stands between the bars.
        for case in [
            "[package]\nedition = '2024' # Mine.\n|\n[package.metadata.balsa]\nedition = 2\n|",
            "[package]\r\n|\r\n[package.metadata.balsa]\r\nedition = 2\r\n|",
            "[package.metadata.balsa]|\nedition = 2|\nqueries = []\n[lib]\n",
            "[package.metadata]\nbalsa = {| edition = 2,| queries = [] }\n",
            "[package.metadata]\nbalsa.queries = []\n|balsa.edition = 2\n|[lib]\n",
            "[package]\nmetadata.balsa.queries = []\n|metadata.balsa.edition = 2\n|",
            "{ \"b\": 1,|\n  \"balsa\": {\n    \"edition\": 2\n  },| \"a\": [1, 2] }",
            "\u{feff}{ \"balsa\": {|\n    \"edition\": 2,| \"web\": \"{\" } }",
            "{ \"b\": 1, \"balsa\": {| \"edition\": 2 |} }",
        ] {
            let language =
                if case.starts_with('[') { Language::Rust } else { Language::TypeScript };
            let text = case.split('|').step_by(2).collect();
            let setting = Setting { path: PathBuf::new(), language, text };
            assert_eq!(setting.text_with(2), Some(case.replace('|', "")));
        }
    }
}
