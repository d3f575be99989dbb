//! Reading from memory and from segments.

use balsa_engine::testing::sim_disk::SimDisk;
use futures::StreamExt;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use openraft::storage::{IOFlushed, RaftLogReader};

use super::all;
use super::rig::{Rig, small};
use crate::log_store::segment::segment_name;
use crate::log_store::{Damage, Error, LogHandle, Options};
use crate::raft::codec::log_id;
use crate::raft::types::{Entry, command_of};
use balsa_telemetry::log::LogMeter;

fn block_on<T>(future: impl Future<Output = T>) -> T {
    futures::FutureExt::now_or_never(future).expect("reading never waits")
}

fn rig() -> Rig {
    Rig::open(&SimDisk::default(), small()).unwrap()
}

/// A log with `count` entries on disk, and a reader.
fn written(count: u64) -> (Rig, LogHandle) {
    let mut rig = rig();
    rig.append(1, count, 100);
    rig.settle();
    let reader = rig.store.handle();
    (rig, reader)
}

fn some(reader: &mut LogHandle, start: u64, end: u64) -> Vec<Entry> {
    block_on(reader.limited_get_log_entries(start, end)).unwrap()
}

#[test]
fn a_log_reads_like_a_map() {
    for seed in 0..30 {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut rig = rig();
        let mut reader = rig.store.handle();
        for _ in 0..40 {
            rig.random_group(&mut rng);
            let model = rig.model();
            let range = model.purged.map_or(0, |purged| purged.index + 1)
                ..model.last.map_or(0, |last| last.index + 1);
            let start = rng.random_range(range.start.saturating_sub(3)..range.end + 3);
            let end = start + rng.random_range(0..30);
            let expected: Vec<_> =
                model.entries.range(start..end).map(|(_, entry)| entry.clone()).collect();
            assert_eq!(all(&reader, start..end).unwrap(), expected, "seed {seed}");
            let some = some(&mut reader, start, end);
            if model.entries.contains_key(&start) && start < end {
                assert!(!some.is_empty() && some[..] == expected[..some.len()], "seed {seed}");
            } else {
                assert!(some.is_empty());
            }
        }
    }
}

#[test]
fn a_message_has_limited_bytes_and_entries_but_at_least_one() {
    let mut rig = rig();
    rig.append(1, 30, 10);
    rig.append(1, 4, 200);
    rig.append(1, 1, 3000);
    let mut reader = rig.store.handle();
    for written in [false, true] {
        assert_eq!(some(&mut reader, 0, 30).len(), 7, "by count");
        assert!((1..=3).contains(&some(&mut reader, 30, 34).len()), "by bytes");
        assert_eq!(some(&mut reader, 34, 35).len(), 1, "a large one alone");
        if !written {
            rig.settle();
        }
    }
}

#[test]
fn appended_entries_are_readable_at_once_by_every_clone() {
    let mut rig = rig();
    let readers = [rig.store.handle(), rig.store.handle()];
    rig.append(1, 3, 10);
    for reader in &readers {
        assert_eq!(reader.clone().read(0..3).unwrap().len(), 3, "before anything is written");
    }
}

#[test]
fn read_entries_are_counted_by_their_source() {
    let (mut rig, reader) = written(100);
    rig.append(1, 3, 10);
    assert_eq!(reader.read(0..2).unwrap().len(), 2);
    assert_eq!(reader.read(100..103).unwrap().len(), 3);
    let read = |source| reader.metrics().reads.get_or_create(&[("source", source)]).get();
    assert_eq!([read("disk"), read("memory")], [2, 3]);
}

#[test]
fn new_segments_are_counted_and_so_are_waits_for_their_files() {
    let (mut rig, handle) = written(100);
    let LogMeter { segments_begun, segment_waits, .. } = handle.metrics();
    let begun = segments_begun.get();
    assert_eq!(begun + 1, handle.size().segments);
    assert_eq!(segment_waits.get(), begun, "one batch has filled them all");
    rig.purge(log_id(1, 99));
    rig.settle();
    while segments_begun.get() == begun {
        rig.append(1, 1, 100);
        rig.settle();
    }
    assert_eq!(segment_waits.get(), begun, "the next file was ready");
}

#[tokio::test]
async fn raft_holds_entries_without_their_commands_until_they_are_applied() {
    let (_rig, mut reader) = written(100);
    let held: Vec<_> =
        reader.entries_stream(0..100).await.map(|it| (it.unwrap(), ())).collect().await;
    assert!(held.iter().all(|(entry, ())| command_of(entry).unwrap().bytes.is_empty()));

    let reads = || reader.metrics().disk_reads.get() + reader.metrics().memory_reads.get();
    let before = reads();
    let mut whole = reader.with_commands(held).map(|it| it.unwrap().0).peekable();
    assert!(whole.peek().is_some() && reads() < before + 50);
    assert_eq!(whole.collect::<Vec<_>>(), all(&reader, 0..100).unwrap());
}

#[test]
fn a_missing_committed_entry_is_an_error() {
    let mut rig = rig();
    rig.append(1, 3, 10);
    rig.settle();
    rig.store.log.0.view.lock().state.committed = Some(log_id(1, 5));
    let reader = rig.store.handle();
    let error = all(&reader, 0..6).unwrap_err().to_string();
    assert_eq!(error, "entry 3 should be in the log (0..3) and is not");
}

#[test]
fn damage_under_a_running_reader_is_an_error() {
    let disk = SimDisk::default();
    let mut rig = Rig::open(&disk, small()).unwrap();
    rig.append(1, 40, 100);
    rig.settle();
    disk.tamper(segment_name(1), |content| content[700..720].fill(0));
    let error = all(&rig.store.handle(), 0..40).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::InvalidData, "{error}");
    assert!(error.to_string().contains("0000000001.log"), "{error}");
}

#[test]
fn a_segment_is_not_reused_while_it_is_read() {
    let (mut rig, _) = written(20);
    let stretch = rig.store.log.0.view.lock().index.locate(&(0..5), u64::MAX).unwrap();
    rig.purge(log_id(1, 19));
    rig.settle();
    for _ in 0..10 {
        rig.append(2, 10, 100);
        rig.settle();
    }
    assert_eq!(stretch.read(rig.store.log.0.salt, usize::MAX).unwrap().len(), 5);
}

#[test]
fn a_batch_retires_one_purged_segment_and_an_idle_log_retires_the_rest() {
    let (mut rig, handle) = written(100);
    let before = handle.size().segments;
    rig.purge(log_id(1, 99));
    rig.step();
    assert_eq!(handle.size().segments, before - 1);
    (2..before).for_each(|_| assert!(rig.writer.step()));
    assert_eq!(handle.size().segments, 1);
}

#[test]
fn an_index_is_pinned_while_its_pin_exists() {
    let handle = rig().store.handle();
    assert!(handle.pinned().is_empty());
    let (first, second, later) = (handle.pin(20), handle.pin(20), handle.pin(30));
    drop(first);
    assert_eq!(handle.pinned(), [20, 30]);
    drop(second);
    assert_eq!(handle.pinned(), [30]);
    drop(later);
    assert!(handle.pinned().is_empty());
}

#[test]
fn a_log_continues_after_a_snapshot_beyond_its_end() {
    let (mut rig, handle) = written(10);
    rig.purge(log_id(2, 100));
    rig.settle();
    assert_eq!(handle.range(), 101..101);
    assert_eq!(handle.flushed(), Some(log_id(2, 100)));
    rig.append(2, 3, 10);
    assert_eq!(handle.range(), 101..104);
}

#[test]
fn sizes_are_approximately_right() {
    let (_rig, handle) = written(100); // 136 bytes each
    let size = handle.size();
    assert!((13_600..16_000).contains(&size.bytes) && size.segments > 6, "{size:?}");
    let last_half = handle.bytes_from(50);
    assert!((6_800..9_000).contains(&last_half), "{last_half}");
    let index = handle.index_keeping(6_800).unwrap();
    assert!((36..=50).contains(&index), "{index}");
    assert_eq!(handle.index_keeping(100_000), None);
}

#[test]
fn only_entries_that_the_state_has_are_removed() {
    let (rig, handle) = written(100);
    for (covered, expected) in [(None, 0..=0), (Some(9), 10..=10), (Some(99), 36..=50)] {
        let covered = covered.map(|index| log_id(1, index));
        rig.store.shorten(covered, 6_800).unwrap();
        let first = handle.range().start;
        assert!(expected.contains(&first), "{covered:?}: {first}");
    }
}

#[test]
fn appends_write_whole_pages_so_that_none_is_read_first() {
    let (disk, name) = (SimDisk::default(), segment_name(1));
    let options = Options { segment_bytes: 64 * 1024, page_bytes: 4096, ..small() };
    let mut rig = Rig::open(&disk, options).unwrap();
    let begin = rig.writer.tail.end as usize;
    disk.tamper(&name, |content| content[begin..].fill(0xff));
    for bytes in [100, 5000, 3000] {
        rig.append(1, 1, bytes);
        rig.settle();
        let unwritten = disk.content(&name).iter().rev().take_while(|byte| **byte == 0xff).count();
        assert_eq!(64 * 1024 - unwritten, (rig.writer.tail.end as usize).next_multiple_of(4096));
    }
}

#[test]
fn a_gap_is_not_appended() {
    let mut rig = rig();
    rig.append(1, 3, 10);
    let refused = rig.store.append_entries([super::blank(1, 4)], IOFlushed::noop());
    let gap = Damage::NotContiguous { expected: 3, found: 4 };
    assert!(matches!(refused, Err(Error::Gap(damage)) if damage == gap));
}
