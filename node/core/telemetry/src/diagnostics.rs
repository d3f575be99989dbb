//! The way of this process's log lines to standard error, on which no caller waits.
//!
//! Lines wait in a bounded queue for a thread that writes them. A full queue drops its oldest
//! lines, because the newest ones say why a process has ended.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};
use prometheus_client::metrics::counter::Counter;

/// Of the waiting lines. As many more may be with the thread.
const QUEUE_BYTES: usize = 1024 * 1024;
/// How long the end of a process waits for the reader.
pub const EXIT_TIMEOUT: Duration = Duration::from_secs(3);

/// Lines that did not fit into the queue, or could not be written.
pub static DROPPED: LazyLock<Counter> = LazyLock::new(Counter::default);

struct Queue {
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
    /// When the thread took the lines that it is writing.
    busy_since: Option<Instant>,
}

static QUEUE: Mutex<Queue> =
    Mutex::new(Queue { lines: VecDeque::new(), bytes: 0, busy_since: None });
static FILLED: Condvar = Condvar::new();
static EMPTIED: Condvar = Condvar::new();

/// Queues each write as one line.
#[derive(Debug, Clone, Copy)]
pub struct Queued;

impl Write for Queued {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let (copy, mut queue) = (line.to_vec(), QUEUE.lock());
        queue.bytes += copy.len();
        while queue.bytes > QUEUE_BYTES
            && let Some(oldest) = queue.lines.pop_front()
        {
            queue.bytes -= oldest.len();
            DROPPED.inc();
        }
        queue.lines.push_back(copy);
        FILLED.notify_one();
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Waits for the last lines when it is dropped, also by a panic.
#[derive(Debug)]
#[must_use = "dropping it waits for the lines"]
pub struct Started(());

impl Drop for Started {
    fn drop(&mut self) {
        flush(EXIT_TIMEOUT);
    }
}

/// Starts the thread. When `sink` takes lines again, `say` logs how many were dropped.
pub fn start(
    mut sink: impl Write + Send + 'static,
    say: impl Fn(&str) + Send + 'static,
) -> io::Result<Started> {
    let mut said = 0;
    let mut write = move |lines: VecDeque<Vec<u8>>| {
        let (before, mut works) = (DROPPED.get(), false);
        for line in lines {
            works = sink.write_all(&line).is_ok();
            DROPPED.inc_by(u64::from(!works));
        }
        if works && before > said {
            let count = before - std::mem::replace(&mut said, before);
            say(&format!("{count} lines were dropped, because standard error did not take them"));
        }
    };
    std::thread::Builder::new().name("diagnostics".into()).spawn(move || {
        let mut queue = QUEUE.lock();
        loop {
            FILLED.wait_while(&mut queue, |queue| queue.lines.is_empty());
            let lines = std::mem::take(&mut queue.lines);
            (queue.bytes, queue.busy_since) = (0, Some(Instant::now()));
            MutexGuard::unlocked(&mut queue, || write(lines));
            queue.busy_since = None;
            EMPTIED.notify_all();
        }
    })?;
    Ok(Started(()))
}

/// Waits until all lines are written, for `limit` at most.
pub fn flush(limit: Duration) {
    let is_busy = |queue: &mut Queue| queue.busy_since.is_some() || !queue.lines.is_empty();
    EMPTIED.wait_while_for(&mut QUEUE.lock(), is_busy, limit);
}

/// The same, unless the reader is already that far behind.
pub(crate) fn flush_unless_stalled(limit: Duration) {
    let busy_since = QUEUE.lock().busy_since;
    if busy_since.is_none_or(|since| since.elapsed() < limit) {
        flush(limit);
    }
}
