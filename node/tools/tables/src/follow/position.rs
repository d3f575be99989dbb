//! What a reader stores to resume.

use std::fmt;
use std::str::FromStr;

use super::chosen::Chosen;
use super::state::State;

/// Readers with equal positions have equal tables. It is written `HISTORY-INDEX-CHECK`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Position {
    /// The cluster's id, which a restore changes.
    pub history: String,
    pub index: u64,
    /// A hash of the state's digest and of the schema.
    check: String,
}

#[derive(Debug, thiserror::Error)]
#[error("it is not HISTORY-INDEX-CHECK")]
pub struct NotAPosition;

impl Position {
    pub(super) fn of(state: &State, chosen: &Chosen) -> Self {
        let hash = blake3::keyed_hash(chosen.schema.as_bytes(), &state.end().digest);
        let check = hash.to_hex()[..16].into();
        Self { history: state.history.clone(), index: state.index(), check }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", self.history, self.index, self.check)
    }
}

impl FromStr for Position {
    type Err = NotAPosition;

    fn from_str(text: &str) -> Result<Self, NotAPosition> {
        let parts: Vec<_> = text.split('-').collect();
        let is_hex = parts.concat().bytes().all(|byte| byte.is_ascii_hexdigit());
        match parts[..] {
            [history, index, check] if is_hex && history.len() == 32 => {
                let index = index.parse().map_err(|_| NotAPosition)?;
                Ok(Self { history: history.into(), index, check: check.into() })
            }
            _ => Err(NotAPosition),
        }
    }
}
