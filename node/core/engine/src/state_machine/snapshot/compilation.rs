//! Compiles the modules of a snapshot while its other rows arrive. Their code is among the first
//! rows, and a small module takes as long as some hundred thousand rows.

use std::panic::resume_unwind;
use std::thread::JoinHandle;

use super::decoder::Pair;
use crate::state_machine::Registry;
use crate::storage::{self, Incoming, ReadView, keys};
use crate::wasm::{self, Engine, HostFault};

/// Dropped, it lets its thread end by itself.
pub(super) struct Compilation {
    engine: Engine,
    has_begun: bool,
    thread: Option<JoinHandle<Result<Registry, HostFault>>>,
}

impl Compilation {
    pub(super) fn new(engine: Engine) -> Self {
        Self { engine, has_begun: false, thread: None }
    }

    /// Begins if the rows that come `next` show that `incoming` has all modules and their code.
    pub(super) fn begin_if_ready(
        &mut self,
        incoming: &mut Incoming,
        next: &[Pair<'_>],
    ) -> Result<(), storage::Error> {
        if self.has_begun || !next.first().is_some_and(|(key, _)| keys::is_after_code(key)) {
            return Ok(());
        }
        self.has_begun = true;

        let view = incoming.finish()?;
        let engine = self.engine.clone();
        // Without a thread, `finish` compiles them.
        self.thread = wasm::spawn("compile", move || Registry::load(&engine, &view)).ok();
        Ok(())
    }

    /// The modules of the `whole` snapshot.
    pub(super) fn finish(self, whole: &ReadView) -> Result<Registry, HostFault> {
        match self.thread {
            Some(thread) => thread.join().unwrap_or_else(|panic| resume_unwind(panic)),
            None => Registry::load(&self.engine, whole),
        }
    }
}
