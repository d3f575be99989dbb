//! The harness: [`Cluster`], its [`Node`]s and [`network`], and functions that wait for conditions.

mod access;
mod cluster;
#[cfg(target_os = "linux")]
mod doors;
mod mount;
mod network;
mod node;
mod ports;
mod programs;
pub(crate) mod projects;
mod running;
mod shim;
mod target;
mod turns;
pub(crate) mod volume;
mod waiting;

use std::io::Write;

pub(crate) use access::{Access, Ca};
pub(crate) use cluster::{Cluster, DEFAULT_TIMINGS, ELSEWHERE, File, SLOW_ELECTIONS, Setup};
#[cfg(target_os = "linux")]
pub(crate) use doors::{Doors, Loss};
pub(crate) use mount::Mount;
pub(crate) use node::{Node, agreed_leader, get, show_end};
pub(crate) use ports::{free_ports, reserve};
pub(crate) use programs::{Ran, balsa, end_with_this_process, program, program_at, run};
pub(crate) use running::Running;
pub(crate) use shim::Disk;
pub(crate) use target::{Act, Received, Target};
pub(crate) use turns::{turn, turn_alone};
pub(crate) use waiting::{TIMEOUT, calm, stays, until, until_at_once, until_within};

/// Prints a line even if the test succeeds: the test runner does not capture this.
pub(crate) fn say(line: &str) {
    let _ = writeln!(std::io::stderr(), "==> {line}");
}
