//! State files of data format 2.

use super::super::needs_conversion;
use super::crash::with_each_fault;
use super::*;

#[test]
fn a_plain_file_is_converted_and_plain_redb_refuses_the_result() {
    let history = history(4);
    let disk = plain(&history[..4]).pop().unwrap();
    assert!(needs_conversion(&disk, "d".as_ref()).unwrap());
    let mut store = Store::open_with(&disk, 0, u64::MAX).unwrap();
    assert!(!needs_conversion(&disk, "d".as_ref()).unwrap());
    store.scrub(1).unwrap();
    assert_eq!(store.rows().unwrap(), history[3]);
    store.write(&history[3], &history[4]).unwrap();
    drop(store);

    let file = PlainFile(disk.open(FILE.as_ref()).unwrap());
    let refusal = redb::Builder::new().create_with_backend(file).unwrap_err().to_string();
    assert!(refusal.contains("magic number"), "{refusal}");
    assert_eq!(Store::open(&disk).unwrap().rows().unwrap(), history[4]);
}

#[test]
fn a_conversion_survives_a_fault_at_each_step() {
    let history = history(3);
    let start = plain(&history).pop().unwrap();
    let steps = |disk: &SimDisk| drop(Store::open(disk));
    with_each_fault(&start, steps, |disk, (), how| {
        let found = Store::open(disk).and_then(|store| store.rows());
        assert!(found.unwrap_or_else(|error| panic!("{how}: {error}")) == history[3], "{how}");
    });
}

#[test]
fn a_damaged_plain_file_gets_no_checksums() {
    let history = history(5);
    let mut older = plain(&history);
    let (sound, mut reported) = (older.pop().unwrap(), 0);
    for seed in 0..300 {
        let disk = sound.after_kill();
        let how = format!("seed {seed}: {}", spoil(&disk, &older, FILE, &mut Dice(seed)));
        let spoilt = disk.content(FILE);
        match Store::open(&disk) {
            Ok(store) => {
                // Nothing tells that the header of a plain file is old. The log does the rest.
                let is_old = spoilt[..320] != sound.content(FILE)[..320];
                let found = store.rows().unwrap_or_else(|error| panic!("{how}: {error}"));
                assert!(found == history[5] || is_old && history.contains(&found), "{how}");
            }
            refused => {
                marked(&disk, refused);
                assert!(disk.content(FILE) == spoilt, "{how}: the file is left as it was");
                reported += 1;
            }
        }
    }
    assert!(reported > 75, "{reported}");
}

#[test]
fn a_converted_file_is_never_converted_again() {
    let history = history(2);
    let converted = plain(&history[..2]).pop().unwrap();
    let before = converted.content(FILE);
    Store::open(&converted).unwrap().write(&history[1], &history[2]).unwrap();

    let disk = converted.after_kill();
    disk.remove(SUMS.as_ref()).unwrap();
    assert!(marked(&disk, Store::open(&disk)).contains("state.sums is damaged"));
    converted.tamper(FILE, |bytes| *bytes = before);
    assert!(marked(&converted, Store::open(&converted)).contains("older than its checksums"));
}
