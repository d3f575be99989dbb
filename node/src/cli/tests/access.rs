//! Certificates and tokens, commands that use them, and the audit.

use std::fs;

use balsa_client::fake::{FakeNode, stream};
use balsa_protocol::admin::{AuditEntry, AuditRequest, StatusResponse};
use balsa_server::config;
use balsa_tls::{Certificates, Identity, Mode};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::Message;
use serde_json::json;

use super::*;

/// A directory for certificates, and its path.
fn directory() -> (tempfile::TempDir, String) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("tls").display().to_string();
    (directory, path)
}

fn balsa(arguments: &[&str]) -> Ran {
    Shell::new(arguments).run()
}

#[test]
fn the_nodes_certificate_is_created_and_replaced_and_the_ca_stays() {
    let (_directory, dir) = directory();
    let ca = || fs::read(format!("{dir}/ca.crt")).unwrap();
    let names = ["--name", "*.example.com", "--name", "10.0.0.1", "-o", "json"];
    let ran = balsa(&[&["cert", "create", &dir], &names[..]].concat()).exits(Exit::Ok);
    let expected = json!(["*.example.com", "10.0.0.1", "127.0.0.1", "::1", "balsa", "localhost"]);
    assert_eq!(ran.json()["names"], expected);
    let first = ca();
    let ran = balsa(&["cert", "create", &dir]).exits(Exit::Ok);
    assert!(ran.text().contains("valid for all nodes of balsa, at 127"), "{}", ran.text());
    assert_eq!(ca(), first);

    let ran = balsa(&["cert", "check", &dir]).exits(Exit::Ok);
    assert!(ran.text().starts_with("ok: a node of balsa can use these files"), "{}", ran.text());
    let ran = balsa(&["cert", "check", &dir, "--cluster", "shop"]).exits(Exit::No);
    assert!(ran.text().contains("spiffe://shop/node"), "{}", ran.text());
}

#[test]
fn a_configuration_has_the_names_for_the_certificate() {
    let (_directory, dir) = directory();
    let toml = "[cluster]\nname = \"shop\"\nreplicas = 2\n\
                [node]\nadvertise_client_addr = \"{name}.example.com.:6000\"\n";
    let ran = Shell::new(&["cert", "create", &dir, "--config", "balsa.toml", "-o", "json"])
        .file("balsa.toml", toml.as_bytes())
        .run()
        .exits(Exit::Ok);
    let json = ran.json();
    assert_eq!(json["cluster"], "shop");
    let names = json["names"].as_array().unwrap();
    assert_eq!(names[4..], ["shop-0.example.com", "shop-1.example.com"]);
}

#[test]
fn a_certificate_is_for_hosts_and_not_for_ports() {
    let (_directory, dir) = directory();
    for name in ["db:6000", "https://db", "*"] {
        let ran = balsa(&["cert", "create", &dir, "--name", name]).exits(Exit::Usage);
        let expected = format!("error: '{name}' is neither a host name nor an IP address\n");
        assert_eq!(ran.err, expected);
    }
}

#[test]
fn a_clients_certificate_needs_a_ca_that_exists() {
    let (_directory, dir) = directory();
    let ran = balsa(&["cert", "client", "alice", "--dir", "elsewhere"]).exits(Exit::Usage);
    assert!(ran.err.contains("`balsa cert create elsewhere` creates a CA"), "{}", ran.err);
    balsa(&["cert", "create", &dir]).exits(Exit::Ok);
    balsa(&["cert", "client", "alice", "--dir", &dir]).exits(Exit::Ok);
    assert!(fs::exists(format!("{dir}/alice.crt")).unwrap());
    assert!(fs::exists(format!("{dir}/alice.key")).unwrap());
}

#[test]
fn a_secret_has_what_nodes_need_and_not_the_key_of_the_ca() {
    let (_directory, dir) = directory();
    let secret = ["cert", "secret", "--dir", &dir, "--namespace", "shop"];
    let file = |name: &str| STANDARD.encode(fs::read(format!("{dir}/{name}")).unwrap());
    for format in ["text", "json"] {
        let ran = balsa(&[&secret[..], &["-o", format]].concat()).exits(Exit::Ok);
        let (ca, cert, key) = (file("ca.crt"), file("tls.crt"), file("tls.key"));
        let expected = json!({
            "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls",
            "metadata": { "name": "balsa-tls", "namespace": "shop" },
            "data": { "ca.crt": ca, "tls.crt": cert, "tls.key": key },
        });
        assert_eq!(ran.json(), expected, "{format}");
    }
}

#[test]
fn the_lines_of_a_new_token_fit_into_the_configuration() {
    let ran = balsa(&["token", "new", "ci"]).exits(Exit::Ok);
    let policy = config::Source::default().parse(&ran.err).unwrap().policy;
    assert_eq!(policy.token(&blake3::hash(ran.text().trim_end().as_bytes())), Some("ci"));
    assert_ne!(balsa(&["token", "new", "ci"]).out, ran.out);
}

#[test]
fn an_audit_is_a_line_for_each_command() {
    let call = AuditEntry {
        index: 7,
        time_ms: 1_700_000_000_000,
        caller: "cert:alice".into(),
        method: "/a.B/C".into(),
        key: "k".into(),
        kind: "call".into(),
        ..AuditEntry::default()
    };
    let policy = AuditEntry { index: 8, kind: "set_policy".into(), ..AuditEntry::default() };
    let (kind, module) = ("drop".into(), "lock".into());
    let dropped = AuditEntry { index: 9, kind, module, ..AuditEntry::default() };
    let entries = [call, policy, dropped];
    let cluster = FakeCluster::answering(move |_| stream(entries.clone()));
    let ran = balsa(&["audit", "--from", "7", "--peers", &cluster.endpoints()]).exits(Exit::Ok);
    let lines = "7  2023-11-14T22:13:20Z  cert:alice  call  a.B/C  k\n\
                 8  1970-01-01T00:00:00Z  -  set_policy\n\
                 9  1970-01-01T00:00:00Z  -  drop  lock\n";
    assert_eq!(ran.text(), lines);
    let request = AuditRequest::decode(cluster.asked()[0].message.clone()).unwrap();
    assert_eq!((request.from, request.to), (7, 0));
}

#[test]
fn commands_use_tls_with_a_ca_and_for_a_local_cluster_that_requires_it() {
    let (_directory, dir) = directory();
    balsa(&["cert", "create", &dir]).exits(Exit::Ok);
    let (runtime, identity) = (store::runtime(), Identity::default());
    identity.set(Certificates::load(dir.as_ref(), "balsa").unwrap().into(), Mode::Required);
    let status = StatusResponse { answered_by: "balsa-0".into(), ..StatusResponse::default() };
    let node = FakeNode::start_with_tls(identity, move |_| reply(status.encode_to_vec(), 1));
    let node = runtime.block_on(node);
    let (endpoint, ca) = (node.endpoint().to_string(), format!("{dir}/ca.crt"));

    balsa(&["status", "--endpoints", &endpoint, "--ca", &ca]).exits(Exit::Ok);
    Shell::new(&["status"])
        .file(".balsa/endpoints", format!("https://{endpoint}").as_bytes())
        .file(".balsa/tls/ca.crt", &fs::read(&ca).unwrap())
        .run()
        .exits(Exit::Ok);

    let plaintext = FakeCluster::of(1);
    let ran = Shell::on(&plaintext, &["status", "--ca", &ca, "--timeout", "1s"]).run();
    let ran = ran.exits(Exit::Unavailable);
    assert!(ran.err.starts_with("error: no node served the call (tried https://"), "{}", ran.err);
    assert!(plaintext.asked().is_empty());
}

#[test]
fn the_console_has_a_link_for_the_address_that_the_browser_uses() {
    let cluster = FakeCluster::of(1);
    let ran = Shell::on(&cluster, &["console"]).run().exits(Exit::Ok);
    assert_eq!(ran.text(), "https://balsa-0:6000/#token=7f\n");
    assert!(ran.err.contains("browsers refuse port 6000"), "{}", ran.err);
    let ran = Shell::on(&cluster, &["console", "localhost:8000", "-o", "json"]).run();
    assert_eq!((&ran.json()["url"], &*ran.err), (&"https://localhost:8000/#token=7f".into(), ""));

    // Of a local cluster, not the first node, whose port browsers refuse.
    let cluster = FakeCluster::of(3);
    let sockets = cluster.endpoints().replace(',', "\n");
    let ran = Shell::new(&["console"]).file(".balsa/sockets", sockets.as_bytes()).run();
    assert_eq!(ran.text(), "https://balsa-1:6000/#token=7f\n");
}

#[test]
fn only_the_first_certificate_says_that_its_ca_is_new() {
    for command in [&["cert", "create"][..], &["cert", "secret", "--dir"]] {
        let (_directory, dir) = directory();
        let says = || balsa(&[command, &[&dir]].concat()).exits(Exit::Ok).err.contains("a new CA");
        assert_eq!([says(), says()], [true, false]);
    }
}

#[test]
fn a_restore_that_others_could_reach_needs_a_decision_about_tls() {
    let toml = b"[node]\npeer_addr = \"0.0.0.0:6001\"\nadvertise_peer_addr = \"127.0.0.1:1\"\n";
    let shell = Shell::new(&["restore", "state.backup"]).file("balsa.toml", toml);
    let path = shell.directory.path().join("balsa.toml");
    let arguments = [shell.arguments.clone(), vec!["--config".into(), path.into()]].concat();
    let ran = Shell { arguments, ..shell }.run().exits(Exit::Usage);
    assert!(ran.err.contains("[tls] sets neither"), "{}", ran.err);
}

#[test]
fn a_check_of_a_configuration_fails_for_what_would_stop_a_node() {
    let module = |name: &str| format!("[[module]]\nname = {name:?}\npath = \"{name}.wasm\"\n");
    let rule = |call: &str| format!("[[allow]]\nwho = [\"*\"]\ncall = [{call:?}]\n");
    let issuer = "[[issuer]]\nurl = \"a\"\naudience = \"b\"\njwks = \"keys.json\"\n";
    let reachable = "[node]\npeer_addr = \"0.0.0.0:6001\"\nadvertise_peer_addr = \"a:6001\"\n";
    for (toml, exit, says) in [
        ("[tls]\ndir = \"gone\"\npeers = \"required\"".into(), Exit::Usage, "gone/tls.crt"),
        ("[tls]\ndir = \"gone\"\npeers = \"optional\"".into(), Exit::Ok, "there is no TLS yet"),
        (issuer.into(), Exit::Usage, "keys.json"),
        (reachable.into(), Exit::Usage, "[tls] sets neither"),
        (module("tape") + "config.a = 1", Exit::Usage, "reads no settings"),
        (module("other"), Exit::Usage, "is the module \"tape\", not \"other\""),
        (module("other"), Exit::Usage, "old module's `name` under [package.metadata.balsa]"),
        (module("tape") + &rule("tape.v1.Tape/Pot"), Exit::Ok, "names tape.v1.Tape/Pot, but no"),
        (rule("kvstore.v1.Kvstore/*"), Exit::Ok, "no module in this file has such a method"),
    ] {
        let wasm = balsa_engine::testing::tape("Tape", "");
        let shell =
            Shell::new(&["config", "check", "balsa.toml"]).file("balsa.toml", toml.as_bytes());
        let ran = shell.file("tape.wasm", &wasm).file("other.wasm", &wasm).run().exits(exit);
        assert!(format!("{}{}", ran.text(), ran.err).contains(says), "{} {}", ran.text(), ran.err);
    }
}

#[test]
fn a_flag_without_effect_gets_a_warning() {
    let cluster = FakeCluster::of(1);
    for (flag, value) in [("--socket", "a.sock"), ("--peers", "127.0.0.1:1"), ("--dir", "a")] {
        let ran = Shell::on(&cluster, &["put", "a", "b", flag, value, "--timeout", "9s"]).run();
        let warning =
            format!("warning: {flag} is ignored: this command calls {}\n", cluster.endpoints());
        assert_eq!(ran.exits(Exit::Ok).err, warning);
    }
    let ran = Shell::new(&["completions", "bash", "--ca", "ca.crt"]).run().exits(Exit::Ok);
    assert_eq!(ran.err, "warning: --ca is ignored: this command calls no node\n");
    let ran = Shell::on(&cluster, &["health", "--http", "127.0.0.1:1"]).run();
    assert!(
        ran.err.starts_with("warning: --endpoints is ignored: this command asks"),
        "{}",
        ran.err
    );
}
