//! The state right after one entry.
//!
//! States are published batch by batch, and where a batch ends is an accident of each node's
//! timing. To compare the bytes of several nodes while clients write, all of them must look after
//! the same entry: they get its index while it is still to come, and each ends its batch there. No
//! result depends on that.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;

use super::View;
use super::query::Shared;

/// Gets the state right after the entry, or the index of a later one if it was published already.
type Callback = Box<dyn FnOnce(Result<Arc<View>, u64>) + Send>;

/// Requests by index and number.
type ByIndex = BTreeMap<(u64, u64), Callback>;

/// The number of the last request, and all that wait.
#[derive(Default)]
pub(super) struct Requests(Mutex<(u64, ByIndex)>);

/// A request for the state right after one entry. Cancelled when it is dropped.
pub struct SnapshotAt {
    shared: Arc<Shared>,
    key: (u64, u64),
}

impl SnapshotAt {
    pub(super) fn new(shared: &Arc<Shared>, index: u64, callback: Callback) -> Self {
        let mut requests = shared.requests.0.lock();
        requests.0 += 1;
        let key = (index, requests.0);
        requests.1.insert(key, callback);
        drop(requests);
        // It may be published already, and perhaps nothing comes after it.
        shared.requests.answer(&shared.view.load_full());
        Self { shared: shared.clone(), key }
    }
}

impl Requests {
    /// Whether the state right after this entry, or an earlier one, was requested.
    pub(super) fn is_due(&self, index: u64) -> bool {
        self.0.lock().1.first_key_value().is_some_and(|((first, _), _)| *first <= index)
    }

    /// Answers all requests up to `view`, which is published.
    pub(super) fn answer(&self, view: &Arc<View>) {
        let at = view.index();
        let due = {
            let (_, requests) = &mut *self.0.lock();
            let later = requests.split_off(&(at + 1, 0));
            std::mem::replace(requests, later)
        };
        for ((index, _), callback) in due {
            callback(if index == at { Ok(view.clone()) } else { Err(at) });
        }
    }
}

impl Drop for SnapshotAt {
    fn drop(&mut self) {
        self.shared.requests.0.lock().1.remove(&self.key);
    }
}

impl fmt::Debug for SnapshotAt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotAt").field("index", &self.key.0).finish_non_exhaustive()
    }
}
