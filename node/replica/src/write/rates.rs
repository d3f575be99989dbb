//! The rates of `[[rate]]`. The leader counts, so they hold for the whole cluster.
//!
//! Each command books its part of a second, after those before it. A single command is refused if
//! that would end more than a second from now. One of a stream waits instead.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::desired::Rate;
use crate::service::{Execute, Result, ServiceError};
use crate::write::{COMMAND_TIMEOUT, Writes};

const SECOND: Duration = Duration::from_secs(1);
/// Streams book only so far ahead, and leave the rest of the second to single commands.
const STREAMS_AHEAD: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct Rates {
    hasher: RandomState,
    booked: Mutex<Booked>,
}

#[derive(Default)]
struct Booked {
    /// By the hash of a rate and, if each has its own, of a caller.
    until: HashMap<u64, Instant>,
    /// By the same hash. Locked by the stream that books next, and the others wait in order.
    streams: HashMap<u64, Arc<tokio::sync::Mutex<()>>>,
    /// When the times that had passed were last removed.
    swept: Option<Instant>,
}

/// A rate has no room for a command.
#[derive(Debug)]
struct Exceeded {
    /// As in [`Booked::until`].
    key: u64,
    rate: String,
    per_second: u32,
    wait: Duration,
}

impl Writes {
    /// Counts a single command in its rates, or refuses it.
    pub(super) fn check_rates(&self, command: &Execute) -> Result<()> {
        self.book(command, SECOND).map_err(|exceeded| self.refuse(&exceeded))
    }

    /// Counts a command of a stream in its rates, once they have room.
    pub(super) async fn await_rates(&self, command: &Execute) -> Result<()> {
        let booked = self.rates.wait(|| self.book(command, STREAMS_AHEAD)).await;
        booked.map_err(|exceeded| self.refuse(&exceeded))
    }

    fn book(&self, command: &Execute, ahead: Duration) -> Result<(), Exceeded> {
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
        self.rates.book(rates, command, ahead, Instant::now())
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
    /// Repeats `book` until it succeeds, after the streams that already wait for the same rate.
    async fn wait(&self, book: impl Fn() -> Result<(), Exceeded>) -> Result<(), Exceeded> {
        let Err(Exceeded { key, .. }) = book() else { return Ok(()) };
        let queue = Arc::clone(self.booked.lock().streams.entry(key).or_default());
        let booked = async {
            let _next = queue.lock().await;
            while let Err(Exceeded { wait, .. }) = book() {
                tokio::time::sleep(wait.max(STREAMS_AHEAD / 10)).await;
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
        ahead: Duration,
        now: Instant,
    ) -> Result<(), Exceeded> {
        let mut booked = self.booked.lock();
        if booked.swept.is_none_or(|swept| swept + SECOND <= now) {
            booked.until.retain(|_, until| *until > now);
            booked.streams.retain(|_, queue| Arc::strong_count(queue) > 1);
            booked.swept = Some(now);
        }
        let booking = |rate: &'a Rate| {
            let caller = (!rate.who.is_empty()).then(|| command.identity());
            let key = self.hasher.hash_one((&rate.name, caller));
            let part = SECOND / rate.commands_per_second;
            let until = booked.until.get(&key).map_or(now, |until| now.max(*until)) + part;
            // However low the rate is, single commands have room that streams cannot take.
            let least = if ahead > STREAMS_AHEAD { 2 * part } else { part };
            (until.saturating_duration_since(now + ahead.max(least)), rate, (key, until))
        };
        let bookings: Vec<_> = rates.map(booking).collect();
        if let Some(&(wait, rate, (key, _))) = bookings.iter().max_by_key(|(wait, ..)| *wait)
            && !wait.is_zero()
        {
            let per_second = rate.commands_per_second;
            return Err(Exceeded { key, rate: rate.name.clone(), per_second, wait });
        }
        booked.until.extend(bookings.into_iter().map(|(.., booking)| booking));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Books commands of a host until one is refused. Each caller may send 20 in a second, and all
    /// together 50.
    fn exhaust(rates: &Rates, host: u64, ahead: Duration, now: Instant) -> (usize, Exceeded) {
        let all = Rate { name: "all".into(), who: vec![], module: None, commands_per_second: 50 };
        let each = Rate {
            name: "each".into(),
            who: vec!["*".into()],
            module: None,
            commands_per_second: 20,
        };
        let command = Execute { host, ..Execute::default() };
        let book = || rates.book([&all, &each].into_iter(), &command, ahead, now);
        (0..100).find_map(|count| Some((count, book().err()?))).unwrap()
    }

    #[test]
    fn a_command_counts_in_all_its_rates_unless_one_refuses_it() {
        let (rates, now) = (Rates::default(), Instant::now());
        for (host, expected) in [(1, (20, "each")), (2, (20, "each")), (3, (10, "all"))] {
            let (count, exceeded) = exhaust(&rates, host, SECOND, now);
            assert_eq!((count, &*exceeded.rate), expected);
        }
    }

    #[test]
    fn there_is_room_at_the_time_of_the_retry_and_not_before() {
        let (rates, now) = (Rates::default(), Instant::now());
        let wait = exhaust(&rates, 1, SECOND, now).1.wait;
        let count = |after: Duration| exhaust(&rates, 1, SECOND, now + after).0;
        assert_eq!([wait * 99 / 100, wait, 60 * SECOND].map(count), [0, 1, 20]);
    }

    #[test]
    fn a_stream_leaves_room_for_single_commands() {
        let (rates, now) = (Rates::default(), Instant::now());
        assert_eq!([STREAMS_AHEAD, SECOND].map(|ahead| exhaust(&rates, 1, ahead, now).0), [2, 18]);
    }

    #[test]
    fn a_stream_leaves_room_at_the_lowest_rate() {
        let rate = Rate { name: "all".into(), who: vec![], module: None, commands_per_second: 1 };
        let (rates, command, now) = (Rates::default(), Execute::default(), Instant::now());
        let fits = |ahead| rates.book([&rate].into_iter(), &command, ahead, now).is_ok();
        let booked = [STREAMS_AHEAD, STREAMS_AHEAD, SECOND, SECOND].map(fits);
        assert_eq!(booked, [true, false, true, false]);
    }

    #[tokio::test]
    async fn streams_that_share_a_rate_take_turns() {
        let rate = Rate { name: "all".into(), who: vec![], module: None, commands_per_second: 10 };
        let (rates, command, order) = (Rates::default(), Execute::default(), Mutex::new(vec![]));
        let book = || rates.book([&rate].into_iter(), &command, STREAMS_AHEAD, Instant::now());
        let stream = async |name: char, commands: usize| {
            for _ in 0..commands {
                rates.wait(book).await.unwrap();
                order.lock().push(name);
            }
        };
        tokio::join!(biased; stream('a', 8), stream('b', 2));
        assert_eq!(order.lock().last(), Some(&'a'), "the short one has waited for the long one");
    }

    #[test]
    fn callers_are_forgotten_after_their_second() {
        let (rates, now) = (Rates::default(), Instant::now());
        for host in 0..10_u32 {
            exhaust(&rates, host.into(), SECOND, now + host * SECOND);
            assert_eq!(rates.booked.lock().until.len(), 2);
        }
    }
}
