//! The jobs of live streams, in which callers take turns.
//!
//! The next job is one of the caller that has had the least time of the threads. A caller saves
//! up no time while it has no jobs.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

use super::lock;

/// A named caller, or the anonymous ones of one address.
pub(super) type Party = u64;

/// What any job counts as, so that callers also take turns before their jobs have ended.
const JOB_TIME: Duration = Duration::from_micros(10);

pub(super) struct Queue<J> {
    jobs: Mutex<Jobs<J>>,
    more: Condvar,
}

struct Jobs<J> {
    /// The jobs of no caller, which go first.
    urgent: VecDeque<J>,
    accounts: BTreeMap<Party, Account<J>>,
    /// The callers with jobs, by the time that they have had, and then in order of arrival.
    order: BTreeSet<(Duration, u64, Party)>,
    arrivals: u64,
    /// The time used by the caller whose job was taken last.
    clock: Duration,
    is_closed: bool,
}

struct Account<J> {
    spent: Duration,
    arrival: u64,
    /// Each with whether it took long the last time.
    jobs: VecDeque<(J, bool)>,
}

impl<J> Queue<J> {
    pub(super) fn new() -> Self {
        let jobs = Jobs {
            urgent: VecDeque::new(),
            accounts: BTreeMap::new(),
            order: BTreeSet::new(),
            arrivals: 0,
            clock: Duration::ZERO,
            is_closed: false,
        };
        Self { jobs: Mutex::new(jobs), more: Condvar::new() }
    }

    pub(super) fn push_urgent(&self, job: J) {
        lock(&self.jobs).urgent.push_back(job);
        self.more.notify_one();
    }

    /// Wakes no thread; [`Queue::wake`] does, and each thread that leaves jobs behind.
    pub(super) fn push(&self, party: Party, job: J, is_slow: bool) {
        lock(&self.jobs).change(party, |account| account.jobs.push_back((job, is_slow)));
    }

    /// Wakes a thread if there are jobs.
    pub(super) fn wake(&self) {
        if !lock(&self.jobs).order.is_empty() {
            self.more.notify_one();
        }
    }

    /// Waits for the next job. `None`: the queue is closed.
    pub(super) fn next(&self) -> Option<J> {
        let mut jobs = lock(&self.jobs);
        while !jobs.is_closed {
            if let Some(job) = jobs.take(Duration::MAX, true) {
                if !jobs.order.is_empty() {
                    drop(jobs);
                    self.more.notify_one();
                }
                return Some(job);
            }
            jobs = self.more.wait(jobs).unwrap_or_else(PoisonError::into_inner);
        }
        None
    }

    /// The next quick job whose turn is before that of `party`.
    pub(super) fn before(&self, party: Party) -> Option<J> {
        let mut jobs = lock(&self.jobs);
        let spent = jobs.accounts.get(&party).map_or(Duration::ZERO, |account| account.spent);
        jobs.take(spent, false)
    }

    /// Counts time that a thread has worked for `party`.
    pub(super) fn charge(&self, party: Party, time: Duration) {
        lock(&self.jobs).change(party, |account| account.spent += time);
    }

    /// Forgets the callers without jobs, unless they are ahead of one that waits.
    pub(super) fn tidy(&self) {
        let Jobs { accounts, order, clock, .. } = &mut *lock(&self.jobs);
        accounts.retain(|_, it| !it.jobs.is_empty() || !order.is_empty() && it.spent > *clock);
    }

    pub(super) fn close(&self) {
        lock(&self.jobs).is_closed = true;
        self.more.notify_all();
    }

    #[cfg(test)]
    pub(super) fn urgent(&self) -> usize {
        lock(&self.jobs).urgent.len()
    }
}

impl<J> Jobs<J> {
    fn change<T>(&mut self, party: Party, change: impl FnOnce(&mut Account<J>) -> T) -> T {
        let new = || Account { spent: Duration::ZERO, arrival: 0, jobs: VecDeque::new() };
        let account = self.accounts.entry(party).or_insert_with(new);
        if !self.order.remove(&(account.spent, account.arrival, party)) {
            account.spent = account.spent.max(self.clock);
            self.arrivals += 1;
            account.arrival = self.arrivals;
        }
        let result = change(account);
        if !account.jobs.is_empty() {
            self.order.insert((account.spent, account.arrival, party));
        }
        result
    }

    /// An urgent job, or one of the first caller that has had less time than `limit`.
    fn take(&mut self, limit: Duration, may_be_slow: bool) -> Option<J> {
        if let Some(job) = self.urgent.pop_front() {
            return Some(job);
        }
        let is_slow = |party| self.accounts[party].jobs.front().is_some_and(|(_, it)| *it);
        let mut earlier = self.order.iter().take_while(|(spent, ..)| *spent < limit);
        let &(spent, _, party) = earlier.find(|(.., party)| may_be_slow || !is_slow(party))?;
        self.clock = self.clock.max(spent);
        self.change(party, |account| {
            account.spent += JOB_TIME;
            account.jobs.pop_front().map(|(job, _)| job)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn callers_get_equal_time_whatever_their_jobs_cost() {
        let queue = Queue::new();
        for (party, ms) in [(1, 100), (2, 1)] {
            (0..1000).for_each(|_| queue.push(party, (party, ms), false));
        }
        let mut counts = [0; 3];
        for _ in 0..500 {
            let (party, ms) = queue.next().unwrap();
            queue.charge(party, ms * MS);
            counts[party as usize] += 1;
        }
        assert_eq!(counts, [0, 5, 495]);
    }

    #[test]
    fn a_long_job_lets_only_the_quick_ones_of_other_callers_pass() {
        let queue = Queue::new();
        queue.charge(1, 20 * MS);
        for (party, job, is_slow) in [(1, "own", false), (2, "slow", true), (3, "quick", false)] {
            queue.push(party, job, is_slow);
        }
        assert_eq!([queue.before(1), queue.before(1)], [Some("quick"), None]);
    }
}
