//! The number of panics.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::sync::LazyLock;
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;

/// How long a panic waits for its line, since the process may abort next.
const LINE_TIMEOUT: Duration = Duration::from_millis(100);

/// Panics in this process since [`count_panics`].
pub static PANICS: LazyLock<Counter> = LazyLock::new(Counter::default);

/// Counts each panic of this process from now on, and logs it in the format of other events.
pub fn count_panics() {
    // The default hook would wait for standard error.
    std::panic::set_hook(Box::new(|panic| {
        PANICS.inc();
        let backtrace = Backtrace::capture();
        let is_wanted = backtrace.status() == BacktraceStatus::Captured;
        let backtrace = is_wanted.then(|| tracing::field::display(backtrace));
        tracing::error!(thread = std::thread::current().name(), backtrace, "{panic}");
        crate::diagnostics::flush_unless_stalled(LINE_TIMEOUT);
    }));
}
