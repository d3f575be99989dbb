//! How tests say that this machine cannot run them.
//!
//! Rust, its wasm target and a C compiler are all that a test may take for granted. `.ci/report`
//! lists the skipped tests at the end of a run, and fails in CI if there are any.

use std::fs::File;
use std::io::Write;
use std::process::Command;

/// Says that the calling test, or a part of it, does not run, because this is `missing`.
pub fn skipped(missing: &str) {
    let thread = std::thread::current();
    let line = format!("==> SKIPPED: without {missing}: {}\n", thread.name().unwrap_or("a test"));
    if let Some(list) = std::env::var_os("BALSA_SKIPPED") {
        let file = File::options().append(true).open(list);
        file.and_then(|mut file| file.write_all(line.as_bytes())).expect("the list is writable");
    } else {
        // Plain `cargo test` captures `eprintln!`, but not this.
        let _ = std::io::stderr().write_all(line.as_bytes());
    }
}

/// Whether a probe such as `openssl version` fails. The calling test is then [`skipped`].
pub fn lacks(probe: &str) -> bool {
    let ran = Command::new("sh").args(["-c", probe]).output();
    let lacks = !ran.is_ok_and(|ran| ran.status.success());
    if lacks {
        skipped(probe.rsplit_once(' ').map_or(probe, |(program, _)| program));
    }
    lacks
}
