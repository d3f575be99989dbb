//! How far long work has come: a bar on a terminal, else a line now and then.

use std::time::{Duration, Instant};

use balsa_archive::{Observer, Work};
use indicatif::{ProgressBar, ProgressStyle};

use super::describe;
use super::error::Error;
use super::output::Terminal;

/// Between two lines.
const INTERVAL: Duration = Duration::from_secs(2);
const TICK: Duration = Duration::from_millis(100);
const WIDTH: usize = 24;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Unit {
    Bytes,
    Entries,
    Rows,
}

/// The bar disappears when this is dropped.
pub(crate) struct Progress {
    bar: ProgressBar,
    unit: Unit,
    next: Instant,
}

impl Progress {
    /// `done` is a word such as "written". Without a total, the bar moves back and forth.
    pub(crate) fn new(done: &'static str, unit: Unit, total: Option<u64>) -> Self {
        let template = match (unit, total) {
            (Unit::Bytes, Some(_)) => "[{bar:24}] {bytes} of {total_bytes} {msg}, {eta} left",
            (Unit::Bytes, None) => "[{spinner}] {bytes} {msg}, {bytes_per_sec}",
            (Unit::Rows, Some(_)) => "[{bar:24}] {pos} of {len} rows {msg}, {eta} left",
            (Unit::Rows, None) => "[{spinner}] {pos} rows {msg}",
            (Unit::Entries, _) => "[{bar:24}] {pos} of {len} entries {msg}, {eta} left",
        };
        Self::with(template, done, unit, total)
    }

    /// For work that cannot be counted.
    pub(crate) fn waiting(what: &'static str) -> Self {
        Self::with("[{spinner}] {msg}, {elapsed}", what, Unit::Bytes, None)
    }

    /// For work that [says](Self::say) how far it is.
    pub(crate) fn in_words() -> Self {
        Self::with("{wide_msg}", "", Unit::Entries, None)
    }

    fn with(template: &str, message: &'static str, unit: Unit, total: Option<u64>) -> Self {
        let places = (3..WIDTH).chain((3..=WIDTH).rev());
        let frames: Vec<_> =
            places.map(|end| format!("{:WIDTH$}", format!("{:>end$}", "<=>"))).collect();
        let frames: Vec<_> = frames.iter().map(String::as_str).collect();
        let style = ProgressStyle::with_template(template).expect("the templates are valid");
        let bar = total.map_or_else(ProgressBar::no_length, ProgressBar::new);
        let bar = bar.with_style(style.progress_chars("=> ").tick_strings(&frames));
        let bar = bar.with_message(message);
        if !bar.is_hidden() {
            bar.enable_steady_tick(TICK);
        }
        Self { bar, unit, next: Instant::now() + INTERVAL }
    }

    pub(crate) fn add(&mut self, count: usize, terminal: &mut Terminal) {
        self.bar.inc(count as u64);
        if self.bar.is_hidden() && !self.bar.is_finished() && Instant::now() >= self.next {
            self.next = Instant::now() + INTERVAL;
            let amount = match self.unit {
                Unit::Bytes => describe::mib(self.bar.position()),
                Unit::Rows => format!("{} rows", self.bar.position()),
                Unit::Entries => format!("{} entries", self.bar.position()),
            };
            terminal.note(&format!("{amount} {}", self.bar.message()));
        }
    }

    pub(crate) fn say(&mut self, line: String, terminal: &mut Terminal) {
        if self.bar.is_hidden() && Instant::now() >= self.next {
            // Ever less often, since it may go on for hours.
            self.next = Instant::now() + INTERVAL.max(self.bar.elapsed() / 4).min(INTERVAL * 30);
            terminal.note(&line);
        }
        self.bar.set_message(line);
    }

    /// Lets `print` write lines above the bar.
    pub(crate) fn above<T>(&self, print: impl FnOnce() -> T) -> T {
        self.bar.suspend(print)
    }

    /// Shows nothing from now on.
    pub(crate) fn end(&self) {
        if !self.bar.is_finished() {
            self.bar.finish_and_clear();
        }
    }
}

impl Drop for Progress {
    // The thread that draws may hold the bar for another moment.
    fn drop(&mut self) {
        self.end();
    }
}

/// Writes a line to standard error from any thread. A bar is drawn again below it.
pub(crate) fn interject(text: &str) {
    let terminal = console::Term::stderr();
    if terminal.is_term() {
        let _ = terminal.clear_line();
    }
    let _ = terminal.write_line(&super::output::printable(text));
}

/// Shows how far the reading of a backup or an archive has come.
pub(crate) struct Reading<'a> {
    terminal: &'a mut Terminal,
    progress: Option<Progress>,
}

impl<'a> Reading<'a> {
    pub(crate) fn on(terminal: &'a mut Terminal) -> Self {
        Self { terminal, progress: None }
    }

    /// Lets `print` write lines above the bar.
    pub(crate) fn above<T>(&mut self, print: impl FnOnce(&mut Terminal) -> T) -> T {
        match &self.progress {
            Some(progress) => progress.above(|| print(self.terminal)),
            None => print(self.terminal),
        }
    }

    /// Writes a line of the result.
    pub(crate) fn line(&mut self, text: String) -> Result<(), Error> {
        if self.terminal.out_is_terminal {
            return self.above(|terminal| terminal.line(text).and_then(|()| terminal.flush()));
        }
        // The reader of a pipe may write to the same terminal.
        self.progress = None;
        self.terminal.line(text)
    }
}

impl Observer for Reading<'_> {
    fn begin(&mut self, work: Work) {
        // The old bar goes before the new one is drawn.
        self.progress = None;
        self.progress = Some(match work {
            Work::ReadBackup(bytes) => Progress::new("read", Unit::Bytes, bytes),
            Work::Install => Progress::waiting("checking the state and compiling its modules"),
            Work::ReadLog(entries) => Progress::new("read", Unit::Entries, Some(entries)),
            Work::Export => Progress::new("written", Unit::Bytes, None),
            Work::Replay(entries) => Progress::new("replayed", Unit::Entries, Some(entries)),
        });
    }

    fn advance(&mut self, count: usize) {
        if let Some(progress) = &mut self.progress {
            progress.add(count, self.terminal);
        }
    }

    fn note(&mut self, text: &str) {
        self.above(|terminal| terminal.note(text));
    }
}
