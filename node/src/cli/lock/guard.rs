//! `balsa lock-guard`: kills the command's process group if `balsa lock` is killed or stopped.
//!
//! The guard writes one byte when it is ready. It then reads big-endian numbers of 64 bits: a
//! deadline, the group's id, and later deadlines. These are milliseconds since it became ready. It
//! kills the group at the last deadline, or when its input ends.

use std::io::{self, PipeWriter, Read, Write};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group, setsid};
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, timeout_at};

use super::signals::Signals;
use crate::common::{Error, Exit, Terminal};

/// The pipe to a guard. Dropping it kills the group.
pub(super) struct Guard {
    pipe: PipeWriter,
    /// Taken after the guard has taken its own, so the guard errs by killing early.
    ready: Instant,
}

impl Guard {
    pub(super) fn start() -> io::Result<Self> {
        let ((input, pipe), (mut answer, output)) = (io::pipe()?, io::pipe()?);
        // In a group of its own, it survives signals to the group of this process.
        Command::new(std::env::current_exe()?)
            .arg("lock-guard")
            .process_group(0)
            .stdin(input)
            .stdout(output)
            .stderr(Stdio::null())
            .spawn()?;
        answer.read_exact(&mut [0])?;
        Ok(Self { pipe, ready: Instant::now() })
    }

    pub(super) fn kill_at(&mut self, deadline: Instant) -> io::Result<()> {
        self.pipe.write_all(&((deadline - self.ready).as_millis() as u64).to_be_bytes())
    }

    /// Makes the command begin a process group, and report it before the program runs. The group
    /// gets its own session, because in the terminal's it would be stopped for reading its input.
    #[allow(unsafe_code, reason = "after `spawn`, the program would run unguarded for a moment")]
    pub(super) fn watch(&self, command: &mut Command) -> io::Result<()> {
        let mut pipe = self.pipe.try_clone()?;
        let report = move || pipe.write_all(&i64::from(setsid()?.as_raw_pid()).to_be_bytes());
        // SAFETY: `setsid` and `write` are async-signal-safe, and nothing is allocated.
        unsafe { command.pre_exec(report) };
        Ok(())
    }
}

pub(in crate::cli) async fn run(terminal: &mut Terminal) -> Result<Exit, Error> {
    // A service manager may send SIGTERM to all processes, and the command may take its time.
    let _signals = Signals::catch();
    let (ready, mut input) = (Instant::now(), tokio::io::stdin());
    terminal.line("")?;
    terminal.flush()?;
    let (Ok(mut ms), Ok(id)) = (input.read_u64().await, input.read_i64().await) else {
        return Ok(Exit::Ok);
    };
    // To `kill`, group 1 means all processes.
    let group = i32::try_from(id).ok().filter(|id| *id > 1).and_then(Pid::from_raw);
    let group = group.ok_or(Error::Usage("only `balsa lock` runs this command"))?;
    while let Ok(Ok(next)) = timeout_at(ready + Duration::from_millis(ms), input.read_u64()).await {
        ms = next;
    }
    // Usually it is empty by now.
    let _ = kill_process_group(group, Signal::KILL);
    Ok(Exit::Ok)
}
