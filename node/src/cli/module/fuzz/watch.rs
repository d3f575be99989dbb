//! The line of progress, and Ctrl-C.

use std::time::{Duration, Instant};

use futures::FutureExt;
use tokio::runtime::{Builder, Runtime};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::common::progress::Progress;
use crate::common::{Error, Terminal};

const INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Watch<'a> {
    terminal: &'a mut Terminal,
    progress: Progress,
    signals: [Signal; 2],
    /// Only for the signals: the command's own runtime waits for this thread.
    runtime: Runtime,
    next: Instant,
}

impl<'a> Watch<'a> {
    pub(super) fn new(terminal: &'a mut Terminal) -> Result<Self, Error> {
        let runtime = Builder::new_current_thread().enable_io().build()?;
        let signals = {
            let _inside = runtime.enter();
            [signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?]
        };
        Ok(Self {
            terminal,
            progress: Progress::in_words(),
            signals,
            runtime,
            next: Instant::now(),
        })
    }

    pub(super) fn note(&mut self, text: &str) {
        self.progress.above(|| self.terminal.note(text));
    }

    /// Shows `line` now and then. False if a signal has come.
    pub(super) fn goes_on(&mut self, line: impl FnOnce() -> String) -> bool {
        if Instant::now() < self.next {
            return true;
        }
        self.next = Instant::now() + INTERVAL;
        self.progress.say(line(), self.terminal);
        self.runtime.block_on(tokio::task::yield_now());
        self.signals.iter_mut().all(|signal| signal.recv().now_or_never().is_none())
    }
}
