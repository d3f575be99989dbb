//! Donors, who send a gift with each kind of idempotency key, and retry it at any time.

use std::collections::BTreeSet;

use balsa_engine::command::Refusal;
use balsa_host::{Call, Called, Host, Outcome};
use balsa_protocol::command::{Effect, EffectState};
use balsa_protocol::limits::IDEMPOTENCY_KEEP_MS;
use uuid::Builder;

use super::club::Member;
use super::model::{Club, GIFT_KEY_LIFETIME_MS, HOUR_MS};
use super::world::{StepResult, call_of};

/// A lost command with an opaque key is safe to retry only while the provider knows its charge.
const LOST_RETRY_MAX_MS: u64 = GIFT_KEY_LIFETIME_MS / 2;

/// No restore concerns them.
#[derive(Default)]
pub(super) struct Donors {
    /// Those whose commands have succeeded.
    gifts: Vec<Gift>,
    pub(super) events: BTreeSet<&'static str>,
}

struct Gift {
    id: u64,
    key: String,
    /// Whether the key contains `first_ms`.
    has_time: bool,
    first_ms: u64,
}

impl Donors {
    pub(super) fn donate(&mut self, host: &mut Host, club: &mut Club) -> StepResult {
        for kind in 0..4 {
            let gift = Gift::new(self.gifts.len() as u64 + 1, kind, host.now_ms());
            if gift.runs(host, club)? {
                self.gifts.push(gift);
            }
        }
        Ok(())
    }

    pub(super) fn retry(&mut self, host: &mut Host, club: &mut Club) -> StepResult {
        for gift in &self.gifts {
            let event = match club.gifts.get(&gift.id).copied() {
                Some(ran_ms) => gift.retry_known(host, ran_ms)?,
                None if gift.has_time => gift.retry_lost(host)?,
                None if host.now_ms() > gift.first_ms + LOST_RETRY_MAX_MS => None,
                None => gift.runs(host, club)?.then_some("lost opaque key runs again"),
            };
            self.events.extend(event);
        }
        Ok(())
    }

    /// A charge is withheld only near the end of its key, and is then listed.
    pub(super) fn judge_charge(
        &mut self,
        host: &Host,
        charge: &Effect,
        is_withheld: bool,
    ) -> StepResult {
        let age_ms = host.now_ms() - charge.time_ms;
        if !is_withheld {
            self.events.extend((age_ms > 3 * HOUR_MS).then_some("gift sent again after hours"));
            return Ok(());
        }

        if age_ms < GIFT_KEY_LIFETIME_MS - 2 * HOUR_MS {
            return Err(format!("a gift is withheld too early: after {age_ms} ms"));
        }
        if !host.queued(EffectState::Failed).unwrap().iter().any(|it| it.key == charge.key) {
            return Err(format!("an overdue gift is not listed: {:?}", charge.body));
        }
        self.events.insert("overdue gift listed");
        Ok(())
    }
}

impl Gift {
    fn new(id: u64, kind: u8, now_ms: u64) -> Self {
        let mut random = [0; 10];
        random[2..].copy_from_slice(&id.to_be_bytes());
        let uuid_v7 = Builder::from_unix_timestamp_millis(now_ms, &random).into_uuid();
        let uuid_v4 = Builder::from_random_bytes(u128::from(id).to_be_bytes()).into_uuid();

        let (key, has_time) = match kind {
            0 => (format!("gift-{id}"), false),
            1 => (uuid_v4.to_string(), false),
            2 => (uuid_v7.to_string(), true),
            _ => (format!("\"{uuid_v7}\""), true),
        };
        Self { id, key, has_time, first_ms: now_ms }
    }

    fn send(&self, host: &mut Host) -> Called {
        let call = call_of("Donate", &Member { id: self.id, ..Member::default() });
        host.call(&Call { key: self.key.clone(), ..call }).unwrap()
    }

    /// Sends a command that is new to the club. Returns false if it has to wait for a migration.
    fn runs(&self, host: &mut Host, club: &mut Club) -> StepResult<bool> {
        let Called { outcome, replayed, .. } = self.send(host);
        match outcome {
            Outcome::Ok(_) if !replayed => club.donate(self.id, host.now_ms()),
            Outcome::Refused(Refusal::Backfilling) if club.is_migrating() => return Ok(false),
            other => return Err(format!("a new command does not run: {} has {other:?}", self.key)),
        }
        Ok(true)
    }

    /// Retries a command that the club has. Returns the event.
    fn retry_known(&self, host: &mut Host, ran_ms: u64) -> StepResult<Option<&'static str>> {
        let (refusal, events) = match self.has_time {
            true => (
                Refusal::KeyForgotten,
                ["UUIDv7 replayed after hours", "UUIDv7 replayed after days"],
            ),
            false => (
                Refusal::ResponseForgotten,
                ["opaque key replayed after hours", "opaque key replayed after days"],
            ),
        };

        let (Called { outcome, replayed, .. }, age_ms) = (self.send(host), host.now_ms() - ran_ms);
        let is_days = age_ms > IDEMPOTENCY_KEEP_MS;
        match outcome {
            Outcome::Ok(_) if replayed && age_ms > HOUR_MS => {
                Ok(Some(events[usize::from(is_days)]))
            }
            Outcome::Ok(_) if replayed => Ok(Some("retry replayed")),
            Outcome::Refused(why)
                if is_days && [refusal, Refusal::ResponseForgotten].contains(&why) =>
            {
                Ok(None)
            }
            other => Err(format!("a retry is not recognized: {} has {other:?}", self.key)),
        }
    }

    /// Retries a command with a UUIDv7 that a restore has lost. Returns the event.
    fn retry_lost(&self, host: &mut Host) -> StepResult<Option<&'static str>> {
        let is_late = host.now_ms() > self.first_ms + IDEMPOTENCY_KEEP_MS;
        match self.send(host).outcome {
            Outcome::Refused(Refusal::KeyLost) => Ok(Some("lost UUIDv7 refused")),
            Outcome::Refused(Refusal::KeyForgotten) if is_late => Ok(None),
            other => Err(format!("a lost command is not refused: {} has {other:?}", self.key)),
        }
    }
}
