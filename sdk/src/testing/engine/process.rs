//! Runs `balsa module host`.

use std::io::{self, BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::{env, fs};

use super::json::Json;

#[derive(Debug)]
pub(super) struct Process {
    child: Child,
    replies: BufReader<ChildStdout>,
    /// The log time of the last reply.
    pub(super) time_ms: u64,
}

impl Process {
    #[track_caller]
    pub(super) fn start(options: &[&str]) -> Self {
        let mut child =
            started(host().args(options).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn());
        let replies = BufReader::new(child.stdout.take().expect("it is piped"));
        let mut process = Self { child, replies, time_ms: 0 };
        // Its reply tells the time.
        process.ask(r#"{"mark":true}"#);
        process
    }

    /// Sends a line, and returns the reply. What modules have logged becomes the test's output.
    #[track_caller]
    pub(super) fn ask(&mut self, line: &str) -> (String, Json) {
        let (input, mut text) = (self.child.stdin.as_mut().expect("it is piped"), String::new());
        let read = writeln!(input, "{line}").and_then(|()| self.replies.read_line(&mut text));
        let Some(reply) = read.ok().and_then(|_| Json::parse(&text)) else {
            panic!("`balsa module host` has not replied; is balsa older than this SDK? {text}");
        };
        for line in ["logs", "errors", "warnings"].iter().flat_map(|name| reply.get(name).items()) {
            eprintln!("{}", line.text());
        }
        if *reply.get("finding") != Json::Null {
            eprint!("{}", reply.get("profile").get("table").text());
        }
        assert!(*reply.get("error") == Json::Null, "{}", reply.get("error").text());
        self.time_ms = reply.get("time_ms").number().unwrap_or(self.time_ms);
        (text.trim_end().into(), reply)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // This closes its input, at which it ends.
        let _ = self.child.wait();
    }
}

/// Runs a script on the [engine](super::Engine), or each `.jsonl` file of a directory, such as the
/// failures that `balsa module fuzz` has saved: `replay("tests/fuzz")`.
///
/// # Panics
/// If a script shows a bug or is wrong, or if there is none.
#[track_caller]
pub fn replay(path: impl AsRef<Path>) {
    let path = path.as_ref();
    let mut scripts = vec![path.to_owned()];
    if let Ok(entries) = fs::read_dir(path) {
        scripts = entries.map(|entry| entry.expect("the directory can be read").path()).collect();
        scripts.retain(|file| file.extension().is_some_and(|it| it == "jsonl"));
        scripts.sort();
    }
    assert!(!scripts.is_empty(), "{} has no .jsonl file", path.display());
    let mut failures = String::new();
    for script in scripts {
        let output = started(host().arg("--").arg(&script).output());
        if !output.status.success() {
            eprint!("{}", String::from_utf8_lossy(&output.stdout));
            let why = String::from_utf8_lossy(&output.stderr);
            failures += &format!("{} fails ({}):\n{why}", script.display(), output.status);
        }
    }
    assert!(failures.is_empty(), "{failures}");
}

fn host() -> Command {
    let mut command = Command::new(env::var_os("BALSA_BIN").unwrap_or_else(|| "balsa".into()));
    command.args(["module", "host"]);
    command
}

#[track_caller]
fn started<T>(result: io::Result<T>) -> T {
    match result {
        Ok(started) => started,
        Err(error) => panic!("cannot start balsa: {error}; put it on the PATH, or set BALSA_BIN"),
    }
}
