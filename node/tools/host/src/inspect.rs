//! What is in the state, and what is wrong with it.

use balsa_engine::command::Executed;
use balsa_engine::inspect::collections::kind;
use balsa_protocol::admin::{RowsRequest, Task};
use balsa_protocol::command::EffectState::{Failed, Held};
use bytes::Bytes;
use prost::Message;

use crate::{Broken, Error, Failure, Host, Outcome, why};

impl Host {
    /// Runs `balsa_check` and `balsa_check_effects` of each module that has them and is not
    /// converting its data. Returns the first that fails.
    pub fn check(&mut self) -> Result<Option<Broken>, Error> {
        self.check_where(&|_| true)
    }

    /// The first failure that `counts`.
    pub(crate) fn check_where(
        &self,
        counts: &dyn Fn(&Broken) -> bool,
    ) -> Result<Option<Broken>, Error> {
        let view = self.view();
        for (name, active) in view.registry().iter() {
            let mut found = broken(name, view.check(name, active)?).filter(counts);
            if found.is_none()
                && self.leader.sent.is_wanted
                && active.module.checks_effects()
                && let Some(sent) = self.sent(name)?
            {
                let input = sent.encode_to_vec().into();
                found = broken(name, view.check_effects(name, active, &input)?).filter(counts);
            }
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// The work that has failed and has not succeeded since. Of a module's timers, it has the one
    /// that has failed most often.
    pub fn failures(&self) -> Result<Vec<Failure>, Error> {
        let tasks = self.view().tasks()?;
        let mut answers = self.queued(Failed)?;
        // Answers rightly wait for these.
        if !tasks.iter().any(|task| [kind::BACKFILL, kind::INDEX].contains(&&*task.kind)) {
            answers.extend(self.queued(Held)?.into_iter().filter(|row| !row.is_in_doubt));
        }
        let handlers =
            answers.into_iter().filter(|row| !row.handler.is_empty()).map(|row| Failure {
                is_retried: row.state() == Held,
                is_handler: true,
                task: format!("handler {}", row.handler),
                module: row.module,
                why: row.failure,
                count: 1,
            });
        let tasks = tasks.into_iter().filter(|task| task.failures > 0 || task.stalled);
        Ok(tasks.map(failure).chain(handlers).collect())
    }

    /// All keys and values of a module.
    pub fn rows(&self, module: &str) -> Result<Vec<(Bytes, Bytes)>, Error> {
        let (view, mut rows) = (self.view(), Vec::new());
        if view.registry().row(module).is_none() {
            return Err(Error::Invalid(format!("no module is called {module:?}")));
        }
        let mut request = RowsRequest { module: module.into(), ..RowsRequest::default() };
        loop {
            let page = view.rows(&request)?;
            rows.extend(page.rows.into_iter().map(|row| (row.key, row.value)));
            let Some((last, _)) = rows.last().filter(|_| page.more) else { return Ok(rows) };
            request.start = [&last[..], &[0]].concat().into();
        }
    }
}

fn broken(module: &str, ran: Option<Executed>) -> Option<Broken> {
    let Executed { outcome, trap_detail, .. } = ran?;
    let why = match &outcome {
        Outcome::Status(status) if !status.message.is_empty() => status.message.clone(),
        other => why(other, trap_detail.as_deref())?,
    };
    Some(Broken { module: module.into(), outcome, why })
}

fn failure(Task { module, kind, collection, detail, failures, .. }: Task) -> Failure {
    let kind = if kind == kind::RETRY { kind::TIMER } else { &kind };
    let task = format!("{kind} {collection}").trim_end().into();
    Failure {
        module,
        task,
        why: detail,
        count: failures.max(1),
        is_retried: true,
        is_handler: false,
    }
}
