//! The scrub.

use super::*;
use crate::testing::sim_disk::Fault;

const FAST: u64 = 1 << 32;

#[test]
fn the_scrub_finds_damage_in_each_row_although_it_is_cached() {
    let history = history(2);
    let (sound, _) = written(&history);
    for value in history[2].values().step_by(7).chain(history[2].values().last()) {
        let disk = sound.after_kill();
        let store = Store::open_with(&disk, 1 << 20, FAST).unwrap();
        assert_eq!(store.rows().unwrap(), history[2]);
        store.scrub(1).unwrap();
        flip(&disk, value);
        let report = store.scrub(store.database.scrubbed().passes() + 2).unwrap_err();
        assert_eq!(marked(&disk, store.rows()), report);
    }
}

#[test]
fn the_scrub_finds_damage_that_only_a_start_would_meet() {
    let (sound, older) = written(&history(2));
    let damages: [&dyn Fn(&SimDisk); 5] = [
        &|disk| disk.tamper(SUMS, |bytes| bytes[100] ^= 1),
        &|disk| disk.tamper(FILE, |bytes| bytes[20] ^= 1),
        &|disk| {
            disk.tamper(FILE, |bytes| bytes[..512].copy_from_slice(&older[1].content(FILE)[..512]))
        },
        &|disk| disk.remove(SUMS.as_ref()).unwrap(),
        &|disk| disk.remove(FILE.as_ref()).unwrap(),
    ];
    for damage in damages {
        let disk = sound.after_kill();
        let store = Store::open_with(&disk, 0, FAST).unwrap();
        damage(&disk);
        let report = store.scrub(store.database.scrubbed().passes() + 2).unwrap_err();
        assert_eq!(marked(&disk, store.rows()), report);
    }
}

#[test]
fn the_scrub_passes_over_free_pages_that_are_damaged_or_torn() {
    let mut history = history(3);
    history[1].insert(b"gone".to_vec(), b"only in a free page".to_vec());
    let (disk, _) = written(&history[..3]);
    flip(&disk, b"only in a free page");
    let mut store = Store::open(&disk).unwrap();
    disk.inject(15, Fault::PowerCut);
    store.write(&history[2], &history[3]).unwrap_err();
    let store = Store::open_with(&disk.after_power_cut(3), 0, FAST).unwrap();
    store.scrub(2).unwrap();
    let scrubbed = store.database.scrubbed();
    assert!(scrubbed.bytes() > 2 * history[2].values().map(Vec::len).sum::<usize>() as u64);
    assert!(scrubbed.last_pass().is_some());
}

#[test]
fn the_scrub_goes_on_while_checkpoints_reuse_its_pages() {
    let history = history(10);
    let (disk, _) = written(&history[..2]);
    let mut store = Store::open_with(&disk, 0, FAST).unwrap();
    for round in 0..100 {
        store.write(&history[1 + round % 10], &history[1 + (round + 1) % 10]).unwrap();
    }
    store.scrub(store.database.scrubbed().passes() + 2).unwrap();
}

#[test]
fn the_scrub_keeps_to_its_rate_and_a_checkpoint_does_not_set_it_back() {
    let rows: Rows = (0..1000_u32).map(|key| (key.to_be_bytes().into(), vec![1; 1000])).collect();
    let (disk, _) = written(&[Rows::new(), rows.clone()]);
    let (watch, rate) = (Stopwatch::start(), 2 << 20);
    let mut store = Store::open_with(&disk, 0, rate).unwrap();
    let scrubbed = store.database.scrubbed();
    while scrubbed.passes() == 0 {
        assert!(watch.stop().elapsed() < PATIENCE, "the scrub makes no progress");
        // One in each step, so that a scrub that began anew would never end.
        let before = scrubbed.bytes();
        store.write(&Rows::new(), &Rows::new()).unwrap();
        while scrubbed.bytes() < before + 200_000 && scrubbed.passes() == 0 {
            assert_eq!(store.reports.recv_timeout(Duration::from_millis(1)).ok(), None);
        }
    }
    assert!(watch.stop().elapsed() > Duration::from_millis(300), "1 MB at 2 MiB a second");
}

#[test]
fn the_scrub_gets_past_rows_that_take_longer_than_a_checkpoint() {
    let rows: Rows = (0..3).map(|key| (vec![key], vec![1; 4_000_000])).collect();
    let (disk, _) = written(&[Rows::new(), rows]);
    let (watch, mut store) = (Stopwatch::start(), Store::open_with(&disk, 1 << 26, FAST).unwrap());
    while store.database.scrubbed().passes() < 3 {
        assert!(watch.stop().elapsed() < PATIENCE, "the scrub makes no progress");
        store.write(&Rows::new(), &Rows::new()).unwrap();
    }
    store.scrub(3).unwrap();
}
