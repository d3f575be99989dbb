//! A program that runs beside a test, which writes lines to it and reads all that it has printed.

use std::fs;
use std::io::{PipeWriter, Write as _};
use std::path::{Path, PathBuf};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tokio::process::{Child, Command};

use super::{show_end, until};

/// Dropping it kills the program and those that it has started.
pub(crate) struct Running {
    pub(crate) name: String,
    id: Pid,
    input: PipeWriter,
    output: PathBuf,
    _process: Child,
}

impl Running {
    /// Starts `command` in `dir`, which also gets its output.
    pub(crate) fn start(name: &str, mut command: Command, dir: &Path) -> Self {
        let output = dir.join(format!("{name}.log"));
        let file = fs::File::options().create_new(true).append(true).open(&output).unwrap();
        let (lines, input) = std::io::pipe().unwrap();
        command.stdin(lines).stdout(file.try_clone().unwrap()).stderr(file);
        let process = command.current_dir(dir).process_group(0).spawn().unwrap();
        let id = Pid::from_raw(process.id().unwrap().try_into().unwrap()).unwrap();
        Self { name: name.into(), id, input, output, _process: process }
    }

    pub(crate) fn tell(&self, line: &str) {
        (&self.input).write_all(format!("{line}\n").as_bytes()).expect("the program reads");
    }

    /// Its whole lines so far.
    pub(crate) fn said(&self) -> String {
        let mut said = fs::read_to_string(&self.output).unwrap();
        said.truncate(said.rfind('\n').map_or(0, |end| end + 1));
        said
    }

    pub(crate) async fn says(&self, text: &str) {
        let what = format!("{} says {text:?}", self.name);
        until(&what, async || self.said().contains(text).then_some(())).await;
    }

    pub(crate) fn terminate(&self) {
        kill_process(self.id, Signal::TERM).unwrap();
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = kill_process_group(self.id, Signal::KILL);
        if std::thread::panicking() {
            show_end(&self.name, &self.said());
        }
    }
}
