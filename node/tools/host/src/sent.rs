//! All that modules have sent, for their invariants. The state forgets an effect that has ended,
//! and the request of one that is withdrawn.

use std::sync::Arc;

use balsa_engine::state_machine::{EffectEvent, View};
use balsa_engine::wasm::HostFault;
use balsa_protocol::command as pb;
use balsa_protocol::command::EffectState::{Failed, Held, Waiting};
use balsa_sdk::abi;

use crate::{Error, Fate, Host};

/// The warning wherever `balsa_check_effects` is left out.
pub const EFFECTS_UNCHECKED: &str =
    "the effects invariant was not checked: a backup lacks the effects that have ended";

/// What the state forgets. It is kept for all modules, since a later version may ask for it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Record {
    /// In the order of [`place`]. Marks share it.
    effects: Arc<Vec<Arc<Sent>>>,
    /// Whether a module with `balsa_check_effects` has been activated.
    pub(crate) is_wanted: bool,
    /// The modules of a backup, whose earlier effects are unknown.
    restored: Arc<[String]>,
}

#[derive(Debug, Clone)]
struct Sent {
    /// As it waited, with its request.
    row: pb::Effect,
    answer: Option<pb::Answer>,
}

fn place(row: &pb::Effect) -> (u64, &str, u64) {
    (row.index, &row.target, row.number)
}

impl Record {
    /// One that begins in this state.
    pub(crate) fn after(view: &View) -> Self {
        let restored = view.registry().rows().map(|row| row.name.clone()).collect();
        Self { restored, ..Self::default() }
    }

    pub(crate) fn is_complete(&self, module: &str) -> bool {
        !self.restored.iter().any(|name| name == module)
    }

    /// Notes a waiting row, and the answer that ends it.
    pub(crate) fn note(&mut self, row: &pb::Effect, answer: Option<pb::Answer>) {
        if !self.is_complete(&row.module) {
            return;
        }
        let effects = Arc::make_mut(&mut self.effects);
        match effects.binary_search_by(|it| place(&it.row).cmp(&place(row))) {
            Ok(at) => {
                let known = Arc::make_mut(&mut effects[at]);
                known.row.is_withdrawn = row.is_withdrawn;
                known.answer = answer;
            }
            Err(at) => effects.insert(at, Arc::new(Sent { row: row.clone(), answer })),
        }
    }
}

impl Sent {
    /// Whether `kept` has its answer. Such a row has a new number, and keys need not be unique.
    fn is_kept_as(&self, kept: &pb::Effect) -> bool {
        let Self { row, answer } = self;
        (row.index, &row.target, &row.key) == (kept.index, &kept.target, &kept.key)
            && (&row.handler, &row.tag) == (&kept.handler, &kept.tag)
            && answer.as_ref().is_some_and(|it| it.response == kept.response)
    }

    fn to_abi(&self, is_handled: bool) -> abi::Sent {
        let Self { row, answer } = self.clone();
        let pb::Effect { key, target, method, path, body, handler, tag, is_withdrawn, .. } = row;
        let headers = abi_headers(row.headers);
        let name = String::new();
        let effect = Some(abi::Effect { target, method, path, headers, body, handler, tag, name });
        let has_ended = answer.is_some();
        let pb::Answer { response, reason, is_certain, .. } = answer.unwrap_or_default();
        let response = response.map(|pb::Response { status, headers, body }| abi::Response {
            status,
            headers: abi_headers(headers),
            body,
        });
        abi::Sent { key, effect, is_withdrawn, has_ended, response, reason, is_certain, is_handled }
    }
}

fn abi_headers(headers: Vec<pb::Header>) -> Vec<abi::Header> {
    headers.into_iter().map(|pb::Header { name, value }| abi::Header { name, value }).collect()
}

impl Host {
    /// The input of a module's `balsa_check_effects`. `None` if the module is from a backup.
    pub fn sent(&self, module: &str) -> Result<Option<abi::SentEffects>, Error> {
        let mut record = self.leader.sent.clone();
        if !record.is_complete(module) {
            return Ok(None);
        }
        self.first_queued(Waiting, usize::MAX)?.iter().for_each(|row| record.note(row, None));
        let mut kept = self.first_queued(Held, usize::MAX)?;
        kept.extend(self.first_queued(Failed, usize::MAX)?);
        kept.retain(|row| row.module == module && !row.handler.is_empty());
        let effects = record.effects.iter().filter(|it| it.row.module == module).map(|sent| {
            let unhandled = kept.extract_if(.., |row| sent.is_kept_as(row)).next();
            sent.to_abi(sent.answer.is_some() && unhandled.is_none())
        });
        Ok(Some(abi::SentEffects { effects: effects.collect() }))
    }

    /// The modules whose `balsa_check_effects` is left out. See [`EFFECTS_UNCHECKED`].
    pub fn unchecked_effects(&self) -> Vec<String> {
        let mut modules = self.modules();
        modules.retain(|it| it.checks_effects() && !self.leader.sent.is_complete(it.name()));
        modules.iter().map(|it| it.name().into()).collect()
    }

    /// Keeps those requests of the last entry that a withdrawal could delete.
    pub(crate) fn keep_requests(&mut self, events: &[EffectEvent]) -> Result<(), HostFault> {
        for EffectEvent { effect, fate, .. } in events {
            if *fate == Fate::Asked
                && effect.is_withdrawable
                && let Some(row) = self.view().effect(&effect.target, Waiting, effect.number)?
            {
                self.leader.sent.note(&row, None);
            }
        }
        Ok(())
    }
}
