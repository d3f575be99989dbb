//! Why an import or a correction stops.

use std::fmt::{self, Display};
use std::io;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read {}: {error}", .path.display())]
    File { path: PathBuf, error: io::Error },
    #[error("cannot keep the checked rows in a temporary file: {0}; TMPDIR chooses its directory")]
    Spool(#[from] io::Error),
    #[error("{}", listed(.file, .flaws))]
    Rows { file: String, flaws: Vec<Flaw> },
    /// In a correction.
    #[error(transparent)]
    Cell(#[from] Flaw),
    /// The options do not fit the files or the module.
    #[error("{0}")]
    Usage(String),
    /// The row is not as a correction demands.
    #[error("{0}; nothing was changed")]
    Unmet(String),
    /// By the module or the nodes.
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Client(#[from] balsa_client::Error),
}

fn listed(file: &str, flaws: &[Flaw]) -> String {
    flaws.iter().map(|it| it.in_file(file)).collect::<Vec<_>>().join("\n")
}

/// What is wrong with a row, and where.
#[derive(Debug, thiserror::Error)]
pub struct Flaw {
    line: u64,
    /// Its name, or else its number.
    pub(super) column: Option<String>,
    why: String,
}

impl Flaw {
    pub(super) fn new(why: impl Display) -> Self {
        Self::at(0, why)
    }

    pub(super) fn at(line: u64, why: impl Display) -> Self {
        Self { line, column: None, why: why.to_string() }
    }

    pub(super) fn with_remedy(self, remedy: &str) -> Self {
        Self { why: format!("{}; {remedy}", self.why), ..self }
    }

    pub(super) fn in_file(&self, file: &str) -> String {
        format!("{file}:{}: {self}", self.line)
    }

    pub(super) fn in_line(self, line: u64) -> Self {
        Self { line: if self.line == 0 { line } else { self.line }, ..self }
    }

    pub(super) fn in_column(self, column: impl Display) -> Self {
        Self { column: Some(column.to_string()), ..self }
    }
}

impl Display for Flaw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.column {
            Some(column) => write!(f, "column {column}: {}", self.why),
            None => f.write_str(&self.why),
        }
    }
}
