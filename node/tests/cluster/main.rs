//! Tests on real processes.
//!
//! Each test usually runs `balsa serve` three times with one generated `balsa.toml`. Then it makes
//! the processes fail in ways that happen in production: SIGKILL, SIGSTOP, SIGTERM, an emptied
//! volume, a flipped bit. It uses them only from outside, through the command line, gRPC and the
//! probes.
//!
//! [`harness`] starts and controls the processes. [`hostile`] has the messages of a module that
//! counts, so a command that was applied twice is noticed. For tests that replace modules,
//! [`volume`] is a node's files, [`abacus`] creates modules, [`recorder`] has clients that check
//! which version answers, and [`operator`] makes the calls of `balsa module`. [`browser`] is for
//! tests of the console. For faults of links and disks, [`witness`] records calls, and [`history`]
//! checks them. [`containers`] has the tests that need a network. Each other file has the tests of
//! one subject.
//!
//! A start takes a second of processor time, so tests share clusters. Several tests run at the same
//! time, and their clients have pauses. Those in [`alone`] need the whole machine. Tests wait for
//! conditions, with timeouts that only a broken cluster reaches. If the machine pauses for seconds,
//! there may be an election, which is a failure only if it happens in every attempt
//! ([`harness::calm`]).

#![allow(clippy::unwrap_used, missing_docs)]

mod abacus;
mod browser;
mod harness;
mod history;
mod hostile;
mod load;
mod operator;
mod provider;
mod recorder;
mod volume;
mod witness;

mod advised;
mod alarmed;
mod allowed;
mod alone;
mod archived;
mod authors;
mod backup_places;
mod behind;
mod bootstrapped;
mod box_office;
mod called;
mod charged;
mod clients;
mod clock;
mod command_line;
mod compacted;
mod compiled;
mod conformance;
mod console;
mod containers;
mod declared;
mod echoed;
mod edited;
mod failover;
mod fenced;
mod full;
mod guarded;
mod healed;
mod joined;
mod killed;
mod large;
mod listeners;
mod loaded;
mod log_end;
mod lost;
mod manual;
mod measured;
mod midway;
mod minority;
mod module_urls;
mod moved;
mod pasted_secrets;
mod poisoned;
mod portable;
mod pushed;
mod python;
mod read;
mod readable;
mod recovered;
mod rejected;
mod released;
mod removed;
mod renamed;
mod resent;
mod restored;
mod resumed;
mod retried;
mod rolled_back;
mod rolling;
mod secured;
mod several;
mod signed_in;
mod stopped;
mod streamed;
mod swapped;
mod tended;
mod told;
mod traced;
mod voters;
mod watched;
