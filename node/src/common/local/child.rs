//! One node's process: started, restarted when it dies, stopped.

use std::fs;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use balsa_consensus::start;
use balsa_engine::platform;
use balsa_server::config;
use rustix::process::{Pid, Signal, getppid, kill_process};
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::log::Log;

const RESTART_DELAY: Duration = Duration::from_secs(1);
/// How long the last lines of a node are waited for: a grandchild may hold its streams open.
const LAST_LINES_TIMEOUT: Duration = Duration::from_secs(1);

/// Tells a node which process started it; see [`die_with_parent`].
const PARENT: &str = "BALSA_UP_PID";

/// Runs a node until `stop`, and kills it if it has not stopped `grace` later. Returns 0 if it was
/// stopped, the exit code that forbids a restart, or 1 if it died and `restart` is off.
/// `pid_file` has the id of its process while it runs.
pub(super) async fn supervise(
    mut command: Command,
    pid_file: Option<PathBuf>,
    restart: bool,
    grace: Duration,
    log: Log,
    stop: CancellationToken,
) -> u8 {
    // In a process group of its own, a node does not get the terminal's Ctrl-C.
    command.env(PARENT, std::process::id().to_string()).process_group(0).kill_on_drop(true);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    loop {
        let status = match command.spawn() {
            Ok(child) => {
                if let (Some(file), Some(id)) = (&pid_file, child.id()) {
                    // The node works without it.
                    let _ = fs::write(file, format!("{id}\n"));
                }
                let status = run(child, grace, &log, &stop).await;
                let _ = pid_file.as_ref().map(fs::remove_file);
                status
            }
            Err(error) => {
                log.say(&format!("cannot start: {error}"));
                return config::EXIT_CODE;
            }
        };
        let Some(status) = status else { return 0 };
        let code = status.code().and_then(|code| u8::try_from(code).ok());
        if let Some(code @ (config::EXIT_CODE | start::EXIT_RETIRED)) = code {
            return code;
        }
        if !restart {
            log.say(&format!("{status}; it stays dead"));
            return 1;
        }
        log.say(&format!("{status}; restarting in {} s", RESTART_DELAY.as_secs()));
        tokio::select! {
            () = sleep(RESTART_DELAY) => {}
            () = stop.cancelled() => return 0,
        }
    }
}

/// Waits until a node ends; `None` if it was stopped.
async fn run(
    mut child: Child,
    grace: Duration,
    log: &Log,
    stop: &CancellationToken,
) -> Option<ExitStatus> {
    let out = tokio::spawn(log.clone().copy(child.stdout.take().expect("it is piped")));
    let err = tokio::spawn(log.clone().copy(child.stderr.take().expect("it is piped")));
    let status = tokio::select! {
        status = child.wait() => Some(status.expect("a child can be waited for")),
        () = stop.cancelled() => None,
    };
    if status.is_none() {
        // After SIGTERM it would wait for load balancers. A second signal ends its wait for effects.
        for _ in 0..2 {
            // It has no id once it has ended.
            if let Some(pid) = child.id().and_then(|id| Pid::from_raw(id as i32)) {
                let _ = kill_process(pid, Signal::INT);
                let _ = timeout(grace / 2, child.wait()).await;
            }
        }
        if child.id().is_some() {
            log.say(&format!("did not stop within {} s; killing it", grace.as_secs()));
            let _ = child.kill().await;
        }
    }
    let _ = timeout(LAST_LINES_TIMEOUT, async { (out.await, err.await) }).await;
    status
}

/// Has this process killed when its parent ends, if that is `balsa up` or a test: a node that is
/// left over would hold ports and data.
pub(crate) fn die_with_parent() {
    let Some(parent) = std::env::var(PARENT).ok().and_then(|pid| pid.parse::<i32>().ok()) else {
        return;
    };
    // If this fails, the node still works.
    let _ = platform::current().die_with_parent();
    // The parent may have ended before the line above.
    if getppid().map(|pid| pid.as_raw_nonzero().get()) != Some(parent) {
        std::process::exit(1);
    }
}
