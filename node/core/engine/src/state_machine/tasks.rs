//! Modules that run many tasks on their alarm, one in each call: timers, entries of schedules, and
//! steps in which indexes are built.
//!
//! Such a module exports `balsa_alarm_failed`. A call that fails leaves nothing behind, so the
//! module could not know of it, and would try the same task for ever. That export tells it, and it
//! sets the task aside. An entry of the log for each task would be slow, so one runs several.

use balsa_sdk::abi::BUILDING;
use prost::Message;

use super::StateMachine;
use super::alarms::{Ringing, reply_of};
use super::digest::Fold;
use super::fork::Deviation;
use crate::command::{Outcome, Refusal, Reply};
use crate::wasm::{Call, CallResult, Context, HostFault};

/// Tasks of one entry.
pub(super) const TASKS_MAX: u32 = 256;
/// It begins no further one after this part of a command's fuel, since clients' commands wait.
pub(super) const FUEL_DIVISOR: u64 = 8;
/// gRPC's code.
const UNAVAILABLE: u32 = 14;

impl StateMachine {
    /// Runs tasks while the alarm is due. The reply is that of the first one that fails, if any.
    pub(super) fn run_tasks(
        &mut self,
        mut ringing: Ringing<'_>,
        entry: Context,
        fold: &mut Fold,
    ) -> Result<Reply, HostFault> {
        let limits = self.view.limits_of(ringing.active);
        let (mut reply, mut has_failed, mut fuel) = (Reply::default(), false, 0);
        for number in 0..TASKS_MAX {
            let context = nth(entry, number);
            let rung = self.ring(&ringing, "alarm", Call::alarm(context, &limits))?;
            let why = failure(&rung);
            // The fuel of a trap depends on where the compiler counts it.
            let mut is_last = matches!(rung.outcome, Outcome::Trap(_)) || rung.ends_entry;
            fuel += rung.fuel_used;
            if !has_failed {
                (reply, has_failed) = (reply_of(&rung), why.is_some());
            }
            if let Some(why) = why {
                let call = Call::alarm_failed(why, context, &limits);
                let told = self.ring(&ringing, "alarm_failed", call)?;
                if !matches!(told.outcome, Outcome::Ok(_)) {
                    self.back_off(ringing.row);
                    break;
                }
                fuel += told.fuel_used;
                is_last |= told.ends_entry;
            }
            self.merge(fold)?;
            is_last |= self.deviation == Some(Deviation::OneTask);
            let may_go_on = !is_last && fuel < limits.command_fuel / FUEL_DIVISOR;
            match self.due_alarm(&ringing.row.module) {
                Some(row) if may_go_on => ringing.row = row,
                _ => break,
            }
        }
        Ok(reply)
    }
}

/// The context of one of an entry's calls, with random bytes of its own.
pub(super) fn nth(entry: Context, number: u32) -> Context {
    Context { random: blake3::keyed_hash(&entry.random, &number.to_le_bytes()).into(), ..entry }
}

/// The input of `balsa_alarm_failed`. It enters the state, so these words cannot change.
pub(super) fn failure(rung: &CallResult) -> Option<String> {
    use Refusal::{Backfilling, CalleeMissing, CalleeNotAllowed, OutboxFull, TargetNotAllowed};
    Some(match (&rung.outcome, &rung.panic) {
        (Outcome::Ok(_), _) => return None,
        (Outcome::Status(status), _) => status.message.clone(),
        (Outcome::Trap(_), Some(panic)) => panic.clone(),
        (Outcome::Trap(class), None) => format!("trap: {}", class.name()),
        (
            Outcome::Refused(Backfilling | CalleeMissing | CalleeNotAllowed | TargetNotAllowed),
            _,
        ) => rung.trap_detail.clone().unwrap_or_default(),
        (Outcome::Refused(OutboxFull), _) => "too many effects wait for a target".into(),
        (Outcome::Refused(_), _) => "the quota is exceeded, or a disk is full".into(),
    })
}

/// The details of a `google.rpc.Status`.
#[derive(Message)]
pub(super) struct Details {
    #[prost(message, repeated, tag = "3")]
    pub(super) details: Vec<prost_types::Any>,
}

/// The module's message, if a call needs an index that is being built.
pub(super) fn waits_for_index(outcome: &Outcome) -> Option<String> {
    let Outcome::Status(status) = outcome else { return None };
    let details = (status.code == UNAVAILABLE).then(|| Details::decode(&status.details[..]))?;
    let waits = details.ok()?.details.iter().any(|detail| detail.type_url == BUILDING);
    waits.then(|| status.message.clone())
}
