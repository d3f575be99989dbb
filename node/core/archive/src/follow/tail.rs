//! Writes the log. It holds one file in memory, and reads no further while the store does not take
//! that. The cluster keeps nothing for it, so a long outage ends in a gap.

use std::pin::pin;

use balsa_protocol::admin::{CommittedEntry, FollowLogResponse, LogPosition};
use balsa_protocol::command::{Command, command::Kind};
use balsa_protocol::raft::{Entry, entry::Payload};
use futures::TryStreamExt;
use prost::Message;
use tokio::time::{Instant, sleep, sleep_until};

use super::state::{Job, Restorable};
use super::{Archiver, SourceError, Stopped, Stream, added, blocking, whole_ms};
use crate::head::Head;
use crate::store::Kind::Missing;
use crate::{Error, Folder, LogFile};

/// The end of a history.
pub(super) struct Tail<'a> {
    archiver: &'a Archiver,
    pub(super) folder: Folder,
    pub(super) head: Head,
    /// Whether this writer has stored a head.
    is_noted: bool,
    stream: Option<Stream<FollowLogResponse>>,
    /// The entries that are in no file yet.
    pending: LogFile,
    /// Whether they are all ticks.
    is_idle: bool,
    /// Whether the store has not been told of some.
    has_news: bool,
    /// When it is told.
    due: Instant,
}

impl<'a> Tail<'a> {
    pub(super) fn new(archiver: &'a Archiver, folder: Folder, head: Head) -> Self {
        let (pending, now) = (LogFile::new(head.end.clone()), Instant::now());
        let (stream, is_idle, has_news) = (None, true, false);
        Self {
            archiver,
            folder,
            head,
            is_noted: false,
            stream,
            pending,
            is_idle,
            has_news,
            due: now,
        }
    }

    pub(super) fn end(&self) -> &LogPosition {
        self.pending.end()
    }

    /// Archives responses, and returns the first that has a gap or `is_last`.
    pub(super) async fn follow(
        &mut self,
        is_last: fn(&FollowLogResponse) -> bool,
    ) -> Result<FollowLogResponse, Stopped> {
        let archiver = self.archiver;
        loop {
            let mut next = pin!(archiver.receive(self.stream.take(), Some(self.end().clone())));
            let (mut response, stream) = loop {
                tokio::select! {
                    biased;
                    () = sleep_until(self.due), if self.has_news => self.flush().await?,
                    received = &mut next => break received?,
                }
            };
            if let Err(why) = response.entries.drain(..).try_for_each(|entry| self.push(entry)) {
                response.gap = why;
            }
            self.stream = Some(stream);
            archiver.report.update(|known| {
                known.now_ms = known.now_ms.max(self.end().time_ms);
                known.requires_peer_tls = response.requires_peer_tls.or(known.requires_peer_tls);
            });
            if self.pending.is_full() {
                self.write_log().await?;
            }
            if !response.gap.is_empty() || is_last(&response) {
                return Ok(response);
            }
        }
    }

    /// Whether it could get all that is acknowledged now. Only a new stream can tell.
    pub(super) async fn catch_up(&mut self) -> bool {
        self.stream = None;
        self.follow(|it| it.is_current).await.is_ok_and(|it| it.is_current)
    }

    /// Writes all that it has.
    pub(super) async fn finish(&mut self) -> Result<(), Error> {
        self.write_log().await?;
        self.write_head().await
    }

    fn push(&mut self, entry: CommittedEntry) -> Result<(), String> {
        (self.is_idle, self.has_news) = (self.is_idle && is_tick(&entry), true);
        self.pending.push(entry)
    }

    async fn flush(&mut self) -> Result<(), Error> {
        let (Archiver { options, report, .. }, begun) = (self.archiver, Instant::now());
        let waited_ms = self.end().time_ms.saturating_sub(self.head.end.time_ms);
        // The log leads from each backup to the next.
        let is_behind = report.known().base.is_some_and(|it| it.last > self.head.end.index);
        let is_old = waited_ms >= whole_ms(options.idle_interval.min(options.keep / 2));
        if !self.is_idle || is_behind || is_old {
            self.write_log().await?;
        }
        self.write_head().await?;
        // A slow store must leave time to fill the next file.
        self.due = (begun + options.interval).max(Instant::now() + options.interval / 4);
        Ok(())
    }

    async fn write_log(&mut self) -> Result<(), Error> {
        if self.pending.is_empty() {
            return Ok(());
        }
        let Archiver { store, options, report, .. } = self.archiver;
        let name = self.pending.name().with_suffix(options.seal.suffix());
        let key = &self.folder.key_of(&name);
        // The entries are shared, and stay here in case this is cancelled.
        let (log, seal) = (self.pending.clone(), options.seal.clone());
        let sealed = blocking(move || seal.whole(&log.encode())).await;
        let file = &sealed
            .map_err(|error| Error::Unusable { place: store.show(key), why: error.to_string() })?;
        let put = || async move { added(store.put(key, file.clone()).await) };
        self.archiver.retry(Job::Log, put).await?;
        self.head.end = self.end().clone();
        (self.pending, self.is_idle) = (LogFile::new(self.head.end.clone()), true);
        report.update(|it| (it.written, it.reach) = (name.last, it.reach.max((&name).into())));
        Ok(())
    }

    /// Only ticks may be pending. It is tried once, since the log matters more.
    async fn write_head(&mut self) -> Result<(), Error> {
        let report = &self.archiver.report;
        let (head, end) = (&mut self.head, self.pending.end());
        if end.index >= head.idle_index {
            (head.idle_index, head.last) = (end.index, Some(end.clone()));
        }
        head.idle_ms = head.idle_ms.max(end.time_ms);
        let known = report.known();
        let backup = known.sized_backup.filter(|_| !known.lacks_backup || known.is_cut_short);
        head.backup = backup.map(|(name, _)| name.to_string()).unwrap_or_default();
        head.backup_bytes = backup.map_or(0, |(_, bytes)| bytes);
        head.gap = known.gap;
        head.requires_peer_tls = known.requires_peer_tls;
        self.archiver.source.homes().add_to(head);
        head.serial = head.serial.wrapping_add(1);
        let reach = Restorable { index: head.idle_index, time_ms: head.idle_ms };
        let stored = self.store_head().await;
        if self.archiver.outcome(Job::Head, stored)?.is_some() {
            self.has_news = false;
            report.update(|known| known.reach = reach);
        }
        Ok(())
    }

    async fn store_head(&mut self) -> Result<(), Error> {
        let Archiver { store, report, added_heads, .. } = self.archiver;
        let (first, file) = (Head::key(&self.folder), self.head.to_file());
        if store.size(&first).await.is_err_and(|error| error.kind == Missing) {
            if std::mem::take(&mut self.is_noted) {
                report.update(|known| known.lost_heads += 1);
            }
            added(store.put(&first, file.clone()).await)?;
        }
        self.is_noted = true;

        let key = self.head.key_to_add(&self.folder);
        added(store.put(&key, file).await).inspect_err(|_| added_heads.note_failure())?;
        added_heads.note_stored(key);
        Ok(())
    }
}

impl Archiver {
    /// The next response, of `stream` or of a new one. It waits through outages.
    pub(super) async fn receive(
        &self,
        mut stream: Option<Stream<FollowLogResponse>>,
        after: Option<LogPosition>,
    ) -> Result<(FollowLogResponse, Stream<FollowLogResponse>), SourceError> {
        loop {
            let received = async {
                let mut stream = match stream.take() {
                    Some(stream) => stream,
                    None => self.source.log(after.clone()).await?,
                };
                Ok(stream.try_next().await?.map(|response| (response, stream)))
            };
            match received.await {
                Ok(Some(received)) => {
                    self.report.works(Job::Source);
                    return Ok(received);
                }
                Ok(None) => {}
                Err(SourceError::Unavailable(why)) => self.report.fails(Job::Source, &why),
                Err(refused) => return Err(refused),
            }
            sleep(self.options.pause()).await;
        }
    }
}

/// Whether it only moves log time.
fn is_tick(committed: &CommittedEntry) -> bool {
    let payload = Entry::decode(committed.entry.clone()).ok().and_then(|entry| entry.payload);
    let Some(Payload::Command(command)) = payload else { return false };
    Command::decode(command).is_ok_and(|it| matches!(it.kind, Some(Kind::Tick(_))))
}
