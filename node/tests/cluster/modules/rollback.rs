//! A module goes back to its previous version if that is safe, and only once for each request.

use balsa_protocol::admin::{ModulePushRequest, Rollback};

use crate::fixtures::abacus::{Abacus, Migrate, hash, total};
use crate::fixtures::operator::{Push, activated, decided, history_of, push};
use crate::harness::Cluster;
use crate::modules::swaps::{file, files};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_module_goes_back_unless_it_has_migrated_the_state() {
    let first = Abacus::default().wasm();
    let cluster = Cluster::start(files(&[file(&first)])).await;
    let rollback = async |arguments: &[&str]| {
        cluster.balsa(&[&["module", "rollback"], arguments].concat()).await
    };
    let version = async || total(&cluster.client(), "abacus").await.unwrap().version;
    for (name, why) in [("abacus", "has no previous version"), ("other", "there are: abacus")] {
        let ran = rollback(&[name]).await;
        assert!(ran.err.contains(why), "{ran:?}");
        ran.ends(5);
    }

    let second = Abacus::version("0.2.0").wasm();
    cluster.put_all("abacus.wasm", &second);
    activated(&decided(&cluster, "abacus", &second, 0).await);
    let asked = rollback(&["abacus", "--check"]).await.ends(0);
    assert!(asked.starts_with("abacus 0.1.0 ") && asked.contains("in place of 0.2.0"), "{asked}");
    assert_eq!(version().await, "0.2.0");
    let ran = rollback(&["abacus"]).await;
    assert!(ran.err.contains("only migrations could be checked"), "{ran:?}");
    assert!(ran.err.contains("balsa.toml still names another version"), "{ran:?}");
    ran.ends(0);
    assert_eq!(version().await, "0.1.0");
    let back = history_of(&cluster, "abacus").await.pop().unwrap();
    assert!(back.proposed_by.starts_with("rolled back by "), "{back:?}");

    // An operator who has missed the result repeats the command.
    let asked = rollback(&["abacus", "--check"]).await.ends(0);
    assert!(asked.starts_with("abacus 0.1.0 ") && !asked.contains("in place of"), "{asked}");
    let ran = rollback(&["abacus"]).await;
    assert!(ran.err.contains("abacus is already rolled back to 0.1.0"), "{ran:?}");
    ran.ends(0);
    assert_eq!(version().await, "0.1.0");
    assert_eq!(history_of(&cluster, "abacus").await.pop().unwrap(), back);

    // A retry changes nothing, also after a refusal.
    let again = async || {
        let (hash, from_hash) = (hash(&first).to_vec().into(), hash(&second).to_vec().into());
        let rollback = Some(Rollback { name: "abacus".into(), hash, from_hash });
        let request = ModulePushRequest { rollback, ..ModulePushRequest::default() };
        Push::begin(&cluster.nodes[cluster.follower().await], &[], request).await?.done().await
    };
    let migrating = |version, migrate| Abacus { migrate, ..Abacus::version(version) }.wasm();
    push(&cluster.nodes[0], &migrating("0.3.0", Migrate::Refuse)).await;
    assert_eq!(again().await.unwrap(), back);
    activated(&push(&cluster.nodes[0], &migrating("0.3.0", Migrate::Well)).await);
    let late = again().await.unwrap_err();
    assert!(late.message().contains("was activated meanwhile"), "{late:?}");

    // A push of 0.3.0 would pass, because it has a migrate.
    activated(&push(&cluster.nodes[0], &migrating("0.4.0", Migrate::Well)).await);
    for (arguments, exit) in [(&["abacus", "--check"][..], 1), (&["abacus"][..], 5)] {
        let said = rollback(arguments).await.ends(exit);
        assert!(said.contains("abacus 0.4.0 has migrated the state"), "{said}");
    }
    assert_eq!(version().await, "0.4.0");
    rollback(&["abacus", "--allow-breaking"]).await.ends(0);
    assert_eq!(version().await, "0.3.0");
    cluster.assert_same_state().await;
}
