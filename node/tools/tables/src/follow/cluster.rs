//! A [`Source`] for a thread that blocks. It waits through outages.

use std::thread::sleep;
use std::time::Duration;

use balsa_archive::follow::{Source, SourceError, Stream};
use balsa_engine::wasm::Engine;
use balsa_protocol::admin::{FollowLogResponse, LogPosition};
use futures::TryStreamExt;
use tokio::runtime::Handle;

use super::Error;
use super::state::{Directory, State};

/// Between two attempts.
const PAUSE: Duration = Duration::from_millis(500);

pub(super) struct Cluster<'a> {
    source: &'a dyn Source,
    runtime: Handle,
    note: &'a dyn Fn(String),
    /// With the last index that it has sent.
    log: Option<(Stream<FollowLogResponse>, u64)>,
}

impl<'a> Cluster<'a> {
    pub(super) fn new(source: &'a dyn Source, runtime: Handle, note: &'a dyn Fn(String)) -> Self {
        Self { source, runtime, note, log: None }
    }

    /// The end of the log.
    pub(super) fn now(&self) -> Result<LogPosition, Error> {
        self.retry(|| {
            let mut log = self.runtime.block_on(self.source.log(None))?;
            Ok(self.runtime.block_on(log.try_next())?.and_then(|first| first.start))
        })
    }

    /// An idle cluster answers without entries.
    pub(super) fn entries_after(&mut self, end: LogPosition) -> Result<FollowLogResponse, Error> {
        let mut open = self.log.take().filter(|(_, sent)| *sent == end.index);
        let (response, log) = self.retry(|| {
            let mut log = match open.take() {
                Some((log, _)) => log,
                None => self.runtime.block_on(self.source.log(Some(end.clone())))?,
            };
            Ok(self.runtime.block_on(log.try_next())?.map(|response| (response, log)))
        })?;
        let sent = end.index + response.entries.len() as u64;
        self.log = response.gap.is_empty().then_some((log, sent));
        Ok(response)
    }

    /// Replaces the kept state with the cluster's.
    pub(super) fn download(&self, directory: &Directory, engine: &Engine) -> Result<State, Error> {
        self.retry(|| {
            let (history, mut chunks) = self.runtime.block_on(self.source.backup())?;
            let next = || Ok(self.runtime.block_on(chunks.try_next())?);
            directory.replace(engine, history, next).map(Some)
        })
    }

    /// Repeats an attempt while the cluster is unavailable, or a stream has ended.
    fn retry<T>(&self, mut attempt: impl FnMut() -> Result<Option<T>, Error>) -> Result<T, Error> {
        let mut has_warned = false;
        loop {
            match attempt() {
                Ok(Some(value)) => {
                    if has_warned {
                        (self.note)("the cluster answers again".into());
                    }
                    return Ok(value);
                }
                Err(Error::Source(SourceError::Unavailable(why))) if !has_warned => {
                    (self.note)(format!("warning: waiting for the cluster: {why}"));
                    has_warned = true;
                }
                Ok(None) | Err(Error::Source(SourceError::Unavailable(_))) => {}
                Err(error) => return Err(error),
            }
            sleep(PAUSE);
        }
    }
}
