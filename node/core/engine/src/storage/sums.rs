//! The file `state.sums`: a checksum for each page of the state file, and redb's header.
//!
//! ```text
//! file    = frame*
//! frame   = u64le length of record, record, u32le CRC-32C of record
//! ```
//!
//! The first [`Record`] has all checksums. Each commit appends one with those that have changed.
//! When the file has doubled, a new one with a single record replaces it. So the cost of a commit
//! depends on the pages that it writes, and not on the size of the state.
//!
//! Reading ends at the first unreadable frame. The state file's [`Stamp`]
//! tells whether that is a torn write or damage.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use prost::Message;

use super::damage::damaged;
use super::stamp::Stamp;
use super::{Disk, Error, File, io_error};

/// The size of redb's smallest pages. Larger ones have a checksum for each such part.
pub(super) const PAGE_BYTES: usize = 4096;
/// Checksums are recorded in groups, so that runs of pages need few page numbers.
const GROUP_PAGES: usize = 16;
/// Added to the size at which the file is replaced, so that small ones last for some commits.
const SLACK_BYTES: u64 = 8 * 1024;

/// The checksum of a page. No CRC: it would be equal for two versions of a page that differ only in
/// a value that ends in its own CRC.
pub(super) fn sum(page: &[u8]) -> u32 {
    xxhash_rust::xxh3::xxh3_64(page) as u32
}

/// One commit, without its pages.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Commit {
    /// Random, and the same for all commits of one state file.
    #[prost(fixed64, tag = "1")]
    pub(super) file_id: u64,
    /// Counts the commits of that file.
    #[prost(uint64, tag = "2")]
    pub(super) sequence: u64,
    #[prost(uint64, tag = "3")]
    pub(super) file_bytes: u64,
    /// redb's header, which leads to all pages of the commit.
    #[prost(bytes = "vec", tag = "4")]
    pub(super) header: Vec<u8>,
}

/// A commit and the checksums that it changed.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Record {
    #[prost(message, required, tag = "1")]
    pub(super) commit: Commit,
    #[prost(uint64, repeated, tag = "2")]
    groups: Vec<u64>,
    /// [`GROUP_PAGES`] for each group.
    #[prost(fixed32, repeated, tag = "3")]
    sums: Vec<u32>,
}

/// The checksums in memory. That of a page that was never written is 0.
#[derive(Default)]
pub(super) struct Sums {
    groups: Vec<[u32; GROUP_PAGES]>,
    /// The groups that have changed since the last record.
    changed: BTreeSet<usize>,
}

/// The open file.
pub(super) struct SumsFile {
    disk: Arc<dyn Disk>,
    pub(super) path: PathBuf,
    file: Box<dyn File>,
    end: u64,
}

impl Commit {
    /// The bit that each commit flips: the lowest of the "god byte" in redb's header.
    pub(super) fn primary_slot(&self) -> usize {
        usize::from(self.header[9] & 1)
    }

    /// The place and the checksum of the page that leads to all rows.
    pub(super) fn root(&self) -> &[u8] {
        let slot = &self.header[64 + 128 * self.primary_slot()..];
        &slot[8..32]
    }

    pub(super) fn stamp(&self) -> Stamp {
        Stamp { file_id: self.file_id, sequence: self.sequence }
    }
}

impl Sums {
    pub(super) fn get(&self, page: usize) -> u32 {
        self.groups.get(page / GROUP_PAGES).map_or(0, |group| group[page % GROUP_PAGES])
    }

    pub(super) fn set(&mut self, page: usize, sum: u32) {
        self.group(page / GROUP_PAGES)[page % GROUP_PAGES] = sum;
        self.changed.insert(page / GROUP_PAGES);
    }

    fn group(&mut self, group: usize) -> &mut [u32; GROUP_PAGES] {
        if self.groups.len() <= group {
            self.groups.resize(group + 1, [0; GROUP_PAGES]);
        }
        &mut self.groups[group]
    }

    /// The groups that have changed since the last call.
    pub(super) fn take_changed(&mut self) -> BTreeSet<usize> {
        std::mem::take(&mut self.changed)
    }

    /// The record of `commit` with some groups.
    pub(super) fn record(&self, commit: Commit, groups: impl IntoIterator<Item = usize>) -> Record {
        let mut record = Record { commit, ..Record::default() };
        for group in groups {
            record.groups.push(group as u64);
            record.sums.extend(self.groups[group]);
        }
        record
    }

    /// The record of `commit` with all groups.
    pub(super) fn whole_record(&self, commit: Commit) -> Record {
        self.record(commit, 0..self.groups.len())
    }

    fn apply(&mut self, record: &Record) {
        for (group, sums) in record.groups.iter().zip(record.sums.as_chunks().0) {
            *self.group(*group as usize) = *sums;
        }
    }
}

impl SumsFile {
    /// An empty file.
    pub(super) fn create(disk: Arc<dyn Disk>, path: PathBuf) -> Result<Self, Error> {
        let file = disk.create(&path).map_err(io_error("create", &path))?;
        Ok(Self { disk, path, file, end: 0 })
    }

    /// Reads the file that belongs to `stamp`, and makes sure that what it has read is durable.
    pub(super) fn open(
        disk: Arc<dyn Disk>,
        path: PathBuf,
        stamp: Stamp,
    ) -> Result<(Self, Sums, Commit), Error> {
        let bytes = read(&*disk, &path)?;
        let (mut sums, mut last, mut end) = (Sums::default(), None, 0);
        for (record, frame) in records(&bytes) {
            sums.apply(&record);
            end += frame.len();
            last = Some((record.commit, frame));
        }
        check(&path, last.as_ref().map(|(commit, _)| commit), stamp)?;
        let (commit, frame) = last.expect("the check fails without a record");
        let recover = || {
            let file = disk.open(&path)?;
            // Its sync may have failed, and then the record is only in the page cache.
            if commit.sequence > stamp.sequence {
                file.write_at(frame, (end - frame.len()) as u64)?;
            }
            // Parts of two torn records could add up to a whole one.
            file.set_size(end as u64)?;
            file.sync().map(|()| file)
        };
        let file = recover().map_err(io_error("write", &path))?;
        Ok((Self { disk, path, file, end: end as u64 }, sums, commit))
    }

    /// Appends a record, durably.
    pub(super) fn append(&mut self, record: &Record) -> Result<(), Error> {
        let frame = frame(record);
        let written = self.file.write_at(&frame, self.end).and_then(|()| self.file.sync());
        self.end += frame.len() as u64;
        written.map_err(io_error("write", &self.path))
    }

    /// Whether the file is so much larger than `sums` that it should be replaced.
    pub(super) fn has_doubled(&self, sums: &Sums) -> bool {
        self.end > 2 * size_of_val(&sums.groups[..]) as u64 + SLACK_BYTES
    }

    /// Replaces the file by one with a single record, durably.
    pub(super) fn replace(&mut self, whole: &Record) -> Result<(), Error> {
        let mut fresh = Self::create(self.disk.clone(), self.path.with_extension("sums.new"))?;
        fresh.append(whole)?;
        rename(&*self.disk, &fresh.path, &self.path)?;
        (self.file, self.end) = (fresh.file, fresh.end);
        Ok(())
    }
}

/// Renames a file, and makes its new name durable.
pub(super) fn rename(disk: &dyn Disk, from: &Path, to: &Path) -> Result<(), Error> {
    let dir = to.parent().expect("it is in a directory");
    let renamed = disk.rename(from, to).and_then(|()| disk.sync_dir(dir));
    renamed.map_err(io_error("move in", to))
}

/// Checks that the file at `path` belongs to `stamp`, and is readable up to its commit.
pub(super) fn verify(disk: &dyn Disk, path: &Path, stamp: Stamp) -> Result<(), Error> {
    let last = records(&read(disk, path)?).last().map(|(record, _)| record.commit);
    check(path, last.as_ref(), stamp)
}

fn read(disk: &dyn Disk, path: &Path) -> Result<Vec<u8>, Error> {
    let bytes = disk.read(path).map_err(io_error("read", path))?;
    bytes.ok_or_else(|| damaged(path, "the file is missing, so the state cannot be verified"))
}

fn check(path: &Path, last: Option<&Commit>, stamp: Stamp) -> Result<(), Error> {
    match last.map(Commit::stamp) {
        None => Err(damaged(path, "it has no readable checksums")),
        Some(last) if last.file_id != stamp.file_id => {
            Err(damaged(path, "it has the checksums of another state file"))
        }
        Some(Stamp { sequence, .. }) if sequence < stamp.sequence => {
            let what = format!("it is readable up to commit {sequence} of {}", stamp.sequence);
            Err(damaged(path, what))
        }
        Some(_) => Ok(()),
    }
}

fn frame(record: &Record) -> Vec<u8> {
    let record = record.encode_to_vec();
    let (length, crc) = (record.len() as u64, crc32c::crc32c(&record));
    [&length.to_le_bytes()[..], &record, &crc.to_le_bytes()].concat()
}

/// The records and their frames, as long as each is readable and follows the one before it.
fn records(mut bytes: &[u8]) -> impl Iterator<Item = (Record, &[u8])> {
    let mut next = None;
    std::iter::from_fn(move || {
        let (length, rest) = bytes.split_first_chunk()?;
        // Zeros would be an empty record with its right CRC.
        let length = usize::try_from(u64::from_le_bytes(*length)).ok().filter(|bytes| *bytes > 0);
        let (record, rest) = rest.split_at_checked(length?)?;
        let (crc, rest) = rest.split_first_chunk()?;
        let record = Some(record).filter(|record| crc32c::crc32c(record).to_le_bytes() == *crc)?;
        let record = Record::decode(record).ok()?;
        let stamp = Some(record.commit.stamp()).filter(|found| next.unwrap_or(*found) == *found)?;
        next = Some(Stamp { sequence: stamp.sequence + 1, ..stamp });
        Some((record, bytes.split_off(..bytes.len() - rest.len())?))
    })
}
