//! Members come, go, fail and move.

mod advice;
mod bootstrap;
pub(crate) mod clocks;
mod containers;
mod failover;
pub(crate) mod joining;
mod minority;
pub(crate) mod moves;
mod restarts;
mod silent_peers;
mod snapshots;
mod stopping;
