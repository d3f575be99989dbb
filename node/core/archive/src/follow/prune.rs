//! Deletes the files that no point of the last days needs, and old heads.

use std::convert::Infallible;
use std::fs::{File, TryLockError};

use balsa_engine::clock::wall_clock_ms;
use futures::future::try_join_all;
use tokio::time::sleep;

use super::state::Job;
use super::turn::Turn;
use super::{Archiver, Stopped, blocking, whole_ms};
use crate::head::Head;
use crate::store::Kind;
use crate::{Error, Folder, History, Lock};

/// Files that are deleted at once.
const DELETES: usize = 8;
/// In place of an index: no file of the history is needed.
const ALL: u64 = u64::MAX;
/// The heads of two minutes. A reader must find the head that it has listed, and NFS may give it a
/// listing that is a minute old.
pub(super) const HEADS_KEPT: usize = 32;

impl Archiver {
    /// The histories are those of one cluster, without those of its copies.
    pub(super) async fn prune(&self, histories: &[History]) -> Result<(), Error> {
        let firsts = first_needed(histories, whole_ms(self.options.keep), wall_clock_ms());
        if firsts.iter().all(|first| *first == 0) {
            return Ok(());
        }
        let dir = self.store.place().path().map(ToOwned::to_owned);
        // Other errors mean that the file system cannot lock a directory.
        let lock = blocking(|| File::open(dir?).ok().map(Lock::exclusive)).await;
        if matches!(lock, Some(Err(TryLockError::WouldBlock))) {
            self.report.say("old files stay while another command reads the archive");
            return Ok(());
        }
        let mut count = 0;
        for (history, first) in histories.iter().zip(firsts) {
            count += self.delete_before(history, first).await?;
        }
        if count > 0 {
            self.report.say(&format!("deleted {count} old files"));
        }
        Ok(())
    }

    /// Deletes what ends before the index `first`, and counts the backups and files of the log.
    async fn delete_before(&self, history: &History, mut first: u64) -> Result<usize, Error> {
        let History { folder, backups, logs, .. } = history;
        let mut count = 0;
        // Backups come first, so that an interruption leaves none without its log.
        for backup in &backups[..backups.partition_point(|it| it.last < first)] {
            if self.delete([folder.key_of(backup)].into_iter()).await? == 0 {
                first = backup.last;
                break;
            }
            count += 1;
        }
        let old_logs = &logs[..logs.partition_point(|it| it.last < first)];
        count += self.delete((0..old_logs.len()).map(|at| folder.key_of(&old_logs[at]))).await?;
        if first == ALL && count == backups.len() + logs.len() {
            let turns = Turn::folder_in(folder);
            let names = self.store.list(&turns).await?.files.into_iter().map(|file| file.name);
            let names = names.filter(|name| name.parse::<u64>().is_ok());
            self.delete(names.map(|name| format!("{turns}/{name}"))).await?;
            self.delete(Head::list(&self.store, folder).await?.into_iter()).await?;
            self.delete([Head::key(folder)].into_iter()).await?;
            // They stay if they have other files.
            let _ = self.store.delete_folder(&turns).await;
            let _ = self.store.delete_folder(&Head::added_in(folder)).await;
            let _ = self.store.delete_folder(&folder.to_string()).await;
        }
        Ok(count)
    }

    /// Keeps only the newest heads of the history that is being written.
    ///
    /// A listing can be [slow](super::added_heads). So the heads are listed only at first, after a
    /// head could not be written, and while the store retains old heads.
    pub(super) async fn prune_heads(&self, folder: &Folder) -> Result<Infallible, Stopped> {
        let mut kept: Option<Vec<String>> = None;
        loop {
            let list = || async { Ok(Head::list(&self.store, folder).await?) };
            let mut heads = match kept.zip(self.added_heads.take()) {
                Some((kept, added)) => [kept, added].concat(),
                None => self.retry(Job::OldHeads, list).await?,
            };
            // Oldest first. A head that was added during a listing is there twice.
            heads.sort_by(|one, other| other.cmp(one));
            heads.dedup();

            let mut left = heads.len();
            for old in heads[..left.saturating_sub(HEADS_KEPT)].chunks(DELETES) {
                if self.retry(Job::OldHeads, || self.delete(old.iter().cloned())).await? == 0 {
                    break;
                }
                left -= old.len();
            }
            kept = (left <= HEADS_KEPT).then(|| heads.split_off(heads.len() - left));
            drop(heads);

            // The more a store retains, the less often they are listed.
            sleep(self.options.interval * (left / 8).max(HEADS_KEPT) as u32).await;
        }
    }

    /// Deletes files, oldest first, until the store retains one. Returns how many are gone.
    async fn delete(&self, mut keys: impl Iterator<Item = String>) -> Result<usize, Error> {
        let mut count = 0;
        loop {
            let next: Vec<_> = keys.by_ref().take(DELETES).collect();
            match try_join_all(next.iter().map(|key| self.store.delete(key))).await {
                Ok(deleted) if deleted.is_empty() => return Ok(count),
                Ok(deleted) => count += deleted.len(),
                Err(error) if error.kind == Kind::Retained => return Ok(count),
                Err(error) => return Err(error.into()),
            }
        }
    }
}

/// For each history, the index of the first backup that is needed.
fn first_needed(histories: &[History], keep_ms: u64, now_ms: u64) -> Vec<u64> {
    let spans = || histories.iter().filter_map(|it| it.begins_ms().zip(it.end()));
    // Neither a wrong clock, here or in the cluster, nor a long outage makes files old.
    let now_ms = spans().map(|(_, end)| end.time_ms).max().unwrap_or(0).min(now_ms);
    let oldest_ms = now_ms.saturating_sub(keep_ms);
    let first = |history: &History| {
        let end_ms = history.end().map_or(history.folder.begun_ms, |end| end.time_ms);
        // A young successor does not replace it.
        let is_replaced = spans().any(|(from_ms, to)| from_ms < oldest_ms && to.time_ms > end_ms);
        if is_replaced && end_ms < oldest_ms {
            return ALL;
        }
        history.backups.iter().rfind(|it| it.time_ms <= oldest_ms).map_or(0, |it| it.last)
    };
    histories.iter().map(first).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Name;

    /// Entry `i` has the log time `1000 + i`.
    fn history(backups: &[u64], end: u64) -> History {
        let name = |first, last| Name { first, last, time_ms: 1000 + last, suffix: "" }.to_string();
        let names = backups.iter().map(|last| name(None, *last)).chain([name(Some(1), end)]);
        History::new(String::new(), Folder::new(0, "a".repeat(32).parse().unwrap()), names)
    }

    #[test]
    fn pruning_keeps_what_the_last_days_need() {
        let histories = [history(&[2], 3), history(&[2, 7], 8)];
        assert_eq!(first_needed(&histories, 5, u64::MAX), [2, 2], "this clock is ahead");
        assert_eq!(first_needed(&histories, 1, 500), [0, 0], "the cluster's is");
        assert_eq!(first_needed(&histories, 2, 1008), [ALL, 2]);
        assert_eq!(first_needed(&histories, 1, 1008), [ALL, 7]);
        assert_eq!(first_needed(&histories, 0, 1008), [ALL, 7]);
    }

    #[test]
    fn a_young_or_absent_backup_replaces_neither_the_log_nor_the_history_before_it() {
        assert_eq!(first_needed(&[history(&[2], 2), history(&[7], 8)], 4, 1008), [2, 0]);
        assert_eq!(first_needed(&[history(&[2], 3), history(&[], 8)], 0, 1008), [2, 0]);
    }

    #[test]
    fn a_newer_history_that_was_abandoned_does_not_hold_up_pruning() {
        assert_eq!(first_needed(&[history(&[2, 7], 8), history(&[2], 3)], 1, 1008), [7, ALL]);
    }
}
