//! What operators do to a cluster: edits of rows, restores, and decisions about effects.

use balsa_engine::policy::OPERATOR;
use balsa_engine::state_machine::edit_result;
use balsa_protocol::admin::{EditRowsRequest, EditRowsResponse};
use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::raft::{LogId, Membership};

use crate::{Error, Host, Mark, entries};

impl Host {
    /// Answers as a leader does.
    pub fn edit_rows(&mut self, request: &EditRowsRequest) -> Result<EditRowsResponse, Error> {
        let unknown = || Error::Invalid(format!("no active module is called {:?}", request.module));
        let before = self.view().describe_import(request)?.ok_or_else(unknown)?;
        if request.edit.is_empty() && request.from == request.to {
            return Ok(before);
        }

        let EditRowsRequest { module, module_hash, edit, import_id, from, to, .. } =
            request.clone();
        let request_id = self.index();
        let edit = pb::EditRows {
            module,
            module_hash,
            edit,
            import_id,
            from,
            to,
            request_id,
            ..<_>::default()
        };
        let reply = self.log(Kind::EditRows(edit))?;
        Ok(match edit_result(entries::outcome(&reply).0, reply.trap_detail.as_deref()) {
            Ok(pb::RecentEdit { index, position, changed, unchanged, .. }) => {
                EditRowsResponse { index, position, changed, unchanged, ..<_>::default() }
            }
            Err(failure) => EditRowsResponse { failure: Some(failure), ..before },
        })
    }

    /// Takes a mark for a backup, and begins a new cluster with it after `ms`. Effects are paused.
    pub fn restore_mark(&mut self, backup: &Mark, ms: u64) -> Result<(), Error> {
        let restore_ms = self.now_ms() + ms;
        self.reset(backup)?;

        let term = self.machine().last_applied().unwrap_or_default().term;
        let last = LogId { term, index: restore_ms * 1000 };
        self.machine_mut().begin_anew(last, Membership::default())?;
        self.outage(restore_ms - self.now_ms())
    }

    /// `balsa effects resume`
    pub fn resume_effects(&mut self) -> Result<(), Error> {
        Ok(self.log(Kind::PauseEffects(pb::PauseEffects::default())).map(drop)?)
    }

    /// `balsa effects retry` or `drop`, of one that is held or has failed.
    pub fn decide_effect(&mut self, effect: &pb::Effect, drops: bool) -> Result<(), Error> {
        let change = pb::ChangeEffects {
            first: effect.number,
            last: effect.number,
            drop: drops,
            proposed_by: OPERATOR.into(),
            ..self.view().outbox(&effect.target).retry(effect.state())
        };
        Ok(self.log(Kind::ChangeEffects(change)).map(drop)?)
    }
}
