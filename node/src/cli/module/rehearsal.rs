//! For `dry-run`: the leader's check of a version, and parts of the report.

use std::time::Duration;

use balsa_archive::BackupHeader;
use balsa_archive::store::Place;
use balsa_engine::inspect::Change;
use balsa_engine::state_machine::View;
use balsa_engine::wasm::{Engine, Module};
use balsa_history::ChangedRows;
use balsa_protocol::command as pb;
use balsa_protocol::ids::ModuleHash;

use super::verdict::{Compared, Overrides};
use crate::common::code::older;
use crate::common::output::{escape, time};
use crate::common::{Error, Terminal};

/// Characters of a value that are shown.
const VALUE_SHOWN: usize = 60;

/// Makes the leader's check on the state of a backup.
pub(super) fn compare(
    view: &View,
    new: &Module,
    overrides: &Overrides,
    engine: &Engine,
    backup: &Place,
) -> Result<Compared, Error> {
    let (name, allowed) = (new.name(), &overrides.allowed());
    let load = |row: &pb::ActiveModule| {
        let hash = ModuleHash::try_from(&row.hash[..]).ok();
        let wasm = hash.map(|hash| view.wasm(hash)).transpose()?.flatten();
        let wasm = wasm.ok_or_else(|| balsa_archive::Error::NotABackup(backup.to_string()))?;
        older(engine, &wasm)
    };
    let old = view.registry().row(name).filter(|_| !allowed.all).map(load).transpose()?;
    let (old, view) = (old.as_ref(), Some(view));
    Compared::of(&Change { name, old, new, view, is_rollback: false, allowed })
}

pub(super) fn print_rows(rows: &ChangedRows, terminal: &mut Terminal) -> Result<(), Error> {
    for (key, (before, after)) in rows {
        let key = escape(key);
        terminal.line(match (before, after) {
            (None, Some(after)) => format!("  + {key} = {}", shown(after)),
            (Some(before), Some(after)) => {
                format!("  ~ {key} = {} (was {})", shown(after), shown(before))
            }
            (_, None) => format!("  - {key}"),
        })?;
    }
    Ok(())
}

fn shown(value: &[u8]) -> String {
    let text = escape(value);
    match text.char_indices().nth(VALUE_SHOWN) {
        Some((end, _)) => format!("{}... ({} bytes)", &text[..end], value.len()),
        None => text,
    }
}

pub(super) fn ms(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}

/// Where a state is from, in words.
pub(super) fn origin(BackupHeader { cluster_id, made_ms, .. }: &BackupHeader) -> String {
    format!("backup of cluster {cluster_id}, made {}", time(*made_ms))
}
