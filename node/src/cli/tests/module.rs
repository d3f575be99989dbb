//! `balsa module`, as a shell runs it.

use balsa_client::fake::{stream, stream_without_end};
use balsa_engine::wasm::embedded::KVSTORE;
use balsa_protocol::admin::module_push_response::Event;
use balsa_protocol::admin::{
    Change, DesiredState, ModulePushRequest, ModulePushResponse, ModuleRetryRequest, ModuleSpec,
    Row, RowsResponse,
};
use balsa_protocol::command::activation::Outcome;
use balsa_protocol::command::{Activated, Activation, Refused, Source};
use prost::Message;

use super::*;

/// A shell with a file beside it.
fn shell(arguments: &[&str], name: &str, content: &[u8]) -> Shell {
    Shell::new(arguments).file(name, content)
}

fn wasm(text: &str) -> Vec<u8> {
    wat::parse_str(text).unwrap()
}

#[test]
fn an_inspection_lists_the_metadata_of_a_module() {
    let ran = shell(&["module", "inspect", "kv.wasm"], "kv.wasm", KVSTORE).run().exits(Exit::Ok);
    let text = ran.text();
    for line in [
        "name     kvstore-wasm",
        "abi      1",
        "init     no",
        "\nmethods\n",
        "imports\n  balsa_v1.",
    ] {
        assert!(text.contains(line), "{line:?} is not in:\n{text}");
    }
    assert!(
        text.contains(
            "  command kvstore.v1.KvStore/Put  (kvstore.v1.PutRequest) -> kvstore.v1.PutResponse\n"
        ),
        "{text}"
    );
    assert!(
        text.contains(
            "  query   kvstore.v1.KvStore/Get  (kvstore.v1.GetRequest) -> kvstore.v1.GetResponse\n"
        ),
        "{text}"
    );

    let ran = shell(&["module", "inspect", "kv.wasm", "-o", "json"], "kv.wasm", KVSTORE)
        .run()
        .exits(Exit::Ok);
    let json = ran.json();
    assert_eq!((&json["size"], &json["name"]), (&KVSTORE.len().into(), &"kvstore-wasm".into()));
    assert_eq!(json["methods"][0]["method"], "kvstore.v1.KvStore/Put");
    assert_eq!(json["methods"][0]["kind"], "command");
}

#[test]
fn a_file_that_is_no_module_is_refused_with_the_reason() {
    let ran = shell(&["module", "inspect", "x.wasm"], "x.wasm", b"\x7fELF").run().exits(Exit::No);
    let expected = "error: x.wasm is refused: this is not a WebAssembly binary";
    assert!(ran.err.starts_with(expected), "{}", ran.err);
    let ran = Shell::new(&["module", "check", "absent.wasm"]).run().exits(Exit::Usage);
    assert!(ran.err.starts_with("error: cannot read absent.wasm: No such file"), "{}", ran.err);
    let large = vec![0; balsa_protocol::limits::MODULE_BYTES_MAX + 1];
    let ran = shell(&["module", "push", "x.wasm"], "x.wasm", &large).run().exits(Exit::No);
    assert_eq!(ran.err, "error: x.wasm has more than 33554432 bytes, the limit for modules\n");
}

#[test]
fn a_module_that_a_node_takes_passes_the_check() {
    let ran = shell(&["module", "check", "kv.wasm"], "kv.wasm", KVSTORE).run().exits(Exit::Ok);
    assert!(ran.text().starts_with("kvstore-wasm 0.3.0 "), "{}", ran.text());
    assert!(ran.text().ends_with("; valid\nOK\n"), "{}", ran.text());
    let ran = shell(&["module", "check", "kv.wasm", "-o", "json"], "kv.wasm", KVSTORE)
        .run()
        .exits(Exit::Ok);
    assert_eq!(ran.json()["ok"], true);
}

#[test]
fn the_check_lists_rest_paths_and_warns_of_those_that_cannot_work() {
    use balsa_engine::testing::{COMMAND, MethodRow, ModuleSection};
    const GOOGLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../sdk/build/proto");
    let proto = r#"syntax = "proto3"; package a; import "google/api/annotations.proto";
        message M {}
        service S { rpc Put(M) returns (M) {
          option (google.api.http) = { put: "/m" additional_bindings { put: "/m/{id}" } };
        } }"#;
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("a.proto"), proto).unwrap();
    let mut compiler = protox::Compiler::new([directory.path(), GOOGLE.as_ref()]).unwrap();
    let files = compiler.include_imports(true).open_file("a.proto").unwrap();
    let mut module = wasm(
        r#"(module (memory (export "memory") 1) (func (export "balsa_abi_1"))
            (func (export "balsa_call") (param i32 i32) (result i32) unreachable))"#,
    );
    let section = ModuleSection {
        abi: 1,
        declaration: None,
        request_metadata: Vec::new(),
        shares_index: false,
        name: "a".into(),
        version: "0.1.0".into(),
        file_descriptor_set: files.encode_file_descriptor_set(),
        methods: vec![MethodRow { path: "/a.S/Put".into(), kind: COMMAND }],
    };
    section.append_to(&mut module);
    let ran = shell(&["module", "check", "a.wasm"], "a.wasm", &module).run().exits(Exit::Ok);
    assert!(ran.text().contains("valid\n  PUT /m  a.S/Put\n"), "{}", ran.text());
    let warning = "a.S/Put: the REST rule `PUT /m/{id}` cannot work: a.M has no field id";
    assert!(ran.text().contains(warning), "{}", ran.text());
}

#[test]
fn a_refused_module_is_reported_with_a_remedy() {
    let bare = wasm("(module)");
    let ran = shell(&["module", "check", "s.wasm"], "s.wasm", &bare).run().exits(Exit::No);
    let start = "error: s.wasm is refused: the module has no custom section `balsa.module`";
    assert!(ran.err.starts_with(start), "{}", ran.err);
}

// --- A new project (built and run in the cluster test `authors`) ---

/// `balsa module new NAME --dir DIRECTORY/NAME`
fn new_project(name: &str, directory: &std::path::Path) -> Ran {
    let target = directory.join(name).display().to_string();
    Shell::new(&["module", "new", name, "--dir", &target]).run()
}

#[test]
fn a_new_project_never_overwrites_anything() {
    let directory = tempfile::tempdir().unwrap();
    let project = directory.path().join("board");
    std::fs::create_dir(&project).unwrap();
    new_project("board", directory.path()).exits(Exit::Ok);
    std::fs::write(project.join("src/lib.rs"), "mine").unwrap();
    let ran = new_project("board", directory.path()).exits(Exit::Usage);
    let end = "is not empty; choose another name or --dir\n";
    assert!(ran.err.ends_with(end), "{}", ran.err);
    assert_eq!(std::fs::read_to_string(project.join("src/lib.rs")).unwrap(), "mine");
}

#[test]
fn code_is_generated_for_any_name_and_written_only_if_it_changes() {
    let directory = tempfile::tempdir().unwrap();
    new_project("match", directory.path()).exits(Exit::Ok);
    let project = directory.path().join("match");
    let read = |file: &str| std::fs::read_to_string(project.join(file)).unwrap();
    assert!(read("src/lib.rs").contains("use proto::r#match::v1::{self, "));

    let code = project.join("src/proto/r#match.v1.rs");
    let modified = || code.metadata().unwrap().modified().unwrap();
    let before = modified();
    let path = project.display().to_string();
    let generate = || Shell::new(&["module", "generate", "--path", &path]).run();
    generate().exits(Exit::Ok);
    assert_eq!(modified(), before);

    let proto = read("proto/match.proto").replace("GetRequest {", "GetRequest { Missing m = 2;");
    std::fs::write(project.join("proto/match.proto"), proto).unwrap();
    let ran = generate().exits(Exit::Usage);
    assert!(ran.err.contains("match.proto:") && ran.err.contains("Missing"), "{}", ran.err);
}

#[test]
fn a_wrong_name_is_refused_before_anything_is_written() {
    let directory = tempfile::tempdir().unwrap();
    for name in ["My-Module", "", "2nd", "../up", &"a".repeat(64)] {
        let ran = new_project(name, directory.path()).exits(Exit::Usage);
        assert!(ran.err.contains("use at most 63 lower-case letters"), "{}", ran.err);
    }
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
}

// --- Operators ---

fn row(name: &str, version: &str, index: u64, outcome: Outcome) -> Activation {
    Activation {
        name: name.into(),
        version: version.into(),
        index,
        time_ms: 1_700_000_000_000 + index * 1000,
        hash: vec![index as u8; 32].into(),
        source: Source::Push.into(),
        proposed_by: "pushed by ann@laptop".into(),
        outcome: Some(outcome),
        trial: None,
        pause_ms: 0,
    }
}

fn activated() -> Activation {
    let outcome = Activated {
        warning: None,
        from_version: "0.1.0".into(),
        from_hash: vec![1; 32].into(),
        fuel: 1234,
        writes: 5,
        bytes: 60,
        configured: None,
    };
    row("kvstore", "0.2.0", 0xab, Outcome::Activated(outcome))
}

fn refused() -> Activation {
    let reason = "method kvstore.v1.KvStore/Put was removed\n\
                  field 2 of kvstore.v1.KeyValue changed its type";
    row(
        "kvstore",
        "0.3.0",
        0xbc,
        Outcome::Refused(Refused { reason: reason.into(), ..Default::default() }),
    )
}

fn events(stages: &[&str], done: Option<Activation>) -> Vec<ModulePushResponse> {
    let stages = stages.iter().map(|stage| Event::Stage((*stage).into()));
    let event = |event| ModulePushResponse { event: Some(event), ..Default::default() };
    stages.chain(done.map(Event::Done)).map(event).collect()
}

fn pushing(end: impl Fn() -> balsa_client::fake::Answer + Send + 'static) -> FakeCluster {
    let cluster = FakeCluster::of(1);
    cluster.change(|cluster| cluster.pushed = Some(Box::new(end)));
    cluster
}

fn push(cluster: &FakeCluster, content: &[u8], arguments: &[&str]) -> Ran {
    Shell::on(cluster, &[&["module", "push", "m.wasm"], arguments].concat())
        .file("m.wasm", content)
        .run()
}

#[test]
fn a_push_sends_the_file_and_prints_stages_and_result() {
    let cluster = pushing(|| stream(events(&["checking", "uploading"], Some(activated()))));
    let content = vec![7; 2_500_000];
    let ran =
        push(&cluster, &content, &["--without", "balsa-2", "--allow-breaking"]).exits(Exit::Ok);
    assert_eq!(ran.err, "checking\nuploading\n");
    insta::assert_snapshot!(
        ran.text(),
        @"kvstore 0.2.0 abababababab: activated in place of 0.1.0 010101010101; activation wrote 5 \
          rows (60 bytes) with 1234 fuel, at index 171"
    );

    let asked =
        cluster.asked().into_iter().find(|asked| asked.path.ends_with("/ModulePush")).unwrap();
    let push = ModulePushRequest::decode(asked.message).unwrap();
    assert!(push.allow_breaking && push.pushed_by.contains('@'));
    assert_eq!((push.without, &push.wasm[..]), (vec!["balsa-2".to_owned()], &content[..]));
}

#[test]
fn a_push_without_a_migration_reports_none() {
    let cluster = pushing(|| {
        let mut pushed = activated();
        let Some(Outcome::Activated(outcome)) = &mut pushed.outcome else { unreachable!() };
        outcome.writes = 1;
        stream(events(&[], Some(pushed)))
    });
    assert_eq!(
        push(&cluster, b"x", &[]).exits(Exit::Ok).text(),
        "kvstore 0.2.0 abababababab: activated in place of 0.1.0 010101010101, at index 171\n"
    );
}

#[test]
fn a_push_that_is_refused_is_exit_code_5_with_the_reasons() {
    let cluster = pushing(|| stream(events(&["checking"], Some(refused()))));
    let ran = push(&cluster, b"x", &[]).exits(Exit::Rejected);
    insta::assert_snapshot!(ran.text(), @"
    kvstore 0.3.0 bcbcbcbcbcbc: refused, at index 188
      method kvstore.v1.KvStore/Put was removed
      field 2 of kvstore.v1.KeyValue changed its type
    ");
    let ran = push(&cluster, b"x", &["-o", "json"]).exits(Exit::Rejected);
    assert!(ran.json()["refused"].is_object() && ran.json()["source"] == "SOURCE_PUSH");

    let cluster = pushing(|| Err(refuse(Code::FailedPrecondition, "MODULE_REFUSED", &[])));
    let ran = push(&cluster, b"x", &[]).exits(Exit::Rejected);
    assert_eq!(ran.err, "error: refused: fake MODULE_REFUSED (MODULE_REFUSED)\n");
}

#[test]
fn a_check_against_the_cluster_has_the_result_of_a_push_and_changes_nothing() {
    let check = |result: Activation| {
        let cluster = pushing(move || stream(events(&["checking"], Some(result.clone()))));
        let arguments = ["module", "check", "kv.wasm", "--against-cluster"];
        let ran = Shell::on(&cluster, &arguments).file("kv.wasm", KVSTORE).run();
        assert!(!cluster.asked().iter().any(|asked| asked.path.ends_with("/ModulePush")));
        ran
    };
    let ran = check(activated()).exits(Exit::Ok);
    assert!(ran.text().ends_with("; valid\nOK\n"), "{}", ran.text());
    let ran = check(refused()).exits(Exit::No);
    let why = "\nit would be refused: method kvstore.v1.KvStore/Put was removed\n";
    assert!(ran.text().contains(why) && ran.text().ends_with("\nNOT OK\n"), "{}", ran.text());
}

#[test]
fn a_push_that_is_not_decided_in_time_is_exit_code_3_with_the_last_stage() {
    let cluster = pushing(|| stream_without_end(events(&["waiting for balsa-2"], None)));
    let ran = push(&cluster, b"x", &["--timeout", "2s"]).exits(Exit::Unavailable);
    assert!(ran.err.contains("not decided in time"), "{}", ran.err);
    assert!(
        ran.err.contains("'waiting for balsa-2', and it may still finish: see `balsa module list`"),
        "{}",
        ran.err
    );
}

#[test]
fn the_history_is_a_line_for_each_change_with_the_reasons_below() {
    let cluster = FakeCluster::of(1);
    let first = Activation {
        source: Source::Genesis.into(),
        proposed_by: String::new(),
        ..row("kvstore", "0.1.0", 1, Outcome::Activated(Activated::default()))
    };
    cluster.change(|cluster| {
        cluster.history =
            vec![first, activated(), refused(), row("old", "1.0.0", 200, Outcome::Dropped(true))]
    });
    let ran = Shell::on(&cluster, &["module", "history"]).run().exits(Exit::Ok);
    insta::assert_snapshot!(ran.text(), @"
    INDEX  TIME                  MODULE                      BY                    OUTCOME
    1      2023-11-14T22:13:21Z  kvstore 0.1.0 010101010101  genesis               activated
    171    2023-11-14T22:16:11Z  kvstore 0.2.0 abababababab  pushed by ann@laptop  \
      activated in place of 0.1.0 010101010101; activation wrote 5 rows (60 bytes) with 1234 fuel
    188    2023-11-14T22:16:28Z  kvstore 0.3.0 bcbcbcbcbcbc  pushed by ann@laptop  refused
                                                                                   \
      method kvstore.v1.KvStore/Put was removed
                                                                                   \
      field 2 of kvstore.v1.KeyValue changed its type
    200    2023-11-14T22:16:40Z  old 1.0.0 c8c8c8c8c8c8      pushed by ann@laptop  \
      deleted with its state
    ");
    let ran =
        Shell::on(&cluster, &["module", "history", "old", "-o", "json"]).run().exits(Exit::Ok);
    assert_eq!((&ran.json()["name"], &ran.json()["dropped"]), (&"old".into(), &true.into()));
    let ran = Shell::on(&cluster, &["module", "history", "never"]).run().exits(Exit::No);
    assert!(ran.err.starts_with("no module has such a history\n"), "{}", ran.err);
}

fn desired(modules: &[(&str, &[u8])]) -> DesiredState {
    let spec = |(name, hash): &(&str, &[u8])| ModuleSpec {
        name: (*name).into(),
        hash: hash.to_vec().into(),
        ..Default::default()
    };
    DesiredState {
        hash: vec![5; 32].into(),
        modules: modules.iter().map(spec).collect(),
        ..Default::default()
    }
}

#[test]
fn a_list_has_active_desired_and_changing_modules() {
    let cluster = FakeCluster::of(3);
    cluster.change(|cluster| {
        let same = desired(&[("counter", &[9; 32]), ("kvstore", &[0xab; 32])]);
        cluster.desired = vec![same.clone(), same, desired(&[("kvstore", &[0xbc; 32])])];
        cluster.history = vec![
            refused(),
            row("old", "1.0.0", 200, Outcome::Stopped(true)),
            row("gone", "1.0.0", 201, Outcome::Dropped(true)),
        ];
        cluster.changes = vec![Change {
            name: "counter".into(),
            hash: vec![9; 32].into(),
            wanted_by: "files".into(),
            stage: "waiting for balsa-2".into(),
            ..Change::default()
        }];
    });
    let ran = Shell::on(&cluster, &["module", "list"]).run().exits(Exit::Ok);
    insta::assert_snapshot!(ran.text(), @"
    counter: not active
      desired: 090909090909 on balsa-0, balsa-1
      changing to 090909090909 (by files): waiting for balsa-2
    kvstore 0.1.0 abababababab: active since index 0
      desired: bcbcbcbcbcbc on balsa-2
      kvstore 0.3.0 bcbcbcbcbcbc at index 188: refused
        method kvstore.v1.KvStore/Put was removed
        field 2 of kvstore.v1.KeyValue changed its type
    old: stopped; its state is kept
    ");
    let ran = Shell::on(&cluster, &["module", "list", "-o", "json"]).run().exits(Exit::Ok);
    let first: serde_json::Value =
        serde_json::from_str(ran.text().lines().next().unwrap()).unwrap();
    assert_eq!(
        (&first["name"], &first["change"]["stage"]),
        (&"counter".into(), &"waiting for balsa-2".into())
    );

    let ran = Shell::on(&cluster, &["status"]).run().exits(Exit::Ok);
    assert!(
        ran.text().contains("\n\nmodule counter 090909090909 (by files): waiting for balsa-2\n"),
        "{}",
        ran.text()
    );

    let ran =
        Shell::on(&cluster, &["module", "retry", "--without", "balsa-2"]).run().exits(Exit::Ok);
    assert!(ran.text().starts_with("retrying counter;"), "{}", ran.text());
    let asked =
        cluster.asked().into_iter().rfind(|asked| asked.path.ends_with("/ModuleRetry")).unwrap();
    assert_eq!(ModuleRetryRequest::decode(asked.message).unwrap().without, ["balsa-2"]);
    Shell::on(&cluster, &["module", "retry", "kvstore"]).run().exits(Exit::No);
}

#[test]
fn what_was_refused_long_ago_is_not_listed_and_hides_no_state_that_is_kept() {
    let cluster = FakeCluster::of(1);
    let no = || Outcome::Refused(Refused { reason: "no".into(), ..Default::default() });
    cluster.change(|cluster| {
        cluster.history = vec![
            row("never", "1.0.0", 3, no()),
            row("old", "1.0.0", 4, Outcome::Stopped(true)),
            row("old", "2.0.0", 5, no()),
            row("gone", "1.0.0", 6, Outcome::Dropped(true)),
            row("gone", "1.0.0", 7, no()),
        ];
    });
    let ran = Shell::on(&cluster, &["module", "list"]).run().exits(Exit::Ok);
    insta::assert_snapshot!(ran.text(), @"
    kvstore 0.1.0 abababababab: active since index 0
    old: stopped; its state is kept
    ");
}

#[test]
fn nothing_is_dropped_without_confirmation() {
    let cluster = FakeCluster::of(1);
    let drop =
        |arguments: &[&str]| Shell::on(&cluster, &[&["module", "drop"], arguments].concat()).run();
    drop(&["old"]).exits(Exit::Usage);
    assert!(cluster.asked().is_empty());
    assert_eq!(drop(&["old", "--yes"]).exits(Exit::Ok).text(), "old is deleted\n");
    let ran = drop(&["kvstore", "--yes"]).exits(Exit::Rejected);
    assert_eq!(ran.err, "error: refused: fake MODULE_REFUSED (MODULE_REFUSED)\n");
}

#[test]
fn status_lists_problems_with_a_nodes_files() {
    let cluster = FakeCluster::of(1);
    cluster.change(|cluster| {
        cluster.problems = vec!["balsa.toml: line 3: unknown key".into()];
        cluster.restart_for =
            vec!["node.queries: 2 -> 4".into(), "cluster.replicas: 3 -> 5".into()];
    });
    let ran = Shell::on(&cluster, &["status"]).run().exits(Exit::Ok);
    let expected = "\n\nwarning: balsa-0: balsa.toml: line 3: unknown key\n\
                    warning: balsa-0 needs a restart for node.queries: 2 -> 4\n\
                    warning: balsa-0 needs a restart for cluster.replicas: 3 -> 5\n";
    assert!(ran.text().ends_with(expected), "{}", ran.text());
    let ran = Shell::on(&cluster, &["status", "-o", "json"]).run().exits(Exit::Ok);
    assert_eq!(ran.json()["nodes"][0]["restart_for"][1], "cluster.replicas: 3 -> 5");
    // Warnings of the cluster are not repeated for the node.
    cluster.change(|cluster| {
        cluster.warnings = vec![
            "balsa-0: balsa.toml: line 3: unknown key".into(),
            "balsa-0 needs a restart for node.queries: 2 -> 4".into(),
        ];
    });
    let ran = Shell::on(&cluster, &["status"]).run().exits(Exit::Ok);
    assert_eq!(ran.text().matches("warning: ").count(), 3, "{}", ran.text());
}

#[test]
fn operators_commands_go_to_the_socket_or_the_port_for_peers_that_is_given() {
    let cluster = pushing(|| stream(events(&[], Some(activated()))));
    let push = |arguments: &[&str]| {
        Shell::new(&[&["module", "push", "m.wasm"], arguments].concat()).file("m.wasm", b"x")
    };
    push(&["--peers", &cluster.endpoints()]).run().exits(Exit::Ok);
    assert!(
        cluster.asked().iter().all(|asked| asked.path.ends_with("Operator/ModulePush")),
        "no request for the peers' addresses"
    );

    let ran = push(&["--socket", "no.sock", "--timeout", "100ms"]).run().exits(Exit::Unavailable);
    assert!(ran.err.contains("no.sock: No such file or directory"), "{}", ran.err);
    assert!(ran.err.contains("check the address"), "{}", ran.err);
    push(&["--socket", "no.sock", "--peers", "a:1"]).run().exits(Exit::Usage);
}

#[test]
fn operators_commands_find_the_local_cluster_by_its_sockets() {
    let cluster = pushing(|| stream(events(&[], Some(activated()))));
    let push = |arguments: &[&str]| {
        Shell::new(&[&["module", "push", "m.wasm"], arguments].concat()).file("m.wasm", b"x")
    };
    let sockets = cluster.endpoints().replace(',', "\n");
    push(&[]).file(".balsa/sockets", sockets.as_bytes()).run().exits(Exit::Ok);
    // This file is only for clients, not for operators.
    let unreachable = push(&["--timeout", "100ms"]);
    let ran =
        unreachable.file(".balsa/endpoints", sockets.as_bytes()).run().exits(Exit::Unavailable);
    assert!(ran.err.contains("balsa.sock (the socket of this machine's node): "), "{}", ran.err);
    assert!(ran.err.contains("start a local cluster with `balsa up`"), "{}", ran.err);
}

#[test]
fn an_operators_command_at_the_ports_of_clients_goes_on_to_those_for_peers() {
    let cluster = pushing(|| stream(events(&[], Some(activated()))));
    push(&cluster, b"x", &[]).exits(Exit::Ok);
    let paths: Vec<_> = cluster.asked().into_iter().map(|asked| asked.path).collect();
    assert_eq!(paths, ["/balsa.admin.v1.Admin/Status", "/balsa.admin.v1.Operator/ModulePush"]);
}

#[test]
fn rows_from_different_states_come_with_a_warning() {
    let warnings = |second: u64| {
        let page = |index, more| RowsResponse {
            rows: vec![Row { key: "a".into(), ..Row::default() }],
            collections: vec![Default::default()],
            index,
            more,
            ..RowsResponse::default()
        };
        let cluster = FakeCluster::of(1);
        cluster.change(|cluster| cluster.row_pages = vec![page(second, false), page(7, true)]);
        let ran = Shell::on(&cluster, &["module", "rows", "tape", "-o", "json"]).run();
        assert_eq!(ran.text().lines().count(), 2);
        ran.exits(Exit::Ok).err
    };
    assert_eq!(warnings(7), "");
    assert!(warnings(9).contains("different states, between the log indexes 7 and 9"));
}

#[test]
fn the_rows_of_a_module_are_printed_all_or_those_of_one_map() {
    let cluster = FakeCluster::of(1);
    let row = |(key, value): (&'static [u8], &'static str)| Row {
        key: key.into(),
        value: value.into(),
        ..Row::default()
    };
    let all: [(&[u8], _); 4] = [(b"a", "1"), (b"a\0", "2"), (b"a\x01b\0", "3"), (b"ab\x01", "4")];
    cluster.change(|cluster| cluster.rows = all.map(row).into());
    let rows =
        |arguments: &[&str]| Shell::on(&cluster, &[&["module", "rows"], arguments].concat()).run();
    let [item, map] = ["a\\x00 = 2\n", "a\\x01b\\x00 = 3\n"];
    let expected = format!("a = 1\n{item}{map}ab\\x01 = 4\n");
    assert_eq!(rows(&["tape"]).exits(Exit::Ok).text(), expected);
    assert_eq!(rows(&["tape", "a"]).exits(Exit::Ok).text(), format!("{item}{map}"));
    let ran = rows(&["tape", "b"]).exits(Exit::No);
    assert_eq!((ran.text(), ran.err.lines().next()), ("", Some("tape has no rows in b")));
    assert!(rows(&["other"]).exits(Exit::No).err.starts_with("other has no rows\n"));
}

#[test]
fn the_built_in_store_shows_keys_and_values_to_people_and_stored_bytes_to_programs() {
    let stored: [(&[u8], &[u8]); 4] = [
        (b"history.usage\0", b"\x08\x01"),
        (b"kbad", b"\x07"),
        (b"khello", b"\x01\x01\xac\x02\x00world"),
        (b"klease\xff", b"\x02\x01\x28\x00\xe8\x07a\nb"),
    ];
    let rows = |arguments: &[&str]| {
        let rows = stored.map(|(key, value)| Row {
            key: key.into(),
            value: value.into(),
            ..Row::default()
        });
        let page = RowsResponse { rows: rows.into(), ..RowsResponse::default() };
        let cluster = FakeCluster::of(1);
        cluster.change(|cluster| cluster.row_pages = vec![page]);
        let arguments = [&["module", "rows", "kvstore-wasm"], arguments].concat();
        Shell::on(&cluster, &arguments).run().exits(Exit::Ok)
    };

    let ran = rows(&[]);
    assert_eq!(
        ran.text(),
        "kbad = \\x07  (not decoded: its value has an unknown layout)\n\
         hello = world\n\
         lease\\xff = a\\nb  (expires 1970-01-01T00:00:01Z)\n"
    );
    assert!(ran.err.contains("--raw also shows the store's own rows"), "{}", ran.err);
    assert!(rows(&["--raw"]).text().contains("\nkhello = \\x01\\x01\\xac\\x02\\x00world\n"));
    assert_eq!(
        rows(&["-o", "json"]).text().lines().nth(2),
        Some(r#"{"key":"khello","value":"\\x01\\x01\\xac\\x02\\x00world"}"#)
    );
}

#[test]
fn an_inspection_lists_the_declared_collections() {
    let wasm = balsa_engine::testing::shelf::wasm();
    let inspect = |format| shell(&["module", "inspect", "a", "-o", format], "a", &wasm).run();
    let ran = inspect("text").exits(Exit::Ok);
    let expected = "  map      seats (string, u16) -> shelf.v1.ShelfText, version 2\n  \
                    index    owners (string) of seats, unique\n";
    assert!(ran.text().contains(expected), "{}", ran.text());
    assert_eq!(inspect("json").json()["collections"][3]["kind"], "index");
}

#[test]
fn an_inspection_lists_the_handlers() {
    let wasm = balsa_engine::testing::module_wasm("booking");
    let inspect = |format| shell(&["module", "inspect", "a", "-o", format], "a", &wasm).run();
    assert!(inspect("text").text().contains("\nhandlers\n  charged\n  cancelled\n"));
    assert_eq!(inspect("json").json()["handlers"][0], "charged");
    let needs = "\ncalls\n  ledger.v1.Ledger/GetTransfer\n  ledger.v1.Ledger/ListHistory\n  \
                 ledger.v1.Ledger/Transfer\n\ntargets\n  payments\n";
    assert!(inspect("text").text().contains(needs));
}
