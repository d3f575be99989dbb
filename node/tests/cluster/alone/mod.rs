//! Tests that need the whole machine, because they measure time or use full load. They run
//! after all others.

mod amplified;
mod bounded;
mod buffering_proxy;
// Only Linux has several addresses on loopback.
#[cfg(target_os = "linux")]
mod callers;
mod confined;
mod converted;
mod crowded;
mod disks;
mod laggards;
mod paused;
mod slow_link;
mod small_volumes;
mod stalled;
