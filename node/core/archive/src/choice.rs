//! Which history of an archive is meant.
//!
//! An archive has several clusters after each restore, but also if two were given one place, or if
//! nodes have lost their disks and begun anew. Only the first is no reason to ask the operator.

use crate::{Archive, Error, History, Point, precise};

/// By this much, an archive may be behind its cluster.
pub(crate) const UNARCHIVED_MS: u64 = 10_000;

/// What an archive has of one cluster.
struct Life<'a> {
    first: &'a History,
    last: &'a History,
}

impl Life<'_> {
    fn id(&self) -> &str {
        &self.first.folder.cluster_id
    }

    /// Their clocks may differ a little.
    fn began_beside(&self, other: &Self) -> bool {
        let folder_ms = self.first.folder.begun_ms;
        let begun_ms = self.restored_ms(other).map_or(folder_ms, |ms| ms.min(folder_ms));
        other.last.ends_ms().saturating_sub(begun_ms) > UNARCHIVED_MS
    }

    /// When it was restored or recovered, if that was after `other` began. Its log indexes begin at
    /// that time, in microseconds. A drill begins its folder much later: once its original is down.
    fn restored_ms(&self, other: &Self) -> Option<u64> {
        let restored_ms = self.first.backups.first()?.last / 1000;
        let has_jumped = restored_ms > other.last.end()?.last / 1000 + UNARCHIVED_MS;
        (has_jumped && restored_ms >= other.first.folder.begun_ms).then_some(restored_ms)
    }

    /// A new cluster counts from 1 instead.
    fn counts_on_from(&self, other: &Self) -> bool {
        self.first.backups.first().map(|it| it.last) >= other.last.end().map(|it| it.last)
    }
}

impl Archive {
    /// The history that has this point. Without one, that in which the newest cluster ends.
    pub fn history_at(&self, point: Option<Point>) -> Result<&History, Error> {
        let Some(point) = point else { return self.newest() };
        let found: Vec<_> = self.histories.iter().filter(|history| history.has(point)).collect();
        let best = found.iter().max_by_key(|history| history.leads_to(Some(point)));
        let best = *best.ok_or_else(|| self.refuse(&format!("{point} is not in it")))?;
        // Two writers can archive one log. But with older disks, a cluster uses its indexes again.
        let is_same_log = |it: &&History| {
            (&it.folder.cluster_id, it.fork()) == (&best.folder.cluster_id, best.fork())
                && it.begins_ms().max(best.begins_ms()) <= Some(it.ends_ms().min(best.ends_ms()))
        };
        if !found.iter().all(is_same_log) {
            let why = format!("several histories have {point}; name the folder of one");
            return Err(self.refuse(&why));
        }
        Ok(best)
    }

    /// The same, unless it may be of another cluster than the operator has in mind, or may lack the
    /// end that they expect.
    pub fn history_to_restore(&self, point: Option<Point>) -> Result<&History, Error> {
        let history = self.history_of_meant_cluster(point)?;
        match point {
            Some(_) => Ok(history),
            None => self.doubt_of_end(history)?.map_or(Ok(history), Err),
        }
    }

    pub(crate) fn history_of_meant_cluster(&self, point: Option<Point>) -> Result<&History, Error> {
        let (history, lives) = (self.history_at(point)?, self.lives());
        let id = &history.folder.cluster_id;
        let at = lives.iter().position(|it| it.id() == id).expect("the history has a backup");
        let own = &lives[at];
        self.expect_no_rival(history, point)?;
        // A point says which cluster is meant, unless that may be a copy of one that still ran.
        let doubt = |(place, other): (usize, &Life<'_>)| {
            let old = other.id();
            if place < at && own.began_beside(other) || place > at && point.is_none() {
                Some(format!("{old} and {id} ran at the same time"))
            } else if place < at && point.is_none() && !own.counts_on_from(other) {
                Some(format!("{id} may be empty, or unrelated to {old}"))
            } else {
                None
            }
        };
        lives.iter().enumerate().rev().find_map(doubt).map_or(Ok(history), |why| {
            Err(self.refuse(&format!("it has several clusters: {why}{}", self.advice())))
        })
    }

    /// Whether the cluster of a history does not continue the log of those before it.
    pub fn began_anew(&self, history: &History) -> bool {
        let Some(own) = self.life(&history.folder.cluster_id) else { return false };
        self.lives().iter().take_while(|it| it.id() != own.id()).any(|it| !own.counts_on_from(it))
    }

    fn newest(&self) -> Result<&History, Error> {
        let life = self.histories.last().and_then(|it| self.life(&it.folder.cluster_id));
        // A writer may have begun a history, and left it at once.
        let without = self.histories.iter().filter(|it| it.backups.is_empty());
        let known_ms = without.map(History::ends_ms).max().unwrap_or(0);
        let life = life.filter(|it| known_ms.saturating_sub(it.last.ends_ms()) <= UNARCHIVED_MS);
        life.map(|life| life.last).ok_or_else(|| {
            self.refuse(&format!("its newest history has no backup yet{}", self.advice()))
        })
    }

    /// How to restore the end of each cluster.
    fn advice(&self) -> String {
        let line = |Life { last, .. }: &Life<'_>| {
            format!(
                ".\nFor the one that ends at {}, name `{}`",
                precise(last.ends_ms()),
                last.place
            )
        };
        self.lives().iter().map(line).collect()
    }

    /// `None` if the cluster has no backup.
    fn life(&self, cluster_id: &str) -> Option<Life<'_>> {
        let own = self.histories.iter().filter(|it| it.folder.cluster_id == cluster_id);
        let own = own.filter(|it| !it.backups.is_empty());
        let first = own.clone().min_by_key(|it| it.begins_ms())?;
        let end = |it: &&History| (it.ends_ms(), it.leads_to(None), it.end().map(|it| it.last));
        Some(Life { first, last: own.max_by_key(end)? })
    }

    /// In the order of their first folders.
    fn lives(&self) -> Vec<Life<'_>> {
        let mut lives = Vec::<Life<'_>>::new();
        for id in self.histories.iter().map(|it| &it.folder.cluster_id) {
            if lives.iter().all(|life| life.id() != id) {
                lives.extend(self.life(id));
            }
        }
        lives
    }
}

#[cfg(test)]
mod tests {
    use balsa_protocol::admin::LogPosition;
    use balsa_protocol::ids::ClusterId;
    use bytes::Bytes;

    use super::*;
    use crate::head::Head;
    use crate::store::Memory;
    use crate::{Folder, Name};

    /// The byte of a cluster's id, when its folder was begun, and the index and time at which each
    /// file ends. The first is a backup, unless its index is 0.
    type Sketch = (u8, u64, [(u64, u64); 2]);

    const FIRST: Sketch = (1, 100, [(5, 100), (50, 200)]);
    /// At 300, to the time 120.
    const RESTORED: Sketch = (2, 310, [(300_001, 120), (300_050, 400)]);

    fn stored(sketches: &[Sketch]) -> Memory {
        let memory = Memory::default();
        for &(id, begun_ms, ends) in sketches {
            for (first, (last, time_ms)) in [None, Some(ends[0].0 + 1)].into_iter().zip(ends) {
                let name = Name { first, last, time_ms, suffix: "" };
                let key = Folder::new(begun_ms, ClusterId([id; 16])).key_of(&name);
                memory.set(&key, (last > 0).then(Bytes::new));
            }
        }
        memory
    }

    /// When the chosen folder was begun.
    fn chosen(memory: &Memory, point: Option<Point>) -> Result<u64, Error> {
        let archive = Archive::of(memory.store(), <_>::default())?;
        let history = archive.history_to_restore(point)?;
        history.logs_after(history.backup_before(point).unwrap(), point)?;
        Ok(history.folder.begun_ms)
    }

    #[track_caller]
    fn refused(memory: &Memory, point: Option<Point>, why: &str) {
        let error = chosen(memory, point).unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
    }

    fn at(time_ms: u64) -> Option<Point> {
        Some(Point::Time(time_ms))
    }

    #[test]
    fn a_history_begins_when_its_cluster_did() {
        let memory = &stored(&[FIRST, RESTORED]);
        let folders = [at(150), at(350), None].map(|point| chosen(memory, point).unwrap());
        assert_eq!(folders, [100, 310, 310]);
        refused(memory, at(250), "is not in it");
    }

    #[test]
    fn a_new_cluster_is_not_taken_for_the_one_that_was_lost() {
        let memory = &stored(&[FIRST, (2, 300, [(2, 0), (90, 400)])]);
        refused(memory, None, "may be empty");
        refused(memory, None, &format!("{}`", Folder::new(100, ClusterId([1; 16]))));
        assert_eq!(chosen(memory, at(350)).unwrap(), 300);
        assert_eq!(chosen(memory, Some(Point::Index(80))).unwrap(), 300);
        refused(memory, at(250), "is not in it");
        assert_eq!(chosen(memory, at(150)).unwrap(), 100);
    }

    #[test]
    fn a_cluster_that_began_beside_another_is_not_chosen_but_hides_no_other() {
        let first = (1, 100, [(5, 100), (50, 20_000)]);
        let copy = (3, 150, [(70, 150), (90, 25_000)]);
        for point in [None, at(22_000), Some(Point::Index(80))] {
            refused(&stored(&[first, copy]), point, "ran at the same time");
        }
        let restored = (2, 31_000, [(30_000_001, 120), (30_000_050, 40_000)]);
        let memory = &stored(&[first, copy, restored]);
        refused(memory, at(200), "several histories have");
        let folders = [at(120), at(35_000), None].map(|point| chosen(memory, point).unwrap());
        assert_eq!(folders, [100, 31_000, 31_000]);
    }

    #[test]
    fn a_recovered_drill_that_outlives_its_original_is_not_chosen() {
        let original = (1, 100, [(5, 100), (50, 60_000)]);
        let drill = (2, 90_000, [(20_000_001, 90_000), (20_000_050, 99_000)]);
        refused(&stored(&[original, drill]), None, "ran at the same time");
    }

    #[test]
    fn a_cluster_that_continues_another_needs_no_folder() {
        let skipped_an_entry = (2, 310, [(53, 305), (90, 400)]);
        let slow_clock = (2, 310, [(190_001, 120), (190_050, 400)]);
        let empty = (3, 210, [(2, 0), (9, 220)]);
        for all in [&[FIRST, skipped_an_entry][..], &[FIRST, slow_clock], &[FIRST, empty, RESTORED]]
        {
            let folders = [at(150), at(350), None].map(|it| chosen(&stored(all), it).unwrap());
            assert_eq!(folders, [100, 310, 310]);
        }
    }

    #[test]
    fn a_history_without_a_backup_is_passed_over_only_if_little_is_lost() {
        let with = |id, end_ms| stored(&[FIRST, (id, 300, [(0, 0), (90, end_ms)])]);
        assert_eq!(chosen(&with(1, 400), None).unwrap(), 100);
        for memory in [with(1, 20_000), with(2, 400)] {
            refused(&memory, None, "has no backup yet.\nFor the one that ends at");
        }
    }

    #[test]
    fn of_two_writers_the_one_that_got_further_counts() {
        let memory = &stored(&[FIRST, (1, 101, [(6, 101), (9, 110)])]);
        assert_eq!(chosen(memory, None).unwrap(), 100);
        chosen(memory, Some(Point::Index(8))).unwrap();
        let older_disks = &stored(&[FIRST, (1, 300, [(6, 300), (9, 310)])]);
        refused(older_disks, Some(Point::Index(8)), "several histories have");
    }

    #[test]
    fn a_part_of_an_archive_is_restored_only_to_a_point() {
        let memory = &stored(&[FIRST, RESTORED]);
        let mark =
            |id| memory.set(&format!("{}.unshared", ClusterId([id; 16])), Some(Bytes::new()));
        mark(1);
        assert_eq!(chosen(memory, None).unwrap(), 310);

        mark(2);
        refused(memory, None, "restore with `--until 300050`");
        assert_eq!(chosen(memory, Some(Point::Index(300_050))).unwrap(), 310);
    }

    #[test]
    fn the_head_tells_an_idle_cluster_from_a_lost_file() {
        let (memory, folder) = (&stored(&[FIRST]), Folder::new(100, ClusterId([1; 16])));
        let ends_at = |index| {
            let end =
                LogPosition { cluster_id: folder.cluster_id.clone(), index, ..<_>::default() };
            let head = Head { end, idle_index: 70, idle_ms: 300, ..Head::default() };
            memory.set(&Head::key(&folder), Some(head.to_file()));
        };
        ends_at(50);
        chosen(memory, at(300)).unwrap();
        refused(memory, at(301), "is not in it");
        ends_at(60);
        refused(memory, at(300), "is not in it");
        refused(memory, None, "51 to 60 are missing; `--until 50`");
        chosen(memory, Some(Point::Index(50))).unwrap();
    }
}
