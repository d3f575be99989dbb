//! The process group of the command that runs under a lock.

use std::io;
use std::process::Command;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{self, Pid, Signal, WaitOptions};
use tokio::time::{Instant, sleep, timeout_at};

use super::POLL;
use super::guard::Guard;

pub(super) struct Group {
    /// Of the group, and of its first process.
    id: Pid,
    guard: Guard,
    deadline: Instant,
    exit_code: Option<i32>,
}

impl Group {
    /// Starts a command that is killed at `deadline`.
    pub(super) fn start(
        mut command: Command,
        mut guard: Guard,
        deadline: Instant,
    ) -> io::Result<Self> {
        // A zombie stays in its group, and the first process of a container may never reap it.
        #[cfg(target_os = "linux")]
        let _ = process::set_child_subreaper(Some(process::getpid()));
        guard.kill_at(deadline)?;
        guard.watch(&mut command)?;
        Ok(Self { id: Pid::from_child(&command.spawn()?), guard, deadline, exit_code: None })
    }

    /// Moves the deadline.
    pub(super) fn kill_at(&mut self, deadline: Instant) -> io::Result<()> {
        self.deadline = deadline;
        self.guard.kill_at(deadline)
    }

    pub(super) fn signal(&self, signal: Signal) {
        // The group may be empty.
        let _ = process::kill_process_group(self.id, signal);
    }

    /// Reaps all children that have ended. Returns the command's exit code once it has one: after a
    /// signal, 128 plus its number.
    pub(super) fn exit_code(&mut self) -> Option<i32> {
        while let Ok(Some((id, status))) = process::wait(WaitOptions::NOHANG) {
            if id == self.id {
                let by_signal = status.terminating_signal().map(|signal| 128 + signal);
                self.exit_code = status.exit_status().or(by_signal);
            }
        }
        self.exit_code
    }

    /// Sends SIGTERM, and SIGKILL after `grace` or at the deadline. Returns whether all have ended.
    pub(super) async fn end(mut self, grace: Duration) -> bool {
        self.signal(Signal::TERM);
        if self.is_empty_by(self.deadline.min(Instant::now() + grace)).await {
            return true;
        }
        self.signal(Signal::KILL);
        self.is_empty_by(Instant::now() + grace).await
    }

    async fn is_empty_by(&mut self, deadline: Instant) -> bool {
        let empty = async {
            while self.exit_code().is_none()
                || process::test_kill_process_group(self.id) != Err(Errno::SRCH)
            {
                sleep(POLL).await;
            }
        };
        timeout_at(deadline, empty).await.is_ok()
    }
}
