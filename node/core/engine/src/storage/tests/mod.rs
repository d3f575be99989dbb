//! Damage is found, and nothing else is taken for damage.

mod cold;
mod compaction;
mod conversion;
mod crash;
mod damage;
mod scrub;

use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use super::database::STATE;
use super::sums::PAGE_BYTES;
use super::{Database, Disk, Error, File, ReadView, Txn, Watch};
use crate::measure::Stopwatch;
use crate::testing::sim_disk::{Dice, SimDisk};

const FILE: &str = "d/state/state.redb";
const SUMS: &str = "d/state/state.sums";
const MARKER: &str = "d/state/damaged";
/// How long a test waits for a thread in the background.
const PATIENCE: Duration = Duration::from_secs(120);

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// A database, the state over it, and what it has reported.
struct Store {
    database: Database,
    txn: Txn,
    reports: mpsc::Receiver<String>,
}

impl Store {
    /// Without a cache, so that every read is from the disk, and without a scrub.
    fn open(disk: &SimDisk) -> Result<Self, Error> {
        Self::open_with(disk, 0, 0)
    }

    fn open_with(disk: &SimDisk, cache_bytes: usize, scrub: u64) -> Result<Self, Error> {
        let (sender, reports) = mpsc::channel();
        let report = Arc::new(move |text: &str| drop(sender.send(text.to_owned())));
        let watch = Watch {
            expects_state: false,
            scrub_bytes_per_second: scrub,
            on_damage: report.clone(),
            on_fault: report,
        };
        let opened =
            Database::open_watched(Arc::new(disk.clone()), "d".as_ref(), cache_bytes, watch);
        if let Err(Error::Damaged(text)) = &opened {
            assert_eq!(reports.try_iter().collect::<Vec<_>>(), [text.as_str()]);
        }
        let database = opened?;
        Ok(Self { txn: Txn::new(database.view()?), database, reports })
    }

    /// Changes the rows from `old` to `new`, in one checkpoint.
    fn write(&mut self, old: &Rows, new: &Rows) -> Result<(), Error> {
        old.keys()
            .filter(|key| !new.contains_key(*key))
            .for_each(|key| self.txn.delete(key.clone()));
        for (key, value) in new.iter().filter(|(key, value)| old.get(*key) != Some(value)) {
            self.txn.put(key.clone(), value);
        }
        self.txn.merge(|_, _| ());
        self.database.checkpoint(&mut self.txn)
    }

    fn rows(&self) -> Result<Rows, Error> {
        rows(self.txn.view())
    }

    /// Waits until the scrub has made so many passes, or has reported something.
    fn scrub(&self, passes: u64) -> Result<(), String> {
        let watch = Stopwatch::start();
        while self.database.scrubbed().passes() < passes {
            assert!(watch.stop().elapsed() < PATIENCE, "the scrub makes no progress");
            if let Ok(report) = self.reports.recv_timeout(Duration::from_millis(1)) {
                return Err(report);
            }
        }
        self.reports.try_recv().map_or(Ok(()), Err)
    }
}

fn rows(view: &ReadView) -> Result<Rows, Error> {
    let mut rows = Rows::new();
    view.each(b"", None, |key, value| {
        rows.insert(key.to_vec(), value.to_vec());
        ControlFlow::Continue(())
    })?;
    Ok(rows)
}

/// The rows of some checkpoints, after none at first. Some values need several pages.
fn history(checkpoints: usize) -> Vec<Rows> {
    let (mut dice, mut history) = (Dice(29), vec![Rows::new()]);
    for round in 0..checkpoints {
        let mut rows = history[round].clone();
        for _ in 0..30 {
            let key = format!("key {}", dice.below(80));
            let words = if dice.below(20) == 0 { 800 } else { 1 + dice.below(60) };
            match dice.below(5) {
                0 => rows.remove(key.as_bytes()),
                _ => {
                    rows.insert(key.clone().into(), format!("{key}/{round};").repeat(words).into())
                }
            };
        }
        history.push(rows);
    }
    history
}

/// A disk with the last rows of `history`, and a copy of it after each earlier checkpoint.
fn written(history: &[Rows]) -> (SimDisk, Vec<SimDisk>) {
    let (disk, mut older) = (SimDisk::default(), Vec::new());
    let mut store = Store::open(&disk).unwrap();
    for pair in history.windows(2) {
        older.push(disk.after_kill());
        store.write(&pair[0], &pair[1]).unwrap();
    }
    (disk, older)
}

/// Damages the file at `path` in one of the ways that disks do, and says how.
fn spoil(disk: &SimDisk, older: &[SimDisk], path: &str, dice: &mut Dice) -> String {
    let older = older[dice.below(older.len())].content(path);
    let mut how = String::new();
    disk.tamper(path, |bytes| {
        let zeros = [0; PAGE_BYTES];
        let pages = bytes.chunks(PAGE_BYTES).enumerate();
        let used: Vec<_> = pages.filter(|(_, page)| **page != zeros).map(|(at, _)| at).collect();
        let [at, other] = [(); 2].map(|()| used[dice.below(used.len())] * PAGE_BYTES);
        let length = PAGE_BYTES.min(bytes.len() - at);
        let page = |from: &[u8], at: usize| {
            [from.get(at..).unwrap_or_default().chunks(length).next().unwrap_or_default(), &zeros]
                .concat()[..length]
                .to_vec()
        };
        let kind = dice.below(12);
        how = format!("damage of kind {kind} in {path} at {at}");
        let spoilt = match kind {
            0..=3 => {
                // The start of a page is more often in use.
                let within = if kind == 0 { length.min(320) } else { length };
                return bytes[at + dice.below(within)] ^= 1 << dice.below(8);
            }
            4 | 5 => page(&[], 0),
            6 | 7 => page(&older, at),
            8 | 9 => page(bytes, other),
            10 => return bytes.truncate(at + dice.below(2) * dice.below(length)),
            _ => return *bytes = older,
        };
        bytes[at..at + length].copy_from_slice(&spoilt);
    });
    how
}

/// Flips a bit in each copy of `text` in the state file.
fn flip(disk: &SimDisk, text: &[u8]) {
    disk.tamper(FILE, |bytes| {
        let copies = bytes.windows(text.len()).enumerate().filter(|(_, found)| *found == text);
        let copies: Vec<_> = copies.map(|(at, _)| at).collect();
        assert!(!copies.is_empty());
        copies.into_iter().for_each(|at| bytes[at] ^= 8);
    });
}

/// The text of `result`, which must be damage that is marked durably.
fn marked<T>(disk: &SimDisk, result: Result<T, Error>) -> String {
    let Err(Error::Damaged(text)) = result else { panic!("no damage: {:?}", result.err()) };
    assert_eq!(
        super::damage(&disk.after_power_cut(1), "d".as_ref()).unwrap().as_ref(),
        Some(&text)
    );
    text
}

/// Writes the checkpoints of `history` as data format 2 did. Returns the disk after each.
fn plain(history: &[Rows]) -> Vec<SimDisk> {
    let disk = SimDisk::default();
    let file = PlainFile(disk.create(FILE.as_ref()).unwrap());
    disk.sync_dir("d/state".as_ref()).unwrap();
    let redb = redb::Builder::new().create_with_backend(file).unwrap();
    let checkpoint = |rows: &Rows| {
        let mut txn = redb.begin_write().unwrap();
        txn.set_quick_repair(true);
        let mut table = txn.open_table(STATE).unwrap();
        table.retain(|key, _| rows.contains_key(key)).unwrap();
        for (key, value) in rows {
            table.insert(&key[..], &value[..]).unwrap();
        }
        drop(table);
        txn.commit().unwrap();
        disk.after_kill()
    };
    history.iter().map(checkpoint).collect()
}

#[derive(Debug)]
struct PlainFile(Box<dyn File>);

impl redb::StorageBackend for PlainFile {
    fn len(&self) -> io::Result<u64> {
        self.0.size()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.0.read_at(out, offset)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_size(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync()
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.0.write_at(data, offset)
    }
}
