//! What an export says about itself.

use serde::{Deserialize, Serialize};

use crate::format::Format;

/// The name of its file.
pub const FILE: &str = "manifest.json";

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Manifest {
    pub cluster_id: String,
    /// The log index of all its rows.
    pub index: u64,
    /// The log time at that index.
    pub time_ms: u64,
    pub format: Format,
    /// Whether a `'` at the start of a cell was added for spreadsheets.
    pub spreadsheet: bool,
    /// The conditions that chose its rows.
    pub conditions: Vec<String>,
    pub tables: Vec<Exported>,
    /// What it lacks, for people.
    pub warnings: Vec<String>,
}

/// A table of an export.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Exported {
    pub module: String,
    pub collection: String,
    /// Relative to the manifest.
    pub file: String,
    /// Of its values. In another version, a field can mean something else.
    pub version: u32,
    pub rows: u64,
    /// Rows whose cells are missing, so that sums over the table are wrong.
    pub undecoded: u64,
}
