//! One log for several processes: each line starts with the name of its process, in colour.

use std::io::Write;
use std::sync::Arc;

use anstyle::{AnsiColor, Style};
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};

use crate::common::output::printable;

/// Readable on dark and light ground; red is for errors.
const COLOURS: [AnsiColor; 5] =
    [AnsiColor::Cyan, AnsiColor::Green, AnsiColor::Magenta, AnsiColor::Blue, AnsiColor::Yellow];
/// A longer line is cut.
const LINE_BYTES_MAX: u64 = 64 * 1024;

/// Writes whole lines of one process.
#[derive(Clone)]
pub(crate) struct Log {
    sink: Arc<Mutex<dyn Write + Send>>,
    tag: String,
}

impl Log {
    /// For this process, which is `name`.
    pub(super) fn new(sink: impl Write + Send + 'static, name: &str) -> Self {
        Self { sink: Arc::new(Mutex::new(sink)), tag: tag(name, Style::new().bold()) }
    }

    /// For a node.
    pub(super) fn of_node(&self, name: &str, ordinal: usize) -> Self {
        let tag = tag(name, COLOURS[ordinal % COLOURS.len()].on_default());
        Self { sink: Arc::clone(&self.sink), tag }
    }

    /// Writes one line.
    pub(crate) fn say(&self, line: &str) {
        // In one write, so that it is dropped as a whole or not at all.
        let line = format!("{} {}\n", self.tag, printable(line));
        let _ = self.sink.lock().write_all(line.as_bytes());
    }

    /// Writes all lines read, until the other side closes.
    pub(crate) async fn copy(self, from: impl AsyncRead + Unpin) {
        self.copy_and_read(from, |_| {}).await;
    }

    /// The same, and passes each line to `read` once it is written.
    pub(crate) async fn copy_and_read(
        self,
        from: impl AsyncRead + Unpin,
        mut read: impl FnMut(&str),
    ) {
        let (mut from, mut line) = (BufReader::new(from), Vec::new());
        while let Ok(1..) = (&mut from).take(LINE_BYTES_MAX).read_until(b'\n', &mut line).await {
            let text = String::from_utf8_lossy(&line);
            self.say(text.trim_end_matches(['\n', '\r']));
            read(&text);
            line.clear();
        }
    }
}

fn tag(name: &str, style: Style) -> String {
    format!("{style}{name:<7} |{style:#}")
}
