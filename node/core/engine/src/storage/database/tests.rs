//! Checkpoints and snapshots, also with crashes.

use std::collections::BTreeMap;

use super::super::Files;
use super::*;
use crate::testing::sim_disk::{Dice, Fault, SimDisk};

const CACHE_BYTES: usize = 16 * 1024;

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// A database, and the state over it.
struct Store {
    database: Database,
    txn: Txn,
}

impl Store {
    fn open(disk: impl Disk, dir: &Path) -> Result<Self, Error> {
        let database = Database::open(Arc::new(disk), dir, CACHE_BYTES)?;
        let txn = Txn::new(database.view()?);
        Ok(Self { database, txn })
    }

    fn real(dir: &Path) -> Self {
        Self::open(Files, dir).unwrap()
    }

    fn simulated(disk: &SimDisk) -> Result<Self, Error> {
        Self::open(disk.clone(), Path::new("d"))
    }

    fn set(&mut self, key: &str, value: Option<&str>) {
        match value {
            Some(value) => self.txn.put(key.into(), value.as_bytes()),
            None => self.txn.delete(key.into()),
        }
        self.txn.merge(|_, _| ());
    }

    fn checkpoint(&mut self) -> Result<(), Error> {
        self.database.checkpoint(&mut self.txn)
    }

    fn contents(&self) -> Rows {
        contents(self.txn.view())
    }
}

fn contents(view: &ReadView) -> Rows {
    let mut rows = Rows::new();
    let each = view.each(b"", None, |key, value| {
        rows.insert(key.to_vec(), value.to_vec());
        std::ops::ControlFlow::Continue(())
    });
    each.unwrap();
    rows
}

fn one(key: &str, value: &str) -> Rows {
    Rows::from([(key.into(), value.into())])
}

#[test]
fn dropping_the_database_makes_nothing_durable() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::real(dir.path());
    store.set("a", Some("kept"));
    store.checkpoint().unwrap();
    store.set("b", Some("lost"));
    assert!(store.txn.view().changed_bytes() > 0);
    drop(store);
    assert_eq!(Store::real(dir.path()).contents(), one("a", "kept"));
}

#[test]
fn a_row_that_no_checkpoint_has_leaves_nothing_when_it_is_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::real(dir.path());
    let delete = |store: &mut Store| {
        store.set("a", Some("1"));
        store.set("a", None);
        (store.txn.view().changed_bytes() > 0, store.contents().len())
    };
    assert_eq!(delete(&mut store), (false, 0));
    store.set("a", Some("kept"));
    store.checkpoint().unwrap();
    assert_eq!(delete(&mut store), (true, 0), "the file has it");
}

#[test]
fn a_checkpoint_that_is_under_way_ends_with_the_database() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::real(dir.path());
    store.set("a", Some("lost"));
    let frozen = store.database.begin_checkpoint(&mut store.txn);
    drop(store);
    let store = Store::real(dir.path());
    assert!(frozen.write().is_err());
    assert_eq!(store.contents(), Rows::new());
}

#[test]
fn a_view_is_unchanged_by_later_changes_and_checkpoints() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::real(dir.path());
    let mut views = Vec::new();
    for value in ["1", "2", "3"] {
        store.set("a", Some(value));
        views.push((store.txn.view().clone(), value));
        store.checkpoint().unwrap();
        views.push((store.txn.view().clone(), value));
    }
    assert_eq!(store.database.held(), 3);
    for (view, value) in views {
        assert_eq!(contents(&view), one("a", value));
    }
    assert_eq!(store.database.held(), 0);
}

#[test]
fn a_view_outlives_an_installed_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::real(dir.path());
    store.set("a", Some("old"));
    store.checkpoint().unwrap();
    let mut incoming = store.database.incoming().unwrap();
    let mut rows = Overlay::default();
    rows.insert(b"a", Some(b"new"));
    incoming.insert(&rows).unwrap();
    incoming.finish().unwrap();
    store.database.install(incoming).unwrap();
    assert_eq!(store.contents(), one("a", "old"));
    assert_eq!(contents(&store.database.view().unwrap()), one("a", "new"));
    drop(store);
    assert_eq!(Store::real(dir.path()).contents(), one("a", "new"));
}

#[test]
fn an_abandoned_snapshot_leaves_nothing_behind() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::real(dir.path());
    drop(store.database.incoming().unwrap());
    assert_eq!(std::fs::read_dir(dir.path().join("tmp")).unwrap().count(), 0);
    std::mem::forget(store.database.incoming().unwrap());
    drop(store);
    std::fs::write(dir.path().join("tmp/not ours"), "").unwrap();
    std::fs::write(dir.path().join("tmp/9.redb"), "half a snapshot").unwrap();
    Store::real(dir.path());
    assert!(!dir.path().join("tmp/9.redb").exists());
    assert!(dir.path().join("tmp/not ours").exists());
}

/// Every checkpoint copies the pages it changes. What one of them frees must be used again.
#[test]
fn many_small_checkpoints_do_not_grow_the_file() {
    let disk = SimDisk::default();
    let mut store = Store::simulated(&disk).unwrap();
    for at in 0..1000 {
        store.set(&format!("key {at}"), Some(&"x".repeat(200)));
    }
    store.checkpoint().unwrap();
    let bytes = |disk: &SimDisk| disk.content("d/state/state.redb").len();
    let before = bytes(&disk);
    for at in 0..500 {
        store.set(&format!("key {}", at * 7 % 1000), Some(&"y".repeat(200)));
        store.checkpoint().unwrap();
    }
    let after = bytes(&disk);
    assert!(after <= before + 1024 * 1024, "{before} bytes grew to {after}");
}

#[test]
fn a_checkpoint_reuses_the_pages_that_the_last_one_replaced() {
    let disk = SimDisk::default();
    let mut store = Store::simulated(&disk).unwrap();
    let [first, .., last] = ["a", "b", "c", "d"].map(|letter| {
        (0..1000).for_each(|key| store.set(&key.to_string(), Some(&letter.repeat(1000))));
        store.checkpoint().unwrap();
        // Counts the pages that were written, because the file grows in large steps.
        let file = disk.content("d/state/state.redb");
        file.chunks(4096).filter(|page| page.iter().any(|byte| *byte != 0)).count()
    });
    assert!(last < first * 5 / 2, "{last} pages are used, and the rows need {first}");
}

#[test]
fn a_start_reads_the_rows_into_the_cache() {
    let disk = SimDisk::default();
    let mut store = Store::simulated(&disk).unwrap();
    let value = "x".repeat(1000);
    (0..100).for_each(|key| store.set(&key.to_string(), Some(&value)));
    store.checkpoint().unwrap();
    drop(store);
    let database = Database::open(Arc::new(disk.clone()), "d".as_ref(), 1 << 20).unwrap();
    let view = database.view().unwrap();
    // The database, the view, and the thread that fills the cache.
    while Arc::strong_count(&database.file.redb) > 2 {
        thread::yield_now();
    }
    let reads = disk.reads();
    assert_eq!(contents(&view).len(), 100);
    assert_eq!(disk.reads(), reads);
}

#[test]
fn a_background_thread_that_panics_or_fails_is_reported() {
    let (sender, faults) = std::sync::mpsc::channel();
    let on_fault = Arc::new(move |text: &str| drop(sender.send(text.to_owned())));
    let (disk, watch) = (Arc::new(SimDisk::default()), Watch { on_fault, ..Watch::default() });
    let mut database = Database::open_watched(disk, "d".as_ref(), 0, watch).unwrap();
    database.spawn("scrub", || panic!("a bug")).unwrap();
    assert_eq!(faults.recv().unwrap(), "the thread scrub panicked");
    database.spawn("scrub", || Err(Error::UnknownLayout)).unwrap();
    assert!(faults.recv().unwrap().starts_with("the thread scrub failed: the state was"));
}

#[test]
fn what_deleted_rows_leave_is_known_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let text = "x".repeat(1000);
    let after = |store: &mut Store, keys: std::ops::Range<u32>, value: Option<&str>| {
        keys.for_each(|key| store.set(&key.to_string(), value));
        store.checkpoint().unwrap();
        store.database.reusable_bytes()
    };
    let mut store = Store::real(dir.path());
    assert_eq!(after(&mut store, 0..100, Some(&text)), 0);
    let left = after(&mut store, 0..40, None);
    assert!((40_000..42_000).contains(&left), "{left}");
    assert_eq!(after(&mut store, 0..40, None), left, "what is not there leaves nothing");
    drop(store);
    let mut store = Store::real(dir.path());
    assert_eq!(store.database.reusable_bytes(), left);
    assert_eq!(after(&mut store, 0..90, Some(&text)), 0);
}

/// Some batches of writes and deletes. A checkpoint begins after every third, and is written
/// after the next one; what each holds goes to `kept`.
fn scenario(disk: &SimDisk, kept: &mut Vec<Rows>) -> Result<(), Error> {
    let (mut dice, mut model) = (Dice(5), Rows::new());
    let (mut store, mut frozen) = (Store::simulated(disk)?, None::<Frozen>);
    for batch in 0..11 {
        for _ in 0..20 {
            let key = format!("key {}", dice.below(60));
            let value = (dice.below(4) > 0).then(|| batch.to_string().repeat(dice.below(3000)));
            store.set(&key, value.as_deref());
            match value {
                Some(value) => drop(model.insert(key.into(), value.into())),
                None => drop(model.remove(key.as_bytes())),
            }
        }
        if let Some(frozen) = frozen.take() {
            let written = frozen.write()?;
            store.database.end_checkpoint(&mut store.txn, written)?;
        }
        if batch % 3 == 2 {
            // Before it is written: it may be durable although that did not return.
            kept.push(model.clone());
            frozen = Some(store.database.begin_checkpoint(&mut store.txn));
        }
        assert_eq!(store.contents(), model);
    }
    Ok(())
}

#[test]
fn a_crash_at_any_step_leaves_some_checkpoint() {
    let whole = SimDisk::default();
    scenario(&whole, &mut Vec::new()).unwrap();
    for at in 0..whole.operations() {
        let (disk, mut kept) = (SimDisk::default(), vec![Rows::new()]);
        disk.inject(at, Fault::PowerCut);
        let _ = scenario(&disk, &mut kept);
        for seed in [at, !at] {
            let store = Store::simulated(&disk.after_power_cut(seed))
                .unwrap_or_else(|error| panic!("{at}: {error}"));
            let last = &kept[kept.len().saturating_sub(2)..];
            assert!(
                last.contains(&store.contents()),
                "after a crash at change {at} the state is that of no late checkpoint"
            );
        }
    }
}

/// The process after a failed sync reads pages that are only in the page cache. What it finds
/// must be on the disk.
#[test]
fn a_checkpoint_whose_sync_failed_is_not_believed_after_a_restart() {
    let whole = SimDisk::default();
    scenario(&whole, &mut Vec::new()).unwrap();
    for at in 0..whole.syncs() {
        let (disk, mut kept) = (SimDisk::default(), vec![Rows::new()]);
        disk.inject(at, Fault::LostSync);
        assert!(scenario(&disk, &mut kept).is_err(), "{at}");
        let found = Store::simulated(&disk).unwrap().contents();
        assert!(kept[kept.len().saturating_sub(2)..].contains(&found), "{at}");
        for seed in [at, !at] {
            let store = Store::simulated(&disk.after_power_cut(seed))
                .unwrap_or_else(|error| panic!("{at}: {error}"));
            assert_eq!(store.contents(), found, "{at}");
        }
    }
}

#[test]
fn after_a_compaction_the_cache_is_filled_once_the_old_file_is_closed() {
    let mut store = Store::simulated(&SimDisk::default()).unwrap();
    let offer = Offer { room_bytes: u64::MAX, step_bytes: 1 };
    for value in [Some("1"), None] {
        store.set("a", value);
        store.checkpoint().unwrap();
    }
    let view = store.txn.view().clone();
    store.database.offer(offer);
    store.checkpoint().unwrap();
    store.database.offer(offer);
    assert!(store.database.file.threads.is_empty());
    drop(view);
    store.database.wait_for_old_files();
    (0..2).for_each(|_| store.database.offer(offer));
    let names: Vec<_> = store.database.file.threads.iter().map(Thread::name).collect();
    assert_eq!(names, [Some("fill-cache")]);
}

#[test]
fn a_start_fills_the_whole_cache_and_reads_no_further() {
    let (disk, cache_bytes) = (SimDisk::default(), 1024 * 1024);
    let mut store = Store::simulated(&disk).unwrap();
    (0..2000).for_each(|key| store.set(&format!("{key:04}"), Some(&"v".repeat(1000))));
    store.checkpoint().unwrap();
    let directory = Directory::prepare(Arc::new(disk.after_kill()), Path::new("d")).unwrap();
    let file = Layout { directory, cache_bytes }.open_state(true).unwrap();
    read_rows(&file.redb, &file.pages, cache_bytes).unwrap();
    assert_eq!(file.pages.fetched_bytes() / (16 * 1024), 64);
}

#[test]
fn a_start_reads_scattered_pages_in_large_sections() {
    let disk = SimDisk::default();
    let mut store = Store::simulated(&disk).unwrap();
    for step in [1, 11, 13] {
        for key in (0..2000).step_by(step) {
            store.set(&format!("{key:04}"), Some(&"v".repeat(1000)));
        }
        store.checkpoint().unwrap();
    }

    let disk = disk.after_kill();
    let cache_bytes = 16 * 1024 * 1024;
    let directory = Directory::prepare(Arc::new(disk.clone()), Path::new("d")).unwrap();
    let file = Layout { directory, cache_bytes: 0 }.open_state(true).unwrap();
    disk.drop_cache();
    fill(&file.redb, &file.pages, cache_bytes).unwrap();
    assert!((1..30).contains(&disk.misses().waits), "{:?}", disk.misses());
}
