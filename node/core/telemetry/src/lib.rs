//! Metrics and traces of a node.
//!
//! Parts of the node count in [`measure`] and [`log`]. [`metrics`] names and shows all of that.

pub mod diagnostics;
pub mod effects;
pub mod log;
pub mod measure;
pub mod metrics;
pub mod panics;
#[cfg(any(test, feature = "testing"))]
#[allow(missing_docs, missing_debug_implementations, clippy::unwrap_used)]
pub mod testing;
pub mod traces;
