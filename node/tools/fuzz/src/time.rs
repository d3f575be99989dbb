//! Jumps of time, aimed at the moments when something changes.

use balsa_host::Host;
use balsa_host::script::Step;

use crate::dice::Dice;
use crate::values::{DURATIONS_MS, Memory};

const DAY_MS: u64 = 86_400_000;
const JUMP_MS_MAX: u64 = 400 * DAY_MS;
/// Timers that run on time within one jump. A periodic one would take all of the search.
const TIMERS_MAX: usize = 16;

pub(crate) fn jump(dice: &mut Dice, host: &Host, memory: &Memory) -> Step {
    let now = host.now_ms();
    let due = host.next_due_ms().map(|due| due.saturating_sub(now));
    if due == Some(0) && dice.percent(70) {
        // Without a limit, work that never ends is a finding.
        return if dice.percent(70) { Step::Work(1) } else { Step::Advance { ms: 0, limit: None } };
    }
    let seen = memory.time(dice).map(|time| time.checked_sub(now).unwrap_or(time));
    let aim = dice.among([due.or(seen), due, due, seen, None]).filter(|ms| *ms < JUMP_MS_MAX);
    let ms = match aim {
        Some(ms) => dice.among([ms, ms, ms, ms + 1, ms.saturating_sub(1), ms / 2, ms + 1000]),
        None if dice.percent(15) => dice.among([DAY_MS, 32 * DAY_MS, JUMP_MS_MAX]),
        None => dice.among(DURATIONS_MS),
    };
    match dice.below(10) {
        0 => Step::Outage { ms },
        // Timers are late, so calls can overtake them.
        1 => Step::Advance { ms, limit: Some(0) },
        _ => Step::Advance { ms, limit: Some(TIMERS_MAX) },
    }
}
