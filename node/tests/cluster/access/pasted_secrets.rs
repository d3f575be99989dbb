//! Where there are rules, errors that quote files are for operators alone. Elsewhere, they lack the
//! values.

use std::path::Path;

use crate::access::rules::{allow, token};
use crate::harness::{Cluster, File, Setup, balsa, get, until};

const SECRET: &str = "Zq8vN2xLp4Rt7KwY";

/// What `balsa` prints for each of these commands, with the option that proves who calls.
async fn printed(cluster: &Cluster, option: &str, path: &Path) -> String {
    let mut text = String::new();
    for command in [&["status"][..], &["module", "history", "balsa-sdk-large"]] {
        let arguments = [&["-o", "json", option, path.to_str().unwrap()], command].concat();
        text += &cluster.balsa(&arguments).await.ends(0);
    }
    text
}

/// All that an anonymous caller can read.
async fn public(cluster: &Cluster) -> String {
    let mut text = String::new();
    for node in &cluster.nodes {
        for method in ["Status", "ModuleHistory", "Members"] {
            let path = format!("/balsa.admin.v1.Admin/{method}?encoding=json&message=%7B%7D");
            let ask = async || get(node.address().parse().unwrap(), &path).await;
            text += &until(&path, async || ask().await.filter(|it| it.contains("balsa-"))).await;
        }
        for port in [node.address(), node.peer_address()] {
            text += &balsa(cluster.dir(), &["--endpoints", &port, "status"]).await.ends(0);
        }
        text += &node.tells("/readyz?verbose").await;
        text += &node.tells("/metrics").await;
    }
    text
}

#[tokio::test]
async fn only_operators_read_errors_that_quote_a_file() {
    let wasm = balsa_engine::testing::module_wasm("balsa-sdk-large");
    let files = [File { name: "balsa-sdk-large", wasm: &wasm, allow_breaking: false }];
    let setup = Setup { replicas: 2, modules: Some(&files), ..Setup::default() };
    let mut cluster = Cluster::stopped(setup).await;
    let (client, first) = token(&cluster, "client").await;
    let (operator, second) = token(&cluster, "operator").await;
    let operates = "[[allow]]\nwho = ['token:operator']\noperate = ['members']\n";
    let security = first + &second + &allow(&["token:client"], "*") + operates;
    let setup = Setup { security: &security, ..setup };
    cluster.give_all(setup);
    cluster.start_all();
    cluster.ready().await;

    let paste = async |lines: &str, secret: &str| {
        let toml = cluster.toml(setup) + &lines.replace("SECRET", secret);
        cluster.put_all("balsa.toml", toml.as_bytes());
        let socket = cluster.nodes[0].socket();
        for (option, path) in [("--socket", &socket), ("--token-file", &operator)] {
            until(lines, async || {
                printed(&cluster, option, path).await.contains(secret).then_some(())
            })
            .await;
        }
    };
    // The history keeps this refusal after the setting is removed.
    paste("config = { SECRET = 1 }", SECRET).await;
    cluster.one_says(&[0, 0], "its configure refused").await;
    cluster.give_all(setup);
    until("the setting is gone", async || {
        (!format!("{:?}", cluster.status().await).contains(SECRET)).then_some(())
    })
    .await;
    assert!(printed(&cluster, "--token-file", &operator).await.contains(SECRET));

    let issuer = format!(
        "[[issuer]]\nurl = 'http://{}'\naudience = 'a'\ndiscovery = true\nbearer_file = 'SECRET'",
        cluster.nodes[0].http_address()
    );
    let cases = [
        ("[tls]\nkey_password = 'SECRET'", "a problem with its files"),
        (&issuer, "a problem with its files"),
        ("[otlp]\nendpoint = 'http://a:SECRET@127.0.0.1:1'", "needs a restart for otlp.endpoint"),
    ];
    for (at, (lines, told)) in cases.into_iter().enumerate() {
        paste(lines, &format!("{SECRET}{at}")).await;
        let text = public(&cluster).await + &printed(&cluster, "--token-file", &client).await;
        assert_eq!(text.lines().find(|line| line.contains(SECRET)), None);
        assert!(text.contains(told), "{lines}");
    }
}

#[tokio::test]
async fn without_rules_clients_read_the_place_of_a_mistake_and_no_value() {
    let wasm = balsa_engine::testing::module_wasm("balsa-sdk-large");
    let files = [File { name: "balsa-sdk-large", wasm: &wasm, allow_breaking: false }];
    let setup = Setup { replicas: 1, modules: Some(&files), ..Setup::default() };
    let mut cluster = Cluster::start(setup).await;
    cluster.adopt_token_without_rule(setup).await;
    let node = &cluster.nodes[0];
    let issuer = format!(
        "[[issuer]]\nurl = 'http://a:SECRET2@{}'\naudience = 'a'\ndiscovery = true\n\
         bearer_file = 'SECRET'",
        node.http_address()
    );
    for (lines, told) in [
        (&*issuer, ": bearer_file>"),
        ("config = { api_key = 'SECRET' }", "config.api_key is unknown"),
        ("config = { greeting = 'SECRET' }\nhide_config = true", "hidden_configs: [\"balsa"),
    ] {
        let toml = cluster.toml(setup) + &lines.replace("SECRET", SECRET);
        cluster.put_all("balsa.toml", toml.as_bytes());
        until(told, async || format!("{:?}", node.status().await?).contains(told).then_some(()))
            .await;
        assert_eq!(public(&cluster).await.lines().find(|line| line.contains(SECRET)), None);
    }
    assert!(printed(&cluster, "--socket", &node.socket()).await.contains(SECRET));
}

#[tokio::test]
async fn only_operators_read_hidden_settings() {
    let wasm = balsa_engine::testing::module_wasm("balsa-sdk-large");
    let files = [File { name: "balsa-sdk-large", wasm: &wasm, allow_breaking: false }];
    let setup = Setup { replicas: 2, modules: Some(&files), ..Setup::default() };
    let cluster = Cluster::start(setup).await;
    let toml = format!("{}config = {{ greeting = '{SECRET}' }}\n", cluster.toml(setup));
    let all_say = async |text: &str| {
        for node in &cluster.nodes {
            until(text, async || {
                let nodes = node.operators_status().await?.nodes;
                nodes.iter().all(|it| format!("{it:?}").contains(text)).then_some(())
            })
            .await;
        }
    };
    let node = &cluster.nodes[0];
    cluster.put_all("balsa.toml", toml.as_bytes());
    all_say(SECRET).await;
    let shown = until("the settings are accepted", async || {
        node.own_status().await?.desired.filter(|it| it.modules[0].config.contains(SECRET))
    })
    .await;

    // The second file is not carried out, so the settings of the first stay.
    for (toml, said) in [
        (toml.clone() + "hide_config = true", "hidden_configs: [\"balsa-sdk-large\"]"),
        (cluster.toml(setup).replace("balsa-sdk-large.wasm", "missing.wasm"), "missing.wasm"),
    ] {
        cluster.put_all("balsa.toml", toml.as_bytes());
        all_say(said).await;
        assert_eq!(public(&cluster).await.lines().find(|line| line.contains(SECRET)), None);
        let hidden = node.tells_own_status().await.desired.unwrap();
        assert!(hidden.hash.is_empty() && hidden.modules[0].spec_hash.is_empty());
        let whole = node.operators_status().await.unwrap().nodes.remove(0).desired.unwrap();
        assert_eq!((&whole.hash, &whole.modules), (&shown.hash, &shown.modules));
    }

    // With a rule, some callers may call nothing.
    cluster.put_all("balsa.toml", (toml + &allow(&["token:ci"], "*")).as_bytes());
    until("the rule is in force", async || {
        let desired = node.operators_status().await?.nodes.remove(0).desired?;
        let is_denied = node.client().deep_check(0).await.is_err();
        (is_denied && desired.hidden_configs.is_empty()).then_some(())
    })
    .await;
    assert_eq!(public(&cluster).await.lines().find(|line| line.contains(SECRET)), None);
}
