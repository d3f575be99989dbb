//! Tests on real processes.
//!
//! Each test usually runs `balsa serve` three times with one generated `balsa.toml`. Then it makes
//! the processes fail in ways that happen in production: SIGKILL, SIGSTOP, SIGTERM, an emptied
//! volume, a flipped bit. It uses them only from outside, through the command line, gRPC and the
//! probes.
//!
//! [`harness`] starts and controls the processes, and [`fixtures`] has modules, clients and checks.
//! Each other folder has the tests of one subject.
//!
//! A start takes a second of processor time, so tests share clusters. Several tests run at the same
//! time, and their clients have pauses. Those in [`alone`] need the whole machine. Tests wait for
//! conditions, with timeouts that only a broken cluster reaches. If the machine pauses for seconds,
//! there may be an election, which is a failure only if it happens in every attempt
//! ([`harness::calm`]).

#![allow(clippy::unwrap_used, missing_docs)]

mod fixtures;
mod harness;
#[path = "../../core/archive/tests/s3/mod.rs"]
mod s3;

mod access;
mod alone;
mod backups;
mod calls;
mod effects;
mod frozen;
mod life;
mod manual;
mod members;
mod modules;
mod monitoring;
mod released;
mod storage;
