//! The cluster archives itself to a store that fails. Restored points must have the states that
//! nodes had there.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::LazyLock;
use std::time::Duration;

use balsa_archive::follow::Options;
use balsa_archive::seal::Keys;
use balsa_archive::store::{self, Fault, Memory, Place, Store};
use balsa_archive::{Archive, Point, Replay, Silent};
use balsa_engine::state_machine::{self, StateMachine};
use balsa_engine::wasm::Engine;
use balsa_protocol::admin::{ArchiveStatus, DeepCheckResponse};
use parking_lot::Mutex;
use rand::seq::IndexedRandom;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::clients::pause;
use crate::cluster::CLIENT_PORT;
use crate::report::{count, fail};
use crate::world::{RECOVERY, World};
use crate::{kernel, observer};

/// Random points that a run restores.
const POINTS: usize = 3;
/// A gap is reported until it is this old.
const KEEP: Duration = Duration::from_secs(45);

static FILES: LazyLock<Memory> = LazyLock::new(Memory::default);
/// A fault of the store, and the share of its operations that have it.
static TROUBLE: Mutex<Option<(Fault, f64)>> = Mutex::new(None);

/// The store of all nodes. The periods are so short that a run has several backups, and prunes.
pub(crate) fn open(_: &Place, options: &mut Options) -> Result<Store, store::Error> {
    (options.every, options.keep) = (Duration::from_secs(20), KEEP);
    // Volumes cannot have files without names.
    (options.scratch, options.reserve_bytes) = (".".into(), 0);
    Ok(FILES.store_with(|_, _| {
        let (fault, share) = (*TROUBLE.lock())?;
        rand::random_bool(share)
            .then_some(fault)
            .inspect(|_| count("archive", "fault of the store"))
    }))
}

pub(crate) fn trouble(trouble: Option<(Fault, f64)>) {
    tracing::info!("the store of the archive has {trouble:?}");
    *TROUBLE.lock() = trouble;
}

/// The archive as it is now, without faults.
pub(crate) fn copy() -> Archive {
    let copy = Memory::default();
    FILES.files().into_iter().for_each(|(name, bytes)| copy.set(&name, Some(bytes)));
    Archive::of(copy.store(), Keys::default()).unwrap_or_else(|error| fail(error))
}

/// Restores the index of a state, and compares them.
pub(crate) fn expect_state(archive: &Archive, state: &DeepCheckResponse) {
    static ENGINE: LazyLock<Engine> =
        LazyLock::new(|| Engine::new(1).expect("this machine can run wasm"));
    let (index, point) = (state.index, Some(Point::Index(state.index)));
    let restore = || {
        let options = state_machine::Options::new(format!("restored-{}", rand::random::<u64>()));
        let mut machine = StateMachine::open(ENGINE.clone(), options)?;
        Replay::begin(
            archive,
            archive.history_at(point)?,
            point,
            point,
            &mut machine,
            &mut Silent,
        )?;
        let view = machine.reader().view();
        Ok::<_, balsa_archive::Error>((view.state_hash()?.hash, view.progress().clone()))
    };
    let (hash, progress) =
        restore().unwrap_or_else(|error| fail(format!("index {index} is not restored: {error}")));
    // The last ticks of an idle cluster are in no file.
    if progress.index() < index {
        if !observer::are_ticks(progress.index() + 1..=index) {
            fail(format!("a restore of index {index} ends at {}", progress.index()));
        }
        return count("archive", "restored up to the last ticks");
    }
    if state.hash != hash[..] || state.digest != progress.digest().0[..] {
        fail(format!("the restored state differs at index {index}"));
    }
    count("archive", "restored state equal");
}

/// The present state of a node.
pub(crate) async fn state_of(node: usize) -> Option<DeepCheckResponse> {
    World::client_of([node], CLIENT_PORT, RECOVERY).deep_check(0).await.ok()
}

impl World {
    /// Waits until the leader says that this index can be restored.
    pub(crate) async fn archived(&self, index: u64) -> ArchiveStatus {
        let said = RefCell::new(ArchiveStatus::default());
        let has_it = async || {
            sleep(Duration::from_millis(500)).await;
            let status =
                Self::client_of([observer::leader()], CLIENT_PORT, RECOVERY).status().await;
            said.replace(status.ok().and_then(|it| it.archive).unwrap_or_default());
            said.borrow().restorable_index >= index
        };
        self.demand("the archive has caught up", has_it).await;
        said.take()
    }
}

/// Troubles the store, and notes states of nodes, both at random times.
pub(crate) struct Auditor {
    states: Rc<RefCell<Vec<(Duration, DeepCheckResponse)>>>,
    tasks: JoinSet<()>,
}

impl Auditor {
    pub(crate) fn start(world: &Rc<World>) -> Self {
        let mut auditor = Self { states: Rc::default(), tasks: JoinSet::new() };
        let (world, states) = (world.clone(), auditor.states.clone());
        auditor.tasks.spawn_local(async move {
            loop {
                pause(Duration::from_secs(5)).await;
                let node = world.any_node();
                let is_sound = || world.cluster.borrow().damaged_node() != Some(node);
                if is_sound() {
                    let state = Some(kernel::now()).zip(state_of(node).await);
                    states.borrow_mut().extend(state.filter(|_| is_sound()));
                }
            }
        });
        auditor.tasks.spawn_local(async {
            // No cluster begins while its archive cannot be read, and other checks need one.
            while observer::term() == 0 {
                sleep(Duration::from_millis(100)).await;
            }
            loop {
                let delay = Fault::Delay(Duration::from_millis(rand::random_range(10..5000)));
                let faults = [Fault::Fail, Fault::LoseAnswer, Fault::Hang, delay];
                let share = [0.0, 0.0, 0.3, 1.0][rand::random_range(0..4)];
                trouble(faults.choose(&mut rand::rng()).map(|fault| (*fault, share)));
                pause(Duration::from_secs(6)).await;
            }
        });
        auditor
    }

    /// Ends the faults of the store.
    pub(crate) fn heal(&mut self) {
        self.tasks.abort_all();
        trouble(None);
    }

    /// The archive catches up, and lacks no point after its beginning unless it reports a gap.
    pub(crate) async fn check(self, world: &World) {
        let last = state_of(0).await.unwrap_or_else(|| fail("node 0 does not hash its state"));
        // That may be a new backup, which is ahead of the log until its next file.
        let reached = world.archived(last.index).await.restorable_index;
        let (status, archive) = (world.archived(reached + 1).await, copy());
        let last = (kernel::now(), last);
        let firsts = archive.histories.iter().filter_map(|it| Some(it.backups.first()?.last));
        let first = firsts.min().unwrap_or_else(|| fail("the archive has no backup"));
        let has = |(time, state): &(Duration, DeepCheckResponse)| {
            let point = Point::Index(state.index);
            let leads_there = archive.histories.iter().filter(|it| it.has(point)).any(|it| {
                let backup = it.backups.iter().rfind(|backup| backup.last <= state.index);
                backup.is_some_and(|backup| it.logs_after(backup, Some(point)).is_ok())
            });
            let is_kept = state.index >= first && kernel::now() + RECOVERY < *time + KEEP;
            if !leads_there && is_kept && status.gap_ms == 0 {
                fail(archive.refuse(&format!("it lacks {point}, and no gap is reported")));
            }
            leads_there
        };
        let mut states = self.states.take();
        states.retain(has);
        let chosen: Vec<_> = states.sample(&mut rand::rng(), POINTS).collect();
        for (_, state) in chosen.into_iter().chain(has(&last).then_some(&last)) {
            expect_state(&archive, state);
        }
        count("archive", if status.gap_ms == 0 { "whole" } else { "with a gap" });
    }
}
