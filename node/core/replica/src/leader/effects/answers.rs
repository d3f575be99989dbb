//! The answers of one target that are not applied yet, and their batches.

use std::collections::VecDeque;

use balsa_protocol::command::Answer;
use balsa_protocol::limits::{ANSWERS_BYTES_MAX, ANSWERS_MAX};
use prost::Message;

/// Entries under way. Nothing is sent while the answers would fill that many, since a change of the
/// leader loses them.
const BATCHES_MAX: usize = 4;

pub(super) struct Answers {
    queue: VecDeque<Answer>,
    /// This and `bytes` include the batches under way.
    count: usize,
    bytes: usize,
    batches: usize,
    /// Lower while entries end early, so that few answers are logged twice.
    batch_max: usize,
}

impl Answers {
    pub(super) fn new() -> Self {
        Self { queue: VecDeque::new(), count: 0, bytes: 0, batches: 0, batch_max: ANSWERS_MAX }
    }

    pub(super) fn has_room(&self) -> bool {
        self.count < BATCHES_MAX * ANSWERS_MAX && self.bytes < BATCHES_MAX * ANSWERS_BYTES_MAX
    }

    pub(super) fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub(super) fn push(&mut self, answer: Answer) {
        self.count += 1;
        self.bytes += answer.encoded_len();
        self.queue.push_back(answer);
    }

    /// The next batch. Only a full one does not wait for those under way.
    pub(super) fn take(&mut self) -> Option<Vec<Answer>> {
        let count = self.queue.len().min(self.batch_max);
        if count == 0 || self.batches >= if count == ANSWERS_MAX { BATCHES_MAX } else { 1 } {
            return None;
        }
        let (mut batch, mut bytes) = (Vec::with_capacity(count), 0);
        while batch.len() < count && bytes < ANSWERS_BYTES_MAX {
            let answer = self.queue.pop_front()?;
            bytes += answer.encoded_len();
            batch.push(answer);
        }
        self.batches += 1;
        Some(batch)
    }

    /// Ends a batch, and returns its first `applied` answers. The others are proposed again.
    pub(super) fn settle(&mut self, mut batch: Vec<Answer>, applied: usize) -> Vec<Answer> {
        let rest = batch.split_off(applied.min(batch.len()));
        let fitting = if rest.is_empty() { self.batch_max } else { applied };
        self.batch_max = (2 * fitting).clamp(1, ANSWERS_MAX);
        rest.into_iter().rev().for_each(|answer| self.queue.push_front(answer));
        self.batches -= 1;
        self.count -= batch.len();
        self.bytes -= batch.iter().map(Message::encoded_len).sum::<usize>();
        batch
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(bytes: usize) -> Answers {
        let mut answers = Answers::new();
        while answers.has_room() {
            let number = answers.count as u64;
            answers.push(Answer { number, reason: "x".repeat(bytes), ..Answer::default() });
        }
        answers
    }

    #[test]
    fn answers_that_were_not_applied_are_proposed_again_in_smaller_batches() {
        let (mut answers, mut settled, mut proposed) = (filled(0), Vec::new(), 0);
        let mut applied = [3, 0, 1].into_iter().cycle();
        while let Some(batch) = answers.take() {
            proposed += batch.len();
            settled.extend(answers.settle(batch, applied.next().unwrap()));
        }
        assert!(settled.iter().map(|answer| answer.number).eq(0..1024));
        assert!(proposed < 3 * 1024, "{proposed}");
        assert_eq!((answers.count, answers.bytes), (0, 0));
    }

    #[test]
    fn only_full_batches_are_under_way_together() {
        for (bytes, sizes) in [(0, &[ANSWERS_MAX; 4][..]), (256 * 1024, &[4])] {
            let mut answers = filled(bytes);
            let taken: Vec<_> = std::iter::from_fn(|| Some(answers.take()?.len())).collect();
            assert_eq!(taken, sizes);
            assert!(!answers.has_room());
        }
    }
}
