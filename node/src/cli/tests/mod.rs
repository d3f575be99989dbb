//! Commands as a shell runs them, from arguments to exit code, against fake nodes.

mod access;
mod archive;
mod bench;
mod call;
mod destination;
mod dry_run;
mod export;
mod fuzz;
mod help;
mod hints;
mod import_dry_run;
mod invariants;
mod kv;
mod layers;
mod manual;
mod module;
mod project;
mod recover;
mod recover_all;
mod save;
mod store;
mod trial;
mod validation;
mod workspace;

use std::io::{self, Cursor, Write};
use std::process::ExitCode;
use std::sync::Arc;

use balsa_client::fake::{closed_port, module_error, refuse, refuse_for_long, reply};
use parking_lot::Mutex;
use tonic::{Code, Status};

use super::*;
use crate::common::output::Format;
use store::FakeCluster;

/// Records standard output or error.
#[derive(Clone, Default)]
struct Kept(Arc<Mutex<Vec<u8>>>);

impl Write for Kept {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A command line, about to be run.
struct Shell {
    arguments: Vec<OsString>,
    stdin: Vec<u8>,
    terminal: bool,
    colour: bool,
    directory: tempfile::TempDir,
}

/// Its result.
struct Ran {
    exit: ExitCode,
    out: Vec<u8>,
    err: String,
}

impl Ran {
    fn text(&self) -> &str {
        std::str::from_utf8(&self.out).unwrap()
    }

    fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.out)
            .unwrap_or_else(|error| panic!("{error}: {} {}", self.text(), self.err))
    }

    #[track_caller]
    fn exits(self, exit: Exit) -> Self {
        assert_eq!(
            self.exit,
            ExitCode::from(exit),
            "out: {}\nerr: {}",
            String::from_utf8_lossy(&self.out),
            self.err
        );
        self
    }
}

impl Shell {
    fn new(arguments: &[&str]) -> Self {
        let arguments =
            std::iter::once("balsa").chain(arguments.iter().copied()).map(OsString::from).collect();
        let directory = tempfile::tempdir().unwrap();
        Self { arguments, stdin: Vec::new(), terminal: false, colour: false, directory }
    }

    fn on(cluster: &FakeCluster, arguments: &[&str]) -> Self {
        let mut shell = Self::new(arguments);
        shell.arguments.extend(["--endpoints".into(), cluster.endpoints().into()]);
        shell
    }

    fn stdin(mut self, bytes: &[u8]) -> Self {
        self.stdin = bytes.into();
        self
    }

    fn terminal(mut self) -> Self {
        self.terminal = true;
        self
    }

    fn file(self, name: &str, content: &[u8]) -> Self {
        let path = self.directory.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
        self
    }

    fn run(self) -> Ran {
        self.run_with(run)
    }

    fn run_with(self, run: impl FnOnce(Vec<OsString>, &mut Terminal) -> ExitCode) -> Ran {
        let (out, err) = (Kept::default(), Kept::default());
        let mut terminal = Terminal {
            stdin: Box::new(Cursor::new(self.stdin)),
            in_is_terminal: self.terminal,
            out: Box::new(out.clone()),
            err: Box::new(err.clone()),
            out_is_terminal: self.terminal,
            out_has_colour: self.colour,
            err_has_colour: self.colour,
            directory: self.directory.path().into(),
            format: Format::Text,
        };
        let exit = run(self.arguments, &mut terminal);
        let err = String::from_utf8(err.0.lock().clone()).unwrap();
        let out = out.0.lock().clone();
        Ran { exit, out, err }
    }
}

// --- Arguments ---

#[test]
fn the_arguments_of_all_commands_are_consistent() {
    definition().debug_assert();
}

#[test]
fn a_commands_own_dir_is_not_that_of_the_local_cluster() {
    for command in ["module new shop", "cert client ann", "cert secret"] {
        for own in ["", "--dir own", "--dir=own"] {
            let line = format!("balsa --dir local {command} {own}");
            let args = parse(line.split_whitespace().map(Into::into)).unwrap();
            assert_eq!(args.global.local_dir, Some("local".into()), "{line}");

            let parsed = format!("{:?}", args.command);
            assert!(!parsed.contains("local"), "{parsed}");
            assert_eq!(parsed.contains("own"), !own.is_empty(), "{parsed}");
        }
    }
}

#[test]
fn wrong_usage_is_exit_code_2_with_an_error_that_names_it() {
    for (arguments, expected) in [
        (&["put", "k"][..], "<VALUE>"),
        (&["get"], "<KEY>"),
        (&["statsu"], "'status'"),
        (&["get", "k", "--timeout", "soon"], "--timeout"),
        (&["get", "k", "--endpoints", "a:b"], "is not an endpoint"),
        (&["put", "k", "v", "--if-absent", "--if-version", "1"], "cannot be used with"),
        (&["call"], "<METHOD>"),
        (&["check", "--values", "-1"], "'-1'"),
        (&["check", "--size", "1048577"], "0..=1048576"),
        (&["get", ""], "a key has 1 to"),
        (&["put", "k", "@absent"], "cannot read absent"),
        (&["health", "--http", "localhost"], "write host:port"),
    ] {
        let ran = Shell::new(arguments).run().exits(Exit::Usage);
        assert!(ran.err.contains(expected), "{arguments:?}: {}", ran.err);
        assert!(ran.out.is_empty());
    }
}

#[test]
fn global_options_may_stand_before_and_after_the_subcommand() {
    let cluster = FakeCluster::of(1);
    let endpoints = cluster.endpoints();
    Shell::new(&["-o", "json", "--endpoints", &endpoints, "put", "k", "v"])
        .run()
        .exits(Exit::Ok)
        .json();
    Shell::new(&["get", "k", "-o", "json", "--endpoints", &endpoints, "--timeout", "1m"])
        .run()
        .exits(Exit::Ok)
        .json();
}

#[test]
fn completions_are_made_for_every_shell() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let ran = Shell::new(&["completions", shell]).run().exits(Exit::Ok);
        assert!(ran.text().contains("balsa"), "{shell}");
    }
}

#[test]
fn man_pages_are_made_for_nested_commands() {
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path().join("man/man1");
    Shell::new(&["man-pages", dir.to_str().unwrap()]).run().exits(Exit::Ok);
    let page = std::fs::read_to_string(dir.join("balsa-module-push.1")).unwrap();
    assert!(page.contains(r"\-\-allow\-breaking"), "{page}");

    let ran = Shell::new(&["man-pages", "taken"]).file("taken", b"").run().exits(Exit::Usage);
    assert!(ran.err.contains("cannot create taken"), "{}", ran.err);
}

// --- Failures ---

#[test]
fn nothing_that_listens_is_exit_code_3_and_names_what_was_tried() {
    let runtime = store::runtime();
    let closed_port = runtime.block_on(closed_port()).to_string();
    let both = format!("{closed_port},http://{closed_port}");
    let ran = Shell::new(&["get", "k", "--endpoints", &both, "--timeout", "200ms"])
        .run()
        .exits(Exit::Unavailable);
    let expected = format!("error: nothing answers at {closed_port}, {closed_port}: ");
    assert!(ran.err.starts_with(&expected), "{}", ran.err);
    assert!(ran.err.contains("check the address"), "{}", ran.err);

    let shell = Shell::new(&["get", "k", "--timeout", "200ms"])
        .file(".balsa/endpoints", closed_port.as_bytes());
    let ran = shell.run().exits(Exit::Unavailable);
    assert!(ran.err.contains(".balsa/endpoints): "), "{}", ran.err);
    assert!(ran.err.contains("start the cluster again with `balsa up`"), "{}", ran.err);
    let shell = Shell::new(&["get", "k", "--timeout", "200ms"])
        .file(".balsa-dev/endpoints", closed_port.as_bytes());
    let ran = shell.run().exits(Exit::Unavailable);
    assert!(ran.err.contains("start the cluster again with `balsa dev`"), "{}", ran.err);
}

#[test]
fn the_local_cluster_is_found_by_its_file() {
    let cluster = FakeCluster::of(2);
    let file = cluster.endpoints().replace(',', "\n");
    Shell::new(&["put", "k", "v"]).file(".balsa/endpoints", file.as_bytes()).run().exits(Exit::Ok);
}

#[test]
fn the_local_cluster_is_found_in_the_directory_that_is_named() {
    let cluster = FakeCluster::of(2);
    let file = cluster.endpoints().replace(',', "\n");
    let arguments = ["put", "k", "v", "--dir", "here/there"];
    Shell::new(&arguments).file("here/there/endpoints", file.as_bytes()).run().exits(Exit::Ok);
    let ran = Shell::new(&arguments)
        .file(".balsa/endpoints", file.as_bytes())
        .run()
        .exits(Exit::Unavailable);
    assert!(ran.err.contains("start it with `balsa up --dir here/there`"), "{}", ran.err);
}

#[test]
fn health_asks_the_first_node_of_the_local_cluster() {
    // They accept a connection, and never answer.
    let ports = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let [first, second] = ports.each_ref().map(|port| port.local_addr().unwrap().to_string());
    let probes = format!("{first}\n{second}\n");
    let health = |file: &str, arguments: &[&str]| {
        let shell = Shell::new(&[&["health", "--timeout", "50ms"], arguments].concat());
        shell.file(file, probes.as_bytes()).run().exits(Exit::Unavailable).err
    };

    assert!(health(".balsa/probes", &[]).contains(&first));
    let said = health("there/probes", &["--dir", "there"]);
    assert!(said.contains(&first) && !said.contains("ignored"), "{said}");
    assert!(health(".balsa/probes", &["--http", &second]).contains(&second));
    assert!(
        health(".balsa/probes", &["--dir", "there"]).contains("no local cluster runs in there")
    );
}

#[test]
fn strict_withdraws_only_the_readings_that_were_accepted_before_it() {
    let accepts = |flags: &str| {
        let line = format!("balsa import shop rows.csv {flags}");
        let parsed = <super::Args as clap::Parser>::try_parse_from(line.split(' ')).unwrap();
        format!("{parsed:?}").contains("Rounding")
    };
    assert!(accepts("--strict --accept rounding --accept currencies"));
    assert!(!accepts("--accept rounding --strict"));
}

#[test]
fn an_unavailable_cluster_is_exit_code_3_with_the_reason() {
    let cluster = FakeCluster::answering(|_| Err(refuse_for_long(Code::Unavailable, "NO_LEADER")));
    let ran = Shell::on(&cluster, &["put", "k", "v"]).run().exits(Exit::Unavailable);
    assert!(ran.err.contains("fake NO_LEADER (NO_LEADER)"), "{}", ran.err);
}

#[test]
fn an_unknown_outcome_is_exit_code_4_with_the_key() {
    let cluster =
        FakeCluster::answering(|_| Err(refuse_for_long(Code::Unknown, "OUTCOME_UNKNOWN")));
    let arguments = ["put", "k", "v"];
    let ran = Shell::on(&cluster, &arguments).run().exits(Exit::OutcomeUnknown);
    let key = cluster.asked()[0].key().unwrap().to_owned();
    assert!(ran.err.contains(&key), "{}", ran.err);
    let ran = Shell::on(&cluster, &[&arguments[..], &["-o", "json"]].concat())
        .run()
        .exits(Exit::OutcomeUnknown);
    let json: serde_json::Value = serde_json::from_str(&ran.err).unwrap();
    assert_eq!(json["error"]["exit"], 4);
    assert!(json["error"]["idempotency_key"].is_string());
}

#[test]
fn a_rejection_by_the_module_is_exit_code_5_with_its_details() {
    let cluster =
        FakeCluster::answering(|_| Err(module_error(Code::InvalidArgument, "no such luck", 9)));
    let ran = Shell::on(&cluster, &["put", "k", "v"]).run().exits(Exit::Rejected);
    assert_eq!(ran.err, "error: rejected by the module: INVALID_ARGUMENT: no such luck\n");

    let cluster = FakeCluster::answering(|_| {
        let mut status = refuse(Code::Internal, "TRAP", &[]);
        let detail = tonic::metadata::MetadataValue::from_bytes(b"panicked at src/lib.rs:7:\noh");
        status.metadata_mut().insert_bin("balsa-trap-detail-bin", detail);
        Err(status)
    });
    let ran = Shell::on(&cluster, &["put", "k", "v"]).run().exits(Exit::Rejected);
    assert!(ran.err.ends_with("\n  trap: panicked at src/lib.rs:7:\n  trap: oh\n"), "{}", ran.err);
    let ran = Shell::on(&cluster, &["put", "k", "v", "-o", "json"]).run().exits(Exit::Rejected);
    let json = concat!(
        r#"{"error":{"code":"INTERNAL","details":[],"exit":5,"#,
        r#""message":"rejected by the module: INTERNAL: fake TRAP","reason":"TRAP","#,
        r#""replayed":false,"trap_detail":"panicked at src/lib.rs:7:\noh"}}"#,
        "\n"
    );
    assert_eq!(ran.err, json);
}

#[test]
fn a_refusal_is_exit_code_5_unless_the_command_is_wrong() {
    for (reason, exit) in [
        ("DISK_FULL", Exit::Rejected),
        ("QUOTA_EXCEEDED", Exit::Rejected),
        ("REPLY_TOO_LARGE", Exit::Rejected),
        ("KEY_FORGOTTEN", Exit::Rejected),
        ("KEY_REUSED", Exit::Usage),
    ] {
        let cluster = FakeCluster::answering(move |_| Err(refuse(Code::Aborted, reason, &[])));
        Shell::on(&cluster, &["put", "k", "v"]).run().exits(exit);
    }
}

#[test]
fn get_without_the_key_value_store_names_the_missing_method() {
    let cluster =
        FakeCluster::answering(|_| Err(refuse(Code::Unimplemented, "UNKNOWN_METHOD", &[])));
    let ran = Shell::on(&cluster, &["get", "k"]).run().exits(Exit::Usage);
    assert_eq!(ran.err, "error: refused: fake UNKNOWN_METHOD (UNKNOWN_METHOD)\n");
}

#[test]
fn colours_are_for_terminals_only() {
    let mut shell = Shell::new(&["get", ""]);
    shell.colour = true;
    assert!(shell.run().err.starts_with("\u{1b}[1m\u{1b}[31merror:\u{1b}[0m "));
    assert!(Shell::new(&["get", ""]).run().err.starts_with("error: "));
}

// --- Status ---

#[test]
fn text_from_nodes_cannot_control_a_terminal() {
    let cluster = FakeCluster::of(1);
    cluster.change(|cluster| cluster.warnings.push("\u{1b}[2J\u{9b}2Jall is well".into()));
    for format in ["text", "json"] {
        let ran = Shell::on(&cluster, &["status", "-o", format]).run().exits(Exit::Ok);
        assert!(ran.text().contains(r"\u001b[2J\u009b2Jall is well"), "{:?}", ran.text());
    }
}

#[test]
fn a_name_of_several_lines_is_shown() {
    use balsa_protocol::admin::{ClusterMember, MembersResponse, NodeStatus, StatusResponse};
    use prost::Message;

    let cluster = FakeCluster::answering(|asked| {
        let name = "a\nb\nc".to_owned();
        let node = NodeStatus { name: name.clone(), ..Default::default() };
        let member = ClusterMember { name, ..Default::default() };
        let message = match asked.path.ends_with("Members") {
            true => MembersResponse { members: vec![member], ..Default::default() }.encode_to_vec(),
            false => StatusResponse { nodes: vec![node], ..Default::default() }.encode_to_vec(),
        };
        reply(message, 1)
    });
    for command in [&["status"][..], &["member", "list"]] {
        let ran = Shell::on(&cluster, command).run().exits(Exit::Ok);
        assert!(ran.text().contains("\nc"), "{}", ran.text());
    }
}

#[test]
fn status_is_a_table_with_warnings_below() {
    let cluster = FakeCluster::of(3);
    cluster.change(|cluster| {
        cluster.unreachable.push(2);
        cluster.warnings.push("balsa-1 has another balsa.toml".into());
        cluster.max_bytes = 10 << 20;
    });
    let ran = Shell::on(&cluster, &["status"]).run().exits(Exit::Ok);
    let text = cluster.without_ports(ran.text());
    insta::assert_snapshot!(text, @"
    cluster c0ffee, seen by balsa-0

    NAME     ID                ROLE         TERM  LAST  COMMITTED  APPLIED  LAG  \
      MODULE                                            DIGEST          ADDRESS
    balsa-0  0000000000000001  leader       2     0     0          0        0    \
      kvstore 0.1.0 abababababab (2.5 MiB of 10.0 MiB)  d0d0d0d0d0d0@0  127.0.0.1:60000
    balsa-1  0000000000000002  follower     2     0     0          0        0    \
      kvstore 0.1.0 abababababab (2.5 MiB of 10.0 MiB)  d0d0d0d0d0d0@0  127.0.0.1:60001
    balsa-2  -                 unreachable  -     -     -          -        -    \
      -                                                 -               127.0.0.1:60002

    warning: balsa-1 has another balsa.toml
    ");
}

#[test]
fn status_in_json_has_everything() {
    let cluster = FakeCluster::of(1);
    cluster.change(|cluster| cluster.max_bytes = 400);
    let ran = Shell::on(&cluster, &["status", "-o", "json"]).run().exits(Exit::Ok);
    let json = ran.json();
    assert_eq!(json["answered_by"], "balsa-0");
    assert_eq!(json["nodes"][0]["role"], "leader");
    assert_eq!(json["nodes"][0]["id"], "1");
    let module = &json["nodes"][0]["modules"][0];
    assert_eq!(module["name"], "kvstore");
    assert_eq!((&module["state_bytes"], &module["max_bytes"]), (&"100".into(), &"400".into()));
    assert_eq!(json["nodes"][0]["fenced"], "");
}

// --- Check ---

#[test]
fn a_check_of_nodes_that_agree_is_ok_and_leaves_nothing_behind() {
    let cluster = FakeCluster::of(3);
    let ran = Shell::on(&cluster, &["check", "--values", "3", "--deep"]).run().exits(Exit::Ok);
    insta::assert_snapshot!(ran.text(), @"
    wrote 3 values, the last at index 3
    read them back through balsa-0, balsa-1, balsa-2
    digest at index 3 is d0d0d0d0d0d0 on every node
    state at index 3 has hash d0d0d0d0d0d0 on every node (3 keys, 9 bytes)
    OK
    ");
    assert_eq!(Shell::on(&cluster, &["list"]).run().text(), "");
    let ran = Shell::on(&cluster, &["check", "-o", "json"]).run().exits(Exit::Ok);
    let expected = serde_json::json!({
        "ok": true, "differences": [], "values": 20, "nodes": ["balsa-0", "balsa-1", "balsa-2"],
        "index": 25, "digest": "d0".repeat(32),
    });
    assert_eq!(ran.json(), expected);
    let ran = Shell::on(&cluster, &["check", "--deep", "-o", "json"]).run().exits(Exit::Ok);
    assert_eq!(ran.json()["state_hash"], "d0".repeat(32));
}

#[test]
fn a_deep_check_waits_for_a_large_state_or_asks_for_more_time() {
    let cluster = FakeCluster::of(3);
    cluster.change(|cluster| cluster.hash_ms = 180_000);
    Shell::on(&cluster, &["check", "--deep"]).run().exits(Exit::Ok);
    let hurried = ["check", "--deep", "--values=1", "--timeout=5s"];
    let ran = Shell::on(&cluster, &hurried).run().exits(Exit::Unavailable);
    assert!(ran.err.contains("a large state needs a longer --timeout"), "{}", ran.err);
}

#[test]
fn a_check_writes_values_of_a_size_under_a_prefix_and_deletes_only_its_own() {
    use prost::Message;

    for size in [0, 1, 1001] {
        let cluster = FakeCluster::of(1);
        Shell::on(&cluster, &["put", "mine/k", "v"]).run().exits(Exit::Ok);
        let check = ["check", "--values", "1", "--size", &size.to_string(), "--prefix", "mine/"];
        let ran = Shell::on(&cluster, &check).run().exits(Exit::Ok);
        let first = format!("wrote 1 values of {size} bytes, the last at index 2\n");
        assert!(ran.text().starts_with(&first), "{}", ran.text());
        let put = balsa_protocol::kvstore::PutRequest::decode(cluster.asked().remove(1).message);
        let put = put.unwrap();
        assert!(put.key.starts_with(b"mine/") && put.value.len() == size, "{put:?}");
        assert_eq!(Shell::on(&cluster, &["list"]).run().text(), "mine/k\tv\n");
    }
}

#[test]
fn a_node_that_answers_other_values_is_named() {
    let cluster = FakeCluster::of(3);
    cluster.change(|cluster| cluster.lying = Some(1));
    let ran = Shell::on(&cluster, &["check", "--values", "2"]).run().exits(Exit::No);
    assert!(
        ran.text().contains("000000 was written, but balsa-1 has another value\n"),
        "{}",
        ran.text()
    );
    assert!(ran.text().ends_with("\nNOT OK\n"), "{}", ran.text());
}

#[test]
fn a_node_with_another_digest_is_named_with_the_index() {
    let cluster = FakeCluster::of(3);
    cluster.change(|cluster| cluster.diverged = Some(2));
    let ran = Shell::on(&cluster, &["check", "--values", "1", "-o", "json", "--deep"])
        .run()
        .exits(Exit::No);
    let differences = ran.json()["differences"].as_array().unwrap().clone();
    assert_eq!(differences.len(), 2, "{differences:?}");
    assert!(
        differences[0].as_str().unwrap().starts_with("digests at index 1: balsa-0 has "),
        "{differences:?}"
    );
    assert!(
        differences[1].as_str().unwrap().starts_with("hashes of the state at index 1: "),
        "{differences:?}"
    );
}

#[test]
fn without_a_key_value_store_a_check_still_compares_the_nodes() {
    let mut cluster = FakeCluster::of(3);
    Shell::on(&cluster, &["put", "k", "v"]).run().exits(Exit::Ok);
    cluster.change(|cluster| cluster.no_store = true);
    let ran = Shell::on(&cluster, &["check", "--deep"]).run().exits(Exit::Ok);
    let lines = "no module serves kvstore.v1.KvStore: comparing the nodes from index 1 on\n\
                 digest at index 1 is ";
    assert!(ran.text().starts_with(lines) && ran.text().ends_with("\nOK\n"), "{}", ran.text());
    assert!(
        ran.text().contains("\nstate at index 1 has hash ") && ran.err.is_empty(),
        "{}{}",
        ran.text(),
        ran.err
    );
    cluster.change(|cluster| cluster.diverged = Some(1));
    let ran = Shell::on(&cluster, &["check", "-o", "json"]).run().exits(Exit::No);
    assert_eq!(ran.json()["ok"], false);
    cluster.stop(2);
    Shell::on(&cluster, &["check", "--timeout", "2s"]).run().exits(Exit::No);
}

#[test]
fn a_check_that_cannot_reach_a_node_is_unavailable_and_names_it() {
    let mut cluster = FakeCluster::of(3);
    let second = cluster.endpoints().split(',').nth(1).unwrap().to_owned();
    cluster.stop(1);
    let ran = Shell::on(&cluster, &["check", "--timeout", "3s"]).run().exits(Exit::Unavailable);
    assert!(ran.err.contains(&format!("(tried {second})")), "{}", ran.err);
}
