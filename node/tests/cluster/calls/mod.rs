//! What clients can rely on: commands, queries, streams and their keys.

mod command_line;
mod command_streams;
mod conformance;
mod connections;
// Only Linux has several addresses on loopback.
#[cfg(target_os = "linux")]
mod fairness;
mod grpc;
mod idle_connections;
pub(crate) mod languages;
mod live_queries;
mod live_streams;
mod locked_commands;
#[cfg(target_os = "linux")]
mod proxied;
mod query_streams;
mod reads;
mod refusals;
mod resumption;
mod retries;
mod stream_keys;
