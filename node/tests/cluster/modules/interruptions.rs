//! The leader is killed in the middle of a module change, at each stage of it: the change is
//! completed, and no command is lost, applied twice, or answered by the wrong version.

use std::sync::LazyLock;

use balsa_protocol::admin::ModulePushRequest;
use tonic::{Code, Status};

use crate::fixtures::abacus::{Abacus, Migrate, hash};
use crate::fixtures::operator::{Push, activated, decided, history_of, refused};
use crate::fixtures::recorder::{Mode, Recorders};
use crate::harness::{Cluster, until};
use crate::modules::swaps::{file, files, untried_files};

/// Enough functions for compiling to take a while.
const FUNCTIONS: usize = 50;
/// The first stage, which every change reaches.
const CHECKING: &str = "checking";

/// A change, and its expected result.
struct Kind {
    name: &'static str,
    wasm: Vec<u8>,
    allow_breaking: bool,
    /// Whether it passes the leader's check.
    fits: bool,
    end: End,
}

#[derive(Debug, Clone, Copy)]
enum End {
    Activated,
    Refused,
}

/// In this order, since each depends on the ones before that are activated. Other reasons for a
/// refusal are in `swapped`.
static KINDS: LazyLock<Vec<Kind>> = LazyLock::new(|| {
    let slow = Abacus { functions: FUNCTIONS, ..Abacus::default() };
    let second = Abacus { version: "0.2.0", migrate: Migrate::Well, ..slow };
    let third = Abacus { version: "0.3.0", undo: false, ..second };
    let fourth = Abacus { version: "0.4.0", ..third };
    let good = |name, abacus: Abacus<'_>| {
        let wasm = abacus.wasm();
        Kind { name, wasm, allow_breaking: false, fits: true, end: End::Activated }
    };
    let bad = |name, abacus: Abacus<'_>| Kind { end: End::Refused, ..good(name, abacus) };
    vec![
        good("an upgrade with a migration", second),
        Kind { fits: false, ..bad("a breaking change", third) },
        Kind { allow_breaking: true, ..good("a breaking change that is allowed", third) },
        bad("a migration that never ends", Abacus { migrate: Migrate::Spin, ..fourth }),
        good("a slow migration", Abacus { migrate: Migrate::Slowly(300_000), ..fourth }),
    ]
});

/// Pushes through a follower and kills the leader at `step`.
async fn change(cluster: &mut Cluster, kind: &Kind, step: &str) {
    println!("--- the leader dies at {step:?} of {}", kind.name);
    let leader = cluster.leader().await;
    // The simulator changes leaders during trials, which would take minutes here.
    let header = ModulePushRequest {
        allow_breaking: kind.allow_breaking,
        skip_trial: true,
        ..ModulePushRequest::default()
    };
    let through = &cluster.nodes[(leader + 1) % 3];
    let mut push = Push::begin(through, &kind.wasm, header.clone()).await.unwrap();
    let ended = push.reaches(step).await;
    assert!(matches!(ended, Ok(None)), "{}: {ended:?}", kind.name);
    cluster.nodes[leader].kill().await;
    cluster.nodes[leader].start();
    // Like a client: the same push can always be repeated.
    let row = match push.done().await {
        Err(status) if status.code() == Code::Unavailable => {
            let through = &cluster.nodes[(leader + 1) % 3];
            until("a leader decides", async || {
                let push = Push::begin(through, &kind.wasm, header.clone());
                let row = async { push.await?.done().await }.await;
                Some(row).filter(|row| !is_unavailable(row))
            })
            .await
        }
        row => row,
    };
    match (kind.end, row) {
        (End::Activated, Ok(row)) => drop(activated(&row)),
        (End::Refused, Ok(row)) => drop(refused(&row)),
        (_, row) => panic!("{} ended with {row:?}", kind.name),
    }
    cluster.ready().await;
}

fn is_unavailable<T>(result: &Result<T, Status>) -> bool {
    matches!(result, Err(status) if status.code() == Code::Unavailable)
}

/// Makes all changes that reach `step`, and kills the leader there in each of them. `pushed` has
/// the restarts after a change.
async fn the_leader_dies_at(step: &str) {
    let first = Abacus::default().wasm();
    let mut cluster = Cluster::start(files(&[file(&first)])).await;
    let recorders = Recorders::start(&cluster, Mode::Retrying, 3, 0).await;
    recorders.go_on(50).await;
    for kind in KINDS.iter().filter(|kind| kind.fits || step == CHECKING) {
        change(&mut cluster, kind, step).await;
        recorders.go_on(30).await;
    }
    recorders.stop().await.assert_kept(&cluster).await;
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_is_completed_though_the_leader_dies_while_it_checks_the_module() {
    the_leader_dies_at(CHECKING).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_is_completed_though_the_leader_dies_while_voters_compile_the_module() {
    the_leader_dies_at("waiting for ").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_is_completed_though_the_leader_dies_while_it_activates_the_module() {
    the_leader_dies_at("activating").await;
}

/// A change of the files is completed although no operator waits for it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_leader_completes_a_change_of_the_files() {
    let first = Abacus::default().wasm();
    let mut cluster = Cluster::start(untried_files(&[file(&first)])).await;
    let recorders = Recorders::start(&cluster, Mode::Retrying, 6, 0).await;
    for (number, step) in
        ["uploading: ", "waiting for ", "activating", "activated"].into_iter().enumerate()
    {
        let version = format!("0.{}.0", number + 2);
        let migrate = if number == 2 { Migrate::Spin } else { Migrate::Well };
        let wasm = Abacus { migrate, functions: FUNCTIONS, ..Abacus::version(&version) }.wasm();
        let said = cluster.said();
        let before = history_of(&cluster, "abacus").await.last().unwrap().index;
        cluster.put_all("abacus.wasm", &wasm);
        let leader = cluster.one_says(&said, step).await;
        cluster.nodes[leader].kill().await;
        cluster.nodes[leader].start();
        let row = decided(&cluster, "abacus", &wasm, before).await;
        match migrate {
            Migrate::Spin => drop(refused(&row)),
            _ => assert_eq!(activated(&row).writes, 1),
        }
        cluster.ready().await;
        recorders.go_on(30).await;
        let rows = history_of(&cluster, "abacus").await;
        assert_eq!(
            rows.iter().filter(|row| row.hash[..] == hash(&wasm)).count(),
            1,
            "it was decided twice: {rows:#?}"
        );
    }
    until("no file is refused but the one that spins", async || {
        let warnings = cluster.status().await.warnings;
        warnings.is_empty().then_some(())
    })
    .await;
    recorders.stop().await.assert_kept(&cluster).await;
    cluster.assert_same_state().await;
}
