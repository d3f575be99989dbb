//! Timers that a project of the release has set, after a rebuild with this SDK.

use std::collections::BTreeSet;
use std::fs;

use balsa_engine::testing::{Text, engine, on_a_wasm_thread};
use balsa_host::{Activation, Call, Code, Host};
use prost::Message;

use super::{Release, balsa_at};
use crate::harness::projects::{cargo, target_dir};
use crate::harness::{balsa, turn};

const RENEWALS: &str = r#"[TOTALS, RENEWALS];
const BANK: balsa_sdk::effects::Target = balsa_sdk::effects::Target::new("bank");
const RENEWALS: balsa_sdk::Schedule<String> = balsa_sdk::Schedule::new("renewals")
    .on(|ctx, _| BANK.post("/pay").send_and_forget(ctx).map(drop));"#;
/// Always the same time, which has passed.
const SET: &str = "RENEWALS.set(ctx, &request.name, 1)?; Ok(AddResponse";
const UNSET: &str = r#"RENEWALS, UNSET];
const UNSET: balsa_sdk::Timer = balsa_sdk::Timer::new("unset", |_| Ok(())).every(500);"#;

fn renew(host: &mut Host, name: &str) {
    let request = Text { text: name.into() }.encode_to_vec().into();
    host.call(&Call { method: "/dues.v1.Dues/Add".into(), request, ..Call::default() }).unwrap();
}

/// The idempotency keys of all effects, after the timers have run.
fn keys(host: &mut Host) -> BTreeSet<String> {
    host.advance(1).unwrap();
    host.effects().unwrap().into_iter().map(|effect| effect.key).collect()
}

#[tokio::test]
async fn effects_of_old_timers_keep_their_keys_over_a_restore_and_share_none() {
    let Some(release) = Release::newest() else { return };
    let _turn = turn().await;
    let projects = target_dir().with_file_name("module-new-projects");
    let project = projects.join("dues");
    let _ = fs::remove_dir_all(&project);
    fs::create_dir_all(&projects).unwrap();
    balsa_at(&release.binary, &projects, &["module", "new", "dues"]).await.ends(0);
    let edit = |file: &str, old: &str, new: &str| {
        let text = fs::read_to_string(project.join(file)).unwrap();
        fs::write(project.join(file), text.replace(old, new)).unwrap();
    };
    let build = async || {
        cargo(&project, "build --release --target wasm32-wasip1").await;
        fs::read(target_dir().join("wasm32-wasip1/release/dues.wasm")).unwrap()
    };
    // In the shared target directory, cargo tells SDKs apart by the names of their folders.
    fs::rename(project.join("balsa-sdk"), project.join("dues-sdk")).unwrap();
    edit("Cargo.toml", "\"balsa-sdk\"", "\"dues-sdk\"");
    edit("src/lib.rs", "[TOTALS];", RENEWALS);
    edit("src/lib.rs", "Ok(AddResponse", SET);
    let old = build().await;
    balsa(&project, &["module", "upgrade"]).await.ends(0);
    edit("src/lib.rs", "RENEWALS];", UNSET);
    edit("src/lib.rs", ".send_and_forget", ".name(\"renewal\").send_and_forget");
    let new = build().await;

    on_a_wasm_thread(move || {
        let engine = engine();
        let [old, new] = [old, new].map(|wasm| Code::load(&engine, wasm).unwrap());
        let of_cluster = |seed| {
            let host = &mut Host::new(engine.clone(), seed).unwrap();
            host.activate(&old, &Activation::default()).unwrap();
            renew(host, "a");
            let waiting = keys(host);
            renew(host, "a");
            renew(host, "b");
            let activated = host.activate(&new, &Activation::default()).unwrap();
            assert!(activated.warning().contains("the new recurring timer `unset` is not set"));
            let backup = host.mark().unwrap();
            let first = keys(host);
            host.reset(&backup).unwrap();
            host.set_seed(seed + 10);
            assert_eq!(keys(host), first);
            assert!(first.len() == 3 && first.is_superset(&waiting));

            // Each SDK runs what the other one has set.
            for code in [&old, &new] {
                renew(host, "a");
                host.activate(code, &Activation::default()).unwrap();
                host.advance(1).unwrap();
            }
            keys(host)
        };
        assert_eq!(of_cluster(1).union(&of_cluster(2)).count(), 10);
    });
}
