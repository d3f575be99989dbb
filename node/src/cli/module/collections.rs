//! The collections that a module declares, for `balsa module inspect`.

use balsa_engine::inspect::typed_keys::kind_name;
use balsa_sdk::abi::{Collection, Declaration};
use serde_json::{Value, json};

use crate::common::output::printable;
use crate::common::{Error, Terminal};

pub(super) fn to_json(declaration: &Declaration) -> Value {
    let json = |it: &Collection| {
        json!({
            "name": it.name, "kind": kind_name(it.kind()), "key": it.key, "value": it.value,
            "version": it.version, "newest": it.newest, "map": it.map, "unique": it.unique,
            "running": it.running,
        })
    };
    declaration.collections.iter().map(json).collect()
}

pub(super) fn print(declaration: &Declaration, terminal: &mut Terminal) -> Result<(), Error> {
    terminal.line("\ncollections")?;
    let deleted = declaration.deleting.iter().map(|name| format!("{:<9}{name}", "deleting"));
    let migrations = declaration.migrations.iter().map(|name| format!("migration {name}"));
    let mut lines = declaration.collections.iter().map(describe).chain(deleted).chain(migrations);
    lines.try_for_each(|line| terminal.line(format!("  {}", printable(&line))))
}

fn describe(it: &Collection) -> String {
    let parts = [
        (!it.key.is_empty(), format!(" ({})", it.key)),
        (!it.value.is_empty(), format!(" -> {}", it.value)),
        (!it.map.is_empty(), format!(" of {}", it.map)),
        (it.unique, ", unique".into()),
        (it.running, ", in running time".into()),
        (it.version > 0, format!(", version {}", it.version)),
        (it.newest > it.version, format!(", reads up to version {}", it.newest)),
    ];
    let parts: String = parts.into_iter().filter_map(|(has, text)| has.then_some(text)).collect();
    format!("{:<9}{}{parts}", kind_name(it.kind()), it.name)
}
