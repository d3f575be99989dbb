//! Puts off checkpoints by time while commands change much.
//!
//! Such a checkpoint is expensive, and the next one would write many of the same pages again. A
//! small one is cheap and keeps restarts short, so it is never put off.

/// New changes in one period, from which on its checkpoint may be put off. Scattered rows
/// each have a page of their own, so that checkpoint can already write ten times as much.
const BUSY_BYTES: usize = 2 * 1024 * 1024;

/// Counts the periods that a node's timer ends, and the changes in them.
#[derive(Debug, Default)]
pub(super) struct Periods {
    since_checkpoint: u32,
    /// The changes that checkpoints have taken in this period.
    taken_bytes: usize,
    /// The changes that were waiting for a checkpoint when this period began.
    earlier_bytes: usize,
}

impl Periods {
    /// Notes that a checkpoint of `bytes` has begun, for whatever reason.
    pub(super) fn note_checkpoint(&mut self, bytes: usize) {
        self.since_checkpoint = 0;
        self.taken_bytes = self.taken_bytes.saturating_add(bytes);
    }

    /// Ends a period, with `waiting_bytes` of changes that no checkpoint has taken. Returns whether
    /// a checkpoint should begin.
    pub(super) fn end(&mut self, waiting_bytes: usize, periods_max: u32) -> bool {
        let all_bytes = self.taken_bytes.saturating_add(waiting_bytes);
        let is_busy = all_bytes.saturating_sub(self.earlier_bytes) >= BUSY_BYTES;
        self.taken_bytes = 0;
        self.earlier_bytes = waiting_bytes;
        self.since_checkpoint = self.since_checkpoint.saturating_add(1);
        !is_busy || self.since_checkpoint >= periods_max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The periods at whose end a checkpoint begins, if each has new changes of so many MiB.
    fn checkpoints(changed_mib: &[usize], periods_max: u32) -> Vec<u32> {
        let mut periods = Periods::default();
        let mut waiting = 0;
        let mut begun = Vec::new();
        for (period, mib) in (1..).zip(changed_mib) {
            waiting += mib << 20;
            if periods.end(waiting, periods_max) {
                periods.note_checkpoint(std::mem::take(&mut waiting));
                begun.push(period);
            }
        }
        begun
    }

    #[test]
    fn a_checkpoint_is_put_off_only_while_commands_change_much_and_not_for_ever() {
        assert_eq!(checkpoints(&[1, 1, 0], 6), [1, 2, 3]);
        assert_eq!(checkpoints(&[20; 13], 6), [6, 12]);
        assert_eq!(checkpoints(&[20, 20, 1, 1], 6), [3, 4]);
        assert_eq!(checkpoints(&[20; 3], 1), [1, 2, 3]);
    }

    #[test]
    fn checkpoints_by_size_need_no_further_one_by_time() {
        let mut periods = Periods::default();
        for _ in 0..10 {
            periods.note_checkpoint(BUSY_BYTES);
            assert!(!periods.end(1000, 6));
        }
    }
}
