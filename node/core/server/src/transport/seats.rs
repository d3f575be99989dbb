//! Which connections may have streams that last.
//!
//! A connection with a *seat* is never closed to make room, so working streams stay. A port has
//! fewer seats than connections, which leaves room for single calls. Its last seats are for streams
//! of requests, such as keep-alives, and for addresses with few seats.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// One in so many connections has no seat, and as many seats are kept back.
const SPARE: usize = 12;

/// The seats of a port.
#[derive(Debug, Default)]
pub(super) struct Seats {
    /// The most connections of the port; 0: it has no limit.
    pub(super) connections_max: AtomicUsize,
    /// Has a clone for each seat.
    taken: Arc<()>,
}

/// A connection's seat, until it is dropped.
#[derive(Debug)]
pub(crate) struct Seat(#[allow(dead_code, reason = "they count until the drop")] [Arc<()>; 2]);

impl Seats {
    /// A seat for the address whose seats `own` counts.
    pub(super) fn take(&self, own: &Arc<()>, has_requests: bool) -> Option<Seat> {
        let max = self.connections_max.load(Ordering::Relaxed);
        let spare = max.div_ceil(SPARE);
        let free = (max - spare).saturating_sub(Arc::strong_count(&self.taken) - 1);
        let for_requests = if has_requests { 0 } else { spare.div_ceil(2) };
        let for_others = (spare / 2).min(Arc::strong_count(own) - 1);
        let kept_back = for_requests + for_others;
        (max == 0 || free > kept_back).then(|| Seat([self.taken.clone(), own.clone()]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_leaves_seats_to_other_addresses_and_to_its_own_keep_alives() {
        let seats = Seats { connections_max: 6144.into(), ..Seats::default() };
        let [proxy, other] = [Arc::default(), Arc::default()];
        let all = [(&proxy, false), (&other, false), (&proxy, true)].map(|(own, has_requests)| {
            Vec::from_iter(std::iter::from_fn(|| seats.take(own, has_requests)))
        });
        assert_eq!(all.each_ref().map(Vec::len), [5120, 128, 128]);
        drop(all);
        let pages = Vec::from_iter(std::iter::from_fn(|| seats.take(&Arc::default(), false)));
        assert_eq!(pages.len(), 5376, "each with its own address");
        assert!(seats.take(&other, true).is_some());
    }
}
