//! The memory that flow control lets arrive for streams whose requests have to wait.
//!
//! Each such stream can receive its whole window, but all streams of a connection together can
//! receive only the connection's window. If each were charged in full, a client with 128 busy
//! streams would get `OVERLOADED` for memory that it cannot fill.

use std::sync::{Arc, OnceLock, Weak};

use parking_lot::Mutex;

use super::usage::{Charge, Full, Share, Usage};

/// The charged windows of one connection.
#[derive(Debug, Default)]
pub(super) struct Windows {
    /// The window of the connection, if it has HTTP/2 and only one client.
    connection_bytes: OnceLock<usize>,
    /// Has a clone for each [`Window`].
    waiting: Arc<()>,
    /// The charge for the connection's window, which further streams share.
    whole: Mutex<Weak<Charge>>,
}

/// Covers what can arrive for one stream, until it is dropped.
#[derive(Debug)]
pub(crate) struct Window {
    _charge: Arc<Charge>,
    _waiting: Arc<()>,
}

impl Windows {
    /// Notes that at most `connection_bytes` can arrive for all streams together.
    pub(super) fn limit(&self, connection_bytes: usize) {
        self.connection_bytes.get_or_init(|| connection_bytes);
    }
}

impl Window {
    /// Charges `usage` for a stream with a window of `bytes`.
    pub(crate) fn charge(usage: &Arc<Usage>, bytes: usize) -> Result<Self, Full> {
        let windows = &usage.link.windows;
        let waiting = Arc::clone(&windows.waiting);
        let together = (Arc::strong_count(&waiting) - 1) * bytes;

        let charge = match windows.connection_bytes.get() {
            Some(&limit) if together > limit => {
                let mut whole = windows.whole.lock();
                let new = || usage.take(Share::Live, limit).map(Arc::new);
                let charge = whole.upgrade().map_or_else(new, Ok)?;
                *whole = Arc::downgrade(&charge);
                charge
            }
            _ => Arc::new(usage.take(Share::Live, bytes)?),
        };
        Ok(Self { _charge: charge, _waiting: waiting })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use super::*;

    #[test]
    fn many_streams_are_charged_the_window_of_their_connection() {
        let usage = Usage::for_test();
        usage.link.windows.limit(4000);
        let held = || usage.link.held[Share::Live as usize].load(Ordering::Relaxed);
        let charge = |_| Window::charge(&usage, 1000).unwrap();

        let few: Vec<_> = (0..3).map(charge).collect();
        assert_eq!(held(), 3000);
        let many: Vec<_> = (0..1000).map(charge).collect();
        assert_eq!(held(), 2 * 4000);
        drop(few);
        assert!(held() >= 4000, "the others can still fill the connection's window");
        drop(many);
        assert_eq!(held(), 0);
    }
}
