//! The rates of `[[rate]]`. The leader counts, so they hold for the whole cluster.
//!
//! Each command books its part of a second, after those before it. A single command is refused if
//! that would end more than a second from now. One of a stream waits instead.
//!
//! Those who use one rate have equal shares of it. One who is below its share may book up to a
//! second further, so it passes while others are refused, who then make up for it. A caller's
//! streams count apart from its single commands, so that neither can starve the other.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::desired::Rate;
use crate::service::{Execute, Result, ServiceError};
use crate::write::{COMMAND_TIMEOUT, Writes};

const SECOND: Duration = Duration::from_secs(1);
/// Callers who come only once are forgotten after this time, however many they are.
const SHARE_PART_MAX: Duration = Duration::from_secs(30);
/// A stream that waits then books several commands at once, if its rate is high.
const WAIT_MIN: Duration = Duration::from_millis(10);

#[derive(Default)]
pub(super) struct Rates {
    hasher: RandomState,
    booked: Mutex<Booked>,
}

#[derive(Default)]
struct Booked {
    /// By the hash of a rate and, if each has its own, of a caller.
    accounts: HashMap<u64, Account>,
    /// By share. Locked by the stream that books next, and the others wait in order.
    streams: HashMap<u64, Arc<tokio::sync::Mutex<()>>>,
    /// When the times that had passed were last removed.
    swept: Option<Instant>,
}

#[derive(Debug, Clone, Copy, Hash)]
enum Way {
    Single,
    Stream,
}

/// How far one rate is booked.
struct Account {
    until: Instant,
    /// How far each share is, by the hash of the account, a caller and a [`Way`].
    shares: HashMap<u64, Instant>,
}

impl Account {
    /// How long a command of `share` must wait, which takes `part` of a second.
    fn wait(&self, share: u64, part: Duration, now: Instant) -> Duration {
        let all = self.until.saturating_duration_since(now);
        let own = self.shares.get(&share).unwrap_or(&now).saturating_duration_since(now);
        let for_anyone = all.saturating_sub(room(part));
        // Or `all` and `own` together fit into twice the room. Both shrink while it waits.
        let twice = 2 * room(part);
        let for_share = ((all + own).saturating_sub(twice) / 2).max(all.saturating_sub(twice));
        for_anyone.min(for_share)
    }

    fn book(&mut self, share: u64, part: Duration, now: Instant) {
        self.until = self.until.max(now) + part;
        let is_far_ahead = self.until > now + room(part) + part.max(room(part) / 2);
        let own = now.max(*self.shares.entry(share).or_insert(now));
        let count = u32::try_from(self.shares.len()).unwrap_or(u32::MAX);
        // Then all get a fifth less, or together they would never make up for a burst.
        let quarters = if is_far_ahead { 5 } else { 4 };
        let own_part = (part * count * quarters / 4).min(SHARE_PART_MAX);
        // What it took while others left it unused is no debt.
        self.shares.insert(share, (own + own_part).min(now + room(part) + own_part));
    }
}

/// How far a rate may be booked before one more command. However low it is, two fit.
fn room(part: Duration) -> Duration {
    (SECOND - part).max(part)
}

/// A rate has no room for a command.
#[derive(Debug)]
struct Exceeded {
    /// As in [`Account::shares`].
    share: u64,
    rate: String,
    per_second: u32,
    wait: Duration,
}

impl Writes {
    /// Counts a single command in its rates, or refuses it.
    pub(super) fn check_rates(&self, command: &Execute) -> Result<()> {
        self.book(command, Way::Single).map_err(|exceeded| self.refuse(&exceeded))
    }

    /// Counts a command of a stream in its rates, once they have room.
    pub(super) async fn await_rates(&self, command: &Execute) -> Result<()> {
        let booked = self.rates.wait(|| self.book(command, Way::Stream)).await;
        booked.map_err(|exceeded| self.refuse(&exceeded))
    }

    fn book(&self, command: &Execute, way: Way) -> Result<(), Exceeded> {
        let files = self.files.get();
        if files.rates.is_empty() || command.is_undo {
            return Ok(());
        }
        let registry = self.applied.reader().registry();
        let module = registry.resolve(&command.method).map(|(name, ..)| name);
        let rates = files.rates.iter().filter(|rate| {
            let is_caller = |who: &String| who == "*" || *who == command.caller;
            (rate.who.is_empty() || rate.who.iter().any(is_caller))
                && (rate.module.is_none() || rate.module.as_deref() == module)
        });
        self.rates.book(rates, command, way, Instant::now())
    }

    fn refuse(&self, Exceeded { rate, per_second, wait, .. }: &Exceeded) -> ServiceError {
        self.meters.rate_refusals.get_or_create(&[("rate", rate.clone())]).inc();
        let retry_ms = u32::try_from(wait.as_millis() + 1).unwrap_or(u32::MAX);
        let why = format!(
            "over the rate {rate:?}, which has commands_per_second = {per_second}; retry in \
             {retry_ms} ms"
        );
        ServiceError::RateExceeded { why, retry_ms }
    }
}

impl Rates {
    /// Repeats `book` until it succeeds, after the streams that already wait for the same share.
    async fn wait(&self, book: impl Fn() -> Result<(), Exceeded>) -> Result<(), Exceeded> {
        let Err(Exceeded { share, .. }) = book() else { return Ok(()) };
        let queue = Arc::clone(self.booked.lock().streams.entry(share).or_default());
        let booked = async {
            let _next = queue.lock().await;
            while let Err(Exceeded { wait, .. }) = book() {
                tokio::time::sleep(wait.max(WAIT_MIN)).await;
            }
        };
        let waited = tokio::time::timeout(COMMAND_TIMEOUT, booked).await;
        waited.or_else(|_| book())
    }

    /// Books a command in all of these rates, or in none.
    fn book<'a>(
        &self,
        rates: impl Iterator<Item = &'a Rate>,
        command: &Execute,
        way: Way,
        now: Instant,
    ) -> Result<(), Exceeded> {
        let mut booked = self.booked.lock();
        if booked.swept.is_none_or(|swept| swept + SECOND <= now) {
            booked.accounts.retain(|_, account| {
                // One that was refused lately still has its share.
                account.shares.retain(|_, until| *until + SECOND > now);
                account.until > now
            });
            booked.streams.retain(|_, queue| Arc::strong_count(queue) > 1);
            booked.swept = Some(now);
        }
        let booking = |rate: &'a Rate| {
            let caller = (!rate.who.is_empty()).then(|| command.identity());
            let key = self.hasher.hash_one((&rate.name, caller));
            let share = self.hasher.hash_one((key, command.identity(), way));
            (rate, key, share, SECOND / rate.commands_per_second)
        };
        let bookings: Vec<_> = rates.map(booking).collect();
        let waits = bookings.iter().filter_map(|&(rate, key, share, part)| {
            Some((booked.accounts.get(&key)?.wait(share, part, now), rate, key, share))
        });
        if let Some((wait, rate, key, share)) = waits.max_by_key(|(wait, ..)| *wait)
            && !wait.is_zero()
        {
            if let Some(account) = booked.accounts.get_mut(&key) {
                let until = account.shares.entry(share).or_insert(now);
                *until = now.max(*until);
            }
            let per_second = rate.commands_per_second;
            return Err(Exceeded { share, rate: rate.name.clone(), per_second, wait });
        }
        for (_, key, share, part) in bookings {
            let new = || Account { until: now, shares: HashMap::new() };
            booked.accounts.entry(key).or_insert_with(new).book(share, part, now);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Books commands of a host until one is refused. Each caller may send 20 in a second, and all
    /// together 50.
    fn exhaust(rates: &Rates, host: u64, way: Way, now: Instant) -> (usize, Exceeded) {
        let all = Rate { name: "all".into(), who: vec![], module: None, commands_per_second: 50 };
        let each = Rate {
            name: "each".into(),
            who: vec!["*".into()],
            module: None,
            commands_per_second: 20,
        };
        let command = Execute { host, ..Execute::default() };
        let book = || rates.book([&all, &each].into_iter(), &command, way, now);
        (0..100).find_map(|count| Some((count, book().err()?))).unwrap()
    }

    #[test]
    fn a_command_counts_in_all_its_rates_unless_one_refuses_it() {
        let (rates, now) = (Rates::default(), Instant::now());
        for (host, expected) in [(1, (20, "each")), (2, (20, "each")), (3, (15, "all"))] {
            let (count, exceeded) = exhaust(&rates, host, Way::Single, now);
            assert_eq!((count, &*exceeded.rate), expected);
        }
    }

    #[test]
    fn there_is_room_at_the_time_of_the_retry_and_not_before() {
        let (rates, now) = (Rates::default(), Instant::now());
        let wait = exhaust(&rates, 1, Way::Single, now).1.wait;
        let count = |after: Duration| exhaust(&rates, 1, Way::Single, now + after).0;
        assert_eq!([wait * 99 / 100, wait, 60 * SECOND].map(count), [0, 1, 20]);
    }

    /// Each sender has a host, a way, and the milliseconds between its attempts. Returns how many
    /// commands of each pass a shared rate in a minute.
    fn passed(commands_per_second: u32, senders: &[(u64, Way, u32)]) -> Vec<u32> {
        let rate = Rate { name: "all".into(), who: vec![], module: None, commands_per_second };
        let rates = Rates::default();
        let start = Instant::now();
        let mut passed = vec![0; senders.len()];
        for ms in 1..=60_000 {
            for (at, &(host, way, _)) in senders.iter().enumerate().filter(|(_, it)| ms % it.2 == 0)
            {
                let command = Execute { host, ..Execute::default() };
                let booked =
                    rates.book([&rate].into_iter(), &command, way, start + ms * SECOND / 1000);
                passed[at] += u32::from(booked.is_ok());
            }
        }
        let total: u32 = passed.iter().sum();
        assert!(
            (59 * commands_per_second..=63 * commands_per_second).contains(&total),
            "{passed:?}"
        );
        passed
    }

    #[test]
    fn a_caller_below_its_share_always_passes() {
        use Way::{Single, Stream};
        for (rate, pause_ms) in [(1, 10_000), (20, 1000), (20, 200), (200, 20)] {
            for (greedy, host, modest) in
                [(Single, 3, Stream), (Single, 3, Single), (Single, 1, Stream), (Stream, 1, Single)]
            {
                let passed =
                    passed(rate, &[(1, greedy, 4), (2, greedy, 7), (host, modest, pause_ms)]);
                assert_eq!(passed[2], 60_000 / pause_ms, "{rate}, {greedy:?}, {host}, {modest:?}");
            }
        }
    }

    #[test]
    fn a_caller_below_its_share_passes_among_more_callers_than_commands_a_second() {
        let flood = (1..=100).map(|host| (host, Way::Single, 100 + host as u32));
        let senders: Vec<_> = flood.chain([(0, Way::Stream, 15_000)]).collect();
        assert_eq!(passed(20, &senders).last(), Some(&4));
    }

    #[test]
    fn asking_more_often_gets_no_larger_share() {
        let passed = passed(30, &[(1, Way::Single, 1), (2, Way::Single, 50), (3, Way::Stream, 20)]);
        assert!(passed.iter().all(|count| *count >= 570), "{passed:?}");
    }

    #[tokio::test]
    async fn streams_that_share_a_rate_take_turns() {
        let rate = Rate { name: "all".into(), who: vec![], module: None, commands_per_second: 10 };
        let (rates, command, order) = (Rates::default(), Execute::default(), Mutex::new(vec![]));
        let book = || rates.book([&rate].into_iter(), &command, Way::Stream, Instant::now());
        let stream = async |name: char, commands: usize| {
            for _ in 0..commands {
                rates.wait(book).await.unwrap();
                order.lock().push(name);
            }
        };
        tokio::join!(biased; stream('a', 18), stream('b', 2));
        assert_eq!(order.lock().last(), Some(&'a'), "the short one has waited for the long one");
    }

    #[test]
    fn callers_are_forgotten_after_their_second() {
        let (rates, now) = (Rates::default(), Instant::now());
        for host in 0..10_u32 {
            exhaust(&rates, host.into(), Way::Single, now + host * SECOND);
            assert_eq!(rates.booked.lock().accounts.len(), 2);
        }
    }
}
