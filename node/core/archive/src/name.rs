//! The names of an archive's folders and files. They sort as text, and have no colon, which some
//! file systems refuse.

use std::fmt;

use balsa_engine::state_machine::Progress;
use balsa_protocol::ids::ClusterId;

use crate::point::{parse_time, precise};
use crate::store::{self, Store};

/// The folder of a history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Folder {
    pub cluster_id: String,
    /// By the clock of the machine that has created it.
    pub begun_ms: u64,
}

/// The name of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Name {
    /// The first index in a file of the log. `None`: it is a backup.
    pub first: Option<u64>,
    pub last: u64,
    /// Log time after the last entry.
    pub time_ms: u64,
    /// The suffix of its [`Seal`](crate::seal::Seal).
    pub suffix: &'static str,
}

impl Folder {
    pub fn new(begun_ms: u64, cluster_id: ClusterId) -> Self {
        Self { cluster_id: cluster_id.to_string(), begun_ms }
    }

    /// `None` if no history has such a name.
    pub fn parse(text: &str) -> Option<Self> {
        let (begun, cluster_id) = text.rsplit_once('-')?;
        let folder = Self::new(parse_stamp(begun)?, cluster_id.parse().ok()?);
        (folder.to_string() == text).then_some(folder)
    }

    /// Those of all clusters in a store, oldest first.
    pub async fn list(store: &Store) -> Result<Vec<Self>, store::Error> {
        Ok(store.list("").await?.folders.iter().filter_map(|name| Self::parse(name)).collect())
    }

    /// What the store calls one of its files.
    pub fn key_of(&self, name: &Name) -> String {
        format!("{self}/{name}")
    }
}

impl Name {
    pub fn of_backup(progress: &Progress) -> Self {
        Self { first: None, last: progress.index(), time_ms: progress.time_ms, suffix: "" }
    }

    pub fn with_suffix(self, suffix: &'static str) -> Self {
        Self { suffix, ..self }
    }

    pub fn parse(text: &str) -> Option<Self> {
        let suffix = [".zst.age", ".zst"].into_iter().find(|it| text.ends_with(it)).unwrap_or("");
        let (first, rest) = match text.strip_suffix(suffix)?.rsplit_once('.')? {
            (stem, "log") => {
                stem.split_once('-').map(|(first, rest)| (first.parse().ok(), rest))?
            }
            (stem, _) => (None, stem),
        };
        let (last, time) = rest.split_once('-')?;
        let name = Self { first, last: last.parse().ok()?, time_ms: parse_stamp(time)?, suffix };
        let is_possible = first <= Some(name.last) && name.last < u64::MAX;
        (is_possible && name.to_string() == text).then_some(name)
    }

    /// Of the log, in this file.
    pub fn entries(&self) -> u64 {
        self.first.map_or(0, |first| self.last + 1 - first)
    }
}

impl fmt::Display for Folder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", stamp(self.begun_ms), self.cluster_id)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (last, time, suffix) = (self.last, stamp(self.time_ms), self.suffix);
        match self.first {
            Some(first) => write!(f, "{first:020}-{last:020}-{time}.log{suffix}"),
            None => write!(f, "{last:020}-{time}.backup{suffix}"),
        }
    }
}

/// `2026-12-27T085806.123Z`
fn stamp(time_ms: u64) -> String {
    precise(time_ms).replace(':', "")
}

fn parse_stamp(text: &str) -> Option<u64> {
    parse_time(&[text.get(..13)?, text.get(13..15)?, text.get(15..)?].join(":"))
}
