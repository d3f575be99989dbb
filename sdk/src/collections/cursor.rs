//! The rows that a phase of background work has left: those between `after` and `end` of its
//! [`Work`].
//!
//! Commands can add rows faster than the steps read them. So the first step fixes the `end`, behind
//! the last row of that moment. Commands treat a row beyond the end like one that the phase has
//! read: they write its index rows and its copies themselves.
//!
//! Rows can also be appended in the middle, such as those of the first shop in a map by shop and
//! number. So when other entries of the log have run between two steps, the phase turns round, and
//! reads from the other side. A descending step lowers the `end`, and leaves such appends behind.

use prost::bytes::Bytes;

use crate::abi::{Phase, Work};
use crate::context::View;
use crate::scan::{Page, Range};

/// Bytes of the rows of a step.
const STEP_BYTES: usize = 256 * 1024;

/// The rows of the next step, in the direction of that step.
#[inline(never)]
pub(super) fn next_page(view: &View, mut range: Range, work: &Work) -> Page {
    if !work.after.is_empty() {
        range = range.behind(&work.after);
    }
    if !work.end.is_empty() {
        range = range.ending_before(&work.end);
    }

    range.reverse = work.is_descending;
    view.scan(&range.limit(work.step.max(1) as usize).page_bytes(STEP_BYTES))
}

/// Moves past a page that [`next_page`] has read in `range`. Returns whether rows are left.
#[inline(never)]
pub(super) fn advance(view: &View, range: Range, page: &Page, work: &mut Work) -> bool {
    work.rows += page.len() as u64;
    let Some(last) = page.last_key().filter(|_| page.has_more()) else { return false };
    let border = if work.is_descending { &mut work.end } else { &mut work.after };
    *border = page.slice(last);

    // A deletion must leave no row, and needs no end: the module cannot write to the collection.
    if work.phase() == Phase::Delete {
        return true;
    }
    if work.end.is_empty() {
        let highest = view.scan(&range.keys_only().reverse().limit(1));
        let mut end = highest.last_key().unwrap_or(last).to_vec();
        end.push(0);
        work.end = end.into();
    }

    let index = view.index();
    work.is_descending ^= work.index != 0 && index > work.index + 1;
    work.index = index;
    true
}

/// Begins another range, behind the state key `after`. That range gets its own end.
#[inline(never)]
pub(super) fn restart(work: &mut Work, after: Bytes) {
    work.after = after;
    work.end.clear();
    work.is_descending = false;
}

/// Whether the phase has read the place of this state key, or will never read it.
pub(super) fn has_passed(work: &Work, stored_key: &[u8]) -> bool {
    stored_key <= &work.after[..] || !work.end.is_empty() && stored_key >= &work.end[..]
}
