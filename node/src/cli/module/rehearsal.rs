//! Parts of the reports of `dry-run` and `profile`.

use std::time::Duration;

use balsa_archive::BackupHeader;
use balsa_history::ChangedRows;

use crate::common::output::{escape, time};
use crate::common::{Error, Terminal};

/// Characters of a value that are shown.
const VALUE_SHOWN: usize = 60;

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
