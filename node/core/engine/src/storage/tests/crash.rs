//! A power cut or a failed sync never looks like damage.

use std::path::PathBuf;

use super::super::{Incoming, Overlay};
use super::*;
use crate::testing::sim_disk::Fault;

/// Runs `steps` on copies of `start`, with a fault at each operation and at each sync. `check` gets
/// what a restart may then find, and what `steps` has returned.
pub(super) fn with_each_fault<T>(
    start: &SimDisk,
    steps: impl Fn(&SimDisk) -> T,
    mut check: impl FnMut(&SimDisk, &T, String),
) {
    let whole = start.after_kill();
    steps(&whole);
    let operations = whole.operations() - start.operations();
    // Short runs get more ways to lose sectors and names.
    let seeds = (100 / operations).max(1);
    for at in 0..=operations {
        let disk = start.after_kill();
        disk.inject(at, Fault::PowerCut);
        let done = steps(&disk);
        for seed in (0..seeds).map(|seed| at + seed * 1000) {
            check(&disk.after_power_cut(seed), &done, format!("power cut at {at}, seed {seed}"));
        }
        check(&cut_in_restart(&disk, at % 9, !at), &done, format!("kill at {at}"));
    }
    for at in 0..whole.syncs() - start.syncs() {
        let disk = start.after_kill();
        disk.inject(at, Fault::LostSync);
        let done = steps(&disk);
        for cut in 0..seeds {
            check(&cut_in_restart(&disk, cut, at), &done, format!("lost sync {at}, cut at {cut}"));
        }
        let found = Store::open(&disk).and_then(|store| store.rows()).ok();
        let left = disk.after_power_cut(at);
        check(&left, &done, format!("lost sync {at}"));
        assert!(Store::open(&left).and_then(|store| store.rows()).ok() == found, "lost sync {at}");
    }
}

/// What is left if the process is killed, and the power fails while the next one recovers.
fn cut_in_restart(disk: &SimDisk, skipped: u64, seed: u64) -> SimDisk {
    let restarted = disk.after_kill();
    restarted.inject(skipped, Fault::PowerCut);
    let _ = Store::open(&restarted);
    restarted.after_power_cut(seed)
}

/// Writes the checkpoints of `history` with each fault. Returns the sizes of the file at `path`
/// after each of them, without a fault.
fn checkpoints_with_each_fault(start: &SimDisk, history: &[Rows], path: &str) -> Vec<usize> {
    let steps = |disk: &SimDisk| {
        let Ok(mut store) = Store::open(disk) else { return 0 };
        history.windows(2).take_while(|pair| store.write(&pair[0], &pair[1]).is_ok()).count()
    };
    with_each_fault(start, steps, |disk, done, how| {
        let store = Store::open(disk).unwrap_or_else(|error| panic!("{how}: {error}"));
        let found = store.rows().unwrap_or_else(|error| panic!("{how}: {error}"));
        assert!(history[*done..].iter().take(2).any(|rows| *rows == found), "{how}");
        // A checkpoint reuses torn pages.
        let copy = disk.after_kill();
        let next = Store::open(&copy).and_then(|mut store| {
            store.write(&found, &one(vec![9; 9000]))?;
            store.rows()
        });
        assert!(next.unwrap_or_else(|error| panic!("{how}: {error}")) == one(vec![9; 9000]));
    });
    let disk = start.after_kill();
    let mut store = Store::open(&disk).unwrap();
    let size = |pair: &[Rows]| {
        store.write(&pair[0], &pair[1]).unwrap();
        disk.content(path).len()
    };
    history.windows(2).map(size).collect()
}

fn one(value: Vec<u8>) -> Rows {
    Rows::from([(b"a".to_vec(), value)])
}

#[test]
fn a_file_grows_with_a_fault_at_each_step() {
    let history = [Rows::new(), one(vec![1]), one(vec![2; 600_000])];
    let sizes = checkpoints_with_each_fault(&SimDisk::default(), &history, FILE);
    assert!(sizes[0] < sizes[1], "{sizes:?}");
}

#[test]
fn a_file_shrinks_with_a_fault_at_each_step() {
    let history = [Rows::new(), one(vec![1])];
    let (start, bytes) = (plain(&history[..1]).remove(0), 1025 * PAGE_BYTES);
    start.tamper(FILE, |file| file.resize(bytes, 0));
    let sizes = checkpoints_with_each_fault(&start, &history, FILE);
    assert!(sizes[0] < bytes, "{sizes:?}");
}

#[test]
fn the_file_of_checksums_is_replaced_with_a_fault_at_each_step() {
    let history: Vec<_> = [Rows::new()].into_iter().chain((0..11).map(|n| one(vec![n]))).collect();
    let (start, _) = written(&history[..7]);
    let sizes = checkpoints_with_each_fault(&start, &history[6..], SUMS);
    assert!(!sizes.is_sorted(), "{sizes:?}");
}

pub(super) fn receive(incoming: Result<Incoming, Error>, rows: &Rows) -> Result<Incoming, Error> {
    let (mut incoming, mut overlay) = (incoming?, Overlay::default());
    rows.iter().for_each(|(key, value)| overlay.insert(key, Some(value)));
    incoming.insert(&overlay)?;
    incoming.finish()?;
    Ok(incoming)
}

#[test]
fn an_install_leaves_the_old_state_or_the_new_one_after_a_fault_at_each_step() {
    let history = history(2);
    let (start, _) = written(&history[..2]);
    let steps = |disk: &SimDisk| {
        let mut store = Store::open(disk)?;
        store.database.install(receive(store.database.incoming(), &history[2])?)
    };
    with_each_fault(&start, steps, |disk, done, how| {
        let found = Store::open(disk).and_then(|store| store.rows());
        let found = found.unwrap_or_else(|error| panic!("{how}: {error}"));
        assert!(found == history[2] || found == history[1] && done.is_err(), "{how}");
        assert_eq!(disk.list("d/state".as_ref()).unwrap(), [FILE, SUMS].map(PathBuf::from));
        assert!(disk.list("d/tmp".as_ref()).unwrap().is_empty(), "{how}");
    });
}

#[test]
fn a_load_makes_no_sync_and_is_whole_after_its_install() {
    let row = |key: u32| (key.to_be_bytes().to_vec(), vec![key as u8; 50 << (key % 10)]);
    let rows: Rows = (0..2000).map(row).collect();
    let pairs: Vec<_> = rows.iter().map(|(key, value)| (&key[..], &value[..])).collect();

    // Without a cache, redb reads pages again that are not written yet.
    for cache_bytes in [0, 64 << 20] {
        let disk = SimDisk::default();
        let mut store = Store::open_with(&disk, cache_bytes, 0).unwrap();
        let mut incoming = store.database.incoming().unwrap();
        let syncs = disk.syncs();
        pairs.chunks(200).try_for_each(|frame| incoming.append(frame)).unwrap();
        assert_eq!(disk.syncs(), syncs);
        assert!(incoming.append(&pairs[..1]).is_err(), "the row is out of order");

        incoming.finish().unwrap();
        store.database.install(incoming).unwrap();
        assert!(Store::open(&disk.after_power_cut(1)).unwrap().rows().unwrap() == rows);
    }
}

#[test]
fn a_damaged_state_is_replaced_or_still_marked_after_a_fault_at_each_step() {
    let history = history(2);
    let (start, _) = written(&history[..2]);
    flip(&start, b"key ");
    let text = marked(&start, Store::open(&start).and_then(|store| store.rows()));
    let replace = |disk: &SimDisk| {
        let incoming = Database::replacements(Arc::new(disk.clone()), "d".as_ref(), 0)?;
        receive(incoming(), &history[2])?.replace_state()
    };
    with_each_fault(&start, replace, |disk, done, how| {
        let disk = disk.after_kill();
        if let Err(error) = Store::open(&disk) {
            assert!(done.is_err() && error.to_string() == text, "{how}: {error}");
            replace(&disk).unwrap();
        }
        assert!(Store::open(&disk).unwrap().rows().unwrap() == history[2], "{how}");
    });
}
