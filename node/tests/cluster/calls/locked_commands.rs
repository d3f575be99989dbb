//! `balsa lock`, with commands that start other processes.

use std::fs;
use std::path::PathBuf;
use std::process::Stdio;

use balsa_engine::testing::module_wasm;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::{Child, ChildStdout};
use tokio::time::timeout;

use crate::harness::{self, Cluster, Setup, TIMEOUT, program, program_at, until};
use crate::modules::side_by_side::file;

/// A start script whose program ignores SIGTERM, and appends its token to the file `work`.
const STUBBORN: &str = "(trap '' TERM; echo $BALSA_LOCK_TOKEN
    while echo $BALSA_LOCK_TOKEN >> work; do sleep 0.1; done) & wait";

async fn cluster(replicas: u16) -> Cluster {
    let wasm = module_wasm("lock");
    Cluster::start(Setup { replicas, modules: Some(&[file("lock", &wasm)]), ..Setup::default() })
        .await
}

/// A running `balsa lock`, whose script prints its token first.
struct Contender {
    process: Child,
    out: BufReader<ChildStdout>,
    log: PathBuf,
}

impl Contender {
    fn start(cluster: &Cluster, endpoints: &str, script: &str) -> Self {
        let log = cluster.dir().join(format!("contender-{}", rand::random::<u64>()));
        let mut command = program();
        command.args(["--endpoints", endpoints, "lock", "leader", "--", "sh", "-c", script]);
        command.current_dir(cluster.dir()).process_group(0).kill_on_drop(true);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(fs::File::create(&log).unwrap());
        let mut process = command.spawn().unwrap();
        Self { out: BufReader::new(process.stdout.take().unwrap()), process, log }
    }

    async fn token(&mut self) -> u64 {
        let mut line = String::new();
        timeout(TIMEOUT, self.out.read_line(&mut line)).await.expect("it leads").unwrap();
        line.trim().parse().unwrap_or_else(|_| panic!("{:?}", fs::read_to_string(&self.log)))
    }

    async fn says(&self, text: &str) {
        until(text, async || fs::read_to_string(&self.log).unwrap().contains(text).then_some(()))
            .await;
    }

    fn signal(&self, signal: Signal) {
        let id = Pid::from_raw(self.process.id().unwrap() as i32).unwrap();
        kill_process_group(id, signal).unwrap();
    }

    /// The exit code and the rest of the output, which ends with the last process of the command.
    async fn end(&mut self) -> (Option<i32>, String) {
        let mut rest = String::new();
        timeout(TIMEOUT, self.out.read_to_string(&mut rest)).await.expect("all end").unwrap();
        (self.process.wait().await.unwrap().code(), rest)
    }
}

/// Waits until the holder of `token` has worked for a while, and checks that nobody else has.
async fn works_alone(cluster: &Cluster, token: u64) {
    let tokens = until("the leader works", async || {
        let work = fs::read_to_string(cluster.dir().join("work")).ok()?;
        let tokens: Vec<u64> = work.lines().map(|line| line.parse().unwrap()).collect();
        (tokens.iter().filter(|it| **it == token).count() >= 5).then_some(tokens)
    })
    .await;
    assert!(tokens.is_sorted(), "{tokens:?}");
}

#[tokio::test]
async fn exit_codes_and_signals_are_passed_on_and_the_lock_is_released() {
    let cluster = cluster(1).await;
    let run = async |command: &[&str]| {
        cluster.balsa(&[&["lock", "leader", "--no-wait", "--"], command].concat()).await
    };
    assert_eq!(run(&["echo", "a  $b", "--ttl"]).await.ends(0), "a  $b --ttl\n");
    run(&["sh", "-c", "sleep 1000 & exit 42"]).await.ends(42);
    run(&["sh", "-c", "kill -9 $$"]).await.ends(137);
    let missing = run(&["./missing"]).await;
    assert!(missing.code == 2 && missing.err.contains("cannot run ./missing"), "{missing:?}");
    let mut nohup = program_at("nohup".as_ref());
    nohup.args([env!("CARGO_BIN_EXE_balsa"), "--endpoints", &cluster.endpoints()]);
    nohup.args(["lock", "leader", "--no-wait", "--", "sh", "-c", "kill -HUP $PPID $$"]);
    // Only Linux tells which signals are ignored.
    harness::run(nohup).await.ends(if cfg!(target_os = "linux") { 0 } else { 129 });

    let script = "trap 'echo bye; exit 7' TERM; echo $BALSA_LOCK_TOKEN; sleep 1000 & wait";
    let start = || Contender::start(&cluster, &cluster.endpoints(), script);
    let mut first = start();
    let token = first.token().await;
    assert_eq!(run(&["echo", "ran"]).await.ends(1), "");
    let (mut second, mut third) = (start(), start());
    third.says("leader is held by").await;
    third.signal(Signal::TERM);
    assert_eq!(third.end().await, (Some(143), String::new()));
    first.signal(Signal::TERM);
    assert_eq!(first.end().await, (Some(7), "bye\n".into()));

    let next = second.token().await;
    assert!(next > token);
    let release = format!(r#"{{"name":"leader", "token":{next}}}"#);
    cluster.balsa(&["call", "Lock/Release", &release]).await.ends(0);
    assert_eq!(second.end().await, (Some(4), "bye\n".into()));
    second.says("is no longer held").await;
}

#[tokio::test]
async fn waiters_run_in_their_order_and_an_interrupted_one_leaves_the_line() {
    let cluster = cluster(1).await;
    let start = |script| Contender::start(&cluster, &cluster.endpoints(), script);
    let mut holder = start("echo $BALSA_LOCK_TOKEN; sleep 1000");
    let mut tokens = vec![holder.token().await];
    let mut waiters = Vec::new();
    for _ in 0..7 {
        let waiter = start("echo $BALSA_LOCK_TOKEN");
        waiter.says("leader is held by").await;
        waiters.push(waiter);
    }
    let (mut interrupted, mut killed) = (waiters.remove(0), waiters.remove(2));
    interrupted.signal(Signal::INT);
    assert_eq!(interrupted.end().await.0, Some(130));
    let places = cluster.balsa(&["module", "rows", "lock", "places"]).await.ends(0);
    assert_eq!(places.matches("leader").count(), 6, "{places}");
    killed.signal(Signal::KILL);
    killed.end().await;

    holder.signal(Signal::TERM);
    for mut waiter in waiters {
        tokens.push(waiter.token().await);
        assert_eq!(waiter.end().await.0, Some(0));
    }
    assert!(tokens.is_sorted(), "{tokens:?}");
}

#[tokio::test]
async fn the_command_of_a_stopped_or_killed_wrapper_ends() {
    let cluster = cluster(1).await;
    let start = || Contender::start(&cluster, &cluster.endpoints(), STUBBORN);
    let mut first = start();
    first.token().await;
    first.signal(Signal::STOP);
    let mut second = start();
    works_alone(&cluster, second.token().await).await;
    first.signal(Signal::CONT);
    assert_eq!(first.end().await.0, Some(4));
    second.signal(Signal::KILL);
    assert_eq!(second.end().await.0, None);
}

#[tokio::test]
async fn a_holder_that_loses_the_cluster_ends_before_the_next_begins() {
    let mut cluster = cluster(3).await;
    let follower = cluster.follower().await;
    let mut first = Contender::start(&cluster, &cluster.nodes[follower].address(), STUBBORN);
    let token = first.token().await;
    let mut second = Contender::start(&cluster, &cluster.endpoints(), STUBBORN);
    until("renewals have outlasted the first lease", async || {
        let now = cluster.balsa(&["call", "Lock/Inspect", r#"{"name":"leader"}"#]).await.json();
        let number = |value: &serde_json::Value| value.as_str().unwrap().parse::<u64>().unwrap();
        assert_eq!(number(&now["lease"]["token"]), token);
        (number(&now["nowMs"]) > number(&now["lease"]["acquiredMs"]) + 15_000).then_some(())
    })
    .await;
    cluster.nodes[follower].freeze();
    works_alone(&cluster, second.token().await).await;
    assert_eq!(first.end().await.0, Some(4));
    first.says("not renewed in time").await;
}
