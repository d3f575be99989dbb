//! What operators see of effects, and what they do with them.

use std::fs;

use balsa_client::{Call, Kind, Read};
use balsa_engine::testing::courier::{self, Answer, Effect, effect};
use prost::Message;
use serde_json::Value;

use crate::fixtures::browser::Browser;
use crate::harness::{Act, Cluster, File, Ran, Setup, Target, balsa, until};

/// A cluster with the couriers `shop` and `depot`, and the targets `mail` and `once`.
pub(crate) async fn start(setup: Setup<'_>, mail: &Target) -> Cluster {
    let wasm = ["shop", "depot"].map(|name| (name, courier::wasm(name, "0.1.0")));
    let files = wasm.each_ref().map(|(name, wasm)| File { name, wasm, allow_breaking: false });
    let target = |name, more| {
        let modules = "modules = ['shop', 'depot', 'late']";
        format!("[[target]]\nname = {name:?}\n{modules}\nurl = {:?}\n{more}\n", mail.url())
    };
    let security = &(target("mail", "") + &target("once", "give_up_after_ms = 0"));
    let cluster = Cluster::start(Setup { security, modules: Some(&files), ..setup }).await;
    for node in &cluster.nodes {
        until("modules and targets are in force", async || {
            let (own, status) = (node.own_status().await?, node.status().await?);
            (own.modules.len() == 2 && status.targets.len() == 2).then_some(())
        })
        .await;
    }
    cluster
}

/// Answers `/STATUS` with that status.
async fn mail() -> Target {
    Target::start(|request| Act::answer(request.path[1..4].parse().unwrap(), "{}")).await
}

fn to(path: &str, handler: &str) -> Effect {
    Effect { path: path.into(), ..effect("mail", handler) }
}

/// Has `shop` send it, and returns its key.
pub(super) async fn send(cluster: &Cluster, effect: Effect) -> String {
    let (path, request) = (courier::path("shop", "Send"), effect.encode_to_vec().into());
    let kind = Kind::Command { key: rand::random::<u64>().to_string() };
    let reply = cluster.client().call(&Call { path, request, kind }).await.unwrap();
    String::decode(reply.message).unwrap()
}

/// What the handler has got.
pub(super) async fn answer(cluster: &Cluster, key: &String) -> Answer {
    let get = Call::query(&courier::path("shop", "Get"), key.encode_to_vec(), Read::Linearizable);
    Answer::decode(cluster.client().call(&get).await.unwrap().message).unwrap()
}

/// An operator at the socket of one node.
struct Operator<'a>(&'a Cluster, usize);

impl Operator<'_> {
    async fn run(&self, line: &str) -> Ran {
        let socket = self.0.nodes[self.1].socket().display().to_string();
        let words: Vec<_> = ["--socket", &socket].into_iter().chain(line.split(' ')).collect();
        balsa(self.0.dir(), &words).await
    }

    /// Repeats a command until it prints `text`.
    async fn sees(&self, line: &str, text: &str) -> String {
        until(text, async || Some(self.run(line).await.out).filter(|it| it.contains(text))).await
    }

    async fn changes(&self, line: &str) -> Value {
        self.run(&format!("-o json effects {line}")).await.json()["count"].take()
    }
}

#[tokio::test]
async fn an_operator_lists_retries_and_drops_effects_through_a_follower() {
    let mail = mail().await;
    let cluster = start(Setup::default(), &mail).await;
    let operator = Operator(&cluster, cluster.follower().await);
    let tag = courier::invocation(&courier::path("absent", "Count"), b"").into();
    let waiting = send(&cluster, to("/503", "store")).await;
    let held = send(&cluster, Effect { tag, ..to("/200", "invoke") }).await;
    let failed = send(&cluster, to("/404", "")).await;
    let unknown = send(&cluster, Effect { target: "once".into(), ..to("/503", "store") }).await;
    operator.sees("status", "effects for mail: 1 waiting, 1 held, 1 failed").await;
    operator.sees("status", "warning: target once: 1 unknown;").await;
    operator.sees("status", "once: 0 waiting, 0 held, 0 failed, 1 unknown").await;
    let metric = r#"balsa_effects{target="once",state="unknown"}"#;
    assert_eq!(cluster.nodes[operator.1].metric(metric).await, Some(1));
    let list = operator.sees("effects list", "failed attempts: ").await;
    let reason = "failed   shop -> mail  POST /404\n  the target answered with status 404";
    for text in [reason, "waiting  shop -> mail  POST /503  handler store", "unknown  shop"] {
        assert!(list.contains(text), "{list}");
    }

    let mut after = String::new();
    for key in [&waiting, &held, &failed, &unknown] {
        let page = operator.run(&format!("-o json effects list --limit 1 --after={after}")).await;
        let page = page.json();
        assert!(page["effects"][0]["key"] == **key && page["effects"][1].is_null(), "{page}");
        after = page["next"].as_str().unwrap().into();
    }
    assert_eq!(after, "");

    for (line, code, why) in [
        ("list --target male", 5, "there is no target"),
        ("list --target male", 5, "(EFFECT_REFUSED)"),
        ("list --module shopp", 5, "there is no module"),
        ("retry", 2, "or --state"),
        ("drop --state failed", 2, "--yes"),
        ("drop --state failed --yes --target=", 2, "a value is required"),
        (&format!("drop {failed} absent"), 1, "nothing was changed"),
        (&format!("drop {}", &failed[..8]), 1, "not a whole key"),
        (&format!("retry {unknown}"), 1, "cannot be retried"),
    ] {
        let ran = operator.run(&format!("effects {line}")).await;
        assert!(ran.code == code && ran.err.contains(why), "{line}: {ran:?}");
    }
    assert_eq!(operator.changes("drop --state failed --module depot --yes").await, 0);
    assert_eq!(operator.changes(&format!("retry {waiting}")).await, 1);
    assert_eq!(operator.changes(&format!("drop {waiting} {held}")).await, 2);
    assert!(answer(&cluster, &waiting).await.reason.contains("dropped"));
    mail.script(|_| Act::answer(200, ""));
    assert_eq!(operator.changes("retry --state failed").await, 1);
    assert_eq!(operator.changes("drop --state unknown --yes").await, 1);
    operator.sees("-o json effects list", r#""effects":[]"#).await;
    assert_eq!(mail.received().iter().filter(|it| it.key() == failed).count(), 2);

    let audit = operator.sees("audit", "drop_effects  once unknown").await;
    assert_eq!(audit.matches("retry_effects").count(), 1, "not those of the leader: {audit}");
    assert!(cluster.nodes.iter().all(|node| !node.log().contains("/404")), "paths are not logged");
}

#[tokio::test]
async fn after_a_recovery_or_a_restore_nothing_is_sent_until_an_operator_resumes() {
    let mail = mail().await;
    let mut cluster = start(Setup { replicas: 2, ..Setup::default() }, &mail).await;
    let key = send(&cluster, to("/503", "store")).await;
    Operator(&cluster, 0).run("backup all.backup").await.ends(0);
    cluster.nodes[1].kill().await;
    let config = cluster.nodes[0].config().display().to_string();
    for command in [["recover", "--yes"], ["restore", "all.backup"]] {
        cluster.nodes[0].kill().await;
        if command[0] == "restore" {
            cluster.nodes[0].lose_volume();
        }
        let words = [command, ["--config", &config], ["--name", "balsa-0"]].concat();
        let ran = balsa(cluster.dir(), &words).await;
        assert!(ran.code == 0 && ran.err.contains("`balsa effects resume`"), "{ran:?}");
        mail.script(|_| Act::answer(200, ""));
        let before = mail.received().len();
        cluster.nodes[0].start();
        cluster.ready().await;

        let operator = Operator(&cluster, 0);
        send(&cluster, to("/200", "")).await;
        assert_eq!(operator.changes("retry --state waiting").await, 2);
        operator.sees("status", "warning: effects are paused").await;
        operator.sees(&format!("effects list {key}"), "sending is paused").await;
        assert_eq!(cluster.nodes[0].metric("balsa_effects_paused").await, Some(1));
        assert_eq!(mail.received().len(), before);

        operator.run("effects resume").await.ends(0);
        operator.sees("status", "effects for mail: 0 waiting, 0 held, 0 failed, 0 unknown\n").await;
        assert!(mail.received()[before..].iter().any(|it| it.key() == key));
        assert_eq!(answer(&cluster, &key).await.response.unwrap().status, 200);
        operator.sees("audit", "resume_effects").await;
    }
}

mod long {
    use balsa_client::{Client, Options};
    use futures::{StreamExt, stream};

    use super::*;
    use crate::harness::projects::new_project;
    use crate::harness::{TIMEOUT, turn};
    use crate::modules::authors::Dev;

    #[tokio::test]
    #[ignore = "long"]
    async fn a_held_answer_outlives_its_leader_and_is_handled_once() {
        let mail = mail().await;
        let mut cluster = start(Setup::default(), &mail).await;
        let tag = courier::invocation(&courier::path("late", "Count"), b"").into();
        let key = send(&cluster, Effect { tag, ..to("/200", "invoke") }).await;
        let (leader, note) = (cluster.leader().await, "names \"late\", but no such module");
        assert!(Operator(&cluster, leader).sees("status", "1 held").await.contains(note));

        cluster.nodes[leader].kill().await;
        let other = (leader + 1) % cluster.nodes.len();
        Operator(&cluster, other).sees("effects list --state held", &key).await;
        assert_eq!(answer(&cluster, &key).await, Answer::default());
        // A new module needs all nodes.
        cluster.start_all();
        cluster.ready().await;
        fs::write(cluster.dir().join("late.wasm"), courier::wasm("late", "0.1.0")).unwrap();
        let operator = Operator(&cluster, other);
        operator.run("module push late.wasm").await.ends(0);

        let status = operator.sees("status", "mail: 0 waiting, 0 held, 0 failed, 0 unknown").await;
        assert!(!status.contains(note), "{status}");
        assert_eq!(answer(&cluster, &key).await.response.unwrap().status, 200);
        let count = Call::query(&courier::path("shop", "Count"), Vec::new(), Read::Linearizable);
        let count = courier::Count::decode(cluster.client().call(&count).await.unwrap().message);
        assert_eq!((count.unwrap().answers, mail.received().len()), (1, 1));
        cluster.assert_same_state().await;
    }

    #[tokio::test]
    #[ignore = "long"]
    async fn a_large_outbox_is_listed_and_dropped_in_parts() {
        let mail = mail().await;
        let cluster = start(Setup { replicas: 1, ..Setup::default() }, &mail).await;
        let operator = Operator(&cluster, 0);
        operator.run("effects pause").await.ends(0);
        let large = || Effect { body: vec![0; 16 << 10].into(), ..to("/200", "store") };
        stream::iter(0..1300).map(|_| send(&cluster, large())).buffered(16).count().await;
        let last = send(&cluster, large()).await;
        for (arguments, count) in [("--limit 0", 1301), ("--limit 1200", 1200), (&last, 1)] {
            let list = operator.run(&format!("effects list {arguments}")).await.ends(0);
            assert_eq!(list.matches("POST /200").count(), count);
        }
        assert_eq!(operator.changes("drop --state waiting --yes").await, 1301);
        assert!(mail.received().is_empty());
    }

    #[tokio::test]
    #[ignore = "long"]
    async fn the_console_of_a_follower_shows_and_changes_effects() {
        let mail = mail().await;
        let cluster = start(Setup::default(), &mail).await;
        let Some(browser) = Browser::start(cluster.dir()).await else { return };
        let operator = Operator(&cluster, cluster.follower().await);
        let waiting = send(&cluster, to("/503", "store")).await;
        let tag = courier::invocation("/<i>a</i>", b"").into();
        let held = send(&cluster, Effect { tag, ..to("/200?a&lt=1", "invoke") }).await;
        operator.sees("status", "1 waiting, 1 held").await;
        browser.open(&format!("{}/#effects", cluster.nodes[operator.1].uri())).await;
        browser.shows("To list, retry and drop effects").await;

        browser.open(operator.run("console").await.ends(0).trim()).await;
        browser.shows("End session").await;
        browser.clicks("Logs").await;
        browser.clicks("Effects wait for mail").await;
        browser.shows("POST /200?a&lt=1").await;
        browser.shows("calls /<i>a</i>").await;
        browser.shows("Answer: {}").await;
        browser.shows("Tag: ").await;
        browser.shows(" UTC · ").await;
        browser.saves_screenshot("effects").await;
        for (button, confirmation, result) in [
            ("Pause", "Pause sending", "Sending is paused"),
            ("Retry", "Retry it", &format!("{waiting} is queued, but sending is paused")),
            ("Drop", "Drop it", &format!("{waiting} was dropped")),
            ("Resume", "Resume sending", "Targets"),
            ("Retry", "Retry it", &format!("{held} was retried")),
        ] {
            browser.clicks(button).await;
            browser.clicks(confirmation).await;
            browser.shows(result).await;
        }
        browser.clicks("Waiting").await;
        browser.shows("No effects.").await;
    }

    #[tokio::test]
    #[ignore = "long"]
    async fn dev_serves_other_modules_and_shows_each_effect_with_its_answer() {
        let _turn = turn().await;
        let (mail, project) = (mail().await, new_project("parcel").await);
        fs::write(project.join("shop.wasm"), courier::wasm("shop", "0.1.0")).unwrap();
        let target = format!("mail={}", mail.url());
        let dev = Dev::start_with(&project, &["--module", "shop.wasm", "--target", &target]);
        dev.says(": activated", 1).await;
        dev.call("Parcel/Add", r#"{"name":"a","amount":1}"#).await.ends(0);
        let endpoint = fs::read_to_string(project.join(".balsa-dev/endpoints")).unwrap();
        let options = Options::new(vec![endpoint.trim().parse().unwrap()], TIMEOUT);
        let (path, request) = (courier::path("shop", "Send"), to("/201", "store").encode_to_vec());
        let call = Call { path, request: request.into(), kind: Kind::Command { key: "a".into() } };
        Client::new(options).call(&call).await.unwrap();
        dev.says("mail answers: ", 1).await;
        for line in ["shop -> mail: POST /201 {}", "mail answers: 201 {}"] {
            assert!(dev.log().contains(line), "{}", dev.log());
        }
    }
}
