//! What can happen to the club, and the steps of a seed. Each step is valid in any state, so that a
//! run can lose any of them while it shrinks.

use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::club::Member;
use super::model::UNLUCKY_CENTS;

const LENGTH: usize = 70;
/// Neither these ids nor these addresses are near an end of the founders'.
pub(super) const IDS: [u64; 5] = [150, 270, 271, 272, 273];
pub(super) const MAILS: [&str; 8] =
    ["m160ann", "m160Ann", "m160bob", "m160Bob", "m160cy", "m160Cy", "m160di", "m160Di"];

#[derive(Debug, Clone)]
pub(super) enum Step {
    /// With the id 0, a new member joins.
    Put(Member),
    /// With the id 0, the newest one leaves.
    Leave(u64),
    Push(usize),
    /// This member is stored after the rehearsal.
    PushAround(usize, Member),
    Rollback,
    /// One entry of a migration or a repair.
    Work,
    /// Of the row at which the migration has stopped, if there is one. A fee of 0 removes it.
    Edit(Member),
    Export(u64),
    Import,
    Backup,
    /// After so many milliseconds.
    Restore(u64),
    Pass(u64),
    /// Sends the effects. If true, their responses are lost.
    Send(bool),
    Follow,
}

pub(super) fn of_seed(seed: u64) -> Vec<Step> {
    let dice = &mut Xoshiro256PlusPlus::seed_from_u64(seed);
    // Each seed has its own odds, so that rare sequences of a few kinds come up.
    let odds = [8, 2, 2, 4, 1, 2, 3, 2, 2, 3, 2, 3, 4, 4, 2].map(|it| it * dice.random_range(1..5));
    let kinds: Vec<_> = (0..odds.len()).collect();
    // There is no way back from cents, so they come late.
    let cents_from = dice.random_range(0..LENGTH);

    let step = |at| {
        let member = Member {
            id: *IDS.choose(dice).unwrap(),
            mail: (*MAILS.choose(dice).unwrap()).into(),
            cents: *[0, 500, 500, 700, 700, 1200, 1200, UNLUCKY_CENTS].choose(dice).unwrap(),
        };
        let version = dice.random_range(1..=if at < cents_from { 2 } else { 4 });
        let ms = *[3_000, 45_000, 70_000, 200_000].choose(dice).unwrap();
        match kinds.choose_weighted(dice, |kind| odds[*kind]).unwrap() {
            // Only the first version with cents can meet a row that is newer than its rehearsal.
            _ if at == cents_from && seed.is_multiple_of(2) => Step::PushAround(
                3,
                Member { id: IDS[4], mail: "late".into(), cents: UNLUCKY_CENTS },
            ),
            0 => Step::Put(member),
            1 => Step::Put(Member { id: 0, mail: format!("new{at}"), cents: 0 }),
            2 => Step::Leave(if dice.random_bool(0.3) { 0 } else { member.id }),
            3 => Step::Push(version),
            4 => Step::PushAround(version, Member { cents: UNLUCKY_CENTS, ..member }),
            5 => Step::Rollback,
            6 => Step::Work,
            7 => Step::Edit(member),
            8 => Step::Export(member.id),
            9 => Step::Import,
            10 => Step::Backup,
            11 => Step::Restore(ms),
            12 => Step::Pass(ms),
            13 => Step::Send(dice.random_bool(0.2)),
            _ => Step::Follow,
        }
    };
    (0..LENGTH).map(step).chain([Step::Pass(3_000), Step::Send(false), Step::Follow]).collect()
}
