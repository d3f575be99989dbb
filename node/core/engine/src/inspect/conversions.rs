//! The migrations that a module's rows have gone through, as the module's SDK has recorded them.

use balsa_sdk::Key;
use balsa_sdk::abi::{self, Migrated};
use prost::Message;

use super::rows::Rows;
use crate::state_machine::View;
use crate::wasm::HostFault;

/// The migrations that give a module's rows their meaning.
#[derive(Debug, Default)]
pub struct Conversions {
    /// In the order of their names, as are the next two.
    pub finished: Vec<String>,
    /// These finish before the module serves again.
    pub running: Vec<String>,
    /// The running ones that have converted some rows.
    pub half_done: Vec<String>,
    /// The last version whose `migrate` may have converted data. Empty: none.
    pub unnamed_by: String,
}

impl View {
    /// The migrations that the state of a module has recorded.
    pub fn conversions(&self, module: &str) -> Result<Conversions, HostFault> {
        let rows = Rows { view: self, module };
        let record = rows.record()?.unwrap_or_default();
        let mut all = Conversions { unnamed_by: record.last_unnamed().into(), ..<_>::default() };

        rows.each(
            &[abi::MIGRATIONS.as_bytes(), &[1]].concat(),
            |mut key, value| match String::read(&mut key).zip(Migrated::decode(value).ok()) {
                Some((name, row)) if !row.is_pending => all.finished.push(name),
                Some((name, row)) if record.migrating.contains(&name) => {
                    all.half_done.extend(row.has_begun().then(|| name.clone()));
                    all.running.push(name);
                }
                _ => {}
            },
        )?;
        Ok(all)
    }
}
