//! Beginnings of runs that have reached something rare, for later runs to continue.

use std::sync::Arc;

use balsa_host::Answer;
use balsa_host::script::Step;

use crate::dice::Dice;

/// Behaviours share this many counters.
const COUNTERS: usize = 1 << 16;
const ENTRIES_MAX: usize = 256;
/// Of one entry.
const STEPS_MAX: usize = 48;
const BYTES_MAX: usize = 8192;

#[derive(Debug)]
pub(crate) struct Corpus {
    /// How often each behaviour was seen, or continued from.
    counts: Vec<u32>,
    entries: Vec<Entry>,
}

#[derive(Debug)]
struct Entry {
    counter: usize,
    /// The counter of all behaviours of its kind.
    family: usize,
    steps: Arc<[Step]>,
}

impl Corpus {
    pub(crate) fn new() -> Self {
        Self { counts: vec![0; COUNTERS], entries: Vec::new() }
    }

    /// Counts a behaviour, and returns how often it was seen before.
    pub(crate) fn count(&mut self, behaviour: u64) -> u32 {
        let count = &mut self.counts[behaviour as usize % COUNTERS];
        std::mem::replace(count, count.saturating_add(1))
    }

    /// Keeps the steps that lead to a behaviour, unless it has rarer ones or shorter ways.
    pub(crate) fn offer<'a>(
        &mut self,
        dice: &mut Dice,
        behaviour: u64,
        family: u64,
        steps: impl ExactSizeIterator<Item = &'a Step> + Clone,
    ) {
        if steps.len() > STEPS_MAX || steps.clone().map(size).sum::<usize>() > BYTES_MAX {
            return;
        }
        let (counter, length) = (behaviour as usize % COUNTERS, steps.len());
        let family = family as usize % COUNTERS;
        let entry = || Entry { counter, family, steps: steps.cloned().collect() };
        if let Some(same) = self.entries.iter_mut().find(|it| it.counter == counter) {
            if length <= same.steps.len() {
                *same = entry();
            }
        } else if self.entries.len() < ENTRIES_MAX {
            self.entries.push(entry());
        } else {
            let drawn = &mut self.entries[dice.below(ENTRIES_MAX)];
            if cost(self.counts[counter], length)
                < cost(self.counts[drawn.counter], drawn.steps.len())
            {
                *drawn = entry();
            }
        }
    }

    pub(crate) fn pick(&mut self, dice: &mut Dice) -> Option<Arc<[Step]>> {
        // A command that seldom succeeds has few entries, among many of those that always do.
        let by_family = dice.percent(50);
        let counter = |it: &Entry| if by_family { it.family } else { it.counter };
        let some = (0..if by_family { 48 } else { 4 }).filter_map(|_| dice.pick(&self.entries));
        let best = some.min_by_key(|it| cost(self.counts[counter(it)], it.steps.len()))?;
        self.counts[counter(best)] = self.counts[counter(best)].saturating_add(1);
        Some(best.steps.clone())
    }
}

/// Rare and short is best.
fn cost(count: u32, steps: usize) -> u64 {
    u64::from(count) * (steps as u64 + 4)
}

fn size(step: &Step) -> usize {
    match step {
        Step::Call(call) => call.request.len(),
        Step::Answer { answer: Answer::Response(response), .. } => response.body.len(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_corpus_gives_up_common_behaviours_for_rare_ones() {
        let (mut corpus, dice) = (Corpus::new(), &mut Dice::new(1));
        for behaviour in 0..10_000 {
            let times = if behaviour < 1000 || behaviour % 2 == 0 { 9 } else { 1 };
            (0..times).for_each(|_| _ = corpus.count(behaviour));
            corpus.offer(dice, behaviour, 0, [Step::Work(times)].iter());
        }
        assert_eq!(corpus.entries.len(), ENTRIES_MAX);
        assert!(corpus.entries.iter().all(|it| *it.steps == [Step::Work(1)]));
    }

    #[test]
    fn the_shortest_way_to_a_behaviour_stays() {
        let (mut corpus, dice) = (Corpus::new(), &mut Dice::new(1));
        corpus.offer(dice, 7, 0, vec![Step::Elect; STEPS_MAX + 1].iter());
        assert_eq!(corpus.pick(dice), None);
        for length in [5, 2, 3] {
            corpus.offer(dice, 7, 0, vec![Step::Elect; length].iter());
        }
        assert_eq!(corpus.pick(dice).unwrap().len(), 2);
    }
}
