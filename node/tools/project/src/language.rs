//! The language of a module's project.

use std::path::Path;

use super::typescript;
use crate::Error;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Language {
    Rust,
    TypeScript,
}

impl Language {
    /// A project in Rust may have a `package.json` for its web page.
    pub fn of(project: &Path) -> Result<Self, Error> {
        let found = [Self::Rust, Self::TypeScript]
            .into_iter()
            .find(|language| project.join(language.manifest()).exists());
        found.ok_or_else(|| Error::NoProject(project.into()))
    }

    /// Where a project has its settings, for messages.
    pub fn settings(self) -> &'static str {
        match self {
            Self::Rust => "[package.metadata.balsa] in Cargo.toml",
            Self::TypeScript => "\"balsa\" in package.json",
        }
    }

    pub(super) fn manifest(self) -> &'static str {
        match self {
            Self::Rust => "Cargo.toml",
            Self::TypeScript => typescript::MANIFEST,
        }
    }
}
