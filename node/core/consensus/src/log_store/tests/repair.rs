//! A damaged log keeps its promises, and gets its entries back.

use std::sync::Arc;

use balsa_engine::storage::Disk;
use balsa_engine::testing::sim_disk::{Fault, SimDisk};

use super::rig::{Model, Rig, small};
use crate::log_store::segment::{META, segment_name};
use crate::log_store::{Error, LogStore, Options, RECEIPT};
use crate::raft::codec::log_id;
use crate::raft::types::LogId;

/// Three segments with all kinds of records.
fn log() -> (SimDisk, Rig) {
    let disk = SimDisk::default();
    let mut rig = Rig::open(&disk, small()).unwrap();
    for term in 1..=3 {
        rig.vote(term);
        rig.append(term, 11, 100);
        rig.settle();
        rig.truncate(rig.model().last.unwrap().index - 3);
        rig.settle();
    }
    rig.vote(4);
    rig.purge(log_id(1, 3));
    rig.append(4, 2, 60);
    rig.settle();
    rig.writer.receipt.sync().unwrap();
    assert_eq!(rig.writer.tail.segment.number, 3);
    (disk, rig)
}

fn options(disk: &SimDisk) -> Options {
    Options { disk: Arc::new(disk.clone()), ..small() }
}

/// Starts with a state that ends with `applied`.
async fn start(disk: &SimDisk, applied: Option<LogId>) -> std::io::Result<LogStore> {
    let mut store = LogStore::open("".as_ref(), options(disk))?;
    store.take_back(applied).await?;
    Ok(store)
}

/// Copies of `disk`, each with a flipped bit, zeros, or a short or missing segment.
fn harmed(disk: &SimDisk, step: usize) -> Vec<(String, SimDisk)> {
    let mut all = Vec::new();
    for name in (1..=3).map(segment_name) {
        for at in (0..2048).step_by(step) {
            let [flipped, zeroed, cut] = [(); 3].map(|()| disk.after_kill());
            flipped.tamper(&name, |bytes| bytes[at] ^= 1);
            zeroed.tamper(&name, |bytes| bytes[at..(at + 300).min(2048)].fill(0));
            cut.tamper(&name, |bytes| bytes.truncate(at));
            let each = [("flipped", flipped), ("zeroed", zeroed), ("cut", cut)];
            all.extend(each.map(|(how, disk)| (format!("{name} is {how} at {at}"), disk)));
        }
        let missing = disk.after_kill();
        missing.remove(name.as_ref()).unwrap();
        missing.sync_dir("".as_ref()).unwrap();
        all.push((format!("{name} is missing"), missing));
    }
    all
}

/// Asserts that the log on `disk` knows what `sound` has promised, and then equals it, with only
/// the entries that it asks for. Returns how many those are.
async fn regains(disk: &SimDisk, sound: &Rig, what: &str) -> usize {
    let (had, mut fetched) = (sound.model(), 0);
    let store = start(disk, had.purged).await.expect(what);
    let log = store.handle();
    let last = log.lost().map(|lost| lost.last).or(log.flushed());
    assert_eq!((log.vote(), last), (had.vote, had.last), "{what}");
    while let Some(gap) = log.gap_before(last.unwrap()) {
        assert!(log.keep(&sound.store.log.links_at(gap).unwrap()).unwrap(), "{what}");
        fetched += 1;
    }
    drop(store);
    let store = start(disk, had.purged).await.expect(what);
    assert_eq!((&Model::of(&store), store.log.lost()), (had, None), "{what}");
    store.log.discard_kept().unwrap();
    assert!(store.log.0.dir.numbers("kept").unwrap().is_empty());
    fetched
}

#[tokio::test]
async fn only_the_entries_in_a_hole_have_to_be_fetched() {
    let (disk, rig) = log();
    for (what, disk) in harmed(&disk, 31) {
        let fetched = regains(&disk, &rig, &what).await;
        assert!(fetched <= 2 || !what.contains("flipped"), "{what}: {fetched}");
    }
}

#[tokio::test]
async fn a_power_cut_at_any_step_destroys_no_entry() {
    let (disk, rig) = log();
    for (what, disk) in harmed(&disk, 1100) {
        let needed = regains(&disk.after_kill(), &rig, &what).await;
        for at in 0.. {
            let (disk, what) = (disk.after_kill(), format!("{what}, operation {at}"));
            disk.inject(at, Fault::PowerCut);
            if start(&disk, rig.model().purged).await.is_ok() {
                break;
            }
            assert_eq!(regains(&disk.after_power_cut(at), &rig, &what).await, needed, "{what}");
        }
    }
}

#[tokio::test]
async fn a_hole_that_the_state_covers_costs_nothing_even_without_a_receipt() {
    let (disk, rig) = log();
    disk.remove(RECEIPT.as_ref()).unwrap();
    for (what, disk) in harmed(&disk, 500).iter().filter(|it| it.0.contains(&segment_name(1))) {
        let log = start(disk, Some(log_id(2, 14))).await.expect(what).handle();
        let had = (rig.model().vote, rig.model().last, None);
        assert_eq!((log.vote(), log.flushed(), log.lost()), had, "{what}");
    }
}

#[tokio::test]
async fn without_a_receipt_a_hole_that_may_hide_the_last_vote_is_refused() {
    let (disk, mut rig) = log();
    let entry = rig.writer.tail.end as usize;
    rig.append(4, 1, 100);
    rig.settle();
    let vote = rig.writer.tail.end as usize;
    rig.vote(9);
    rig.settle();
    disk.remove(RECEIPT.as_ref()).unwrap();
    let other = disk.after_kill();
    other.tamper(segment_name(3), |bytes| bytes[entry + 50] ^= 1);
    let log = start(&other, rig.model().purged).await.unwrap().handle();
    assert!(log.vote() == rig.model().vote && log.lost().map(|it| it.last) >= rig.model().last);

    disk.tamper(segment_name(3), |bytes| bytes[vote] ^= 1);
    let files = disk.list("".as_ref()).unwrap();
    assert!(matches!(LogStore::open("".as_ref(), options(&disk)), Err(Error::Unrepaired(_))));
    assert_eq!(disk.list("".as_ref()).unwrap(), files);
    let mut copy =
        LogStore::open("".as_ref(), Options { is_copy: true, ..options(&disk) }).unwrap();
    copy.take_back(rig.model().purged).await.unwrap();
    assert_eq!(Model::of(&copy).entries, rig.model().entries);
}

#[tokio::test]
async fn any_one_file_may_be_unreadable() {
    let (disk, rig) = log();
    for name in (1..=3).map(segment_name).chain([RECEIPT.into(), META.into()]) {
        let disk = disk.after_kill();
        disk.spoil_sector(&name, 0);
        assert!(disk.read(name.as_ref()).is_err());
        regains(&disk, &rig, &name).await;
    }
}

#[tokio::test]
async fn the_scrub_finds_what_a_start_would() {
    let (sound, rig) = log();
    for name in (1..=3).map(segment_name).chain([META.into()]) {
        let harms: [&dyn Fn(&SimDisk); 4] = [
            &|disk| disk.tamper(&name, |bytes| bytes[25] ^= 1),
            &|disk| disk.tamper(&name, |bytes| bytes.truncate(bytes.len() - 1)),
            &|disk| disk.spoil_sector(&name, 0),
            &|disk| disk.remove(name.as_ref()).unwrap(),
        ];
        for harm in harms {
            let disk = sound.after_kill();
            let log = start(&disk, None).await.unwrap().handle();
            log.verify().await.unwrap();
            harm(&disk);
            assert!(log.verify().await.is_err() && log.damage().unwrap().contains(&name));
            regains(&disk, &rig, &name).await;
            start(&disk, None).await.unwrap().log.verify().await.unwrap();
        }
    }
}

#[tokio::test]
async fn a_segment_that_an_interrupted_batch_has_begun_can_be_cut_short() {
    let mut cases = 0;
    for at in 0..60 {
        let (disk, mut rig) = log();
        let (vote, last) = (rig.model().vote, rig.model().last);
        disk.inject(at, Fault::PowerCut);
        rig.append(4, 30, 100);
        rig.step();
        let disk = disk.after_kill();
        let has_begun = |name: &String| {
            disk.read(name.as_ref()).unwrap().is_some_and(|it| it.iter().any(|byte| *byte != 0))
        };
        let Some(newest) = (4..8).map(segment_name).rfind(has_begun) else { continue };
        disk.tamper(&newest, |bytes| bytes.truncate(512));
        let log = start(&disk, rig.model().purged).await.unwrap().handle();
        assert!(log.vote() == vote && log.flushed() >= last, "operation {at}");
        cases += 1;
    }
    assert!(cases > 0);
}

#[tokio::test]
async fn a_receipt_that_is_lost_during_a_repair_stops_it() {
    let (disk, rig) = log();
    disk.remove(segment_name(2).as_ref()).unwrap();
    assert!(start(&disk, rig.model().purged).await.unwrap().handle().lost().is_some());
    disk.remove(RECEIPT.as_ref()).unwrap();
    assert!(matches!(LogStore::open("".as_ref(), options(&disk)), Err(Error::Unrepaired(_))));
}
