//! Shared by the tests of this crate and of those above.

pub mod exposition;
pub mod spans;
