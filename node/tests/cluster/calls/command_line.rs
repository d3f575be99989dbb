//! Three processes, used through the command line.

use crate::harness::{Cluster, Setup, balsa, program, run, until};

#[tokio::test]
async fn every_client_command_works_and_data_survives_a_crash_of_all_nodes() {
    let mut cluster = Cluster::start(Setup::default()).await;
    puts_and_gets(&cluster).await;
    calls_by_reflection(&cluster).await;
    shows_its_nodes(&cluster).await;
    says_how_a_node_is(&cluster).await;
    let checked = cluster.balsa(&["check", "--deep", "--timeout", "100s"]).await.ends(0);
    assert!(checked.ends_with("OK\n"), "{checked}");

    // What was acknowledged is on disk.
    for node in &mut cluster.nodes {
        node.kill().await;
    }
    cluster.start_all();
    cluster.ready().await;
    assert_eq!(cluster.balsa(&["get", "fruit"]).await.ends(0), "pear");
    assert_eq!(cluster.balsa(&["get", "empty"]).await.ends(0), "");
    cluster.balsa(&["get", "gone"]).await.ends(1);

    assert_eq!(cluster.balsa(&["list"]).await.ends(0), "empty\t\nfruit\tpear\n");
    cluster.balsa(&["check", "--deep", "--timeout", "100s"]).await.ends(0);

    let bench = "bench -o json --leader --mix get --keys 10 --in-flight 4 --duration 2s";
    let figures = cluster.balsa(&bench.split(' ').collect::<Vec<_>>()).await.json();
    assert!(figures["get"]["requests"].as_u64() > Some(0), "{figures}");
    assert_eq!(cluster.balsa(&["list", "bench/"]).await.ends(0).lines().count(), 10);
}

async fn puts_and_gets(cluster: &Cluster) {
    let stored = cluster.balsa(&["put", "fruit", "apple"]).await.ends(0);
    assert!(stored.starts_with("stored version 1 at index "), "{stored}");
    assert_eq!(cluster.balsa(&["put", "fruit", "pear", "--prev"]).await.ends(0), "apple");
    cluster.balsa(&["put", "fruit", "plum", "--if-absent"]).await.ends(1);
    cluster.balsa(&["put", "empty", ""]).await.ends(0);
    let json = cluster.balsa(&["-o", "json", "get", "fruit"]).await.json();
    assert_eq!((&json["kv"]["value"], &json["kv"]["version"]), (&"cGVhcg==".into(), &"2".into()));

    cluster.balsa(&["get", "gone"]).await.ends(1);
    cluster.balsa(&["put", "gone", "soon", "--if-present"]).await.ends(1);
    cluster.balsa(&["put", "gone", "soon"]).await.ends(0);
    let last = cluster.balsa(&["list", "--reverse", "--limit", "1", "--hex"]).await.ends(0);
    assert_eq!(last, "676f6e65\t736f6f6e\n");
    assert_eq!(cluster.balsa(&["list"]).await.ends(0), "empty\t\nfruit\tpear\ngone\tsoon\n");
    assert_eq!(cluster.balsa(&["list", "g"]).await.ends(0), "gone\tsoon\n");
    cluster.balsa(&["delete", "gone"]).await.ends(0);
    cluster.balsa(&["delete", "gone"]).await.ends(1);
}

async fn calls_by_reflection(cluster: &Cluster) {
    let get = ["call", "KvStore/Get", r#"{"key":"ZnJ1aXQ="}"#];
    assert_eq!(cluster.balsa(&get).await.json()["kv"]["value"], "cGVhcg==");
    let listed = cluster.balsa(&["call", "--list"]).await.ends(0);
    assert!(listed.contains("query   kvstore.v1.KvStore/Get"), "{listed}");
    assert!(listed.contains("command kvstore.v1.KvStore/Put"), "{listed}");
    // The module refuses an empty key; a method that does not exist is wrong usage.
    let rejected = cluster.balsa(&["call", "kvstore.v1.KvStore/Put", "{}"]).await;
    assert!(rejected.err.contains("INVALID_ARGUMENT"), "{rejected:?}");
    rejected.ends(5);
    cluster.balsa(&["call", "kvstore.v1.KvStore/Pat", "{}"]).await.ends(2);
    cluster.balsa(&["put", "only a key"]).await.ends(2);
}

async fn shows_its_nodes(cluster: &Cluster) {
    let status = until("one leads, and all are within reach", async || {
        let status = cluster.balsa(&["-o", "json", "status"]).await.json();
        let nodes = status["nodes"].as_array().unwrap();
        let leaders = nodes.iter().filter(|node| node["role"] == "leader").count();
        (leaders == 1 && nodes.iter().all(|node| node["reachable"] == true)).then_some(status)
    })
    .await;
    let nodes = status["nodes"].as_array().unwrap();
    let names: Vec<_> = nodes.iter().map(|node| node["name"].as_str().unwrap()).collect();
    assert_eq!(names, ["balsa-0", "balsa-1", "balsa-2"]);
    assert!(nodes.iter().all(|node| node["fenced"] == ""), "{status}");
    assert!(nodes.iter().all(|node| node["modules"][0]["name"] == "kvstore-wasm"), "{status}");
    let table = cluster.balsa(&["status"]).await.ends(0);
    assert_eq!(table.lines().filter(|line| line.starts_with("balsa-")).count(), 3, "{table}");
}

async fn says_how_a_node_is(cluster: &Cluster) {
    let http = cluster.nodes[1].http_address();
    let checks = until("it is ready", async || {
        let checks = cluster.balsa(&["health", "--http", &http]).await;
        (checks.code == 0).then_some(checks.out)
    })
    .await;
    assert!(checks.contains("[+]voter ok\n") && checks.ends_with("ok\n"), "{checks}");
    let json = cluster.balsa(&["-o", "json", "health", "--live", "--http", &http]).await.json();
    assert_eq!(json, serde_json::json!({ "ok": true, "text": "ok\n" }));
}

#[tokio::test]
async fn a_flag_overrides_the_variables_that_name_another_cluster() {
    let dir = tempfile::tempdir().unwrap();
    for (folder, socket) in [(".balsa", "default"), ("own", "flag"), ("other", "variable")] {
        std::fs::create_dir(dir.path().join(folder)).unwrap();
        for file in ["endpoints", "sockets"] {
            let address = format!("unix:{socket}.sock");
            std::fs::write(dir.path().join(folder).join(file), address).unwrap();
        }
    }

    for (variable, value, line, says) in [
        ("BALSA_ENDPOINTS", "unix:variable.sock", "--dir own get a", "flag.sock"),
        ("BALSA_ENDPOINTS", "unix:variable.sock", "status --peers unix:flag.sock", "flag.sock"),
        ("BALSA_ENDPOINTS", "unix:variable.sock", "--socket flag.sock get a", "add --endpoints"),
        ("BALSA_SOCKET", "variable.sock", "--endpoints unix:flag.sock module retry", "flag.sock"),
        ("BALSA_SOCKET", "variable.sock", "--peers unix:flag.sock module retry", "flag.sock"),
        ("BALSA_PEERS", "unix:variable.sock", "--dir own module retry", "flag.sock"),
        ("BALSA_DIR", "other", "--peers unix:flag.sock get a", "add --endpoints"),
        // Without a flag, the variable counts, and the default does not.
        ("BALSA_PEERS", "unix:variable.sock", "status", "variable.sock"),
        ("BALSA_SOCKET", "variable.sock", "member list", "variable.sock"),
        ("BALSA_SOCKET", "variable.sock", "get a", "add --endpoints"),
    ] {
        let mut command = program();
        command.args(line.split(' ')).args(["--timeout", "50ms"]);
        command.env(variable, value).current_dir(dir.path());
        let ran = run(command).await;
        assert!(ran.code != 0 && ran.err.contains(says), "{variable} {line}: {ran:?}");
    }
}

#[tokio::test]
async fn empty_environment_variables_are_ignored() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join(".balsa")).unwrap();
    // Nothing listens there.
    std::fs::write(dir.path().join(".balsa/endpoints"), "127.0.0.1:1\n").unwrap();
    std::fs::write(dir.path().join(".balsa/sockets"), "unix:/nowhere/balsa.sock\n").unwrap();
    let balsa = async |arguments: &[&str]| {
        let mut command = program();
        command.args(arguments).args(["--timeout", "100ms"]).current_dir(dir.path());
        for name in ["BALSA_ENDPOINTS", "BALSA_DIR", "BALSA_SOCKET", "BALSA_PEERS", "BALSA_CONFIG"]
        {
            command.env(name, "");
        }
        run(command).await
    };
    let ran = balsa(&["get", "fruit"]).await;
    assert!(ran.code == 3 && ran.err.contains("127.0.0.1:1 (from "), "{ran:?}");
    let ran = balsa(&["module", "retry"]).await;
    assert!(ran.code == 3 && ran.err.contains("unix:/nowhere/balsa.sock (from "), "{ran:?}");
    std::fs::remove_dir_all(dir.path().join(".balsa")).unwrap();
    let ran = balsa(&["module", "retry"]).await;
    assert!(ran.code == 3 && ran.err.contains("(the socket of this machine's node)"), "{ran:?}");
    let ran = balsa(&["restore", "absent", "--name", "balsa-0"]).await;
    assert!(ran.code == 2 && ran.err.contains("absent: No such file"), "{ran:?}");
}

#[tokio::test]
async fn an_error_in_the_configuration_ends_with_code_2_and_writes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("balsa.toml");
    std::fs::write(&file, "[node]\ndata_dir = \"data\"\nclient_adr = \"127.0.0.1:6000\"\n")
        .unwrap();
    let ran = balsa(dir.path(), &["serve", "--config", "balsa.toml"]).await;
    assert!(ran.err.contains("client_adr") && ran.err.contains("client_addr"), "{ran:?}");
    assert!(ran.err.contains("3"), "it names the line: {ran:?}");
    ran.ends(2);
    assert!(!dir.path().join("data").exists());
    balsa(dir.path(), &["config", "check", "balsa.toml"]).await.ends(2);
}
