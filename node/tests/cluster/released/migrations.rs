//! A project of the release replaces its `migrate` with migrations.

use std::fs;

use super::{Release, balsa_at};
use crate::harness::projects::{cargo, target_dir};
use crate::harness::{Cluster, Setup, balsa, turn};

const TO_CENTS: &str = r#"
fn to_cents(ctx: &mut Context) -> Result<(), Status> {
    TOTALS.insert(ctx, "a", &(TOTALS.get_or_default(ctx, "a")? * 100))
}"#;
const MIGRATE: &str = "= COLLECTIONS, migrate = |ctx, from| {
    if from.minor() < 2 { to_cents(ctx) } else { Ok(()) }
}";
const MIGRATIONS: &str = r#"[TOTALS].migrations(&[
    balsa_sdk::collections::Migration::new("cents", to_cents).performed_by("0.2.0"),
    balsa_sdk::collections::Migration::in_steps("fee", |ctx, token| {
        let page = TOTALS.range(ctx, ..).page(ctx, 1, &token)?;
        page.entries.iter().try_for_each(|(name, total)| TOTALS.insert(ctx, name, &(total + 1)))?;
        Ok(page.next)
    }),
]);"#;
const WARNING: &str = "warning: `migrate` has written without a new version number";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_is_converted_once_across_sdks_and_rollbacks() {
    let Some(release) = Release::newest() else { return };
    let building = turn().await;
    let projects = target_dir().with_file_name("module-new-projects");
    let project = projects.join("till");
    let _ = fs::remove_dir_all(&project);
    fs::create_dir_all(&projects).unwrap();
    balsa_at(&release.binary, &projects, &["module", "new", "till"]).await.ends(0);
    // In the shared target directory, cargo tells SDKs apart by the names of their folders.
    fs::rename(project.join("balsa-sdk"), project.join("till-sdk")).unwrap();
    let read = |file: &str| fs::read_to_string(project.join(file)).unwrap();
    let manifest = read("Cargo.toml").replace("\"balsa-sdk\"", "\"till-sdk\"");
    let plain = read("src/lib.rs") + TO_CENTS;
    let build = async |file: &str, version: &str, code: &str| {
        fs::write(project.join("Cargo.toml"), manifest.replacen("0.1.0", version, 1)).unwrap();
        fs::write(project.join("src/lib.rs"), code).unwrap();
        cargo(&project, "build --release --target wasm32-wasip1").await;
        fs::copy(target_dir().join("wasm32-wasip1/release/till.wasm"), project.join(file)).unwrap();
    };
    let (unnamed, named) =
        (plain.replace("= COLLECTIONS", MIGRATE), plain.replace("[TOTALS];", MIGRATIONS));
    build("first", "0.1.0", &plain).await;
    build("saved", "0.1.0", &unnamed).await;
    build("second", "0.2.0", &unnamed).await;
    balsa(&project, &["module", "upgrade"]).await.ends(0);
    build("candidate", "0.3.0-rc.1", &named).await;
    build("final", "0.3.0", &named).await;
    build("upgraded", "0.2.1", &plain).await;
    build("forgetful", "0.3.0", &named.replace(r#".performed_by("0.2.0")"#, "")).await;
    let writing = "= COLLECTIONS, migrate = |ctx, _| to_cents(ctx)";
    build("writing", "0.3.0", &named.replace("= COLLECTIONS", writing)).await;
    drop(building);

    let cluster = Cluster::start(Setup { replicas: 1, ..Setup::default() }).await;
    let endpoints = cluster.endpoints();
    let run = async |line: &str, code| {
        let line = format!("--endpoints {endpoints} {line}");
        balsa(&project, &line.split(' ').collect::<Vec<_>>()).await.ends(code)
    };
    let push = async |file: &str, total: &str| {
        let said = run(&format!("module push {file}"), 0).await;
        let got = run(r#"call Till/Get {"name":"a"}"#, 0).await;
        assert!(got.contains(&format!("\"{total}\"")), "{file}: {got}");
        assert_eq!(said.contains(WARNING), file == "writing", "{said}");
    };
    run("module push first", 0).await;
    run(r#"call Till/Add {"name":"A","amount":1}"#, 0).await;
    run(r#"call Till/Add {"name":"a","amount":20}"#, 0).await;
    run("backup first.backup", 0).await;
    let saved = run("module dry-run saved --backup first.backup", 0).await;
    assert!(saved.contains(WARNING), "{saved}");
    let checked = run("module check saved --against-cluster", 0).await;
    assert!(checked.contains("warning: `migrate` would write without a new version"), "{checked}");
    let checked = run("module check writing --against-cluster", 0).await;
    assert!(checked.contains("`migrate` also writes after its own version"), "{checked}");
    let skipping = run("module dry-run final --backup first.backup", 0).await;
    assert!(skipping.contains(r#"+ totals "a" = "2001""#), "{skipping}");
    assert!(skipping.contains(r#"+ balsa.migrations "fee" = {"version":"0.3.0"}"#), "{skipping}");

    run("module check forgetful --against-cluster", 0).await;
    for file in ["second", "upgraded"] {
        push(file, "2000").await;
        let refused = run("module push forgetful --allow repeated:fee", 5).await;
        assert!(refused.contains("of 0.2.0 may have converted [repeated:cents]"), "{refused}");
    }
    push("candidate", "2001").await;
    push("final", "2001").await;
    run("module rollback till", 0).await;
    let refused = run("module push second", 5).await;
    assert!(refused.contains("it lacks the migration `fee`") && !refused.contains("`cents`"));
    push("second --allow-breaking", "2001").await;
    push("final", "2001").await;
    push("writing", "200100").await;
}
