//! A disk that fails, and whose power can be cut at any operation.
//!
//! The process sees what it wrote. Synced data survives a power cut. Of the rest, a seed decides
//! which sectors of 512 bytes and which changes of names survive.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use super::cold_disk::{ColdCache, Misses};
use crate::storage::{Disk, File};

const SECTOR: usize = 512;
/// What the page cache writes back at once.
const PAGE: usize = 4096;

/// Probabilities in tenths.
const ODDS: &[usize] = &[0, 1, 5, 9, 10];

/// What goes wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// From this operation on, nothing works.
    PowerCut,
    /// From this operation on, there is no room for writes.
    Full,
    /// Only this operation fails.
    Once,
    /// This sync of a file fails, and what it was to write is only in the page cache from then on:
    /// it reads as written, and later syncs pass over it, as on ext4 and XFS.
    LostSync,
}

/// The disk; clones are the same one.
#[derive(Debug, Clone, Default)]
pub struct SimDisk(Arc<Mutex<State>>);

#[derive(Debug, Clone, Default)]
struct State {
    inodes: Vec<Inode>,
    names: Names,
    durable_names: Names,
    /// Not synced yet.
    name_changes: Vec<NameChange>,
    operations: u64,
    reads: u64,
    syncs: u64,
    fault: Option<(Fault, u64)>,
    /// Reads from this offset on fail, so many times.
    bad_reads: (u64, u64),
    /// An inode, and an offset in it that cannot be read.
    bad_sector: Option<(usize, usize)>,
    cache: Option<Arc<ColdCache>>,
}

type Names = BTreeMap<PathBuf, usize>;

/// The new inodes of some names. They change together, or not at all.
type NameChange = Vec<(PathBuf, Option<usize>)>;

#[derive(Debug, Clone, Default)]
struct Inode {
    now: Vec<u8>,
    durable: Vec<u8>,
    unsynced: Vec<Change>,
}

#[derive(Debug, Clone)]
enum Change {
    Write(usize, Vec<u8>),
    Resize(usize),
}

/// Random numbers (splitmix64) that a seed reproduces.
#[derive(Debug)]
pub struct Dice(pub u64);

impl Dice {
    pub fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % bound.max(1) as u64) as usize
    }

    fn pick(&mut self, odds: &[usize]) -> usize {
        odds[self.below(odds.len())]
    }
}

impl SimDisk {
    /// Operations that can change the disk, so far.
    pub fn operations(&self) -> u64 {
        self.0.lock().operations
    }

    /// Reads so far.
    pub fn reads(&self) -> u64 {
        self.0.lock().reads
    }

    /// From now on, the first read of each page is slow.
    pub fn drop_cache(&self) {
        self.0.lock().cache = Some(Arc::default());
    }

    /// Since the cache was last dropped.
    pub fn misses(&self) -> Misses {
        self.cache().map(|cache| cache.misses()).unwrap_or_default()
    }

    fn cache(&self) -> Option<Arc<ColdCache>> {
        self.0.lock().cache.clone()
    }

    /// Syncs of files so far.
    pub fn syncs(&self) -> u64 {
        self.0.lock().syncs
    }

    /// Arranges for a fault after `skipped` more operations, or syncs for [`Fault::LostSync`].
    pub fn inject(&self, skipped: u64, fault: Fault) {
        let mut state = self.0.lock();
        let done = if fault == Fault::LostSync { state.syncs } else { state.operations };
        state.fault = Some((fault, done + skipped));
    }

    /// Lets the next `count` reads fail that begin at `offset` or later, in any file.
    pub fn fail_reads(&self, offset: u64, count: u64) {
        self.0.lock().bad_reads = (offset, count);
    }

    /// Fails all reads of a file that include the byte at `offset`.
    pub fn spoil_sector(&self, path: impl AsRef<Path>, offset: usize) {
        let mut state = self.0.lock();
        state.bad_sector = Some((state.names[path.as_ref()], offset));
    }

    /// What is left if the power is cut now, on a disk that works.
    pub fn after_power_cut(&self, seed: u64) -> Self {
        let (state, mut dice) = (self.0.lock(), Dice(seed));
        // Either all changes survive with the same probability, or each with its own.
        let same = dice.below(ODDS.len());
        let odds = if dice.below(2) == 0 { ODDS } else { &ODDS[same..=same] };
        let inodes = state.inodes.iter().map(|inode| inode.left(&mut dice, odds)).collect();
        let mut names = state.durable_names.clone();
        for change in &state.name_changes {
            if dice.below(10) < dice.pick(odds) {
                apply(change, &mut names);
            }
        }
        let durable_names = names.clone();
        Self::new(State { inodes, names, durable_names, ..State::default() })
    }

    /// The disk as another process finds it after this one was killed. It works.
    pub fn after_kill(&self) -> Self {
        Self::new(State { fault: None, ..self.0.lock().clone() })
    }

    fn new(state: State) -> Self {
        Self(Arc::new(Mutex::new(state)))
    }

    /// The content of a file.
    pub fn content(&self, path: impl AsRef<Path>) -> Vec<u8> {
        let state = self.0.lock();
        state.inodes[state.names[path.as_ref()]].now.clone()
    }

    /// Changes a file durably, without an operation.
    pub fn tamper(&self, path: impl AsRef<Path>, change: impl FnOnce(&mut Vec<u8>)) {
        let mut state = self.0.lock();
        let inode = state.names[path.as_ref()];
        let mut content = state.inodes[inode].now.clone();
        change(&mut content);
        state.inodes[inode] = Inode::synced(content);
    }
}

impl State {
    /// Counts an operation; an error says that it fails.
    fn operation(&mut self, writes: bool) -> io::Result<()> {
        let now = self.operations;
        self.operations += 1;
        match self.fault {
            Some((Fault::PowerCut, at)) if now >= at => Err(io::Error::other("the power is off")),
            Some((Fault::Full, at)) if now >= at && writes => {
                Err(io::ErrorKind::StorageFull.into())
            }
            Some((Fault::Once, at)) if now == at => Err(io::Error::other("a hiccup")),
            _ => Ok(()),
        }
    }

    fn inode(&self, path: &Path) -> io::Result<usize> {
        self.names.get(path).copied().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn change_names(&mut self, change: NameChange) {
        apply(&change, &mut self.names);
        self.name_changes.push(change);
    }
}

fn apply(change: &NameChange, names: &mut Names) {
    for (path, inode) in change {
        match inode {
            Some(inode) => names.insert(path.clone(), *inode),
            None => names.remove(path),
        };
    }
}

impl Inode {
    fn synced(content: Vec<u8>) -> Self {
        Self { now: content.clone(), durable: content, unsynced: Vec::new() }
    }

    /// Writes the dirty pages, and only those.
    fn sync(&mut self) {
        for change in std::mem::take(&mut self.unsynced) {
            if let Change::Write(at, bytes) = change {
                let end = self.now.len().min((at + bytes.len()).next_multiple_of(PAGE));
                let from = end.min(at / PAGE * PAGE);
                overwrite(&mut self.durable, from, &self.now[from..end]);
            }
        }
        resize(&mut self.durable, self.now.len());
    }

    /// Marks the dirty pages clean without writing them.
    fn lose(&mut self) {
        self.unsynced.retain(|change| matches!(change, Change::Resize(_)));
    }

    /// What survives a power cut: what was synced, and any sectors of later writes.
    fn left(&self, dice: &mut Dice, odds: &[usize]) -> Self {
        let mut content = self.durable.clone();
        for change in &self.unsynced {
            let tenths = dice.pick(odds);
            match change {
                Change::Resize(size) if dice.below(10) < tenths => resize(&mut content, *size),
                Change::Resize(_) => {}
                Change::Write(at, bytes) => {
                    let end = at + bytes.len();
                    for sector in at / SECTOR..end.div_ceil(SECTOR) {
                        let from = (sector * SECTOR).max(*at);
                        let to = ((sector + 1) * SECTOR).min(end);
                        if dice.below(10) < tenths {
                            overwrite(&mut content, from, &bytes[from - at..to - at]);
                        }
                    }
                }
            }
        }
        Self::synced(content)
    }
}

/// In a debug build, `Vec::resize` writes byte by byte.
fn resize(content: &mut Vec<u8>, len: usize) {
    content.truncate(len);
    content.extend_from_slice(&vec![0; len - content.len()]);
}

fn overwrite(content: &mut Vec<u8>, at: usize, bytes: &[u8]) {
    resize(content, content.len().max(at + bytes.len()));
    content[at..at + bytes.len()].copy_from_slice(bytes);
}

impl Disk for SimDisk {
    fn create_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        Ok(self.0.lock().names.keys().filter(|path| path.parent() == Some(dir)).cloned().collect())
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn File>> {
        let inode = self.0.lock().inode(path)?;
        Ok(Box::new(SimFile { disk: self.clone(), inode }))
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn File>> {
        let mut state = self.0.lock();
        state.operation(true)?;
        let inode = state.inodes.len();
        state.inodes.push(Inode::default());
        state.change_names(vec![(path.into(), Some(inode))]);
        Ok(Box::new(SimFile { disk: self.clone(), inode }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.0.lock();
        let inode = state.inode(from)?;
        state.operation(false)?;
        state.change_names(vec![(from.into(), None), (to.into(), Some(inode))]);
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.0.lock();
        state.inode(path)?;
        state.operation(false)?;
        state.change_names(vec![(path.into(), None)]);
        Ok(())
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        let mut state = self.0.lock();
        state.operation(false)?;
        state.durable_names = state.names.clone();
        state.name_changes.clear();
        Ok(())
    }
}

#[derive(Debug)]
struct SimFile {
    disk: SimDisk,
    inode: usize,
}

impl File for SimFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.disk.0.lock().inodes[self.inode].now.len() as u64)
    }

    fn set_size(&self, size: u64) -> io::Result<()> {
        let mut state = self.disk.0.lock();
        state.operation(true)?;
        let inode = &mut state.inodes[self.inode];
        resize(&mut inode.now, size as usize);
        inode.unsynced.push(Change::Resize(size as usize));
        Ok(())
    }

    fn prefetch(&self, offset: u64, bytes: u64) {
        if let Some(cache) = self.disk.cache() {
            cache.fetch(self.inode, &(offset..offset + bytes));
        }
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        if let Some(cache) = self.disk.cache() {
            cache.read(self.inode, &(offset..offset + buffer.len() as u64));
        }
        let mut state = self.disk.0.lock();
        state.reads += 1;
        if offset >= state.bad_reads.0 && state.bad_reads.1 > 0 {
            state.bad_reads.1 -= 1;
            return Err(io::Error::from_raw_os_error(libc::EIO));
        }
        let range = offset as usize..offset as usize + buffer.len();
        if state.bad_sector.is_some_and(|(inode, at)| inode == self.inode && range.contains(&at)) {
            return Err(io::Error::from_raw_os_error(libc::EIO));
        }
        let bytes = state.inodes[self.inode].now.get(range);
        buffer.copy_from_slice(bytes.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut state = self.disk.0.lock();
        state.operation(true)?;
        let inode = &mut state.inodes[self.inode];
        overwrite(&mut inode.now, offset as usize, bytes);
        inode.unsynced.push(Change::Write(offset as usize, bytes.to_vec()));
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.disk.0.lock();
        state.operation(false)?;
        let is_lost = state.fault == Some((Fault::LostSync, state.syncs));
        state.syncs += 1;
        let inode = &mut state.inodes[self.inode];
        if is_lost {
            inode.lose();
            return Err(io::Error::other("the disk did not take it"));
        }
        inode.sync();
        Ok(())
    }
}
