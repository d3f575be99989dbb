//! Names that SQL and file systems keep apart. Declarations are not trusted.

use std::collections::BTreeSet;

/// PostgreSQL cuts longer names.
const BYTES_MAX: usize = 63;
/// Each table of PostgreSQL has them.
const SYSTEM_COLUMNS: [&str; 6] = ["cmax", "cmin", "ctid", "tableoid", "xmax", "xmin"];

/// The names that are taken, in lower case: DuckDB and some file systems ignore case.
#[derive(Default)]
pub(crate) struct Names(BTreeSet<String>);

impl Names {
    pub(crate) fn of_columns() -> Self {
        Self(SYSTEM_COLUMNS.map(String::from).into())
    }

    /// Takes `wanted`, or else the first free one of `wanted_2`, `wanted_3` and so on.
    pub(crate) fn take(&mut self, wanted: &str) -> String {
        let mut name = safe(wanted);
        let mut number = 1;
        while !self.0.insert(name.to_ascii_lowercase()) {
            number += 1;
            name = safe(&format!("{wanted}_{number}"));
        }
        name
    }
}

/// A name that needs no escapes in quotes. One that had to change ends in a hash of the original.
pub(crate) fn safe(wanted: &str) -> String {
    let is_allowed = |it: &char| it.is_ascii_alphanumeric() || "_-.".contains(*it);
    let name: String = wanted.chars().filter(is_allowed).take(BYTES_MAX).collect();
    if name == wanted && !name.is_empty() {
        return name;
    }
    format!("{name:.54}_{:.8}", blake3::hash(wanted.as_bytes()).to_hex().as_str())
}

/// The schema for the tables of a module. Databases keep some names for themselves.
pub(crate) fn schema(module: &str) -> String {
    let is_reserved = module.starts_with("pg_")
        || ["information_schema", "memory", "system", "temp"].contains(&module);
    if is_reserved { safe(&format!("_{module}")) } else { safe(module) }
}
