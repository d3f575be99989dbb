//! What an export says about itself.

use std::collections::BTreeMap;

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
    /// By module. Exports of 0.3.0 have none.
    pub migrations: BTreeMap<String, Migrations>,
    /// What it lacks, for people.
    pub warnings: Vec<String>,
}

/// What had converted the rows of a module.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Migrations {
    pub finished: Vec<String>,
    /// These had converted only some rows.
    pub half_done: Vec<String>,
    /// The last version whose `migrate` may have converted rows.
    pub unnamed_by: String,
    /// By migration, the collections that it is known to have left alone.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub spared: BTreeMap<String, Vec<String>>,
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
    /// Whether amounts and days have columns of their own types, and not JSON. Stored exports of
    /// releases up to 0.5.0 can have either.
    pub sql_types: bool,
    pub rows: u64,
    /// Rows whose cells are missing, so that sums over the table are wrong.
    pub undecoded: u64,
}
