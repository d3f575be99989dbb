//! Lists a history from time to time, and adds a backup if one is due or a file is damaged.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::spool::Spool;
use super::state::{Job, Known};
use super::{Archiver, Gap, Stopped, whole_ms};
use crate::fork::Fork;
use crate::{Error, Folder, History, Name};

/// A backup is early once the log after the last one is so many times its size. That bounds the
/// time of a restore, and such backups add at most a quarter to the archive.
const LOG_FACTOR: u64 = 4;

impl Archiver {
    pub(super) async fn keep_backups(
        &self,
        folder: &Folder,
        fork: Fork,
    ) -> Result<Infallible, Stopped> {
        // The last backup of this writer, and the log time when it was whole.
        let mut made = None::<(Name, u64)>;
        loop {
            let before = self.report.known();
            let histories = self.retry(Job::Check, || self.histories(folder, fork)).await?;
            let own = histories.iter().find(|it| it.folder == *folder);
            let base = self.check(own, &before);
            let light = base.filter(|base| !own.is_some_and(|it| self.is_outweighed(it, base)));
            let due_ms = light.map_or(0, |base| {
                let made_ms = made.filter(|it| it.0 == base).map_or(0, |it| it.1);
                made_ms.max(base.time_ms).saturating_add(whole_ms(self.options.every))
            });
            if base.is_some() {
                self.outcome(Job::Prune, self.prune(&histories).await)?;
            } else if made.is_some() {
                // A store that loses all it gets must not keep the cluster busy.
                sleep(self.options.interval).await;
            }
            let pause = self.between_checks(histories.into_iter().map(|it| it.logs.len()).sum());
            let has_work = |it: &Known| it.now_ms >= due_ms || it.lost_heads > before.lost_heads;
            let _ = timeout(pause, self.report.until(has_work)).await;
            if self.report.known().now_ms >= due_ms {
                made = self.back_up(folder).await?.map(|name| (name, self.report.known().now_ms));
            } else {
                // Another writer may have made the one that failed here.
                self.report.works(Job::Backup);
            }
        }
    }

    fn is_outweighed(&self, history: &History, backup: &Name) -> bool {
        let limit = LOG_FACTOR * history.bytes_of(backup).unwrap_or(0);
        history.log_bytes_after(backup) > limit.max(self.options.early_log_bytes)
    }

    /// From half a minute for a small archive, to ten minutes for a large one.
    fn between_checks(&self, files: usize) -> Duration {
        (self.options.interval * (files / 200).clamp(8, 150) as u32).min(self.options.keep)
    }

    /// Compares a listing with what was known before it. Returns the newest backup, if the log
    /// after it is whole.
    fn check(&self, history: Option<&History>, before: &Known) -> Option<Name> {
        let (backups, logs) = history.map(|it| (&it.backups[..], &it.logs[..])).unwrap_or_default();
        let newest = backups.last();
        let open_gap = |from_ms, why| Gap::open(from_ms, before.now_ms, why, before.gap.as_ref());
        let expected = before.base.or(before.inherited);
        if let Some(lost) = expected.filter(|it| newest.is_none_or(|new| new.last < it.last)) {
            let why = format!("the backup {lost} is missing");
            match newest {
                Some(_) => self.report.warn(&why),
                None => self.note_gap(open_gap(lost.time_ms, why)),
            }
        }
        let Some(newest) = newest else {
            if !before.lacks_backup {
                self.report.warn("the history has no backup, and cannot be restored until it has");
                self.report.fall_back(None, None);
            }
            return None;
        };
        let sized = before.sized_backup.filter(|(name, _)| name == newest);
        if let Some(why) = sized.and_then(|sized| history?.cut_short(sized)) {
            self.note_gap(open_gap(newest.time_ms, why));
            self.report.update(|known| known.is_cut_short = true);
            self.report.fall_back(None, None);
            return None;
        }
        let mut logs: Vec<_> = logs.iter().collect();
        logs.sort_by_key(|log| log.first);
        let (mut logs, mut end, mut gap) = (logs.into_iter().peekable(), &backups[0], None);
        for (at, backup) in backups.iter().enumerate() {
            end = if backup.last > end.last { backup } else { end };
            while let Some(log) = logs.next_if(|log| log.first <= Some(end.last + 1)) {
                end = if log.last > end.last { log } else { end };
            }
            let next = backups.get(at + 1);
            if end.last < before.written && next.is_none_or(|next| end.last < next.last) {
                let why = format!("the file with entry {} is missing", end.last + 1);
                let from_ms = end.time_ms;
                gap = Some(match next {
                    Some(next) => Gap { from_ms, to_ms: next.time_ms, why, is_open: false },
                    None => open_gap(from_ms, why),
                });
            }
        }
        if let Some(gap) = gap {
            self.note_gap(gap);
        }
        if end.last < before.written {
            self.report.fall_back(Some(newest), Some(end));
            return None;
        }
        let bytes = history?.bytes_of(newest)?;
        self.report.update(|known| known.rest_on(backups, bytes));
        Some(*newest)
    }

    fn note_gap(&self, gap: Gap) {
        let last = self.report.known().gap;
        if last.is_none_or(|last| last.why != gap.why && last.to_ms <= gap.to_ms) {
            self.report.warn(&format!("{}: {}", self.store, gap.why));
            self.report.update(|known| known.gap = Some(gap));
        }
    }

    /// `None` if the state cannot be saved for now. Meanwhile the archive must be checked.
    async fn back_up(&self, folder: &Folder) -> Result<Option<Name>, Error> {
        let mut pause = self.options.pause();
        let spool = loop {
            let requires_tls = self.report.known().requires_peer_tls == Some(true);
            match Spool::fill(&*self.source, &folder.cluster_id, requires_tls, &self.options).await
            {
                Ok(spool) => break spool,
                Err(Stopped::Archive(error @ Error::File { .. })) => {
                    self.outcome::<()>(Job::Backup, Err(error))?;
                    pause = self.options.interval * 16;
                }
                Err(error) => self.report.fails(Job::Backup, &error),
            }
            sleep(pause).await;
            pause *= 2;
            if pause > self.options.interval * 16 {
                return Ok(None);
            }
        };
        let (spool, name) = (&spool, spool.name);
        let known = self.report.known();
        if known.is_cut_short && known.sized_backup.is_some_and(|(cut, _)| cut == name) {
            // The damaged file has this name, so the log must move on first.
            sleep(self.options.interval).await;
            return Ok(None);
        }
        let upload = || async move {
            self.report.update(|known| known.is_uploading = true);
            let uploaded = spool.upload(&self.store, &folder.key_of(&name)).await;
            self.report.update(|known| known.is_uploading = false);
            uploaded
        };
        let bytes = self.retry(Job::Backup, upload).await?;
        self.report.update(|known| known.rest_on(&[name], bytes));
        self.report.say(&format!("wrote the backup {name}, {} bytes", spool.bytes));
        Ok(Some(name))
    }
}
