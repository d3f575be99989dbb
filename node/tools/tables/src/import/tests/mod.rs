#![allow(clippy::unwrap_used)]

mod counters;
mod files;
mod foreign;
mod plain;
mod round_trip;
mod timers;

use std::sync::LazyLock;

use balsa_sdk::abi::{Collection, Declaration, Kind};
use prost_reflect::DescriptorPool;

use super::check::Check;
use super::spool::Spooled;
use super::{Error, Observer, Style};
use crate::{Table, Tables};

static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
    let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/src/import/tests");
    DescriptorPool::from_file_descriptor_set(protox::compile(["types.proto"], [dir]).unwrap())
        .unwrap()
});

struct Silent;

impl Observer for Silent {}

fn table(kind: Kind, key: &str, value: &str, version: u32) -> Table {
    let collections = vec![Collection {
        name: "rows".into(),
        kind: kind.into(),
        key: key.into(),
        value: value.into(),
        version,
        ..Collection::default()
    }];
    let declaration = Declaration { collections, ..Declaration::default() };
    Tables::new("m", Some(&declaration), &POOL).tables.remove(0)
}

/// The rows that an import of `file` would send.
fn read(table: &Table, style: Style, file: &[u8]) -> Result<Vec<Spooled>, Error> {
    let check = Check { name: "f".into(), table, style, filter: None, ids: Vec::new(), now_ms: 0 };
    let mut checked = check.run(std::io::Cursor::new(file), &mut Silent)?;
    Ok(checked.spool.rows()?.collect::<Result<_, _>>()?)
}
