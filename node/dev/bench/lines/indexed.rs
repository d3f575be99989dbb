//! The first schema with a unique index, whose keys are as scattered as UUIDs.

use balsa_sdk::collections::Collections;
use balsa_sdk::{Index, IndexedMap};

use crate::Line;

pub const HAS_UNIT_PRICES: bool = false;
pub static LINES: IndexedMap<u32, Line> = IndexedMap::new("lines", &[&BY_LABEL]);
static BY_LABEL: Index<String, u32, Line> = Index::unique(&LINES, "by-label", |id, _| {
    let label = u128::from(*id).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
    vec![format!("{label:032x}")]
});
pub static COLLECTIONS: Collections = balsa_sdk::collections![LINES, BY_LABEL];

pub fn key(id: u32) -> u32 {
    id
}
