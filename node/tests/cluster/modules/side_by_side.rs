//! Several modules side by side, each with its own services and its own state.

use balsa_client::{Client, Code, Error};
use balsa_protocol::admin::StatusResponse;
use balsa_protocol::command::activation::Outcome;

use crate::fixtures::abacus::{Abacus, Migrate, add, amount, path, total};
use crate::fixtures::operator::{activated, decided, drop_module, history_of, push, refused};
use crate::harness::{Cluster, File, Setup, TIMEOUT, until, until_within};
use crate::modules::swaps::{LIMITS, files};

/// A module of this name, with a package of the same name.
fn named<'a>(name: &'a str, version: &'a str) -> Abacus<'a> {
    Abacus { name, package: name, version, migrate: Migrate::Well, ..Abacus::default() }
}

pub(crate) fn file<'a>(name: &'a str, wasm: &'a [u8]) -> File<'a> {
    File { name, wasm, allow_breaking: false }
}

fn serves(status: &StatusResponse) -> Vec<Vec<&str>> {
    status
        .nodes
        .iter()
        .map(|node| node.modules.iter().map(|module| module.name.as_str()).collect())
        .collect()
}

/// Until all nodes serve these modules.
pub(crate) async fn serve(cluster: &Cluster, modules: &[&str]) {
    // The first test that uses a module waits for a debug build to compile it.
    let timeout = TIMEOUT * (1 + modules.len() as u32);
    until_within(timeout, &format!("all nodes serve {modules:?}"), async || {
        serves(&cluster.status().await).iter().all(|served| served == modules).then_some(())
    })
    .await;
}

/// Every node answers that no module has the method.
async fn assert_unserved(cluster: &Cluster, package: &str) {
    let clients: Vec<Client> = cluster.nodes.iter().map(|node| node.client()).collect();
    for client in clients {
        let answers = [add(&client, package, 1).await, total(&client, package).await];
        for answer in answers {
            let Err(Error::Refused(refusal)) = answer else {
                panic!("{package} was served: {answer:?}")
            };
            assert_eq!(
                (refusal.code, refusal.reason.as_deref()),
                (Code::Unimplemented, Some("UNKNOWN_METHOD"))
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn modules_are_changed_stopped_and_dropped_independently() {
    let (ant, bee) = (named("ant", "1.0.0").wasm(), named("bee", "1.0.0").wasm());
    let mut cluster = Cluster::start(files(&[file("ant", &ant), file("bee", &bee)])).await;
    serve(&cluster, &["ant", "bee"]).await;
    let client = cluster.client();
    for (package, count) in [("ant", 3), ("bee", 40)] {
        add(&client, package, count).await.unwrap();
    }
    assert_eq!(total(&client, "ant").await.unwrap().added(), 3);
    assert_eq!(total(&client, "bee").await.unwrap().added(), 40);

    // One is swapped, the other one does not notice.
    let next = named("bee", "1.1.0").wasm();
    cluster.put_all("bee.wasm", &next);
    activated(&decided(&cluster, "bee", &next, 0).await);
    let (ants, bees) = (total(&client, "ant").await.unwrap(), total(&client, "bee").await.unwrap());
    assert_eq!((&*ants.version, ants.migrations()), ("1.0.0", 0));
    assert_eq!(
        (&*bees.version, bees.migrations(), bees.inits(), bees.added()),
        ("1.1.0", 1, 1, 40)
    );
    assert_eq!(history_of(&cluster, "ant").await.len(), 1);

    // A third one claims what another serves; it is refused with both names, and the file that
    // brought it is fine otherwise.
    let thief = Abacus { name: "thief", ..named("ant", "2.0.0") }.wasm();
    cluster.give_all(files(&[file("ant", &ant), file("bee", &next), file("thief", &thief)]));
    let row = decided(&cluster, "thief", &thief, 0).await;
    let why = &refused(&row).reason;
    assert!(["ant.v1.Abacus", "ant", "thief"].iter().all(|name| why.contains(name)), "{why}");
    serve(&cluster, &["ant", "bee"]).await;

    an_entry_goes_and_comes_back(&mut cluster, &ant, &next).await;
    a_dropped_module_begins_anew(&cluster, &ant, &next).await;
    assert_eq!(total(&client, "bee").await.unwrap().added(), 40);
    cluster.assert_same_state().await;
}

async fn an_entry_goes_and_comes_back(cluster: &mut Cluster, ant: &[u8], bee: &[u8]) {
    cluster.give_all(files(&[file("bee", bee)]));
    serve(cluster, &["bee"]).await;
    assert_unserved(cluster, "ant").await;
    let stopped = history_of(cluster, "ant").await.pop().unwrap();
    assert_eq!(stopped.outcome, Some(Outcome::Stopped(true)));
    for node in &mut cluster.nodes {
        node.kill().await;
    }
    cluster.start_all();
    cluster.ready().await;
    serve(cluster, &["bee"]).await;

    // Back again: its state is there, and the same code has nothing to migrate.
    cluster.give_all(files(&[file("ant", ant), file("bee", bee)]));
    serve(cluster, &["ant", "bee"]).await;
    let reading = add(&cluster.client(), "ant", 4).await.unwrap();
    assert_eq!((reading.added(), reading.inits(), reading.migrations()), (7, 1, 0));
}

async fn a_dropped_module_begins_anew(cluster: &Cluster, ant: &[u8], bee: &[u8]) {
    let node = &cluster.nodes[cluster.follower().await];
    let refused = drop_module(node, "ant").await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    let mend = "remove its [[module]] from balsa.toml first";
    assert!(refused.message().contains(mend), "{refused:?}");
    let unknown = drop_module(node, "cow").await.unwrap_err();
    assert!(
        unknown.message().contains("no module is called \"cow\"; there are: ant, bee"),
        "{unknown:?}"
    );

    cluster.give_all(files(&[file("bee", bee)]));
    serve(cluster, &["bee"]).await;
    drop_module(node, "ant").await.unwrap();
    let dropped = history_of(cluster, "ant").await.pop().unwrap();
    assert_eq!(dropped.outcome, Some(Outcome::Dropped(true)));

    cluster.give_all(files(&[file("ant", ant), file("bee", bee)]));
    serve(cluster, &["ant", "bee"]).await;
    let reading = add(&cluster.client(), "ant", 5).await.unwrap();
    assert_eq!(
        (reading.added(), reading.inits(), reading.migrations()),
        (5, 1, 0),
        "nothing is left of its old state"
    );

    // One that no files mention may be stopped and dropped while it serves.
    activated(&push(node, &named("cat", "1.0.0").wasm()).await);
    add(&cluster.client(), "cat", 1).await.unwrap();
    drop_module(node, "cat").await.unwrap();
    drop_module(&cluster.nodes[1], "cat").await.expect("a retry is told that it is done");
    assert_unserved(cluster, "cat").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limits_and_the_module_of_a_service_change_with_the_files() {
    let old = Abacus { name: "old", ..named("shop", "1.0.0") }.wasm();
    let cluster = Cluster::start(files(&[file("old", &old)])).await;
    let client = cluster.client();
    add(&client, "shop", 1).await.unwrap();

    // Limits are in the log: a lower one applies on all nodes from one index on, and so does its
    // end.
    let work = async || client.command(&path("shop", "Work"), amount(1_000_000)).await;
    work().await.unwrap();
    let tight = format!("{LIMITS}command_fuel = 100000\n");
    let modules = [file("old", &old)];
    let setup = Setup { limits: &tight, ..files(&modules) };
    cluster.put_all("balsa.toml", cluster.toml(setup).as_bytes());
    let stopped = until("the new limit is in force", async || work().await.err()).await;
    let Error::Rejected(rejection) = stopped else { panic!("{stopped}") };
    assert_eq!(rejection.code, Code::ResourceExhausted);
    cluster.put_all("balsa.toml", cluster.toml(files(&modules)).as_bytes());
    until("the old limit is in force", async || work().await.ok()).await;

    // The file of a single node has no effect.
    cluster.nodes[0].volume.put("balsa.toml", cluster.toml(setup).as_bytes());
    until("status names the odd one", async || {
        let warnings = cluster.status().await.warnings;
        warnings
            .iter()
            .any(|warning| warning.starts_with("balsa-0's files differ from those of a majority"))
            .then_some(())
    })
    .await;
    work().await.unwrap();

    // In one edit, one module goes and another takes its service over; it has a state of its own.
    let new = Abacus { name: "new", ..named("shop", "2.0.0") }.wasm();
    cluster.give_all(files(&[File { allow_breaking: true, ..file("new", &new) }]));
    serve(&cluster, &["new"]).await;
    let reading = add(&client, "shop", 7).await.unwrap();
    assert_eq!((&*reading.version, reading.added()), ("2.0.0", 7));
    cluster.assert_same_state().await;
}
