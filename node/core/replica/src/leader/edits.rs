//! Operators' edits of rows.

use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_engine::inspect::collections::kind::BACKFILL;
use balsa_engine::state_machine::edit_result;
use balsa_protocol::admin::edit_failure::Kind as Failure;
use balsa_protocol::admin::{EditFailure, EditRowsRequest, EditRowsResponse, Task};
use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::ids::ModuleHash;
use balsa_protocol::limits::{EDIT_BYTES_MAX, IMPORT_ID_BYTES_MAX};
use tokio::sync::Semaphore;

use crate::base::{Applied, Base, Quorum, acquire};
use crate::service::{Result, ServiceError};
use crate::write::{Writes, decode};

/// For one entry.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Edits that are proposed at once. Commands of clients wait behind them.
const PENDING_MAX: usize = 8;

/// Logs edits, and tells how far an import has come.
pub(super) struct Edits {
    applied: Arc<Applied>,
    quorum: Arc<Quorum>,
    writes: Arc<Writes>,
    pending: Arc<Semaphore>,
}

impl Edits {
    pub(super) fn new(base: &Base, writes: &Arc<Writes>) -> Self {
        Self {
            applied: base.applied.clone(),
            quorum: base.quorum.clone(),
            writes: writes.clone(),
            pending: Arc::new(Semaphore::new(PENDING_MAX)),
        }
    }

    pub(super) async fn carry_out(&self, request: EditRowsRequest) -> Result<EditRowsResponse> {
        if request.edit.is_empty() && request.from == request.to {
            self.quorum.read_index().await?;
            let described = self.applied.view().describe_import(&request)?;
            return described.ok_or_else(|| not_active(&request.module));
        }
        self.check(&request).await?;
        if request.edit.len() > EDIT_BYTES_MAX {
            let failure = Some(EditFailure {
                kind: Failure::TooLarge.into(),
                code: tonic::Code::ResourceExhausted as u32,
                message: format!("the edit has more than {EDIT_BYTES_MAX} bytes"),
                row: None,
            });
            return Ok(EditRowsResponse { failure, ..self.progress(&request).await? });
        }
        let _permit = acquire(&self.pending, "too many edits of rows are under way")?;
        let entry = entry(request.clone());
        let reply = self.writes.propose(None, entry, Instant::now() + TIMEOUT).await?;
        let response = match edit_result(decode(reply.outcome)?, reply.trap_detail.as_deref()) {
            Ok(pb::RecentEdit { position, changed, unchanged, .. }) => {
                EditRowsResponse { position, changed, unchanged, ..EditRowsResponse::default() }
            }
            Err(failure) => {
                let progress = self.progress(&request).await?;
                EditRowsResponse { failure: Some(self.explain(failure, &request)?), ..progress }
            }
        };
        let fuel = reply.timing.ran.map_or(0, |(_, fuel)| fuel);
        Ok(EditRowsResponse { index: reply.index, fuel, ..response })
    }

    /// A client waits while a module is busy. But a migration that has stopped needs an operator, who
    /// may have meant to correct its row.
    fn explain(&self, failure: EditFailure, request: &EditRowsRequest) -> Result<EditFailure> {
        if failure.kind() != Failure::Busy {
            return Ok(failure);
        }

        let module = &request.module;
        let has_stopped =
            |task: &Task| task.module == *module && task.kind == BACKFILL && task.failures > 0;
        let Some(task) = self.applied.view().tasks()?.into_iter().find(has_stopped) else {
            return Ok(failure);
        };

        let place = if task.detail.is_empty() { "its backfill" } else { &task.detail };
        let message = format!(
            "module {module} has stopped in {place}; no other row can be edited until it goes on"
        );
        if !request.import_id.is_empty() {
            return Ok(EditFailure { message, ..failure });
        }
        let code = tonic::Code::FailedPrecondition as u32;
        Ok(EditFailure { kind: Failure::Refused.into(), code, message, row: None })
    }

    /// Keeps requests out of the log that no state would accept, or that name no module.
    async fn check(&self, request: &EditRowsRequest) -> Result<()> {
        let exists = || self.applied.view().registry().row(&request.module).is_some();
        if !exists() {
            self.quorum.read_index().await?;
        }
        let why = if !exists() {
            return Err(not_active(&request.module));
        } else if ModuleHash::try_from(&request.module_hash[..]).is_err() {
            "an edit needs a `module_hash` of 32 bytes".into()
        } else if request.import_id.len() > IMPORT_ID_BYTES_MAX {
            format!("`import_id` has more than {IMPORT_ID_BYTES_MAX} bytes")
        } else if request.import_id.is_empty() && [request.from, request.to] != [0, 0] {
            "`from` and `to` need an `import_id`".into()
        } else {
            return Ok(());
        };
        Err(ServiceError::Module(why))
    }

    /// The current index, and the position of the request's import.
    async fn progress(&self, request: &EditRowsRequest) -> Result<EditRowsResponse> {
        self.quorum.read_index().await?;
        let view = self.applied.view();
        let position = view.import_position(&request.module, &request.import_id)?;
        Ok(EditRowsResponse { index: view.index(), position, ..EditRowsResponse::default() })
    }
}

fn entry(request: EditRowsRequest) -> Kind {
    Kind::EditRows(pb::EditRows {
        module: request.module,
        module_hash: request.module_hash,
        edit: request.edit,
        import_id: request.import_id,
        from: request.from,
        to: request.to,
        request_id: request.request_id,
        proposed_by: request.edited_by,
        bounded: false,
    })
}

fn not_active(module: &str) -> ServiceError {
    ServiceError::Module(format!("no active module is called {module:?}; see `balsa module list`"))
}
