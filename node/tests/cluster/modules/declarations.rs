//! A module with a declaration gets its next version on three nodes.

use std::fs;

use balsa_engine::testing::{append_section, module_wasm};

use crate::harness::{Cluster, Setup, until};

const NAME: &str = "balsa-sdk-declared";

#[tokio::test]
async fn an_index_is_built_while_the_module_serves_and_what_fails_is_named() {
    let cluster = Cluster::start(Setup::default()).await;
    let file = cluster.dir().join("declared.wasm").display().to_string();
    let write = |salt: &str| {
        let mut wasm = module_wasm(NAME);
        append_section(&mut wasm, "salt", salt.as_bytes());
        fs::write(&file, wasm).unwrap();
    };
    let call = async |method: &str, request: &str| {
        let method = format!("declared.v1.Seats/{method}");
        cluster.balsa(&["--timeout", "2m", "call", &method, request]).await
    };
    let status_says = async |text: &str| {
        until(text, async || cluster.balsa(&["status"]).await.out.contains(text).then_some(()))
            .await
    };
    write("");
    cluster.balsa(&["module", "push", &file]).await.ends(0);
    call("Import", r#"{"count": 1000}"#).await.ends(0);
    call("Import", r#"{"first": {"number": 5000, "code": 700}, "count": 1}"#).await.ends(0);
    let duplicates = "the entries 700 and 5000 both have the key 700";

    write("the next version");
    let backup = cluster.dir().join("backup").display().to_string();
    cluster.balsa(&["backup", &backup]).await.ends(0);
    let rehearsed = cluster.balsa(&["module", "dry-run", &file, "--backup", &backup]).await;
    let pushed = cluster.balsa(&["module", "push", &file]).await;
    for (ran, code) in [(rehearsed, 1), (pushed, 5)] {
        assert!(ran.err.contains(duplicates), "{ran:?}");
        ran.ends(code);
    }

    cluster.balsa(&["module", "push", &file, "--skip-trial"]).await.ends(0);
    call("Plan", r#"{"names": ["panic", "quiet"]}"#).await.ends(0);
    status_says(duplicates).await;
    status_says("on purpose").await;
    let done = cluster.balsa(&["module", "rows", NAME, "done"]).await.ends(0);
    assert!(done.starts_with("done \"quiet\" = ") && done.lines().count() == 1, "{done}");

    // The client retries until the index is complete.
    let (found, mended) = tokio::join!(
        call("Find", r#"{"code": 700}"#),
        call("Put", r#"{"number": 5000, "code": 5000}"#)
    );
    mended.ends(0);
    assert_eq!(found.json()["number"], 700);

    cluster.balsa(&["module", "rollback", NAME]).await.ends(0);
    assert_eq!(call("Find", r#"{"code": 5000}"#).await.json()["number"], 5000);
    cluster.balsa(&["check", "--deep"]).await.ends(0);
}
