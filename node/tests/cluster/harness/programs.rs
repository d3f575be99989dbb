//! Programs that run to their end, and how each is started.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;

use super::TIMEOUT;

/// How long a program may run, unless its test says otherwise.
pub(super) const RUN_TIMEOUT: Duration = TIMEOUT.saturating_mul(2);

/// A program that ended.
#[derive(Debug)]
pub(crate) struct Ran {
    pub(crate) code: i32,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl Ran {
    /// Its output, after checking that it ended with `code`.
    #[track_caller]
    pub(crate) fn ends(self, code: i32) -> String {
        assert_eq!(self.code, code, "{self:#?}");
        self.out
    }

    /// Its output as JSON.
    #[track_caller]
    pub(crate) fn json(self) -> serde_json::Value {
        let out = self.ends(0);
        serde_json::from_str(&out).unwrap_or_else(|error| panic!("{error}: {out}"))
    }
}

/// Runs `balsa` in `dir`.
pub(crate) async fn balsa(dir: &Path, arguments: &[&str]) -> Ran {
    balsa_within(RUN_TIMEOUT, dir, arguments).await
}

pub(super) async fn balsa_within(limit: Duration, dir: &Path, arguments: &[&str]) -> Ran {
    let mut command = program();
    command.args(arguments).current_dir(dir).stdin(Stdio::null());
    run_within(limit, command).await
}

/// Runs a program to its end.
pub(crate) async fn run(command: Command) -> Ran {
    run_within(RUN_TIMEOUT, command).await
}

async fn run_within(limit: Duration, mut command: Command) -> Ran {
    command.kill_on_drop(true);
    let output = tokio::time::timeout(limit, command.output()).await.expect("it ends");
    let output = output.unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    Ran {
        code: output.status.code().unwrap_or(-1),
        out: text(output.stdout),
        err: text(output.stderr),
    }
}

/// Names the directory in which all programs of the tests share compiled code.
pub(super) const COMPILED: &str = "BALSA_TEST_COMPILED";

/// The program under test, without what this process's environment says about clusters.
pub(crate) fn program() -> Command {
    program_at(Path::new(env!("CARGO_BIN_EXE_balsa")))
}

/// The same for another program.
pub(crate) fn program_at(path: &Path) -> Command {
    let mut command = Command::new(path);
    for (name, _) in
        std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"BALSA_"))
    {
        command.env_remove(name);
    }
    command.env(COMPILED, concat!(env!("CARGO_TARGET_TMPDIR"), "/compiled"));
    command
}

/// Ends a node, or `balsa up`, with this process, even if that is killed. Leftover nodes would be
/// in the way of the next run.
pub(crate) fn end_with_this_process(command: &mut Command) {
    command.env("BALSA_UP_PID", std::process::id().to_string());
}
