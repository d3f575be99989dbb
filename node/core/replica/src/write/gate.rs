//! Holds commands back for a moment, while the leader checks the last rows before an activation.

use std::sync::Arc;

use balsa_protocol::command::command::Kind;
use tokio::sync::{OwnedRwLockWriteGuard, RwLock, RwLockReadGuard};

/// Commands wait until this is dropped.
pub(crate) type HeldCommands = OwnedRwLockWriteGuard<()>;

#[derive(Default)]
pub(super) struct Gate(Arc<RwLock<()>>);

impl Gate {
    /// Waits while the gate is closed. Keep the result until Raft has the entry.
    pub(super) async fn pass(&self) -> RwLockReadGuard<'_, ()> {
        match self.0.try_read() {
            Ok(passage) => passage,
            // In a box, so that the future of each command stays small.
            Err(_) => Box::pin(self.0.read()).await,
        }
    }

    /// Returns once Raft has all entries that have passed.
    pub(super) async fn close(&self) -> HeldCommands {
        self.0.clone().write_owned().await
    }
}

/// Whether an entry of this kind can write the rows of a module that serves.
pub(super) fn runs_a_module(kind: &Kind) -> bool {
    matches!(
        kind,
        Kind::Call(_)
            | Kind::BoundedCall(_)
            | Kind::Alarm(_)
            | Kind::Answers(_)
            | Kind::ChangeEffects(_)
            | Kind::EditRows(_)
    )
}
