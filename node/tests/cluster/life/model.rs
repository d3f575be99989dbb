//! What the club should do, in plain maps. This file uses nothing of Balsa.

use std::collections::{BTreeMap, BTreeSet};

use super::club::Member;

pub(super) const TRIAL_MS: u32 = 40_000;
pub(super) const KEY_LIFETIME_MS: u64 = 150_000;
pub(super) const HOUR_MS: u64 = 3_600_000;
/// The provider keeps the keys of gifts for as long as most real services do.
pub(super) const GIFT_KEY_LIFETIME_MS: u64 = 24 * HOUR_MS;
const PERIOD_MS: u64 = 60_000;
/// The ids of new members follow this one, unless an import sets the counter first.
pub(super) const ID_BEFORE_THE_FIRST: u64 = 1_000_000;
/// The migration fails at this fee.
pub(super) const UNLUCKY_CENTS: u32 = 1300;

/// The unit of the stored fees.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Unit {
    #[default]
    Euros,
    /// The migration has not run a step yet.
    Planned,
    /// It has, and may have ended.
    Mixed,
    Cents,
}

/// All that a backup has.
#[derive(Clone, Default)]
pub(super) struct Club {
    pub(super) members: BTreeMap<u64, Member>,
    /// The counter of ids is at least this. `None`: the club may not have stored it yet.
    pub(super) last_id: Option<u64>,
    /// Whether this state descends from a restore.
    pub(super) is_restored: bool,
    /// When each trial ends.
    pub(super) trials: BTreeMap<u64, u64>,
    pub(super) next_bill_ms: u64,
    /// When the command of each gift has run.
    pub(super) gifts: BTreeMap<u64, u64>,
    /// The charges and other requests that commands, timers and handlers have asked for.
    pub(super) owed: BTreeSet<String>,
    /// The receipts of answers that wait for the end of the migration.
    pub(super) held: BTreeSet<String>,
    /// 4 is another build of 3.
    pub(super) version: usize,
    pub(super) previous: Option<usize>,
    pub(super) unit: Unit,
    /// The quota is so large that the club never reaches it.
    pub(super) has_quota: bool,
    /// The function of the index has changed, and its repair may not have ended.
    pub(super) is_repairing: bool,
}

impl Club {
    pub(super) fn new(now_ms: u64) -> Self {
        Self { version: 1, next_bill_ms: now_ms + PERIOD_MS, ..Self::default() }
    }

    pub(super) fn key(&self, mail: &str) -> String {
        if self.version < 2 { mail.into() } else { mail.to_lowercase() }
    }

    /// Whether storing `new` would give it the address of another member.
    pub(super) fn conflicts(&self, new: &Member) -> bool {
        let has_key = |it: &Member| self.key(&it.mail) == self.key(&new.mail);
        !self.members.get(&new.id).is_some_and(has_key) && self.members.values().any(has_key)
    }

    /// A change of the index can make two addresses equal.
    pub(super) fn has_duplicates(&self) -> bool {
        BTreeSet::from_iter(self.members.values().map(|it| self.key(&it.mail))).len()
            < self.members.len()
    }

    pub(super) fn is_migrating(&self) -> bool {
        matches!(self.unit, Unit::Planned | Unit::Mixed)
    }

    /// The first row that the migration cannot convert.
    pub(super) fn unlucky(&self) -> Option<&Member> {
        self.members.values().find(|it| it.cents == UNLUCKY_CENTS && self.unit != Unit::Cents)
    }

    pub(super) fn is_stuck(&self) -> bool {
        self.is_migrating() && self.unlucky().is_some()
    }

    pub(super) fn has_converted(&self) -> bool {
        matches!(self.unit, Unit::Mixed | Unit::Cents)
    }

    pub(super) fn activate(&mut self, version: usize) {
        self.is_repairing |= (version < 2) != (self.version < 2);
        self.previous = Some(std::mem::replace(&mut self.version, version));
        if !self.has_converted() {
            self.unit = if version < 3 { Unit::Euros } else { Unit::Planned };
        }
    }

    pub(super) fn donate(&mut self, id: u64, now_ms: u64) {
        self.gifts.insert(id, now_ms);
        self.owed.insert(format!("gift {id}"));
    }

    /// The provider has confirmed a charge. The charge of a trial gets a receipt.
    pub(super) fn answer(&mut self, charge: &str) {
        let receipts = if self.is_migrating() { &mut self.held } else { &mut self.owed };
        receipts.extend(charge.strip_prefix("trial").map(|id| format!("receipt{id}")));
    }

    /// Some of the work in steps has run.
    pub(super) fn work(&mut self) {
        if self.unit == Unit::Planned {
            self.unit = Unit::Mixed;
        }
    }

    /// A call was served, so the migration has ended.
    pub(super) fn serve(&mut self) {
        if self.unit == Unit::Mixed && !self.is_stuck() {
            self.unit = Unit::Cents;
        }
    }

    /// The requests of the timers that should have run before `now_ms`.
    pub(super) fn overdue(&self, now_ms: u64) -> BTreeSet<String> {
        let mut later = self.clone();
        later.pass(now_ms, now_ms - 1);
        &(&later.owed - &self.owed) - &self.held
    }

    /// All work runs, and all timers up to `until_ms`. Overdue ones run at `from_ms`.
    pub(super) fn pass(&mut self, from_ms: u64, until_ms: u64) {
        self.work();
        if self.is_stuck() {
            return;
        }
        self.serve();
        self.is_repairing &= self.has_duplicates();

        self.owed.append(&mut self.held);
        let ended = self.trials.extract_if(.., |_, end_ms| *end_ms <= until_ms);
        self.owed.extend(ended.map(|(id, _)| format!("trial {id}")));
        while self.next_bill_ms <= until_ms {
            let paying = self.members.values().filter(|it| it.cents > 0);
            self.owed.extend(paying.map(|it| format!("fee {} {}", it.id, self.next_bill_ms)));
            self.owed.insert(format!("report {}", self.next_bill_ms));
            self.next_bill_ms = (self.next_bill_ms.max(from_ms) / PERIOD_MS + 1) * PERIOD_MS;
        }
    }
}

pub(super) fn is_gift(charge: &[u8]) -> bool {
    charge.starts_with(b"gift")
}

/// A payment service that forgets idempotency keys. No restore concerns it.
#[derive(Default)]
pub(super) struct Provider {
    first_ms: BTreeMap<String, u64>,
    pub(super) charged: BTreeSet<String>,
}

impl Provider {
    pub(super) fn receive(&mut self, key: &str, charge: &str, now_ms: u64) -> Result<(), String> {
        let first_ms = self.first_ms.get(key);
        let kept_ms =
            if is_gift(charge.as_bytes()) { GIFT_KEY_LIFETIME_MS } else { KEY_LIFETIME_MS };
        if first_ms.is_some_and(|first_ms| now_ms < first_ms + kept_ms) {
            return Ok(());
        }
        if !self.charged.insert(charge.into()) {
            let key = if first_ms.is_some() { "a forgotten key" } else { "another key" };
            return Err(format!("charged twice, under {key}: {charge}"));
        }
        self.first_ms.insert(key.into(), now_ms);
        Ok(())
    }
}
