//! The work of authors and operators on modules, with real processes: from a new project to a swap,
//! and from a backup to a push. The READMEs of modules are executed, too.

use std::collections::HashMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use balsa_engine::testing::module_wasm;

use crate::harness::projects::{BUILD, cargo, cargo_test, new_project, target_dir};
use crate::harness::{
    Cluster, Ran, Setup, balsa, end_with_this_process, free_ports, program, program_at, reserve,
    run, turn, until, until_within,
};

/// What a plain `kubectl apply` takes in one ConfigMap, as `docs/operating/kubernetes.md` says.
const PLAIN_APPLY_BYTES: u64 = 180 * 1024;

/// `balsa dev`, which ends when it is dropped.
pub(crate) struct Dev {
    project: PathBuf,
    log: PathBuf,
    _process: tokio::process::Child,
}

impl Dev {
    pub(crate) fn start(project: &Path) -> Self {
        Self::start_with(project, &[])
    }

    pub(crate) fn start_with(project: &Path, arguments: &[&str]) -> Self {
        let log = project.with_extension("log");
        let mut dev = program();
        // Its HTTP port is the first one + 80, where another test's ports may begin.
        let port = std::iter::repeat_with(|| free_ports(2))
            .take(100)
            .find(|port| reserve(port + 80))
            .unwrap();
        dev.args(["dev", "--port", &port.to_string()]).current_dir(project).stdin(Stdio::null());
        dev.args(arguments);
        dev.env("CARGO_TARGET_DIR", target_dir()).env("CARGO_NET_OFFLINE", "true");
        let file = File::create(&log).unwrap();
        dev.stdout(file.try_clone().unwrap()).stderr(file).kill_on_drop(true);
        end_with_this_process(&mut dev);
        Self { project: project.into(), log, _process: dev.spawn().unwrap() }
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    /// Waits until its log has `what` this many times.
    pub(crate) async fn says(&self, what: &str, times: usize) {
        // Cargo builds meanwhile.
        until_within(BUILD, &format!("`balsa dev` has said {what:?} {times} times"), async || {
            (self.log().matches(what).count() >= times).then_some(())
        })
        .await;
    }

    fn edit(&self, file: &str, from: &str, to: &str) {
        edit(&self.project, file, from, to);
    }

    pub(crate) async fn call(&self, method: &str, message: &str) -> Ran {
        balsa(&self.project, &["call", method, message]).await
    }
}

fn edit(project: &Path, file: &str, from: &str, to: &str) {
    let path = project.join(file);
    let text = fs::read_to_string(&path).unwrap();
    assert!(text.contains(from), "{text}");
    fs::write(path, text.replace(from, to)).unwrap();
}

#[tokio::test]
async fn a_built_module_has_a_compressed_copy() {
    let _turn = turn().await;
    let project = new_project("packed").await;
    // This manifest belongs to the project's web page.
    fs::write(project.join("package.json"), "{}").unwrap();
    let mut build = program();
    build.args(["module", "build"]).current_dir(&project).kill_on_drop(true);
    build.env("CARGO_TARGET_DIR", target_dir()).env("CARGO_NET_OFFLINE", "true");
    let built = tokio::time::timeout(BUILD, build.output()).await.unwrap().unwrap();
    assert!(built.status.success(), "{built:?}");
    let paths = String::from_utf8(built.stdout).unwrap();
    let (plain, compressed) = paths.trim().split_once('\n').unwrap();
    assert!(compressed.ends_with("/packed.wasm.zst"), "{paths}");
    let inspect = async |file| balsa(&project, &["module", "inspect", file]).await.ends(0);
    assert_eq!(inspect(plain).await, inspect(compressed).await);
}

#[tokio::test]
async fn dev_activates_the_module_on_each_save_and_keeps_it_if_the_build_fails() {
    let _turn = turn().await;
    let project = new_project("basket").await;
    cargo_test(&project).await;
    let handlers =
        ", handlers = [balsa_sdk::effects::Handler::<()>::new(\"mailed\", |_, (), _| Ok(()))]";
    let code = fs::read_to_string(project.join("src/lib.rs")).unwrap();
    let code = code.replace("= COLLECTIONS", &format!("= COLLECTIONS{handlers}"));
    fs::write(project.join("src/lib.rs"), code).unwrap();

    let proto = project.join("proto/broken.proto");
    fs::write(&proto, "no protobuf").unwrap();
    let dev = Dev::start(&project);
    dev.says("without this version. Each save tries again.\nOpen its console", 1).await;
    fs::remove_file(proto).unwrap();
    dev.says(": activated", 1).await;
    assert_eq!(
        dev.call("Basket/Add", r#"{"name":"apples","amount":2}"#).await.json()["total"],
        "2"
    );

    let module = target_dir().join("wasm32-wasip1/release/basket.wasm");
    let bytes = fs::metadata(module).unwrap().len();
    assert!(bytes <= PLAIN_APPLY_BYTES, "a new module of {bytes} bytes needs a server-side apply");

    dev.says("Ctrl-C stops it", 2).await;
    let log = dev.log();
    let (_, last) = log.split_once("\nbasket 0.1.0 serves at http://127.0.0.1:").unwrap();
    let mut printed = String::new();
    for line in last.lines().filter(|line| line.starts_with("  ")) {
        let mut shell = program_at(Path::new("sh"));
        shell.args(["-c", line]).current_dir(&project);
        printed += &run(shell).await.ends(0);
    }
    assert!(printed.contains("\"hello\" = ") && printed.contains("Basket/Get"), "{printed}");

    let second = balsa(&project, &["dev", "--fresh"]).await;
    assert!(second.err.contains("`balsa dev` already runs in "), "{second:?}");
    second.ends(2);

    dev.edit("src/lib.rs", "Ok(AddResponse { total })", "Ok(AddResponse { total: total * 100 })");
    dev.says(": activated", 2).await;
    assert_eq!(
        dev.call("Basket/Add", r#"{"name":"apples","amount":3}"#).await.json()["total"],
        "500",
        "the state stays"
    );
    let huge = format!(r#"{{"name":"apples","amount":"{}"}}"#, u64::MAX / 2);
    let overflowed = dev.call("Basket/Add", &huge).await;
    assert!(overflowed.err.contains("attempt to multiply with overflow"), "{overflowed:?}");
    assert!(overflowed.err.contains("Basket>::add (src/lib.rs:30)"), "{overflowed:?}");

    dev.edit("src/lib.rs", "total * 100", "total *");
    dev.says("the build failed; the active module stays", 1).await;
    assert_eq!(dev.call("Basket/Get", r#"{"name":"apples"}"#).await.json()["total"], "5");

    // It builds only after the last of these edits.
    dev.edit("proto/basket.proto", "rpc Get(", "rpc Peek(");
    dev.edit("src/lib.rs", "fn get(", "fn peek(");
    let migrate = ", migrate = |ctx, _| TOTALS.insert(ctx, \"pears\", &1)";
    dev.edit("src/lib.rs", handlers, migrate);
    dev.edit("src/lib.rs", "total *", "total");
    dev.says("clients would notice: ", 1).await;
    dev.says("a cluster would refuse it while effects wait for handler mailed", 1).await;
    dev.says(": activated", 3).await;
    assert_eq!(dev.call("Basket/Peek", r#"{"name":"apples"}"#).await.json()["total"], "5");

    // Only the state tells that `migrate` has written.
    let named =
        r#"[TOTALS].migrations(&[balsa_sdk::collections::Migration::new("a", |_| Ok(()))])"#;
    dev.edit("src/lib.rs", "[TOTALS]", named);
    dev.says("[repeated:a]", 1).await;
}

/// The names that the code gets are in `tests/fixtures/awkward/lib.rs`.
#[tokio::test]
async fn code_of_awkward_protos_compiles_without_warnings_and_has_no_doctests() {
    let _turn = turn().await;
    let project = new_project("awkward").await;
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/awkward");
    fs::remove_file(project.join("proto/awkward.proto")).unwrap();
    for entry in fs::read_dir(&fixture).unwrap() {
        let name = entry.unwrap().file_name();
        let folder = if name == "lib.rs" { "src" } else { "proto" };
        fs::copy(fixture.join(&name), project.join(folder).join(name)).unwrap();
    }
    // Cargo runs doctests only for such a library.
    edit(&project, "Cargo.toml", r#"["cdylib"]"#, r#"["cdylib", "rlib"]"#);
    let settings = "[package.metadata.balsa]\nprotos = ['game.proto', 'bare.proto']\n\
                    clients = ['called.proto']";
    edit(&project, "Cargo.toml", "[package.metadata.balsa]", settings);

    balsa(&project, &["module", "generate"]).await.ends(0);
    cargo_test(&project).await;
}

/// The built-in module with other bytes, and so another hash.
fn another_kvstore() -> Vec<u8> {
    let mut wasm = balsa_engine::wasm::embedded::KVSTORE.to_vec();
    // An empty custom section called `salt`.
    wasm.extend([0, 5, 4, b's', b'a', b'l', b't']);
    wasm
}

/// Activates a module of `modules/`, and returns its README.
async fn readme(cluster: &Cluster, module: &str) -> String {
    let file = cluster.dir().join(format!("{module}.wasm"));
    fs::write(&file, module_wasm(module)).unwrap();
    cluster.balsa(&["module", "push", &file.display().to_string()]).await.ends(0);
    let readme = format!("{}/../modules/{module}/README.md", env!("CARGO_MANIFEST_DIR"));
    fs::read_to_string(readme).unwrap()
}

/// Runs a command line, and returns what it prints.
async fn shell(cluster: &Cluster, line: &str) -> String {
    let mut shell = program_at(Path::new("sh"));
    let programs = Path::new(env!("CARGO_BIN_EXE_balsa")).parent().unwrap().display();
    let path = format!("{programs}:{}", std::env::var("PATH").unwrap());
    shell.args(["-c", line]).env("PATH", path).env("BALSA_ENDPOINTS", cluster.endpoints());
    shell.current_dir(cluster.dir()).stdin(Stdio::null());
    let Ran { out, err, .. } = run(shell).await;
    out + &err
}

/// Runs the commands in a README until they print what it shows, except for numbers. `...` stands
/// for any output without an error.
async fn commands_print_what_is_shown(cluster: &Cluster, readme: &str) {
    let words = |text: &str| text.trim_end().replace(|letter: char| letter.is_ascii_digit(), "");
    let token = |text: &str| {
        let (_, rest) = text.split_once("\"token\": \"")?;
        Some(rest.split('"').next()?.to_owned())
    };
    // Tokens in the README, and those of this cluster.
    let mut tokens = HashMap::<String, String>::new();
    let blocks = readme.split("```console\n$ ").skip(1);
    let blocks = blocks.map(|block| block.split("\n```").next().unwrap());
    for step in blocks.flat_map(|block| block.split("\n$ ")) {
        let (command, shown) = step.split_once('\n').unwrap_or((step, ""));
        // This stream stays open.
        let timeout = if command.contains("/Receive") { "timeout 2 " } else { "" };
        let mut command = format!("{timeout}{command}");
        if let Some((before, after)) = command.split_once("\"token\":") {
            let (token, after) = after.split_at(after.find([',', '}']).unwrap());
            // The lease ends sooner than in the README.
            let after = after.replace("10000", "1000");
            command = format!("{before}\"token\":{}{after}", tokens[token]);
        }
        let printed = until(&format!("{command} prints {shown}"), async || {
            let printed = shell(cluster, &command).await;
            eprintln!("$ {command}\n{printed}");
            let is_left_out = shown == "..." && !printed.contains("error");
            (is_left_out || words(&printed) == words(shown)).then_some(printed)
        })
        .await;
        tokens.extend(token(shown).zip(token(&printed)));
    }
}

#[tokio::test]
async fn a_module_passes_a_dry_run_and_a_push_and_is_in_the_history() {
    let cluster = Cluster::start(Setup { replicas: 1, ..Setup::default() }).await;
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();
    let (file, backup) = (path("kv.wasm"), path("backup"));
    fs::write(&file, another_kvstore()).unwrap();
    cluster.balsa(&["put", "fruit", "apple"]).await.ends(0);

    let written = cluster.balsa(&["-o", "json", "backup", &backup]).await.json();
    assert!(written["rows"].as_u64().unwrap() > 5, "{written}");
    cluster.balsa(&["put", "fruit", "plum"]).await.ends(0);
    let tried = cluster
        .balsa(&["-o", "json", "module", "dry-run", &file, "--backup", &backup])
        .await
        .json();
    assert_eq!((&tried["ok"], &tried["index"]), (&true.into(), &written["index"]), "{tried}");
    cluster.balsa(&["module", "check", &file, "--against-cluster"]).await.ends(0);

    let pushed = cluster.balsa(&["module", "push", &file]).await;
    assert!(pushed.err.contains("checking"), "{pushed:?}");
    let said = pushed.ends(0);
    assert!(said.contains("activated in place of"), "{said}");
    assert_eq!(cluster.balsa(&["get", "fruit"]).await.ends(0), "plum", "the state stays");
    let history = cluster.balsa(&["module", "history"]).await.ends(0);
    let (unchecked, rows): (Vec<_>, Vec<_>) =
        history.lines().partition(|line| line.trim_start().starts_with("unchecked: "));
    assert_eq!(rows.len(), 3, "{history}");
    assert!(rows[2].contains("pushed by ") && rows[2].ends_with("review incomplete"), "{history}");
    assert!(unchecked.iter().any(|line| line.contains("KvStore/Delete")), "{history}");
    let listed = cluster.balsa(&["module", "list"]).await.ends(0);
    assert!(
        listed.starts_with("kvstore-wasm 0.3.0 ") && listed.contains(": active since index "),
        "{listed}"
    );
    let rows = cluster.balsa(&["module", "rows", "kvstore-wasm"]).await.ends(0);
    assert!(rows.lines().any(|line| line == "fruit = plum"), "{rows}");
    cluster.balsa(&["module", "rows", "no-module"]).await.ends(1);

    fs::write(&file, b"\0asm\x01\0\0\0").unwrap();
    let refused = cluster.balsa(&["module", "push", &file]).await;
    assert!(refused.err.contains("refused: "), "{refused:?}");
    refused.ends(5);
    cluster.balsa(&["module", "drop", "kvstore-wasm"]).await.ends(2);
    let kept = cluster.balsa(&["module", "drop", "kvstore-wasm", "--yes"]).await;
    assert!(kept.err.starts_with("error: refused: "), "{kept:?}");
    kept.ends(5);

    let early = cluster.balsa(&["lock", "leader", "--", "true"]).await;
    assert!(early.code == 2 && early.err.contains("not have the module `lock`"), "{early:?}");
    let (lock, queue) = (readme(&cluster, "lock").await, readme(&cluster, "queue").await);
    let ledger = readme(&cluster, "ledger").await;
    let script = ledger.split("```sh\n").find(|block| block.starts_with("# move-in.sh")).unwrap();
    fs::write(cluster.dir().join("move-in.sh"), script.split("```").next().unwrap()).unwrap();
    tokio::join!(
        commands_print_what_is_shown(&cluster, &ledger),
        commands_print_what_is_shown(&cluster, &lock),
        commands_print_what_is_shown(&cluster, &queue),
    );
}

mod long {
    use super::*;

    #[tokio::test]
    #[ignore = "long"]
    async fn dev_follows_saves_in_shared_code_even_if_no_build_has_succeeded() {
        let _turn = turn().await;
        let project = new_project("sharing").await;
        let shared = project.with_file_name("sharing prices");
        let save = |file: &str, text: &str| {
            fs::create_dir_all(shared.join("src")).unwrap();
            fs::write(shared.join(file), text).unwrap();
        };
        save("Cargo.toml", "[package]\nname = 'prices'\nedition = '2024'\n[workspace]\n");
        save("src/lib.rs", "pub const BONUS: u64 = ;");
        save("bonus.txt", "1");
        let dependency = "[dependencies]\nprices.path = '../sharing prices'";
        edit(&project, "Cargo.toml", "[dependencies]", dependency);
        edit(
            &project,
            "src/lib.rs",
            "GetResponse { total: ",
            "GetResponse { total: prices::BONUS + ",
        );

        let dev = Dev::start(&project);
        dev.says("Each save tries again", 1).await;
        save("src/lib.rs", "pub const BONUS: u64 = include!(\"../bonus.txt\");");
        dev.says(": activated", 1).await;
        assert_eq!(dev.call("Sharing/Get", "{}").await.json()["total"], "1");

        save("bonus.txt", "2");
        dev.says(": activated", 2).await;
        assert_eq!(dev.call("Sharing/Get", "{}").await.json()["total"], "2");
    }

    #[tokio::test]
    #[ignore = "long"]
    async fn a_new_project_passes_rustfmt_and_clippy_whatever_its_name() {
        if balsa_skip::lacks("cargo fmt --version") || balsa_skip::lacks("cargo clippy --version") {
            return;
        }
        let _turn = turn().await;
        // Not below this workspace, of which `cargo fmt --all` would take the SDK to be a part.
        let projects = tempfile::tempdir().unwrap();
        for name in ["v1".to_owned(), "k-v-".to_owned() + &"long-name".repeat(7)[4..]] {
            balsa(projects.path(), &["module", "new", &name]).await.ends(0);
            let project = projects.path().join(name);
            cargo(&project, "fmt --all --check").await;
            cargo(&project, "clippy --all-targets -- -D warnings").await;
            cargo(&project, "clippy --all-targets --target wasm32-wasip1 -- -D warnings").await;

            // The author's own style changes neither the generated code nor the SDK.
            fs::write(project.join(".rustfmt.toml"), "hard_tabs = true").unwrap();
            cargo(&project, "fmt --all").await;
            balsa(&project, &["module", "generate", "--check"]).await.ends(0);
            let upgraded = balsa(&project, &["module", "upgrade"]).await.ends(0);
            assert_eq!(upgraded.trim(), "balsa-sdk is up to date");
        }
    }
}
