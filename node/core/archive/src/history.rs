//! The files of one history, and which of them a point needs.

use std::cmp::Reverse;
use std::fmt;

use crate::head::Head;
use crate::store::Entry;
use crate::{Error, Folder, Name, Point, precise};

#[derive(Debug)]
pub struct History {
    /// The path or URL of its folder.
    pub place: String,
    pub folder: Folder,
    /// Oldest first.
    pub backups: Vec<Name>,
    /// In the order of their ends. Those of two writers can overlap.
    pub logs: Vec<Name>,
    /// Other files, except hidden ones.
    pub strangers: Vec<String>,
    pub(crate) head: Option<Head>,
    backup_sizes: Vec<(Name, u64)>,
    /// The last index and the stored bytes of each file of the log.
    log_sizes: Vec<(u64, u64)>,
}

impl History {
    pub fn new(place: String, folder: Folder, names: impl IntoIterator<Item = String>) -> Self {
        let (backups, logs, strangers, backup_sizes, log_sizes) = Default::default();
        let mut history =
            Self { place, folder, backups, logs, strangers, head: None, backup_sizes, log_sizes };
        history.add(names.into_iter().map(|name| Entry { name, size: 0 }));
        history.sorted()
    }

    /// It must be [`sorted`](Self::sorted) afterwards.
    pub(crate) fn add(&mut self, files: impl IntoIterator<Item = Entry>) {
        for Entry { name: text, size } in files {
            match Name::parse(&text) {
                Some(name) if name.first.is_none() => {
                    self.backups.push(name);
                    self.backup_sizes.push((name, size));
                }
                Some(name) => {
                    self.logs.push(name);
                    self.log_sizes.push((name.last, size));
                }
                None if text.starts_with('.') => {}
                None => self.strangers.push(text),
            }
        }
    }

    pub(crate) fn sorted(mut self) -> Self {
        for names in [&mut self.backups, &mut self.logs] {
            names.sort_unstable_by_key(|it| (it.last, Reverse(it.first), it.time_ms, it.suffix));
        }
        self
    }

    /// The stored size of a backup, if it is there.
    pub(crate) fn bytes_of(&self, backup: &Name) -> Option<u64> {
        self.backup_sizes.iter().find(|(name, _)| name == backup).map(|(_, bytes)| *bytes)
    }

    /// The stored size of the log that a restore replays after a backup.
    pub(crate) fn log_bytes_after(&self, backup: &Name) -> u64 {
        self.log_sizes.iter().filter(|(last, _)| *last > backup.last).map(|(_, bytes)| bytes).sum()
    }

    /// Says so if a backup is shorter than it was.
    pub(crate) fn cut_short(&self, (backup, whole): (Name, u64)) -> Option<String> {
        let left = self.bytes_of(&backup).filter(|left| *left < whole)?;
        Some(format!("the backup {backup} is cut short: it has {left} of its {whole} bytes"))
    }

    /// The file that reaches furthest.
    pub fn end(&self) -> Option<&Name> {
        self.backups.last().into_iter().chain(self.logs.last()).max_by_key(|name| name.last)
    }

    /// The files with the first and the last state that it can give.
    pub fn span(&self) -> Option<(&Name, &Name)> {
        self.backups.first().zip(self.end())
    }

    /// From when it tells of its cluster. Until its first tick, a restored cluster has the log time
    /// of the old one, and a new cluster has none.
    pub fn begins_ms(&self) -> Option<u64> {
        Some(match self.backups.first()?.time_ms {
            0 => self.folder.begun_ms,
            time_ms => time_ms.max(self.restored_ms()),
        })
    }

    /// About when its cluster was restored or recovered; in 1970 if never. Such a log begins at the
    /// time in microseconds.
    pub(crate) fn restored_ms(&self) -> u64 {
        self.backups.first().map_or(0, |first| first.last / 1000).min(self.folder.begun_ms)
    }

    /// Up to when it tells of its cluster, even if files are missing.
    pub(crate) fn ends_ms(&self) -> u64 {
        let by_head = self.head.as_ref().map(|head| head.idle_ms.max(head.end.time_ms));
        self.end().map(|end| end.time_ms).max(by_head).max(self.begins_ms()).unwrap_or(0)
    }

    /// The last index and time that it can give. The last ticks of an idle cluster are in no file.
    pub fn reach(&self) -> Option<Name> {
        let end = *self.end()?;
        Some(match &self.head {
            Some(head) if (head.end.index..head.idle_index).contains(&end.last) => {
                Name { last: head.idle_index, time_ms: head.idle_ms, ..end }
            }
            _ => end,
        })
    }

    /// The entries that were archived after the last file that is left.
    pub(crate) fn lost_end(&self) -> Option<Error> {
        let (last, archived) = (self.end()?.last, self.head.as_ref()?.end.index);
        (last < archived).then(|| self.missing(last + 1, archived))
    }

    /// Whether no file is missing on the way to a point, or to the end.
    pub(crate) fn leads_to(&self, point: Option<Point>) -> bool {
        self.backup_before(point).is_some_and(|backup| self.logs_after(backup, point).is_ok())
    }

    pub fn has(&self, point: Point) -> bool {
        self.overlaps(Some(point), Some(point))
    }

    /// Whether it has something from one point up to another.
    pub fn overlaps(&self, from: Option<Point>, until: Option<Point>) -> bool {
        let first = self.backups.first().zip(self.begins_ms());
        first.zip(self.reach()).is_some_and(|((first, begins_ms), last)| {
            until.is_none_or(|until| until.includes(first.last, begins_ms))
                && from.is_none_or(|from| reaches(&last, from))
        })
    }

    /// The last backup before a point that is not known to be cut short, or the first if there is none.
    pub(crate) fn backup_before(&self, point: Option<Point>) -> Option<&Name> {
        let newest = self.head.as_ref().and_then(Head::sized_backup);
        let cut = newest.filter(|it| self.cut_short(*it).is_some()).map(|(name, _)| name);
        let mut whole = self.backups.iter().filter(|it| Some(**it) != cut);
        let before = whole.rfind(|it| point.is_none_or(|point| is_before(it, point)));
        before.or(self.backups.first())
    }

    /// The files that lead from a backup to a point, or to the end of the log.
    pub fn logs_after(&self, backup: &Name, until: Option<Point>) -> Result<Vec<Name>, Error> {
        let logs = &cover(&self.logs[self.logs.partition_point(|log| log.last <= backup.last)..]);
        // A file is needed if the entry after the previous file may still lie before the point.
        let previous = [backup].into_iter().chain(logs).take(logs.len());
        let goes_on =
            |it: &&Name| until.is_none_or(|until| until.includes(it.last + 1, it.time_ms));
        let logs = &logs[..previous.take_while(goes_on).count()];
        self.holes(backup, logs).next().map_or(Ok(()), Err)?;
        // A later backup can be ahead of the log.
        let last = logs.last().unwrap_or(backup);
        let later = self.end().filter(|end| end.last > last.last);
        match until.filter(|until| self.has(*until) && !reaches(last, *until)).and(later) {
            Some(end) => Err(self.missing(last.last + 1, end.last)),
            None => self.lost_end().filter(|_| until.is_none()).map_or(Ok(logs.into()), Err),
        }
    }

    /// The entries after a backup that are missing before and between these files.
    pub fn holes(&self, backup: &Name, logs: &[Name]) -> impl Iterator<Item = Error> {
        let mut reached = backup.last;
        cover(logs).into_iter().filter_map(move |log| {
            let (next, first) = (reached + 1, log.first?);
            reached = reached.max(log.last);
            (first > next).then(|| self.missing(next, first - 1))
        })
    }

    pub fn missing(&self, first: u64, last: u64) -> Error {
        let why = format!(
            "the files with the entries {first} to {last} are missing; `--until {}` stops there",
            first - 1
        );
        let why = match self.backups.iter().find(|it| it.last >= last) {
            Some(next) => format!("{why}, and points from index {} on do not need them", next.last),
            None => why,
        };
        Error::Unusable { place: self.place.clone(), why }
    }

    pub(crate) fn expect_cluster(&self, name: &Name, cluster_id: &str) -> Result<(), Error> {
        match cluster_id == self.folder.cluster_id {
            true => Ok(()),
            false => Err(self.refuse(name, format!("it is of another cluster, {cluster_id}"))),
        }
    }

    pub fn expect_name(&self, name: &Name, content: &Name) -> Result<(), Error> {
        match name.with_suffix("").to_string() == content.to_string() {
            true => Ok(()),
            false => Err(self.refuse(name, format!("it has the content of {content}"))),
        }
    }

    pub fn refuse(&self, name: &Name, why: impl Into<String>) -> Error {
        Error::Unusable { place: format!("{}/{name}", self.place), why: why.into() }
    }
}

/// The files that no other contains.
fn cover(logs: &[Name]) -> Vec<Name> {
    let mut cover = Vec::<Name>::new();
    for log in logs {
        while cover.pop_if(|before| before.first >= log.first).is_some() {}
        cover.push(*log);
    }
    cover
}

/// Whether all of a file lies before a point.
fn is_before(name: &Name, point: Point) -> bool {
    point.includes(name.last, name.time_ms)
}

/// Whether a file ends at a point or later.
fn reaches(name: &Name, point: Point) -> bool {
    !is_before(name, point.before())
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let folder = &self.folder;
        let Some((first, last)) = self.backups.first().zip(self.reach()) else {
            return write!(f, "{folder}: no backup");
        };
        let begins_ms = self.begins_ms().unwrap_or_default();
        let (from, to) = (precise(begins_ms), precise(last.time_ms.max(begins_ms)));
        write!(f, "{folder}: index {} to {}, {from} to {to}", first.last, last.last)
    }
}
