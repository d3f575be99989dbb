//! Damaged files.

use super::super::Overlay;
use super::*;
use crate::testing::sim_disk::Fault;

#[test]
fn none_of_1000_damages_is_silent() {
    let history = history(7);
    let [.., last, next] = &history[..] else { unreachable!() };
    let (sound, older) = written(&history[..7]);
    let mut reported = 0;
    for seed in 0..1000 {
        let (disk, mut dice) = (sound.after_kill(), Dice(seed));
        let path = if seed % 4 == 0 { SUMS } else { FILE };
        // A third of them happens while the file is open.
        let running = (seed % 3 == 0).then(|| Store::open(&disk).unwrap());
        let how = format!("seed {seed}: {}", spoil(&disk, &older, path, &mut dice));
        let used = running.map_or_else(|| Store::open(&disk), Ok).and_then(|mut store| {
            assert!(store.rows()? == *last, "{how}");
            store.write(last, next)?;
            drop(store);
            assert!(Store::open(&disk)?.rows()? == *next, "{how}");
            Ok(())
        });
        if used.is_err() {
            let text = marked(&disk, used);
            assert!(text.starts_with("d/state/state."), "{how}: {text}");
            reported += 1;
        }
    }
    assert!((500..1000).contains(&reported), "{reported}: the others are in free pages");
}

#[test]
fn after_damage_was_met_nothing_is_read_or_written_and_it_is_reported_once() {
    let history = history(2);
    let (disk, _) = written(&history);
    let mut store = Store::open(&disk).unwrap();
    let (first, (last, value)) =
        (history[2].keys().next().unwrap(), history[2].last_key_value().unwrap());
    let sound = disk.content(FILE);
    flip(&disk, value);
    assert!(store.txn.get(first).unwrap().is_some());
    let text = marked(&disk, store.txn.get(last));
    assert!(text.starts_with("d/state/state.redb is damaged: page "), "{text}");

    disk.tamper(FILE, |bytes| *bytes = sound);
    assert_eq!(marked(&disk, store.txn.get(first)), text);
    assert_eq!(marked(&disk, store.txn.value_len(first)), text);
    assert_eq!(marked(&disk, store.rows()), text);
    assert_eq!(marked(&disk, store.write(&history[2], &history[1])), text);
    assert_eq!(store.reports.try_iter().collect::<Vec<_>>(), [text.as_str()]);
    drop(store);
    assert_eq!(marked(&disk, Store::open(&disk)), text);
}

#[test]
fn damage_is_reported_although_the_disk_takes_no_marker() {
    let history = history(1);
    let (disk, _) = written(&history);
    let store = Store::open(&disk).unwrap();
    flip(&disk, b"key ");
    disk.inject(0, Fault::Full);
    assert!(matches!(store.rows(), Err(Error::Damaged(_))));
    assert_eq!(store.reports.try_iter().count(), 1);
}

#[test]
fn a_missing_empty_old_or_foreign_file_is_named() {
    let history = history(3);
    let ((sound, older), (foreign, _)) = (written(&history), written(&history));
    let cases = [
        (FILE, None, "state.redb is damaged: the file is missing"),
        (SUMS, None, "state.sums is damaged: the file is missing"),
        (FILE, Some(Vec::new()), "state.redb is damaged: the file is empty"),
        (SUMS, Some(Vec::new()), "state.sums is damaged: it has no readable checksums"),
        (FILE, Some(older[2].content(FILE)), "state.redb is damaged: its first page is not of"),
        (SUMS, Some(older[2].content(SUMS)), "state.sums is damaged: it is readable up to"),
        (SUMS, Some(foreign.content(SUMS)), "state.sums is damaged: it has the checksums of"),
    ];
    for (path, content, expected) in cases {
        let disk = sound.after_kill();
        match content {
            Some(content) => disk.tamper(path, |bytes| *bytes = content),
            None => disk.remove(path.as_ref()).unwrap(),
        }
        let text = marked(&disk, Store::open(&disk));
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn a_state_that_is_expected_is_not_made_anew() {
    let (disk, watch) = (SimDisk::default(), Watch { expects_state: true, ..Watch::default() });
    let opened = Database::open_watched(Arc::new(disk.clone()), "d".as_ref(), 0, watch);
    assert!(marked(&disk, opened).contains("the file is missing"));
}

#[test]
fn damage_in_a_replaced_file_fails_its_views_and_not_the_new_state() {
    let (disk, _) = written(&history(1));
    let (mut store, old_file) = (Store::open(&disk).unwrap(), disk.open(FILE.as_ref()).unwrap());
    let (mut incoming, mut new) = (store.database.incoming().unwrap(), Overlay::default());
    new.insert(b"a", Some(b"new"));
    incoming.insert(&new).unwrap();
    incoming.finish().unwrap();
    store.database.install(incoming).unwrap();

    old_file.set_size(PAGE_BYTES as u64).unwrap();
    assert!(matches!(store.rows(), Err(Error::Damaged(_))));
    assert_eq!(rows(&store.database.view().unwrap()).unwrap().len(), 1);
    assert_eq!((store.reports.try_recv().ok(), disk.read(MARKER.as_ref()).unwrap()), (None, None));

    flip(&disk, b"anew");
    let text = marked(&disk, store.database.view().and_then(|view| rows(&view)));
    assert!(text.starts_with(FILE), "{text}");
}

#[test]
fn a_page_that_stays_unreadable_on_a_working_disk_is_damage() {
    let history = history(2);
    let (sound, _) = written(&history);
    let read = |offset, count| {
        let disk = sound.after_kill();
        let store = Store::open(&disk).unwrap();
        disk.fail_reads(offset, count);
        (store.rows(), store.reports.try_recv().ok())
    };
    let (rows, report) = read(PAGE_BYTES as u64, 1);
    assert_eq!((rows.unwrap(), report), (history[2].clone(), None), "a passing fault");
    let (rows, report) = read(PAGE_BYTES as u64, u64::MAX);
    assert!(matches!(rows, Err(Error::Damaged(_))), "{rows:?}");
    assert!(report.unwrap().contains("cannot be read: Input/output error"));
    let (rows, report) = read(0, u64::MAX);
    assert!(rows.is_err() && report.is_none(), "the whole disk is gone, and may come back");
}
