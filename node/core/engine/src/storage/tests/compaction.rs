//! The file shrinks after deletes, and keeps its rows whatever happens meanwhile.

use super::super::Offer;
use super::crash::{receive, with_each_fault};
use super::*;
use crate::testing::sim_disk::Fault;

const PLENTY: Offer = Offer { room_bytes: u64::MAX, step_bytes: 4000 };

/// Every `nth` of `count` rows. Each counts as 1024 bytes.
fn every(nth: usize, count: usize) -> Rows {
    let row = |at| (format!("key {at:04}").into(), format!("row {at:05};").repeat(100).into());
    (0..count).step_by(nth).map(row).collect()
}

/// A disk whose file had `count` rows, and the tenth of them that is left.
fn thinned(count: usize) -> (SimDisk, Rows) {
    (written(&[Rows::new(), every(1, count), every(10, count)]).0, every(10, count))
}

fn has_copy(disk: &SimDisk) -> bool {
    !disk.list("d/tmp".as_ref()).unwrap().is_empty()
}

impl Database {
    pub(in crate::storage) fn wait_for_old_files(&self) {
        let watch = Stopwatch::start();
        while self.open_old_files().next().is_some() {
            assert!(watch.stop().elapsed() < PATIENCE, "an old file stays open");
            std::thread::park_timeout(Duration::from_millis(1));
        }
    }
}

impl Store {
    /// The reusable bytes once the old files are closed.
    fn reusable(&self) -> u64 {
        self.database.wait_for_old_files();
        self.database.reusable_bytes()
    }

    /// What an idle node does each second. Returns whether there was a step.
    fn tick(&mut self, offer: Offer) -> Result<bool, Error> {
        self.database.offer(offer);
        let is_due = self.database.is_compaction_due();
        if is_due {
            self.database.checkpoint(&mut self.txn)?;
        }
        Ok(is_due)
    }

    /// Makes all steps that are due, and counts them.
    fn compact(&mut self) -> Result<usize, Error> {
        for steps in 0..1000 {
            if !self.tick(PLENTY)? {
                return Ok(steps);
            }
        }
        panic!("the compaction does not end");
    }

    /// Counts the ticks up to the next step.
    fn pause(&mut self) -> usize {
        (1..1000).find(|_| self.tick(PLENTY).unwrap()).unwrap()
    }
}

#[test]
fn the_file_shrinks_once_and_in_steps_and_older_views_stay() {
    let (disk, all, left) = (SimDisk::default(), every(1, 2000), every(20, 2000));
    let mut store = Store::open_with(&disk, 1 << 20, 0).unwrap();
    store.write(&Rows::new(), &all).unwrap();
    let (view, before) = (store.txn.view().clone(), disk.content(FILE).len());
    store.write(&all, &left).unwrap();
    assert_eq!(store.compact().unwrap(), 25);
    let after = disk.content(FILE).len();
    assert!(after < before / 5 && !has_copy(&disk), "from {before} to {after} bytes");
    assert!(store.rows().unwrap() == left && rows(&view).unwrap() == all);

    let mut store = Store::open_with(&disk.after_power_cut(1), 0, u64::MAX).unwrap();
    assert_eq!((store.compact().unwrap(), store.scrub(1)), (0, Ok(())));
    assert!(store.rows().unwrap() == left);
}

#[test]
fn half_of_a_written_converted_or_received_file_must_be_deleted() {
    let history = [Rows::new(), every(1, 40)];
    let received = SimDisk::default();
    let mut database = Store::open(&received).unwrap().database;
    database.install(receive(database.incoming(), &history[1]).unwrap()).unwrap();
    drop(database);
    for disk in [written(&history).0, plain(&history).remove(1), received] {
        let mut store = Store::open(&disk).unwrap();
        store.write(&history[1], &every(1, 21)).unwrap();
        assert!(!store.tick(PLENTY).unwrap());
        store.write(&every(1, 21), &every(1, 20)).unwrap();
        assert!(!store.tick(Offer { step_bytes: 21 * 1024, ..PLENTY }).unwrap(), "too few bytes");
        assert_eq!((store.compact().unwrap(), store.reusable()), (5, 0));
    }
}

#[test]
fn the_copy_gets_all_changes_and_overtakes_a_fast_writer() {
    let (start, left) = thinned(300);
    for seed in 0..10 {
        let (disk, mut model, mut dice) = (start.after_kill(), left.clone(), Dice(seed));
        let mut store = Store::open(&disk).unwrap();
        store.tick(PLENTY).unwrap();
        for round in (0..).take_while(|_| has_copy(&disk)) {
            assert!(round < 10, "seed {seed}");
            let frozen = store.database.begin_checkpoint(&mut store.txn);
            let keys = (0..20).map(|_| (format!("key {:04}", dice.below(60) * 5), dice.below(3)));
            for (key, size) in keys.chain([(format!("last {round}"), 20)]) {
                if size == 0 {
                    model.remove(key.as_bytes());
                    store.txn.delete(key.into());
                } else {
                    model.insert(key.clone().into(), vec![round; size * 500]);
                    store.txn.put(key.into(), vec![round; size * 500]);
                }
            }
            store.txn.merge(|_, _| ());
            store.database.end_checkpoint(&mut store.txn, frozen.write().unwrap()).unwrap();
            assert!(store.rows().unwrap() == model, "seed {seed}");
        }
        assert!(store.reusable() < 20_000, "seed {seed}: it was not compacted");
        store.write(&model, &model).unwrap();
        assert!(Store::open(&disk.after_power_cut(seed)).unwrap().rows().unwrap() == model);
    }
}

#[test]
fn no_checkpoint_is_lost_with_a_fault_at_each_step() {
    let (start, left) = thinned(60);
    let history = [0, 1, 2, 3].map(|round| {
        let changed = (round > 0).then(|| (b"a".to_vec(), vec![round]));
        left.clone().into_iter().chain(changed).collect::<Rows>()
    });
    let steps = |disk: &SimDisk| {
        let Ok(mut store) = Store::open(disk) else { return 0 };
        store.database.offer(PLENTY);
        history.windows(2).take_while(|pair| store.write(&pair[0], &pair[1]).is_ok()).count()
    };
    let mut ends = [0, 0];
    with_each_fault(&start, steps, |disk, done, how| {
        let store = Store::open(disk).unwrap_or_else(|error| panic!("{how}: {error}"));
        let found = store.rows().unwrap_or_else(|error| panic!("{how}: {error}"));
        assert!(history[*done..].iter().take(2).any(|rows| *rows == found), "{how}");
        assert!(!has_copy(disk), "{how}");
        ends[usize::from(store.reusable() == 0)] += 1;
    });
    assert!(!ends.contains(&0), "both files are found: {ends:?}");
}

#[test]
fn a_disk_that_is_full_at_any_step_only_postpones_the_compaction() {
    let (start, left) = thinned(60);
    for at in 0.. {
        let disk = start.after_kill();
        let mut store = Store::open(&disk).unwrap();
        disk.inject(at, Fault::Full);
        store.compact().unwrap();
        assert!(store.rows().unwrap() == left && !has_copy(&disk), "{at}");
        if store.reusable() == 0 {
            return assert!(at > 10);
        }
        disk.inject(u64::from(u32::MAX), Fault::Full);
        store.pause();
        store.compact().unwrap();
        assert!(store.rows().unwrap() == left, "{at}");
        assert_eq!(Store::open(&disk.after_kill()).unwrap().reusable(), 0, "{at}");
    }
}

#[test]
fn a_compaction_waits_for_room_and_longer_after_each_failure() {
    let (disk, _) = thinned(100);
    let mut store = Store::open(&disk).unwrap();
    let room = |rows: u64| Offer { room_bytes: rows * 1024, ..PLENTY };
    assert!(!store.tick(room(30)).unwrap());
    assert!(store.tick(room(31)).unwrap());
    for pause in [60, 120, 240] {
        assert!(store.tick(room(11)).unwrap() && has_copy(&disk));
        assert!(store.tick(room(10)).unwrap() && !has_copy(&disk));
        assert_eq!(store.pause(), pause);
    }
}

#[test]
fn a_lack_of_room_is_logged_once_for_each_attempt() {
    let log = tempfile::NamedTempFile::new().unwrap();
    // With only one subscriber, tracing disables a line that another thread reaches first.
    let _second = tracing::Dispatch::new(tracing_subscriber::registry());
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(log.reopen().unwrap());
    let _default = tracing::subscriber::set_default(subscriber.finish());
    let text = || std::fs::read_to_string(&log).unwrap();
    let warnings = || text().matches("too little free disk space to compact").count();
    let scarce = Offer { room_bytes: 1024, ..PLENTY };

    let mut store = Store::open(&thinned(100).0).unwrap();
    store.tick(Offer { step_bytes: 1 << 20, ..scarce }).unwrap();
    assert_eq!(warnings(), 0, "it is not worth it");
    store.database.offer(PLENTY);
    let frozen = store.database.begin_checkpoint(&mut store.txn);
    store.database.offer(scarce);
    store.database.end_checkpoint(&mut store.txn, frozen.write().unwrap()).unwrap();
    assert_eq!(warnings(), 0, "it has begun");
    assert_eq!((0..100).filter(|_| store.tick(scarce).unwrap()).count(), 1);
    assert_eq!(warnings(), 1, "it was postponed, and cannot begin again");

    let mut store = Store::open(&thinned(100).0).unwrap();
    (0..3).for_each(|_| assert!(!store.tick(scarce).unwrap()));
    assert!(warnings() == 2 && text().contains("missing_bytes=29697"), "{}", text());
}

#[test]
fn a_replaced_file_counts_as_reusable_while_it_is_read() {
    let (start, left) = thinned(600);
    for is_snapshot in [false, true] {
        let disk = start.after_kill();
        let mut store = Store::open(&disk).unwrap();
        let (view, deleted) = (store.txn.view().clone(), store.reusable());
        let old_bytes = disk.content(FILE).len() as u64;
        if is_snapshot {
            store.database.install(receive(store.database.incoming(), &left).unwrap()).unwrap();
            store.txn = Txn::new(store.database.view().unwrap());
        } else {
            store.compact().unwrap();
        }
        let held = store.database.reusable_bytes();
        assert!((deleted + 60 * 1024..=old_bytes).contains(&held), "{held} of {old_bytes}");
        assert!(!store.tick(PLENTY).unwrap(), "it is no reason for a compaction");
        drop(view);
        assert_eq!(store.reusable(), 0);
    }
}

#[test]
fn a_hurried_checkpoint_copies_one_row_more_than_it_adds() {
    let (disk, mut model) = thinned(100);
    let mut store = Store::open(&disk).unwrap();
    store.database.offer(PLENTY);
    for round in 1..=10 {
        for key in ["a", "b"].map(|name| format!("new {round:03}{name}")) {
            model.insert(key.clone().into(), vec![round; 1000]);
            store.txn.put(key.into(), vec![round; 1000]);
        }
        store.txn.merge(|_, _| ());
        let frozen = store.database.begin_checkpoint(&mut store.txn);
        store.database.hurry();
        store.database.end_checkpoint(&mut store.txn, frozen.write().unwrap()).unwrap();
        assert_eq!(has_copy(&disk), round < 10, "round {round}");
    }
    assert!(store.rows().unwrap() == model && store.reusable() == 0);
}

#[test]
fn damage_is_reported_and_not_copied() {
    let (disk, _) = thinned(200);
    let mut store = Store::open(&disk).unwrap();
    store.tick(PLENTY).unwrap();
    flip(&disk, b"row 00150;");
    let text = marked(&disk, store.compact());
    assert!(text.starts_with("d/state/state.redb is damaged: page ") && !has_copy(&disk), "{text}");
    assert_eq!(store.reports.try_recv(), Ok(text));
}

#[test]
fn a_damaged_copy_is_removed_and_the_state_stays_whole() {
    let (disk, left) = thinned(200);
    let mut store = Store::open(&disk).unwrap();
    store.tick(PLENTY).unwrap();
    disk.tamper(&disk.list("d/tmp".as_ref()).unwrap()[0], |bytes| bytes.fill(7));
    assert_eq!(store.compact().unwrap(), 1);
    assert!(store.rows().unwrap() == left && !has_copy(&disk));
    assert!(store.reports.try_recv().is_err());
}

#[test]
fn the_scrub_goes_on_in_the_new_file() {
    let (disk, _) = thinned(100);
    let mut store = Store::open_with(&disk, 0, 1 << 30).unwrap();
    assert_eq!(store.compact().unwrap(), 3);
    store.scrub(store.database.scrubbed().passes() + 2).unwrap();
    flip(&disk, b"row 00050;");
    assert!(store.scrub(u64::MAX).unwrap_err().starts_with("d/state/state.redb is damaged"));
}

#[test]
fn a_snapshot_ends_the_compaction_of_the_state_that_it_replaces() {
    let (disk, _) = thinned(200);
    let mut store = Store::open(&disk).unwrap();
    assert!(store.tick(PLENTY).unwrap() && has_copy(&disk));
    store.database.install(receive(store.database.incoming(), &every(1, 3)).unwrap()).unwrap();
    assert!(!store.tick(PLENTY).unwrap() && !has_copy(&disk));
    assert!(rows(&store.database.view().unwrap()).unwrap() == every(1, 3));
}
