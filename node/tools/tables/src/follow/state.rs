//! The copy of the state on which the log is replayed, and the directory that keeps it.
//!
//! A pipe acknowledges nothing, and a state cannot go back. So each checkpoint is written only when
//! the next one begins: after a kill, the state on disk is then usually behind the reader. For
//! `psql`, the follower also waits at each checkpoint until the pipe is empty.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};

use balsa_archive::Lock;
use balsa_engine::state_machine::{Checkpoint, Options, StateMachine, View};
use balsa_engine::wasm::{Engine, HostFault};
use balsa_protocol::admin::{CommittedEntry, LogPosition};
use balsa_protocol::raft::Entry;
use bytes::Bytes;
use prost::Message;

use super::Error;

const LOCK: &str = ".balsa-lock";
/// The only folder that is ever deleted.
const COPY: &str = "balsa-follow";
/// In that folder: the cluster's id. It is written once the state is whole.
const HISTORY: &str = "history";
const CACHE_BYTES: usize = 32 << 20;
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Directory {
    copy: PathBuf,
    _lock: Lock,
}

pub(super) struct State {
    pub(super) history: String,
    unwritten: Option<Checkpoint>,
    saved_at: Instant,
    machine: StateMachine,
}

impl Directory {
    pub(super) fn lock(path: &Path) -> Result<Self, Error> {
        fs::create_dir_all(path).map_err(failed(path))?;
        match Lock::exclusive(File::create(path.join(LOCK)).map_err(failed(path))?) {
            Ok(lock) => Ok(Self { copy: path.join(COPY), _lock: lock }),
            Err(TryLockError::WouldBlock) => Err(Error::Locked(path.into())),
            Err(TryLockError::Error(error)) => Err(failed(path)(error)),
        }
    }

    pub(super) fn has_state(&self) -> bool {
        self.copy.join(HISTORY).exists()
    }

    pub(super) fn open(&self, engine: &Engine) -> Result<State, Error> {
        let history = fs::read_to_string(self.copy.join(HISTORY)).map_err(failed(&self.copy))?;
        self.state(engine, history, true)
    }

    /// Installs the snapshot whose chunks `next` returns. No state may be open.
    pub(super) fn replace(
        &self,
        engine: &Engine,
        history: String,
        mut next: impl FnMut() -> Result<Option<Bytes>, Error>,
    ) -> Result<State, Error> {
        if self.copy.exists() {
            fs::remove_dir_all(&self.copy).map_err(failed(&self.copy))?;
        }
        DirBuilder::new().mode(0o700).create(&self.copy).map_err(failed(&self.copy))?;
        let mut state = self.state(engine, history, false)?;
        let mut writer = state.machine.receiver().begin()?;
        while let Some(chunk) = next()? {
            writer.write(&chunk)?;
        }
        state.machine.install(writer.finish()?)?;
        fs::write(self.copy.join(HISTORY), &state.history).map_err(failed(&self.copy))?;
        Ok(state)
    }

    fn state(&self, engine: &Engine, history: String, expects_state: bool) -> Result<State, Error> {
        let options =
            Options { cache_bytes: CACHE_BYTES, expects_state, ..Options::new(&self.copy) };
        let machine = StateMachine::open(engine.clone(), options)?;
        Ok(State { history, unwritten: None, saved_at: Instant::now(), machine })
    }
}

impl State {
    pub(super) fn view(&self) -> Arc<View> {
        self.machine.reader().view()
    }

    pub(super) fn index(&self) -> u64 {
        self.machine.progress().index()
    }

    pub(super) fn end(&self) -> LogPosition {
        let progress = self.machine.progress();
        LogPosition {
            cluster_id: self.history.clone(),
            term: progress.last_applied.unwrap_or_default().term,
            index: progress.index(),
            time_ms: progress.time_ms,
            digest: Bytes::copy_from_slice(&progress.digest().0),
        }
    }

    /// Takes and applies up to `count` entries. Returns the keys that they have written.
    pub(super) fn apply(
        &mut self,
        entries: &mut &[CommittedEntry],
        count: usize,
    ) -> Result<BTreeSet<Vec<u8>>, Error> {
        let batch: Result<Vec<_>, _> =
            entries.iter().take(count).map(|it| Entry::decode(it.entry.clone())).collect();
        let batch = batch.map_err(|error| HostFault(error.to_string()))?;
        let (applied, written) = self.machine.with_written(|it| it.apply(&batch, &mut |_, _| ()));
        let (taken, rest) = entries.split_at(applied?);
        *entries = rest;
        let reader = self.machine.reader();
        for (entry, committed) in batch.iter().zip(taken) {
            if reader.digest_at(entry.index).is_some_and(|it| !it.0.starts_with(&committed.digest))
            {
                return Err(Error::Diverged(entry.index));
            }
        }
        Ok(written)
    }

    pub(super) fn is_save_due(&self) -> bool {
        self.saved_at.elapsed() >= CHECKPOINT_INTERVAL || self.machine.is_checkpoint_due()
    }

    /// Writes the last checkpoint, and begins the next.
    pub(super) fn save(&mut self) -> Result<(), HostFault> {
        if let Some(checkpoint) = self.unwritten.take() {
            // It makes pauses, unless the state machine waits for it.
            thread::scope(|scope| {
                scope.spawn(|| checkpoint.write(|_| Ok(())));
                self.machine.end_checkpoint(true)
            })?;
        }
        self.unwritten = self.machine.begin_checkpoint()?;
        self.saved_at = Instant::now();
        Ok(())
    }
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |error| Error::Directory { path: path.into(), error }
}
