//! The plan without a cluster.

#![allow(clippy::unwrap_used)]

mod conversion;
mod model;
mod scripts;
mod world;
