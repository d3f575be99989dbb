//! `up` with nodes that are shell scripts.

use std::fs;
use std::io::Write;
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;

use balsa_client::endpoint::DEV_DIRECTORY;
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::*;
use crate::common::Terminal;
use crate::common::session::Global;

const DEADLINE: Duration = Duration::from_secs(20);

/// What was logged.
#[derive(Clone, Default)]
struct Page(Arc<Mutex<Vec<u8>>>);

impl Write for Page {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl Page {
    fn text(&self) -> String {
        anstream::adapter::strip_str(&String::from_utf8_lossy(&self.0.lock())).to_string()
    }

    fn log(&self) -> Log {
        Log::new(self.clone(), "up")
    }

    async fn shows(&self, what: &str) {
        let shown = async {
            while !self.text().contains(what) {
                sleep(Duration::from_millis(5)).await;
            }
        };
        assert!(timeout(DEADLINE, shown).await.is_ok(), "no {what:?} in:\n{}", self.text());
    }
}

/// A supervised shell script.
struct Node {
    page: Page,
    stop: CancellationToken,
    task: JoinHandle<u8>,
}

impl Node {
    fn start(script: &str, grace: Duration) -> Self {
        Self::start_with(script, true, grace)
    }

    fn start_with(script: &str, restart: bool, grace: Duration) -> Self {
        let (page, stop) = (Page::default(), CancellationToken::new());
        // A shell cannot trap a signal that was ignored when it started, as SIGINT may be here.
        // BusyBox lacks the option that undoes that.
        let (env, reset) = ("/usr/bin/env", "--default-signal=INT");
        let probe = std::process::Command::new(env).args([reset, "true"]).output().unwrap();
        let mut command = Command::new(env);
        command.args(probe.status.success().then_some(reset)).args(["/bin/sh", "-c", script]);
        let log = page.log().of_node("balsa-0", 0);
        let task = tokio::spawn(child::supervise(command, None, restart, grace, log, stop.clone()));
        Self { page, stop, task }
    }

    async fn ends(self) -> u8 {
        timeout(DEADLINE, self.task).await.unwrap().unwrap()
    }
}

/// The first port of a cluster for which all are free, as far as can be known.
fn free_port() -> u16 {
    loop {
        let port = rand::random_range(20_000..30_000);
        let ports = (0..3).flat_map(|node| [0, 1, 80].map(|at| port + at + 100 * node));
        if ports.into_iter().all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok()) {
            return port;
        }
    }
}

fn new_cluster() -> Args {
    Args { port: Some(free_port()), ..Args::default() }
}

#[tokio::test]
async fn output_is_tagged_and_a_refused_configuration_is_final() {
    let node = Node::start("echo out; echo err >&2; printf 'no newline'; exit 2", DEADLINE);
    let page = node.page.clone();
    assert_eq!(node.ends().await, config::EXIT_CODE);
    for line in ["balsa-0 | out\n", "balsa-0 | err\n", "balsa-0 | no newline\n"] {
        assert!(page.text().contains(line), "{}", page.text());
    }
}

#[tokio::test]
async fn a_node_that_dies_is_restarted_unless_its_data_is_retired() {
    let dir = TempDir::new().unwrap();
    let mark = dir.path().join("mark");
    let mark = mark.display();
    let node = Node::start(&format!("[ -e {mark} ] && exit 6; touch {mark}; kill -9 $$"), DEADLINE);
    node.page.shows("balsa-0 | signal: 9 (SIGKILL); restarting in 1 s").await;
    assert_eq!(node.ends().await, balsa_consensus::start::EXIT_RETIRED);
}

#[tokio::test]
async fn without_restarts_a_node_that_dies_stays_dead() {
    let node = Node::start_with("echo up; kill -9 $$", false, DEADLINE);
    let page = node.page.clone();
    assert_eq!(node.ends().await, 1);
    assert_eq!(page.text(), "balsa-0 | up\nbalsa-0 | signal: 9 (SIGKILL); it stays dead\n");
}

#[tokio::test]
async fn a_node_can_be_stopped_while_it_runs_and_while_it_waits_for_a_restart() {
    let script = "trap 'echo bye; exit 0' INT; echo up; while :; do sleep 0.01; done";
    for (script, before, after) in [(script, "| up", "| bye"), ("exit 1", "restarting", "")] {
        let node = Node::start(script, DEADLINE);
        node.page.shows(before).await;
        node.stop.cancel();
        let page = node.page.clone();
        assert_eq!(node.ends().await, 0);
        assert!(page.text().contains(after), "{}", page.text());
    }
}

#[tokio::test]
async fn a_node_that_does_not_stop_is_killed() {
    let script = "trap '' INT; echo up; while :; do sleep 0.01; done";
    let node = Node::start(script, Duration::from_millis(50));
    node.page.shows("| up").await;
    node.stop.cancel();
    let page = node.page.clone();
    assert_eq!(node.ends().await, 0);
    assert!(page.text().contains("killing it"));
}

#[tokio::test]
async fn the_cluster_is_ready_with_its_nodes_even_if_their_addresses_cannot_be_written() {
    let dir = TempDir::new().unwrap();
    let args = Args { nodes: Some(1), ..new_cluster() };
    let plan = Plan::new(&args, dir.path()).unwrap();
    fs::create_dir(dir.path().join("endpoints")).unwrap();
    let listener = tokio::net::TcpListener::bind(plan.nodes[0].http_addr).await.unwrap();
    let (page, answers) = (Page::default(), ["503 Not\r\n\r\n[-]leader", "200 OK\r\n\r\nok"]);
    let node = async {
        for answer in answers {
            let (mut stream, _) = listener.accept().await.unwrap();
            // A connection closed with unread data is reset.
            assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
            stream.write_all(format!("HTTP/1.0 {answer}\n").as_bytes()).await.unwrap();
        }
    };
    let mut terminal = Terminal {
        out: Box::new(page.clone()),
        err: Box::new(page.clone()),
        directory: dir.path().into(),
        ..Terminal::of_process()
    };
    let global = Global::default();
    let (log, mut session) = (page.log(), Session::new(global, &mut terminal));
    let both = async { tokio::join!(node, wait_until_ready(&plan, &log, &mut session)) };
    timeout(DEADLINE, both).await.expect("it is ready");
    assert!(page.text().contains("clients need --endpoints"), "{}", page.text());
}

#[test]
fn a_new_directory_gets_a_configuration_and_the_next_run_keeps_it() {
    let dir = TempDir::new().unwrap();
    let port = free_port();
    let first = Plan::new(&Args { port: Some(port), ..Args::default() }, dir.path()).unwrap();
    assert_eq!(first.nodes.len(), 3);
    assert_eq!(first.nodes[2].http_addr.port(), port + 280);
    let nodes = first.nodes.clone();
    drop(first);
    let toml = dir.path().join("balsa.toml");
    let text = fs::read_to_string(&toml).unwrap();
    assert_eq!(Plan::new(&Args::default(), dir.path()).unwrap().nodes, nodes);
    assert_eq!(fs::read_to_string(&toml).unwrap(), text);
}

#[test]
fn endpoints_exist_while_the_cluster_runs() {
    let dir = TempDir::new().unwrap();
    let (port, file) = (free_port(), dir.path().join("endpoints"));
    fs::write(&file, "127.0.0.1:1\n").unwrap();
    let plan = Plan::new(&Args { port: Some(port), ..Args::default() }, dir.path()).unwrap();
    assert!(!file.exists(), "left over from a killed `up`");
    plan.write_endpoints().unwrap();
    let lines: String = (0..3).map(|node| format!("127.0.0.1:{}\n", port + 100 * node)).collect();
    assert_eq!(fs::read_to_string(&file).unwrap(), lines);
    plan.remove_endpoints();
    assert!(!file.exists());
}

#[test]
fn nodes_have_certificates_that_stay_as_long_as_they_are_valid() {
    let dir = TempDir::new().unwrap();
    let (toml, file) = (dir.path().join("balsa.toml"), dir.path().join("tls/tls.crt"));
    let certificate = |args: &Args| {
        drop(Plan::new(args, dir.path()).unwrap());
        fs::read_to_string(&file).unwrap()
    };
    let first = certificate(&new_cluster());
    assert_eq!(certificate(&Args { fresh: true, ..Args::default() }), first);
    fs::write(&file, "damaged").unwrap();
    assert!(certificate(&Args::default()).starts_with("-----BEGIN CERTIFICATE-----"));

    let text = fs::read_to_string(&toml).unwrap();
    fs::write(&toml, text.replace("clients = \"off\"", "clients = \"required\"")).unwrap();
    Plan::new(&Args::default(), dir.path()).unwrap().write_endpoints().unwrap();
    let endpoints = fs::read_to_string(dir.path().join("endpoints")).unwrap();
    assert!(endpoints.starts_with("https://127.0.0.1:"), "{endpoints}");
}

/// The error without the path of the directory.
fn refused(args: &Args, dir: &Path) -> String {
    let error = Plan::new(args, dir).unwrap_err().to_string();
    error.replace(&dir.display().to_string(), "DIR")
}

#[test]
fn a_module_is_configured_once_and_another_file_deletes_nothing() {
    let dir = TempDir::new().unwrap();
    let with = |name: &str| {
        fs::write(dir.path().join(name), balsa_engine::wasm::embedded::KVSTORE).unwrap();
        vec![dir.path().join(name)]
    };
    let args = Args { modules: with("a \"b\\.wasm"), ..new_cluster() };
    for _ in 0..2 {
        let path = Some(Plan::new(&args, dir.path()).unwrap().config);
        let modules = config::Source { path, ..Default::default() }.load().unwrap().modules;
        let modules: Vec<_> = modules.iter().map(|each| (&*each.name, &each.path)).collect();
        assert_eq!(modules, [("kvstore-wasm", &args.modules[0])]);
    }
    fs::create_dir(dir.path().join("balsa-0")).unwrap();
    let error = refused(&Args { modules: with("other.wasm"), fresh: true, ..args }, dir.path());
    assert!(error.ends_with("name = \"kvstore-wasm\"\npath = \"DIR/other.wasm\""), "{error}");
    assert!(dir.path().join("balsa-0").exists());
}

#[test]
fn a_missing_module_is_named_and_nothing_stays_behind() {
    let dir = TempDir::new().unwrap();
    for (module, words) in [
        ("none", "no module none is installed"),
        ("none", "docs/modules/writing-modules.md"),
        ("none.wasm", "/none.wasm"),
    ] {
        let error = refused(&Args { modules: vec![module.into()], ..new_cluster() }, dir.path());
        assert!(error.contains(words), "{error}");
    }
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[test]
fn a_second_up_in_the_same_directory_is_refused() {
    let dir = TempDir::new().unwrap();
    for (name, command) in [("a", "up"), (DEV_DIRECTORY, "dev")] {
        let dir = &dir.path().join(name);
        let first = Plan::new(&new_cluster(), dir).unwrap();
        let fresh = Args { fresh: true, ..Args::default() };
        fs::create_dir(dir.join("balsa-0")).unwrap();
        assert_eq!(
            refused(&fresh, dir),
            format!("`balsa {command}` already runs in DIR; stop it first")
        );
        drop(first);
        assert!(dir.join("balsa-0").exists());
        Plan::new(&fresh, dir).unwrap();
        assert!(!dir.join("balsa-0").exists());
    }
}

#[test]
fn a_taken_port_is_named_and_nothing_stays_behind() {
    let dir = TempDir::new().unwrap();
    let port = free_port();
    let _taken = TcpListener::bind(("127.0.0.1", port + 101)).unwrap();
    let error = refused(&Args { port: Some(port), ..Args::default() }, dir.path());
    let start = format!("balsa-1 cannot listen on 127.0.0.1:{} (peer_addr): Address", port + 101);
    assert!(error.starts_with(&start), "{error}");
    assert!(!dir.path().join("balsa.toml").exists());
}

#[test]
fn nodes_of_several_hosts_cannot_run_on_one() {
    let dir = TempDir::new().unwrap();
    let text = "[cluster]\nreplicas = 3\n[node]\n\
                client_addr = \"0.0.0.0:6000\"\npeer_addr = \"0.0.0.0:6001\"\n\
                advertise_client_addr = \"{name}:6000\"\nadvertise_peer_addr = \"{name}:6001\"\n";
    fs::write(dir.path().join("balsa.toml"), text).unwrap();
    let error = refused(&Args::default(), dir.path());
    assert!(error.contains(" cannot listen on 0.0.0.0:6000 (client_addr): "), "{error}");
}

#[test]
fn a_wrong_configuration_is_refused_before_anything_is_written() {
    let home = TempDir::new().unwrap();
    let (config, dir) = (home.path().join("wrong.toml"), home.path().join("cluster"));
    fs::write(&config, "[cluster]\nreplicsa = 3\n").unwrap();
    let error = Plan::new(&Args { config: Some(config), ..Args::default() }, &dir).unwrap_err();
    assert!(matches!(error, Error::Config(_)));
    assert!(!dir.exists());
}

#[test]
fn with_a_configuration_the_number_of_nodes_must_be_its_own() {
    let (dir, port) = (TempDir::new().unwrap(), free_port());
    let config = dir.path().join("other.toml");
    let address = |key, at| format!("{key} = \"127.0.0.1:{{{port} + {at} + 100 * ordinal}}\"\n");
    let addresses = [address("client_addr", 0), address("peer_addr", 1), address("http_addr", 80)];
    fs::write(&config, format!("[cluster]\nreplicas = 3\n[node]\n{}", addresses.concat())).unwrap();
    let args = |nodes| Args { nodes: Some(nodes), config: Some(config.clone()), ..Args::default() };
    assert_eq!(Plan::new(&args(3), dir.path()).unwrap().nodes[2].http_addr.port(), port + 280);
    assert!(refused(&args(1), dir.path()).starts_with("DIR/other.toml has other nodes"));
}

#[test]
fn the_number_of_nodes_can_change_by_a_majority_of_them() {
    let dir = TempDir::new().unwrap();
    let text = || fs::read_to_string(dir.path().join("balsa.toml")).unwrap();
    let resized = |nodes| Args { nodes: Some(nodes), ..Args::default() };
    drop(Plan::new(&Args { port: Some(free_port()), ..resized(2) }, dir.path()).unwrap());
    let two = text();
    assert_eq!(
        refused(&Args { port: Some(7), ..resized(3) }, dir.path()),
        "DIR/balsa.toml has other nodes or ports than --nodes and --port; edit it, or use another \
         --dir"
    );
    assert_eq!(text(), two);
    for node in 0..3 {
        fs::create_dir(dir.path().join(format!("balsa-{node}"))).unwrap();
    }
    assert_eq!(Plan::new(&resized(3), dir.path()).unwrap().nodes.len(), 3);
    assert_eq!(text(), two.replace("replicas = 2", "replicas = 3"));
    assert!(dir.path().join("balsa-2.old-1").exists(), "data of a removed member");
    fs::create_dir(dir.path().join("balsa-2")).unwrap();
    assert_eq!(
        refused(&resized(1), dir.path()),
        "only a majority of the 3 nodes can remove the others: run --nodes 2 first, until `balsa \
         member list` shows 2 voters"
    );
    assert_eq!(Plan::new(&resized(2), dir.path()).unwrap().nodes.len(), 2);
}

#[test]
fn dev_adds_modules_and_targets_to_its_file_unless_they_are_invalid() {
    let dir = TempDir::new().unwrap();
    let (args, wasm) = (new_cluster(), dir.path().join("store.wasm"));
    let file = Plan::new(&args, dir.path()).unwrap().config;
    fs::write(&wasm, balsa_engine::wasm::embedded::KVSTORE).unwrap();
    let start = |target: &str| {
        let (modules, targets) = (vec![wasm.clone()], vec![target.parse().unwrap()]);
        let args = Args { modules, targets, adds_modules: true, ..args.clone() };
        (Plan::new(&args, dir.path()).is_ok(), fs::read_to_string(&file).unwrap())
    };
    let (is_ok, text) = start("mail=http://127.0.0.1:1");
    assert!(is_ok && text.contains("store.wasm") && text.contains("[[target]]"), "{text}");
    assert!(text.contains("store.wasm\"\nskip_trial = true\n"), "{text}");
    assert_eq!(start("mail=http://127.0.0.1:1"), (true, text.clone()));
    assert_eq!(start("mail=nowhere"), (false, text));
}

#[test]
fn dev_keeps_the_built_in_store_beside_other_modules() {
    for has_run in [false, true] {
        let dir = TempDir::new().unwrap();
        let (args, wasm) =
            (Args { adds_modules: true, ..new_cluster() }, dir.path().join("a.wasm"));
        if has_run {
            assert!(Plan::new(&args, dir.path()).unwrap().modules.is_empty());
        }
        fs::write(&wasm, balsa_engine::testing::courier::wasm("shop", "0.1.0")).unwrap();
        for fresh in [false, true] {
            let args = Args { modules: vec![wasm.clone()], fresh, ..args.clone() };
            assert_eq!(Plan::new(&args, dir.path()).unwrap().modules, ["shop", "kvstore-wasm"]);
            assert!(dir.path().join("kvstore.wasm").exists());
        }
    }
}
