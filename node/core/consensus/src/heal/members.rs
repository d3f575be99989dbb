//! The file `members`: where the other members were last known to be.
//!
//! The membership is in the state, which a healing node cannot read, and the addresses in its
//! configuration may not be in effect yet. The file is only a hint: whoever answers at an address
//! has to be of this cluster.

use std::fs;
use std::path::Path;

use crate::meta;

const FILE: &str = "members";

/// Stores the peer addresses of the other members, unless the file has them.
pub fn store(data_dir: &Path, addrs: &[String]) -> Result<(), meta::Error> {
    if load(data_dir).as_deref() == Some(addrs) {
        return Ok(());
    }
    let lines: String = addrs.iter().flat_map(|addr| [addr, "\n"]).collect();
    meta::replace(data_dir, FILE, &lines)
}

/// `None` if they are not known.
pub(super) fn load(data_dir: &Path) -> Option<Vec<String>> {
    Some(fs::read_to_string(data_dir.join(FILE)).ok()?.lines().map(Into::into).collect())
}
