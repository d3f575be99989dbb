//! Tests of the host against small modules written in WebAssembly text, so that no compiler's
//! version matters to them.
#![allow(
    clippy::disallowed_methods,
    reason = "tests look at the clock and the environment; the host does not"
)]

mod abi_1;
#[cfg(target_os = "linux")]
mod cache;
mod compile_memory;
mod conformance;
mod engine;
mod example;
mod fixture;
mod floats;
mod fuel;
mod headers;
mod hostile;
#[cfg(target_os = "linux")]
mod hosts;
mod imports;
mod large;
mod limits;
mod live;
mod loading;
mod many;
mod metering;
mod perf_map;
mod rehearsed;
mod reuse;
mod stack;
mod stream;
mod transition;
