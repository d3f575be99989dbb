//! What can happen to the club, and the steps of a seed. Each step is valid in any state, so that a
//! run can lose any of them while it shrinks.

use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::club::Member;
use super::model::{HOUR_MS, KEY_LIFETIME_MS, UNLUCKY_CENTS};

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
    /// Of the first version with cents, with a quota that has no room for its migration.
    PushBeyondQuota,
    /// Of a module with another name and the same service.
    PushRenamed,
    /// Gives the active version an ample quota.
    SetQuota,
    Rollback,
    /// One entry of a migration or a repair.
    Work,
    /// Of the row at which the migration has stopped, if there is one. A fee of 0 removes it.
    Edit(Member),
    Export(u64),
    Import,
    /// Of a value for the counter of ids, which is so far above or below the last id.
    ImportCounter(i64),
    /// Of a member with the id that the club would give next, with `--counter`.
    ImportNextId,
    Backup,
    /// After an outage of so many milliseconds, and before the overdue timers run.
    LateBackup(u64),
    /// After so many milliseconds.
    Restore(u64),
    /// The same, and the restored cluster is backed up before its overdue timers run.
    RestoreAndBackup(u64),
    Pass(u64),
    /// Of so many milliseconds. An hour without timers follows, after which keys expire again.
    Outage(u64),
    /// One gift with each kind of idempotency key.
    Donate,
    /// Sends the commands of all gifts again.
    Retry,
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
            1 => join(&format!("new{at}")),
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
    let mut steps: Vec<_> = (0..LENGTH).map(step).collect();

    for story in [story_of_a_counter(seed), story_of_restores(seed)] {
        let mut at = dice.random_range(0..steps.len());
        for step in story {
            steps.insert(at, step);
            at = steps.len().min(at + 1 + usize::from(dice.random_bool(0.15)));
        }
    }

    // Only a club that still has euros can be refused a migration.
    steps.insert(dice.random_range(0..=cents_from), Step::PushBeyondQuota);
    steps.insert(dice.random_range(0..LENGTH), Step::PushRenamed);
    if dice.random_bool(0.5) {
        steps.insert(dice.random_range(0..=cents_from), Step::SetQuota);
    }

    for step in [Step::Donate, Step::Donate, Step::Retry, Step::Retry, Step::Retry] {
        steps.insert(dice.random_range(0..steps.len()), step);
    }

    steps.extend([Step::Pass(3_000), Step::Send(false), Step::Follow]);
    steps.extend(story_of_late_retries(seed));
    steps
}

fn join(mail: &str) -> Step {
    Step::Put(Member { id: 0, mail: mail.into(), cents: 0 })
}

// A story is a sequence that the dice would seldom throw. Each seed has two among its other steps,
// and one at its end.

fn story_of_a_counter(seed: u64) -> Vec<Step> {
    let import = match seed % 3 {
        0 => Step::ImportCounter(-2),
        1 => Step::ImportCounter(2),
        _ => Step::ImportNextId,
    };
    vec![Step::Pass(3_000), join("new-a"), import, join("new-b")]
}

fn story_of_restores(seed: u64) -> Vec<Step> {
    let first = match seed / 2 % 3 {
        0 => vec![Step::LateBackup(70_000)],
        1 => vec![Step::Backup, Step::Restore(70_000)],
        _ => vec![Step::Backup, Step::RestoreAndBackup(70_000)],
    };
    // The last restore loses an id and charges, and the provider has forgotten their keys by then.
    let restore = Step::Restore(KEY_LIFETIME_MS);
    let rest = [join("new-c"), Step::Send(false), restore, join("new-d"), Step::Send(false)];
    first.into_iter().chain(rest).collect()
}

fn story_of_late_retries(seed: u64) -> Vec<Step> {
    use Step::{Backup, Donate, Outage, Restore, Retry, Send};
    if seed % 4 < 2 {
        // The responses are lost, so the charges still wait after each outage.
        let hours = [Donate, Send(true), Outage(3 * HOUR_MS), Retry, Send(true)];
        hours.into_iter().chain([Outage(48 * HOUR_MS), Retry, Send(false)]).collect()
    } else {
        vec![Backup, Donate, Send(false), Restore(3 * HOUR_MS), Retry, Donate, Send(false)]
    }
}
