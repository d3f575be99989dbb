//! A log whose end is lost knows what it had.

use balsa_engine::storage::Disk;
use balsa_engine::testing::sim_disk::{Fault, SimDisk};
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::rig::{Model, Rig, small};
use super::vote;
use crate::log_store::segment::segment_name;
use crate::log_store::{Damage, Error, RECEIPT};
use crate::raft::codec::log_id;

/// What happens to the newest segment.
#[derive(Debug, Clone, Copy)]
enum Harm {
    ZerosFrom(usize),
    CutAt(usize),
    Missing,
}

impl Harm {
    fn all(rig: &Rig, step: usize) -> impl Iterator<Item = Self> {
        let offsets = (0..rig.writer.tail.end as usize).step_by(step);
        offsets.flat_map(|at| [Self::ZerosFrom(at), Self::CutAt(at)]).chain([Self::Missing])
    }

    /// A harmed copy of the `disk` of `rig`.
    fn to(self, disk: &SimDisk, rig: &Rig) -> SimDisk {
        let (disk, name) = (disk.after_kill(), segment_name(rig.writer.tail.segment.number));
        match self {
            Self::ZerosFrom(at) => disk.tamper(name, |content| content[at..].fill(0)),
            Self::CutAt(at) => disk.tamper(name, |content| content.truncate(at)),
            Self::Missing => disk.remove(name.as_ref()).unwrap(),
        }
        disk
    }
}

fn open(disk: &SimDisk) -> Rig {
    Rig::open(disk, small()).unwrap()
}

/// A random log, whose last vote is its highest.
fn random_log(seed: u64) -> (SimDisk, Rig) {
    let (disk, mut rng) = (SimDisk::default(), StdRng::seed_from_u64(seed));
    let mut rig = open(&disk);
    (0..seed % 20).for_each(|_| rig.random_group(&mut rng));
    rig.vote(99);
    rig.append(99, 2, 50);
    rig.step();
    (disk, rig)
}

fn assert_knows(found: &Rig, had: &Model, what: &str) {
    let has = found.model();
    assert_eq!((has.vote, has.purged), (had.vote, had.purged), "{what}");
    assert_eq!(found.lost(), had.last.filter(|_| has != had), "{what}");
}

#[test]
fn zeroed_cut_and_missing_ends_are_noticed() {
    for seed in 0..60 {
        let (disk, rig) = random_log(seed);
        for harm in Harm::all(&rig, 61) {
            let (disk, what) = (harm.to(&disk, &rig), format!("seed {seed}, {harm:?}"));
            assert_knows(&open(&disk), rig.model(), &what);
            assert_knows(&open(&disk.after_power_cut(seed)), rig.model(), &what);
        }
    }
}

#[test]
fn a_power_cut_at_any_operation_of_the_repair_forgets_nothing() {
    for seed in 0..12 {
        let (disk, rig) = random_log(seed);
        rig.writer.receipt.sync().unwrap();
        for harm in Harm::all(&rig, 512) {
            for at in 0.. {
                let disk = harm.to(&disk, &rig);
                disk.inject(at, Fault::PowerCut);
                if Rig::open(&disk, small()).is_ok() {
                    break;
                }
                for cut in 0..4 {
                    let what = format!("seed {seed}, {harm:?}, operation {at}, cut {cut}");
                    assert_knows(&open(&disk.after_power_cut(at * 4 + cut)), rig.model(), &what);
                }
            }
        }
    }
}

/// A log that had the entries 0 to 4 of term 1, whose segment is again as it was before `change`.
fn with_old_pages(change: impl FnOnce(&mut Rig)) -> SimDisk {
    let disk = SimDisk::default();
    let mut rig = open(&disk);
    rig.vote(1);
    rig.append(1, 5, 10);
    rig.settle();
    let old = disk.content(segment_name(1));
    change(&mut rig);
    rig.settle();
    disk.tamper(segment_name(1), |content| *content = old);
    disk.after_kill()
}

#[test]
fn a_loss_lasts_until_the_log_has_its_last_entry_or_one_of_a_later_term() {
    for (term, count) in [(1, 2), (2, 1)] {
        let disk = with_old_pages(|rig| rig.append(1, 3, 10));
        let mut rig = open(&disk);
        // More bytes than were lost.
        rig.append(1, 1, 500);
        rig.step();
        assert_eq!(open(&disk.after_kill()).lost(), Some(log_id(1, 7)));
        rig.append(term, count, 10);
        assert_eq!(rig.lost(), Some(log_id(1, 7)), "they are not durable yet");
        rig.step();
        assert_eq!((rig.lost(), open(&disk.after_power_cut(term)).lost()), (None, None));
    }
}

#[test]
fn a_lost_vote_is_restored_even_after_a_power_cut() {
    let disk = with_old_pages(|rig| rig.vote(3));
    for seed in 0..20 {
        let found = open(&disk.after_power_cut(seed));
        assert_eq!((found.model().vote, found.lost()), (Some(vote(3)), None));
    }
}

#[test]
fn a_lost_new_segment_is_noticed_even_after_a_power_cut() {
    let (disk, mut rig) = random_log(0);
    rig.append(99, 1, 1900);
    rig.step();
    assert_eq!(rig.writer.tail.segment.number, 2);
    for seed in 0..20 {
        let disk = Harm::Missing.to(&disk.after_power_cut(seed), &rig);
        assert_eq!(open(&disk).lost(), rig.model().last);
    }
}

#[test]
fn truncated_entries_do_not_return_after_purged_ones() {
    let found = open(&with_old_pages(|rig| {
        rig.truncate(1);
        rig.step();
        rig.append(2, 2, 10);
        rig.purge(log_id(2, 2));
    }));
    assert_eq!((found.model().last, found.lost()), (Some(log_id(2, 2)), Some(log_id(2, 3))));
}

#[test]
fn a_damaged_or_missing_receipt_is_replaced() {
    let (disk, rig) = random_log(7);
    let check = |harm: &dyn Fn(&SimDisk)| {
        let disk = disk.after_kill();
        harm(&disk);
        let found = open(&disk);
        assert_eq!((found.model(), found.lost()), (rig.model(), None));
        let disk = Harm::CutAt(0).to(&disk.after_power_cut(1), &rig);
        assert_eq!(open(&disk).lost(), rig.model().last);
    };
    (0..80).for_each(|at| check(&|disk| disk.tamper(RECEIPT, |bytes| bytes[at] ^= 1 << (at % 8))));
    check(&|disk| disk.tamper(RECEIPT, |bytes| bytes.fill(0)));
    check(&|disk| disk.tamper(RECEIPT, Vec::clear));
    check(&|disk| disk.remove(RECEIPT.as_ref()).unwrap());
}

#[test]
fn without_a_receipt_a_cut_or_empty_log_is_refused() {
    let (disk, rig) = random_log(0);
    disk.tamper(RECEIPT, Vec::clear);
    for (harm, expected) in [
        (Harm::CutAt(100), Damage::Short { expected: 2048, found: 100 }),
        (Harm::CutAt(0), Damage::Short { expected: 256, found: 0 }),
        (Harm::ZerosFrom(0), Damage::NothingLeft),
        (Harm::Missing, Damage::NothingLeft),
    ] {
        let error = Rig::open(&harm.to(&disk, &rig), small()).map(drop).unwrap_err();
        assert!(matches!(&error, Error::Damaged { damage, .. } if *damage == expected), "{error}");
    }
}

/// As when a version without receipts has appended, truncated and purged meanwhile.
#[test]
fn an_old_receipt_changes_nothing() {
    for seed in 0..10 {
        let ((disk, mut rig), mut rng) = (random_log(seed), StdRng::seed_from_u64(seed));
        let old = disk.content(RECEIPT);
        for _ in 0..30 {
            rig.random_group(&mut rng);
            let disk = disk.after_kill();
            disk.tamper(RECEIPT, |content| content.clone_from(&old));
            let found = open(&disk);
            assert_eq!((found.model(), found.lost()), (rig.model(), None), "seed {seed}");
        }
    }
}

#[test]
fn the_receipt_becomes_durable_while_the_log_is_idle() {
    let (disk, mut rig) = random_log(0);
    rig.writer.receipt.sync_in_background(rig.store.handle()).unwrap();
    let (before, begun) = (disk.syncs(), std::time::Instant::now());
    rig.append(99, 1, 10);
    rig.step();
    while disk.syncs() < before + 2 {
        assert!(begun.elapsed().as_secs() < 60, "the receipt is never synced");
        std::thread::yield_now();
    }
    for seed in 0..20 {
        let disk = Harm::CutAt(0).to(&disk.after_power_cut(seed), &rig);
        assert_eq!(open(&disk).lost(), rig.model().last);
    }
}
