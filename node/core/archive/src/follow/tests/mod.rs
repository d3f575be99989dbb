//! Archivers under faults. What they call restorable is restored.

mod backups;
mod cluster;
mod forks;
mod heads;
mod lineage;
mod retention;
mod witness;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use balsa_engine::testing::engine;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use self::cluster::Cluster;
use super::*;
use crate::seal::Keys;
use crate::store::{Fault, Memory, Operation, Place};
use crate::{Archive, Point, Replay, Scratch, Silent, verify};

const PATIENCE: Duration = Duration::from_secs(60);
const DAY: u64 = 86_400;

struct Running {
    state: watch::Receiver<State>,
    stop: oneshot::Sender<()>,
    task: JoinHandle<Result<(), Stopped>>,
}

fn options() -> Options {
    let usual = Options::new(Seal::Compressed, std::env::temp_dir());
    Options { interval: Duration::from_millis(4), grace: PATIENCE, ..usual }
}

fn start(store: Store, cluster: &Cluster, options: Options) -> Running {
    let archiver = Archiver::new(store, Arc::new(cluster.clone()), options);
    let state = archiver.state();
    let (stop, stopped) = oneshot::channel();
    let task =
        tokio::spawn(async move { archiver.run(async { stopped.await.unwrap_or(()) }).await });
    Running { state, stop, task }
}

impl Running {
    async fn until(&self, condition: impl FnMut(&State) -> bool) -> State {
        let mut state = self.state.clone();
        let reached = timeout(PATIENCE, state.wait_for(condition)).await;
        reached.unwrap_or_else(|_| panic!("{:?}", self.state.borrow())).unwrap().clone()
    }

    async fn reaches(&self, point: Restorable) -> Restorable {
        self.until(|state| state.restorable >= Some(point)).await;
        point
    }

    async fn backs_up(&self, point: Restorable) -> State {
        self.until(|state| state.backup_ms >= Some(point.time_ms)).await
    }

    async fn kill(self) {
        self.task.abort();
        assert!(self.task.await.unwrap_err().is_cancelled());
    }

    async fn stop(self) {
        self.stop.send(()).unwrap();
        self.task.await.unwrap().unwrap();
    }
}

async fn until(condition: impl Fn() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !condition() {
        assert!(Instant::now() < deadline);
        sleep(Duration::from_millis(1)).await;
    }
}

/// A store whose chosen steps fail while the switch is on.
fn failing(memory: &Memory, chosen: fn(Operation, &str) -> bool) -> (Store, Arc<AtomicBool>) {
    let switch = Arc::new(AtomicBool::new(false));
    let is_on = switch.clone();
    let fault =
        move |step, name: &str| (is_on.load(Relaxed) && chosen(step, name)).then_some(Fault::Fail);
    (memory.store_with(fault), switch)
}

fn lists_history(step: Operation, name: &str) -> bool {
    step == Operation::List && !name.is_empty() && !name.contains("/.")
}

fn named(memory: &Memory, part: &str) -> Vec<String> {
    memory.files().into_keys().filter(|name| name.contains(part)).collect()
}

fn archive(memory: &Memory) -> Archive {
    Archive::of(memory.store(), Keys::default()).unwrap()
}

/// The index of the state. A replay compares the digests.
fn restore(archive: &Archive, point: Option<Point>) -> Result<u64, Error> {
    let history = archive.history_at(point)?;
    let mut scratch = Scratch::new(engine())?;
    Replay::begin(archive, history, point, point, &mut scratch.machine, &mut Silent)?;
    Ok(scratch.machine.progress().index())
}

fn assert_sound(archive: &Archive, end: Restorable) {
    assert_eq!(verify::archive(archive, Some(engine()), &mut Silent).problems, [""; 0]);
    assert_eq!(restore(archive, None).unwrap(), end.index);
}

#[tokio::test]
async fn an_idle_cluster_adds_a_file_an_hour_and_is_restorable_up_to_now() {
    let memory = Memory::default();
    let cluster = Cluster::new("a");
    let running = start(memory.store(), &cluster, options());
    running.reaches(cluster.command()).await;
    let last = running.reaches(cluster.command()).await;
    let files = named(&memory, ".zst").len();
    for _ in 0..10 {
        running.reaches(cluster.tick(300)).await;
    }
    running.kill().await;
    assert_eq!(named(&memory, ".zst").len(), files);
    let after = |ms: u64| restore(&archive(&memory), Some(Point::Time(last.time_ms + ms))).ok();
    assert_eq!(
        [1_234_567, 3_000_000, 3_000_001].map(after),
        [Some(last.index), Some(last.index), None]
    );

    let running = start(memory.store(), &cluster, options());
    let end = running.reaches(cluster.tick(600)).await;
    assert_eq!(named(&memory, ".zst").len(), files + 1);
    assert_sound(&archive(&memory), end);
}

#[tokio::test]
async fn a_successor_needs_no_key_and_no_listing_and_other_recipients_get_a_backup() {
    let memory = Memory::default();
    let cluster = Cluster::new("a");
    let [(_, ann), (_, bob), (key, cay)] = [(); 3].map(|()| Keys::generate());
    let to = |recipients| Options { seal: Seal::to(recipients), ..options() };
    let both = vec![ann.clone(), bob.clone()];
    for (recipients, backups) in
        [(vec![], 1), (both, 2), (vec![bob, ann], 2), (vec![cay.clone()], 3)]
    {
        let running = start(memory.store(), &cluster, to(recipients));
        running.reaches(cluster.command()).await;
        assert_eq!(running.state.borrow().gap.is_some(), backups > 1);
        running.kill().await;
        assert_eq!(named(&memory, ".backup").len(), backups);
    }
    let (store, fails) = failing(&memory, lists_history);
    fails.store(true, Relaxed);
    let end = cluster.command();
    start(store, &cluster, to(vec![cay])).stop().await;
    let archive = Archive::of(memory.store(), Keys::parse(key.as_bytes()).unwrap()).unwrap();
    assert_eq!(restore(&archive, None).unwrap(), end.index);
}

#[tokio::test]
async fn what_a_successor_cannot_continue_is_reported_as_a_gap() {
    for (seal, deleted, why) in [
        (Seal::to(vec![Keys::generate().1]), "nothing", "the recipients"),
        (Seal::Compressed, ".head", "missing or damaged"),
        (Seal::Compressed, ".backup", "the backup"),
    ] {
        let memory = Memory::default();
        let cluster = Cluster::new("a");
        let running = start(memory.store(), &cluster, options());
        let last = running.reaches(cluster.command()).await;
        running.stop().await;
        named(&memory, deleted).iter().for_each(|name| memory.set(name, None));
        let [lost, end] = [(); 2].map(|()| cluster.command());
        let running = start(memory.store(), &cluster, Options { seal, ..options() });
        let gap = running.backs_up(end).await.gap.expect(why);
        assert!(gap.why.contains(why), "{gap:?}");
        assert_eq!(running.state.borrow().has_lost_backups, deleted == ".backup");
        assert_eq!((gap.from_ms, gap.to_ms), (last.time_ms, end.time_ms), "{why}");
        assert!(archive(&memory).history_at(Some(Point::Index(lost.index))).is_err());
    }
}

#[tokio::test]
async fn two_writers_that_fail_and_die_overwrite_nothing_and_lose_nothing() {
    let memory = Memory::default();
    let cluster = Cluster::new("a");
    let writer = |seed: u64| {
        let steps = AtomicU64::new(seed << 32);
        let fault = move |_, _: &str| match blake3::hash(&steps.fetch_add(1, Relaxed).to_le_bytes())
            .as_bytes()[0]
            % 16
        {
            0 => Some(Fault::Fail),
            1 => Some(Fault::LoseAnswer),
            2 | 3 => Some(Fault::Delay(Duration::from_millis(12))),
            _ => None,
        };
        let every = Duration::from_secs(15);
        start(memory.store_with(fault), &cluster, Options { every, ..options() })
    };
    let mut old = writer(0);
    let mut seen = memory.files();
    let mut points = Vec::new();
    for seed in 1..12 {
        let new = writer(seed);
        for running in [&new, &old, &new] {
            cluster.tick(1);
            points.push(running.reaches(cluster.command()).await);
        }
        std::mem::replace(&mut old, new).kill().await;
        let files = memory.files();
        assert!(seen.iter().all(|(name, file)| name.contains(".heads/") || files[name] == file));
        seen = files;
    }
    assert_eq!(old.state.borrow().gap, None);
    let end = cluster.command();
    old.stop().await;
    let archive = archive(&memory);
    assert_sound(&archive, end);
    for point in points.iter().step_by(4) {
        assert_eq!(restore(&archive, Some(Point::Time(point.time_ms))).unwrap(), point.index);
    }
}

#[tokio::test]
async fn a_dead_store_stops_the_reading_and_ends_in_a_gap_that_a_successor_knows() {
    let memory = Memory::default();
    let cluster = Cluster::new("a");
    let (store, is_dead) = failing(&memory, |_, _| true);
    let running = start(store, &cluster, options());
    let before = running.reaches(cluster.command()).await;
    is_dead.store(true, Relaxed);
    let held = cluster.command();
    let is_stuck =
        |it: &State| it.error.as_ref().is_some_and(|it| it.contains("cannot be archived"));
    let failures = running.until(is_stuck).await.failures;
    let [lost, end] = [(); 2].map(|()| cluster.command());
    assert_eq!(running.until(|it| it.failures > failures + 5).await.restorable, Some(before));
    assert_eq!(cluster.0.lock().sent, held.index);

    cluster.0.lock().trimmed = end.index;
    is_dead.store(false, Relaxed);
    running.reaches(end).await;
    let gap = Some(Gap {
        from_ms: held.time_ms,
        to_ms: end.time_ms,
        why: "trimmed".into(),
        is_open: false,
    });
    assert_eq!(running.until(|it| it.error.is_none()).await.gap, gap);
    running.kill().await;
    let at = |it: Restorable| restore(&archive(&memory), Some(Point::Index(it.index))).is_ok();
    assert_eq!([held, lost, end].map(at), [true, false, true]);

    let running = start(memory.store(), &cluster, options());
    assert_eq!(running.backs_up(end).await.gap, gap);
    assert_eq!(running.backs_up(cluster.tick(8 * DAY)).await.gap, None);
    let folder = archive(&memory).histories.pop().unwrap().folder.to_string();
    until(|| memory.files().keys().all(|name| name.starts_with(&folder))).await;
}

#[tokio::test]
async fn a_writer_that_was_cut_off_goes_on_where_another_has_ended() {
    let memory = Memory::default();
    let cluster = Cluster::new("a");
    let (store, is_dead) = failing(&memory, |step, _| step == Operation::Finish);
    let old = start(store, &cluster, options());
    old.reaches(cluster.command()).await;
    is_dead.store(true, Relaxed);
    cluster.command();
    old.until(|it| it.failures > 10).await;
    let missed = cluster.command();
    start(memory.store(), &cluster, options()).stop().await;
    cluster.0.lock().trimmed = missed.index;
    is_dead.store(false, Relaxed);
    let end = old.reaches(cluster.command()).await;
    assert_eq!((old.state.borrow().gap.clone(), named(&memory, ".backup").len()), (None, 1));
    assert_sound(&archive(&memory), end);
}

#[tokio::test]
async fn an_upload_that_fails_holds_neither_the_state_nor_the_log() {
    let memory = Memory::default();
    let cluster = Cluster::new("a");
    let (store, fails) = failing(&memory, |_, name| name.contains(".backup"));
    fails.store(true, Relaxed);
    let running = start(store, &cluster, options());
    running.until(|it| it.failures > 3).await;
    let end = cluster.command();
    until(|| !named(&memory, ".log").is_empty()).await;
    assert_eq!(running.state.borrow().restorable, None);
    assert_eq!(Arc::strong_count(&cluster.0.lock().view), 1);
    fails.store(false, Relaxed);
    running.reaches(end).await;
    assert_eq!(cluster.0.lock().backups, 1);
    assert_sound(&archive(&memory), end);
}

#[tokio::test]
async fn a_backup_leaves_the_reserve_of_the_disk() {
    let options = Options { reserve_bytes: u64::MAX, ..options() };
    let running = start(Memory::default().store(), &Cluster::new("a"), options);
    let error = running.until(|it| it.error.is_some()).await.error.unwrap();
    assert!(error.contains("no room for a compressed backup"), "{error}");
}

#[tokio::test]
async fn a_missing_file_is_reported_and_leads_to_a_backup() {
    // The files are the backup, and three of the log. With the newest index that is left.
    for (lost, left) in [(0..1, None), (2..3, Some(3)), (3..4, Some(4)), (0..4, None)] {
        let memory = Memory::default();
        let cluster = Cluster::new("a");
        let (store, fails) = failing(&memory, |_, name| name.contains(".backup"));
        let running = start(store, &cluster, options());
        for _ in 0..4 {
            running.reaches(cluster.command()).await;
        }
        fails.store(true, Relaxed);
        named(&memory, ".zst")[lost].iter().for_each(|name| memory.set(name, None));
        let state = running.until(|it| it.error.is_some()).await;
        assert_eq!(state.restorable.map(|it| it.index), left);
        assert!(state.gap.unwrap().why.contains("is missing"));
        fails.store(false, Relaxed);
        let end = running.reaches(cluster.command()).await;
        assert_eq!(restore(&archive(&memory), None).unwrap(), end.index);
        assert_eq!(cluster.0.lock().backups, 2);
        let problems = verify::archive(&archive(&memory), None, &mut Silent).problems.concat();
        assert!(left.is_none() || problems.contains("index 5 on do not need them"), "{problems}");
    }
}

#[tokio::test]
async fn an_archive_that_vanishes_is_noticed_with_the_next_write() {
    let memory = Memory::default();
    let cluster = Cluster::new("a");
    let (count, mut checks) = watch::channel(0);
    let store = memory.store_with(move |step, name: &str| {
        count.send_modify(|it| *it += u32::from(lists_history(step, name)));
        None
    });
    let running = start(store, &cluster, Options { interval: HOUR, ..options() });
    // One before the first backup, and one after it. The next is hours away.
    checks.wait_for(|it| *it >= 2).await.unwrap();
    memory.files().keys().for_each(|name| memory.set(name, None));
    cluster.command();
    assert!(running.until(|it| it.restorable.is_none()).await.gap.is_some());
}

#[tokio::test]
async fn pruning_stays_within_its_cluster_and_its_failure_stops_no_backup() {
    let memory = Memory::default();
    let other = Cluster::new("a");
    let cluster = Cluster::new("b");
    let running = start(memory.store(), &other, options());
    running.reaches(other.command()).await;
    running.stop().await;
    let others = memory.files();
    let (store, fails) = failing(&memory, |step, _| matches!(step, Operation::Delete));
    let running = start(store, &cluster, options());
    let first = running.reaches(cluster.tick(DAY)).await;
    let reader = archive(&memory);
    fails.store(true, Relaxed);
    for _ in 0..10 {
        running.backs_up(cluster.tick(DAY)).await;
    }
    running.until(|it| it.error.as_ref().is_some_and(|it| it.contains("cannot be deleted"))).await;
    fails.store(false, Relaxed);
    until(|| named(&memory, ".backup").len() == 1 + 8).await;
    let end = cluster.command();
    running.stop().await;
    assert!(others.iter().all(|(name, file)| memory.files()[name] == file));
    assert_eq!(restore(&archive(&memory), None).unwrap(), end.index);
    restore(&archive(&memory), Some(Point::Time(end.time_ms - 7 * DAY * 1000))).unwrap();
    let error = restore(&reader, Some(Point::Time(first.time_ms))).unwrap_err().to_string();
    assert!(error.contains(".backup.zst"), "{error}");
}

#[tokio::test]
async fn a_plain_directory_goes_on_without_a_head_and_is_not_pruned_while_it_is_read() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::new("a");
    let place = Place::Directory(dir.path().into());
    let (notes, mut said) = mpsc::unbounded_channel();
    let plain = Options { seal: Seal::Plain, gives_up: true, notes: Some(notes), ..options() };
    let follow = || start(Store::open(&place).unwrap(), &cluster, plain.clone());
    let open = || Archive::open(&place, Keys::default(), <_>::default()).unwrap();
    let mut says = async |text| {
        while !timeout(PATIENCE, said.recv()).await.unwrap().unwrap().contains(text) {}
    };
    let running = follow();
    running.reaches(cluster.command()).await;
    let first = cluster.command();
    running.stop().await;
    let reader = open();
    let folder = dir.path().join(reader.histories[0].folder.to_string());
    std::fs::rename(folder.join(".head"), folder.join("notes.txt")).unwrap();
    std::fs::remove_dir_all(folder.join(".heads")).unwrap();

    let running = follow();
    for _ in 0..2 {
        running.backs_up(cluster.tick(8 * DAY)).await;
    }
    says("old files stay").await;
    assert_sound(&reader, first);
    drop(reader);
    says("deleted").await;
    running.stop().await;
    let [history] = &open().histories[..] else { panic!("there was no gap") };
    assert_eq!((history.backups.len(), history.strangers.len()), (2, 1));

    std::fs::write(folder.join(history.logs.last().unwrap().to_string()), "balsa").unwrap();
    let running = follow();
    says("its checksum is wrong; the archive begins anew").await;
    let end = running.reaches(cluster.command()).await;
    assert_eq!(restore(&open(), None).unwrap(), end.index);
    assert!(running.state.borrow().gap.as_ref().unwrap().why.contains("its checksum is wrong"));
}
