//! A state that is larger than its cache, on a slow disk.

use super::{Dice, Error, FILE, PAGE_BYTES, Rows, SimDisk, Store, rows};

const KEYS: usize = 8000;
/// Three rows fit a page.
const LEAVES: u64 = KEYS as u64 / 3;

fn key(number: usize) -> Vec<u8> {
    format!("key {number:05}").into()
}

fn row(number: usize, version: u8) -> (Vec<u8>, Vec<u8>) {
    (key(number), vec![version; 1200])
}

fn filled(disk: &SimDisk) -> (Store, Rows) {
    let mut store = Store::open_with(disk, 2 << 20, 0).unwrap();
    let all = (0..KEYS).map(|number| row(number, 0)).collect();
    store.write(&Rows::new(), &all).unwrap();
    (store, all)
}

/// Changes rows at random, which moves their pages.
fn scatter(store: &mut Store, version: u8) -> Rows {
    let mut dice = Dice(version.into());
    let changed = (0..1000).map(|_| row(dice.below(KEYS), version)).collect();
    store.write(&Rows::new(), &changed).unwrap();
    changed
}

#[test]
fn a_checkpoint_overlaps_its_reads() {
    let disk = SimDisk::default();
    let (mut store, mut all) = filled(&disk);
    disk.drop_cache();
    all.extend(scatter(&mut store, 1));
    assert!(disk.misses().overlap >= 4, "{:?}", disk.misses());
    assert!(store.rows().unwrap() == all);
}

#[test]
fn a_miss_reads_only_its_page_and_a_scan_of_neighbours_rarely_waits() {
    let disk = SimDisk::default();
    let (store, all) = filled(&disk);
    disk.drop_cache();
    for step in 0..100 {
        store.txn.get(&key(step * 3001 % KEYS)).unwrap().unwrap();
    }
    assert_eq!(disk.misses().pages, disk.misses().waits);
    disk.drop_cache();
    assert!(store.rows().unwrap() == all);
    assert!(disk.misses().waits < LEAVES / 4, "{:?}", disk.misses());
}

#[test]
fn a_full_scan_of_scattered_pages_rarely_waits_and_leaves_hot_ones_in_the_cache() {
    let disk = SimDisk::default();
    let (mut store, mut all) = filled(&disk);
    (1..4).for_each(|version| all.extend(scatter(&mut store, version)));
    let read_hot = || (0..60).for_each(|number| drop(store.txn.get(&key(number)).unwrap()));
    read_hot();
    disk.drop_cache();
    assert!(rows(&store.txn.view().for_full_scan().unwrap()).unwrap() == all);
    assert!(disk.misses().waits < LEAVES / 50, "{:?}", disk.misses());
    disk.drop_cache();
    read_hot();
    // They have 20 pages. redb's cache has many parts, and one may have had no room.
    assert!(disk.misses().pages < 10, "{:?}", disk.misses());
}

#[test]
fn a_full_scan_has_the_rows_of_its_view_whenever_checkpoints_come() {
    let (mut store, all) = filled(&SimDisk::default());
    let early = store.txn.view().for_full_scan().unwrap();
    (1..4).for_each(|version| drop(scatter(&mut store, version)));
    assert!(rows(&early).unwrap() == all);
    drop(early);

    let view = store.txn.view().clone();
    let all = rows(&view).unwrap();
    scatter(&mut store, 4);
    assert!(rows(&view.for_full_scan().unwrap()).unwrap() == all);
    assert!(store.reports.try_recv().is_err());
}

#[test]
fn a_full_scan_reports_damage() {
    let disk = SimDisk::default();
    let (mut store, _) = filled(&disk);
    store.write(&Rows::new(), &[row(KEYS / 2, 0xab)].into()).unwrap();
    disk.tamper(FILE, |file| {
        let has_row = |page: &&mut [u8]| page.chunks(64).any(|part| part == [0xab; 64]);
        file.chunks_mut(PAGE_BYTES).filter(has_row).for_each(|page| page[2000] ^= 1);
    });
    let scanned = store.txn.view().for_full_scan().and_then(|view| rows(&view));
    assert!(matches!(scanned, Err(Error::Damaged(_))));
    assert!(store.reports.try_recv().unwrap().contains("does not match its checksum"));
}
