//! What a leader does during its term.

use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_protocol::command::Tick;
use balsa_protocol::command::command::Kind;
use balsa_protocol::peer::operate_request::Call;
use balsa_protocol::peer::operate_response::Done;

use super::alarms::Alarms;
use super::closing::Closing;
use super::edits::Edits;
use super::effects::Effects;
use super::keys::Keys;
use super::members::{ChangeLock, Members};
use super::modules::Modules;
use super::outbox::Outbox;
use crate::base::{Applied, Base, Lifecycle, start};
use crate::checks::Checks;
use crate::health::Health;
use crate::leader::{Stages, Term};
use crate::service::Result;
use crate::write::Writes;

/// How often an idle leader moves log time.
const INTERVAL: Duration = Duration::from_secs(1);
/// How often a leader checks whether the first module can be logged.
const GENESIS_INTERVAL: Duration = Duration::from_millis(100);
/// How long a tick may take before it is tried again.
const TICK_TIMEOUT: Duration = Duration::from_secs(5);

/// This node as the leader of one term.
pub(crate) struct Leading {
    applied: Arc<Applied>,
    lifecycle: Arc<Lifecycle>,
    writes: Arc<Writes>,
    term: Arc<Term>,
    members: Arc<Members>,
    modules: Arc<Modules>,
    effects: Arc<Effects>,
    outbox: Outbox,
    edits: Edits,
    closing: Closing,
    keys: Keys,
}

impl Leading {
    pub(super) fn new(
        base: &Base,
        health: &Health,
        writes: &Arc<Writes>,
        term: &Arc<Term>,
        checks: &Arc<Checks>,
        change_lock: ChangeLock,
    ) -> Arc<Self> {
        let effects = Effects::new(base, health, writes, term);
        let members = Members::new(base, health, writes, term, &effects, change_lock);
        let modules = Modules::new(base, health, writes, checks, term);
        Arc::new(Self {
            applied: base.applied.clone(),
            lifecycle: base.lifecycle.clone(),
            writes: writes.clone(),
            term: term.clone(),
            members,
            modules,
            effects,
            outbox: Outbox::new(base, writes),
            edits: Edits::new(base, writes),
            closing: Closing::new(base, health),
            keys: Keys::new(base, health, writes),
        })
    }

    /// Starts the tasks that run until the term ends.
    pub(super) fn start(self: &Arc<Self>, base: &Base, health: &Health) {
        let alarms = Alarms::new(base, health, &self.writes, &self.term);
        start!(base.fatal, spawn, self => lead);
        start!(base.fatal, spawn, self.members => reconcile_members);
        base.fatal.spawn("run_alarms", async move { alarms.run_alarms().await });
        start!(base.fatal, spawn, self.effects => send_effects);
    }

    pub(super) fn term(&self) -> &Arc<Term> {
        &self.term
    }

    pub(crate) fn members(&self) -> &Members {
        &self.members
    }

    pub(crate) fn modules(&self) -> &Modules {
        &self.modules
    }

    pub(crate) fn effects(&self) -> &Effects {
        &self.effects
    }

    /// Carries out an operator's call.
    pub(super) async fn carry_out(&self, call: Call, stages: &Stages) -> Result<Done> {
        let (mut names, mut activation, mut effects, mut changed) = (Vec::new(), None, None, None);
        match call {
            Call::ChangeMember(change) => names.push(self.members.change_members(&change).await?),
            Call::PushModule(push) => {
                activation = Some(self.modules.push_module(push, stages).await?)
            }
            Call::RetryModules(request) => names = self.modules.retry_modules(&request).await?,
            Call::DropModule(request) => self.modules.drop_module(&request).await?,
            Call::Effects(request) => {
                effects = Some(self.outbox.list(request, self.effects()).await?);
            }
            Call::EditRows(request) => {
                let edited = Some(Box::new(self.edits.carry_out(request).await?));
                return Ok(Done { edited, ..Done::default() });
            }
            Call::Close(request) => {
                let close = Some(self.closing.close(request.confirmed, &self.modules).await?);
                return Ok(Done { close, ..Done::default() });
            }
            Call::DropResponses(request) => {
                let has_more_responses = self.keys.drop_responses(request).await?;
                return Ok(Done { has_more_responses, ..Done::default() });
            }
            Call::ChangeEffects(change) => {
                changed = Some(self.outbox.change(change, self.effects()).await?);
            }
        }
        Ok(Done { names, activation, effects, changed, ..Done::default() })
    }

    /// Applies changes of the files and of the disks, and advances log time while there are no
    /// commands.
    async fn lead(&self) {
        let (mut last_applied, mut waits) = (0, false);
        while !self.term.has_ended() {
            let begun = self.applied.has_module();
            let is_first = last_applied == 0;
            tokio::time::sleep(if begun && !is_first { INTERVAL } else { GENESIS_INTERVAL }).await;
            let applied = self.applied.published();
            let idle = std::mem::replace(&mut last_applied, applied) == applied;
            if !self.term.holds() || self.lifecycle.accepting().is_err() {
                continue;
            }
            if !begun && !self.writes.knows_the_time() {
                if !std::mem::replace(&mut waits, true) {
                    tracing::info!("the first entry waits for a majority's clocks");
                }
                continue;
            }
            if let Err(error) = self.members.raise_apply_version().await {
                tracing::debug!(%error, "the new apply version was not logged");
                // A new cluster begins with the entry of its version.
                if !begun {
                    continue;
                }
            }
            self.modules.reconcile_modules().await;
            if begun && let Err(error) = self.keys.adapt_room().await {
                tracing::debug!(%error, "the room for idempotency keys was not logged");
            }
            if begun && idle {
                let deadline = Instant::now() + TICK_TIMEOUT;
                match self.writes.propose(None, Kind::Tick(Tick {}), deadline).await {
                    Ok(reply) => last_applied = reply.index,
                    Err(error) => tracing::debug!(%error, "a tick was not logged"),
                }
            }
        }
    }
}
