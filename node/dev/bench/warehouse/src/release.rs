//! Which version of the warehouse this is. `benchmarks/warehouse/versions.py` lists them.

/// Each release adds one declaration to `schema.rs`. The script sets this number for each build.
pub const RELEASE: u32 = 0;

/// The script writes the name of a fault into these bytes of the built module, which is cheaper
/// than another build.
static MARK: [u8; 24] = *b"fault=..................";

pub fn has_fault(name: &str) -> bool {
    std::hint::black_box(&MARK)[b"fault=".len()..].starts_with(name.as_bytes())
}
