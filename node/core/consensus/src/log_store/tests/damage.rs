//! Damage is reported, and torn writes are truncated.

use balsa_engine::storage::Disk;
use balsa_engine::testing::sim_disk::SimDisk;

use super::rig::{Model, Rig, small};
use crate::log_store::segment::segment_name;
use crate::log_store::{Damage, Error, RECEIPT};
use crate::raft::codec::log_id;

/// A log of several segments with all kinds of records.
fn log() -> (SimDisk, Rig) {
    let disk = SimDisk::default();
    let mut rig = Rig::open(&disk, small()).unwrap();
    rig.vote(1);
    rig.append(1, 20, 100);
    rig.settle();
    rig.truncate(15);
    rig.settle();
    rig.append(2, 20, 100);
    rig.vote(2);
    rig.settle();
    rig.purge(log_id(1, 3));
    rig.append(2, 3, 60);
    rig.settle();
    (disk, rig)
}

/// Number and end of the last segment, including the seal.
fn end(rig: &Rig) -> (u64, usize) {
    let tail = &rig.writer.tail;
    (tail.segment.number, tail.end as usize)
}

/// The file and offset of the error when the log is opened.
fn refused(disk: &SimDisk) -> (String, u64) {
    match Rig::open(disk, small()).map(|rig| Model::of(&rig.store)) {
        Err(Error::Damaged { file, offset, .. }) => {
            (file.file_name().unwrap().to_str().unwrap().to_owned(), offset)
        }
        Err(error) => panic!("the damage was not recognised: {error}"),
        Ok(model) => panic!("the damage was accepted: {model:?}"),
    }
}

#[test]
fn a_flipped_bit_is_reported_with_file_and_offset_or_harmless() {
    let (disk, rig) = log();
    let (last, end) = end(&rig);
    assert!(last > 2, "several segments");
    let (mut refusals, mut harmless) = (0, 0);
    for number in 1..=last {
        let name = segment_name(number);
        let bytes = if number == last { end } else { disk.content(&name).len() };
        for at in 0..bytes {
            let disk = disk.after_kill();
            disk.tamper(&name, |content| content[at] ^= 1 << (at % 8));
            match Rig::open(&disk, small()) {
                Ok(opened) => {
                    assert_eq!(&Model::of(&opened.store), rig.model(), "{name}, byte {at}");
                    harmless += 1; // padding, the last seal, or bytes after the last record
                }
                Err(Error::Damaged { file, offset, .. }) => {
                    assert!(file.ends_with(&name), "{name}, byte {at}: {}", file.display());
                    assert!(
                        offset <= at as u64 && at as u64 - offset < 160,
                        "byte {at}, record at {offset}"
                    );
                    refusals += 1;
                }
                Err(error) => panic!("{name}, byte {at}: {error}"),
            }
        }
    }
    assert!(harmless < refusals / 10, "{harmless} harmless, {refusals} refused");
}

#[test]
fn damage_to_the_last_synced_record_is_detected() {
    let (disk, rig) = log();
    let (last, end) = end(&rig);
    let record = end - 24 - 96; // a seal, and an entry of 60 bytes before it
    disk.tamper(segment_name(last), |content| content[record + 50] ^= 1);
    assert_eq!(refused(&disk), (segment_name(last), record as u64));
}

#[test]
fn zeroed_records_are_detected_by_the_seal_after_them() {
    let (disk, rig) = log();
    let (last, end) = end(&rig);
    disk.tamper(segment_name(last), |content| content[end - 24 - 200..end - 24].fill(0));
    refused(&disk);
}

#[test]
fn a_torn_batch_is_truncated_for_good() {
    let (_, rig) = log();
    let before = rig.model().clone();
    let (disk, mut rig) = log();
    rig.append(3, 3, 100);
    rig.append(3, 3, 100);
    let receipt = disk.content(RECEIPT);
    rig.step();
    disk.tamper(RECEIPT, |content| *content = receipt);
    let (last, end) = end(&rig);
    let group = end - 6 * 136;
    // The second of six records is torn. The later ones are whole.
    disk.tamper(segment_name(last), |content| content[group + 136 + 40] ^= 1);
    let mut rig = Rig::open(&disk, small()).unwrap();
    assert_eq!(rig.model().entries.len(), before.entries.len() + 1);
    assert_eq!(rig.writer.tail.end as usize, group + 136);
    // An entry of the same size ends where the third one began.
    rig.append(4, 1, 100);
    rig.step();
    let reopened = Rig::open(&disk, small()).unwrap();
    assert_eq!(&Model::of(&reopened.store), rig.model());
}

/// A copy of `disk` on which no receipt says what segment `number` had.
fn unexplained(disk: &SimDisk, rig: &Rig, number: u64) -> SimDisk {
    let disk = disk.after_kill();
    if number == end(rig).0 {
        disk.remove(RECEIPT.as_ref()).unwrap();
    }
    disk
}

#[test]
fn a_truncated_segment_is_detected() {
    let (disk, rig) = log();
    for number in 1..=end(&rig).0 {
        let disk = unexplained(&disk, &rig, number);
        disk.tamper(segment_name(number), |content| content.truncate(1500));
        assert_eq!(refused(&disk), (segment_name(number), 1500));
    }
}

#[test]
fn a_missing_segment_is_detected() {
    let (disk, mut rig) = log();
    // Fill more than half of the last segment, so that the next one is created.
    rig.append(2, 9, 100);
    rig.settle();
    for number in 1..=end(&rig).0 {
        let disk = unexplained(&disk, &rig, number);
        disk.remove(segment_name(number).as_ref()).unwrap();
        match Rig::open(&disk, small()).map(drop) {
            Err(Error::Damaged { damage: Damage::MissingSegment(missing), .. }) => {
                assert_eq!(missing, number)
            }
            other => panic!("segment {number}: {other:?}"),
        }
    }
}

#[test]
fn a_damaged_meta_file_is_detected() {
    let (disk, _) = log();
    disk.tamper("log.meta", |content| content[12] ^= 1);
    assert_eq!(refused(&disk).0, "log.meta");
}

#[test]
fn old_records_in_a_reused_file_are_not_replayed() {
    let disk = SimDisk::default();
    let mut rig = Rig::open(&disk, small()).unwrap();
    let mut recycled = 0;
    for round in 0..30 {
        rig.append(1, 6, 200);
        rig.settle();
        rig.purge(log_id(1, round * 6 + 3));
        rig.vote(round);
        rig.settle();
        let (last, end) = end(&rig);
        let rest = &disk.content(segment_name(last))[end..];
        recycled += usize::from(rest.iter().any(|byte| *byte != 0));
        let reopened = Rig::open(&disk.after_power_cut(round), small()).unwrap();
        assert_eq!(&Model::of(&reopened.store), rig.model());
    }
    assert!(recycled > 10, "{recycled} times, the file had been used before");
}

#[test]
fn values_of_clients_are_not_mistaken_for_records() {
    use crate::log_store::record::{Key, Record, stamp};
    // A value full of seals with a high `synced`, valid except for the salt, which clients do not
    // know.
    let mut forged = Vec::new();
    Record::Seal.push(&mut forged);
    stamp(&mut forged, Key { salt: 0, segment: 1 }, 2000);
    let forged = forged.repeat(20);
    let disk = SimDisk::default();
    let mut rig = Rig::open(&disk, small()).unwrap();
    rig.append(1, 2, 100);
    rig.settle();
    let payload = openraft::EntryPayload::Normal(crate::raft::types::Command::encoded(forged));
    let entry = openraft::entry::RaftEntry::new(log_id(1, 2), payload);
    rig.store.append_entries([entry], openraft::storage::IOFlushed::noop()).unwrap();
    rig.vote(1);
    rig.step();
    let at = end(&rig).1 - 48 - 400;
    disk.tamper(segment_name(1), |content| content[at] ^= 1);
    let opened = Rig::open(&disk, small()).unwrap();
    assert_eq!(Model::of(&opened.store).entries.len(), 2, "the torn entry is truncated");
}
