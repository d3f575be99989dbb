//! Learns which choices let a call succeed: that one field needs a new value, another a known one,
//! and a third none.

use crate::dice::Dice;

/// Questions share this many records.
const RECORDS: usize = 4093;
const OPTIONS_MAX: usize = 6;
/// At this many tries, a record forgets half of them.
const TRIES_MAX: u16 = 1000;
/// Choices of one call that get the credit or the blame.
const CHOICES_MAX: usize = 32;

#[derive(Debug)]
pub(crate) struct Odds {
    /// The tries and the successes of each option.
    records: Vec<[(u16, u16); OPTIONS_MAX]>,
    /// The records and options of the call under way.
    choices: Vec<(usize, usize)>,
}

impl Odds {
    pub(crate) fn new() -> Self {
        Self { records: vec![Default::default(); RECORDS], choices: Vec::new() }
    }

    /// Chooses by `weights`, and if it `is_guided` also by what has succeeded.
    pub(super) fn choose<const N: usize>(
        &mut self,
        dice: &mut Dice,
        question: usize,
        mut weights: [usize; N],
        is_guided: bool,
    ) -> usize {
        let record = question % RECORDS;
        if is_guided {
            let options = &self.records[record][..N];
            let (all, good) = options.iter().fold((1, 1), |sum, it| (sum.0 + it.0, sum.1 + it.1));
            for (weight, (tries, successes)) in weights.iter_mut().zip(options) {
                // Its successes against those of an average option. Few tries say little.
                let expected = 64 * u32::from(*tries) * u32::from(good) / u32::from(all);
                let ratio = 64 * 64 * (u32::from(*successes) + 2) / (expected + 128);
                // It only avoids bad options. The safest ones would lead to dull states.
                *weight *= ratio.clamp(2, 48).pow(2) as usize;
            }
        }
        let option = dice.weighted(&weights).unwrap_or(0);
        if self.choices.len() < CHOICES_MAX {
            self.choices.push((record, option));
        }
        option
    }

    /// Takes the outcome of the choices since the last one.
    pub(crate) fn settle(&mut self, has_succeeded: bool) {
        for (record, option) in self.choices.drain(..) {
            let (tries, successes) = &mut self.records[record][option];
            (*tries, *successes) = (*tries + 1, *successes + u16::from(has_succeeded));
            if *tries == TRIES_MAX {
                (*tries, *successes) = (*tries / 2, *successes / 2);
            }
        }
    }
}
