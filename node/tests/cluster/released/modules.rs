//! Compiled modules of the release run, and its modules' sources build with this SDK.

use std::fs;
use std::path::Path;

use balsa_engine::testing::module_wasm;
use tokio::process::Command;

use super::traffic::Traffic;
use super::{Release, balsa_at, root};
use crate::fixtures::operator::{activated, decided};
use crate::harness::projects::{BUILD, cargo_test, target_dir};
use crate::harness::{Cluster, Setup, balsa, turn, until};
use crate::modules::authors::Dev;
use crate::modules::side_by_side::file;

/// Runs a program that may take minutes.
async fn succeeds(command: &mut Command) {
    let output = tokio::time::timeout(BUILD, command.kill_on_drop(true).output()).await;
    let output = output.expect("it ends").unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_compiled_module_runs() {
    let Some(release) = Release::newest() else { return };
    let wasm = release.file("k8s/base/kvstore.wasm");
    let modules = [file("kvstore-wasm", &wasm)];
    let setup = Setup { replicas: 1, modules: Some(&modules), ..Setup::default() };
    let cluster = Cluster::start(setup).await;
    activated(&decided(&cluster, "kvstore-wasm", &wasm, 0).await);
    let traffic = Traffic::start(&cluster).await;
    traffic.goes_on().await;
    traffic.stop().await;
}

/// A new base's modules reach a cluster before any of its nodes is upgraded.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn todays_modules_run_on_the_release_and_after_its_upgrade() {
    let Some(release) = Release::newest() else { return };
    let old_store = release.file("k8s/base/kvstore.wasm");
    let store = fs::read(root().join("k8s/base/kvstore.wasm")).unwrap();
    let ledger = module_wasm("ledger");
    let old_modules = [file("kvstore-wasm", &old_store)];
    let modules = [file("kvstore-wasm", &store), file("ledger", &ledger)];
    let with = |modules| Setup { modules: Some(modules), ..Setup::default() };
    let mut cluster = release.cluster(with(&old_modules)).await;
    cluster.start_all();
    cluster.ready().await;
    let traffic = Traffic::start(&cluster).await;
    cluster.give_all(with(&modules));
    activated(&decided(&cluster, "kvstore-wasm", &store, 0).await);
    decided(&cluster, "ledger", &ledger, 0).await;
    traffic.goes_on().await;

    for at in 0..3 {
        assert!(cluster.nodes[at].terminate().await.success());
        cluster.nodes[at].program = None;
        cluster.nodes[at].start();
        cluster.ready().await;
    }
    until("all nodes serve the ledger", async || {
        let nodes = cluster.nodes[0].status().await?.nodes;
        nodes.iter().all(|node| node.modules.iter().any(|it| it.name == "ledger")).then_some(())
    })
    .await;
    traffic.stop().await;
    cluster.assert_same_state().await;
}

#[tokio::test]
async fn a_project_works_with_its_own_sdk_and_with_this_one() {
    let Some(release) = Release::newest() else { return };
    let _turn = turn().await;
    let projects = &target_dir().with_file_name("module-new-projects");
    fs::create_dir_all(projects).unwrap();
    let project = projects.join("released");
    let create = async |sdk: &str| {
        let _ = fs::remove_dir_all(&project);
        balsa_at(&release.binary, projects, &["module", "new", "released"]).await.ends(0);
        let manifest = fs::read_to_string(project.join("Cargo.toml")).unwrap();
        let manifest = manifest.replace("\"balsa-sdk\"", &format!("{sdk:?}"));
        // As in today's projects, so that their dependencies are compiled only once.
        let manifest = manifest.replace("overflow-checks = true", "");
        let manifest = manifest.replace("lto = true", "lto = true\noverflow-checks = true");
        fs::write(project.join("Cargo.toml"), manifest).unwrap();
        fs::rename(project.join("balsa-sdk"), project.join(sdk)).unwrap();
    };

    // Its generated code, with this SDK from an upgrade. Other tests' projects have the same target
    // directory, in which cargo tells one SDK from another only by the name of its folder.
    create("todays-sdk").await;
    let (code, released_code) = (project.join("src/proto"), project.join("released-code"));
    fs::rename(&code, &released_code).unwrap();
    let upgraded = balsa(&project, &["module", "upgrade"]).await.ends(0);
    let is_old = upgraded.starts_with("upgraded todays-sdk: ");
    let lib = fs::read(project.join("todays-sdk/src/lib.rs")).unwrap();
    assert!(lib == fs::read(root().join("sdk/src/lib.rs")).unwrap(), "{upgraded}");
    let again = balsa(&project, &["module", "upgrade"]).await.ends(0);
    assert_eq!(again.trim(), "todays-sdk is up to date");
    fs::rename(&released_code, &code).unwrap();
    cargo_test(&project).await;
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["build", "--offline", "--release", "--target", "wasm32-wasip1"]);
    succeeds(cargo.current_dir(&project).env("CARGO_TARGET_DIR", target_dir())).await;
    let wasm = target_dir().join("wasm32-wasip1/release/released.wasm");
    balsa(&project, &["module", "check", wasm.to_str().unwrap()]).await.ends(0);

    // Its SDK, with the code that `balsa dev` generates today.
    create("released-sdk").await;
    let dev = Dev::start(&project);
    dev.says(": activated", 1).await;
    let added = dev.call("Released/Add", r#"{"name":"apples","amount":2}"#).await;
    assert_eq!(added.json()["total"], "2");

    // After three builds, of which two have nothing to do, it has warned once.
    for builds in [2, 3] {
        fs::write(project.join(format!("src/{builds}.txt")), "").unwrap();
        dev.says("Finished", builds).await;
    }
    let warned = dev.log().matches("run `balsa module upgrade`").count();
    assert_eq!(warned, usize::from(is_old), "{}", dev.log());
}

mod long {
    use super::*;

    /// They use much more of the SDK than a new project, and its build scripts' functions too.
    #[tokio::test]
    #[ignore = "long"]
    async fn the_example_modules_compile_with_this_sdk() {
        let Some(release) = Release::newest() else { return };
        let _turn = turn().await;
        let workspace = target_dir().with_file_name("released-modules");
        let _ = fs::remove_dir_all(&workspace);
        fs::create_dir(&workspace).unwrap();

        // Of the release's crates, those that use the SDK.
        let released: toml::Table = release.text("Cargo.toml").parse().unwrap();
        let members = released["workspace"]["members"].as_array().unwrap();
        let modules: Vec<_> = members.iter().map(|member| member.as_str().unwrap()).collect();
        let uses_sdk = |member: &&str| {
            release.text(&format!("{member}/Cargo.toml")).contains("\nbalsa-sdk = {")
        };
        let modules: Vec<_> = modules.into_iter().filter(uses_sdk).collect();
        assert!(modules.contains(&"modules/counter"), "{modules:?}");
        // Modules also import the messages of other directories.
        let archive =
            Release::git(&[&["archive", release.commit, "*.proto"], &modules[..]].concat());
        fs::write(workspace.join("modules.tar"), archive).unwrap();
        // `sed` takes the changelog's upgrade step: each effect gets a name.
        let unpack = "tar -xmf modules.tar --exclude sdk/build; cp \"$0/Cargo.lock\" .; \
                  find . -name '*.rs' | xargs sed -i 's/\\.send(ctx, &/.name(\"effect\")&/'; \
                  tar -c -C \"$0\" --exclude sdk/fixture --exclude sdk/typescript sdk | tar -xm";
        succeeds(Command::new("sh").args(["-ec", unpack]).arg(root()).current_dir(&workspace))
            .await;

        let mut manifest: toml::Table =
            fs::read_to_string(root().join("Cargo.toml")).unwrap().parse().unwrap();
        let table = manifest["workspace"].as_table_mut().unwrap();
        // Helpers of their tests become members too, and do not compile for wasm.
        table["default-members"] = modules.clone().into();
        table["members"] = modules.into();
        fs::write(workspace.join("Cargo.toml"), manifest.to_string()).unwrap();

        let mut cargo = Command::new(env!("CARGO"));
        cargo.args(["check", "--offline", "--profile", "wasm", "--target", "wasm32-wasip1"]);
        // With the dependencies that `make modules` has compiled. `.ci/previous` explains the wrapper.
        let shared = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("wasm");
        cargo.env("CARGO_TARGET_DIR", shared).env("RUSTC_WORKSPACE_WRAPPER", "env");
        succeeds(cargo.current_dir(&workspace)).await;
    }
}
