//! `balsa call`.

use balsa_client::fake::{AFTER, REPEATED, module_error_with};
use tonic::metadata::MetadataValue;

use super::*;

fn notes() -> FakeCluster {
    FakeCluster::answering(|asked| reply(asked.message.clone(), 5))
}

#[test]
fn a_call_goes_to_any_method_by_its_descriptor() {
    let cluster = notes();
    let message = r#"{"text":"hi","data":"AP8=","at":"7"}"#;
    for method in [
        "test.v1.Notes/Write",
        "/test.v1.Notes/Write",
        "test.v1.Notes.Write",
        "Notes/Write",
        "Write",
    ] {
        let ran =
            Shell::on(&cluster, &["call", method, message, "-o", "json"]).run().exits(Exit::Ok);
        assert_eq!(ran.text(), format!("{message}\n"));
    }
    let asked = cluster.asked();
    assert_eq!(asked[0].path, "/test.v1.Notes/Write");
    assert_eq!(&*asked[0].message, b"\x0a\x02hi\x12\x02\x00\xff\x18\x07");
    assert!(asked[0].key().is_some());
}

#[test]
fn a_query_has_no_key_and_may_be_stale_and_a_command_may_not() {
    let cluster = notes();
    Shell::on(&cluster, &["call", "Notes/Read", "--stale"]).run().exits(Exit::Ok);
    let asked = &cluster.asked()[0];
    assert_eq!((asked.key(), asked.text("balsa-consistency")), (None, Some("stale")));
    let ran = Shell::on(&cluster, &["call", "Notes/Write", "--stale"]).run().exits(Exit::Usage);
    assert!(ran.err.contains("'test.v1.Notes/Write' is a command"), "{}", ran.err);
}

#[test]
fn the_message_of_a_call_comes_from_a_file_or_standard_input_and_defaults_to_an_empty_one() {
    let cluster = notes();
    let text = "{\n  \"text\": \"hi\",\n  \"data\": \"\",\n  \"at\": \"0\"\n}\n";
    let ran = Shell::on(&cluster, &["call", "Write", "@note.json"])
        .file("note.json", br#"{"text":"hi"}"#)
        .run();
    assert_eq!(ran.exits(Exit::Ok).text(), text);
    let ran = Shell::on(&cluster, &["call", "Write", "-"]).stdin(br#"{"text":"hi"}"#).run();
    assert_eq!(ran.exits(Exit::Ok).text(), text);
    let ran = Shell::on(&cluster, &["call", "Write"]).run().exits(Exit::Ok);
    assert_eq!(ran.json()["text"], "");
}

#[test]
fn a_stream_is_a_line_of_json_for_each_message() {
    let cluster = notes();
    for format in ["json", "text"] {
        let ran = Shell::on(&cluster, &["call", "Notes/Watch", r#"{"text":"hi"}"#, "-o", format])
            .run()
            .exits(Exit::Ok);
        assert_eq!(ran.text(), "{\"text\":\"hi\",\"data\":\"\",\"at\":\"0\"}\n".repeat(REPEATED));
    }
    assert_eq!(cluster.asked()[0].key(), None);
}

#[test]
fn a_stream_of_requests_gets_each_message_of_the_input() {
    let cluster = notes();
    let load = |input: &[u8], more: &[&str]| {
        Shell::on(&cluster, &[&["call", "Notes/Load", "-"], more].concat()).stdin(input).run()
    };
    let line = |text| format!("{{\"text\":\"{text}\",\"data\":\"\",\"at\":\"0\"}}\n");
    let ran = load(br#"{"text":"a"}{"text":"b"} {"text":"c"}"#, &["--idempotency-key", "k"]);
    assert_eq!(ran.exits(Exit::Ok).text(), ["a", "b", "c"].map(line).concat());
    assert!(cluster.asked().iter().all(|asked| asked.key() == Some("k")));
    let ran = load(br#"{"text":"a"} {"txet":"b"}"#, &[]).exits(Exit::Usage);
    assert_eq!(ran.text(), line("a"));
    assert!(ran.err.contains("txet"), "{}", ran.err);
    assert!(ran.err.contains("line 1: this command and later ones were not sent"), "{}", ran.err);
    assert_eq!(cluster.asked()[3].key(), None);
}

#[test]
fn a_query_with_a_stream_of_requests_may_be_stale() {
    let cluster = notes();
    let ran = Shell::on(&cluster, &["call", "Talk", "-", "--stale"]).stdin(b"{} {}").run();
    assert_eq!(ran.exits(Exit::Ok).text().lines().count(), 2);
    let asked = &cluster.asked()[0];
    assert_eq!((asked.key(), asked.text("balsa-consistency")), (None, Some("stale")));
}

#[test]
fn a_stream_of_commands_that_breaks_has_an_unknown_outcome() {
    for (reason, code, exit) in [
        ("OUTCOME_UNKNOWN", Code::Unknown, Exit::OutcomeUnknown),
        ("SHUTTING_DOWN", Code::Unavailable, Exit::Unavailable),
    ] {
        let cluster = FakeCluster::answering(move |_| Err(refuse(code, reason, &[])));
        let ran = Shell::on(&cluster, &["call", "Notes/Load"]).run().exits(exit);
        assert!(!ran.err.contains("idempotency key"), "{}", ran.err);
        assert!(ran.err.contains("line 1: "), "{}", ran.err);
    }
}

#[test]
fn a_stream_may_last_longer_than_it_may_take_to_begin() {
    let cluster = notes();
    Shell::on(&cluster, &["call", "Notes/Watch", "--timeout", "5s"]).run().exits(Exit::Ok);
    let asked = cluster.asked();
    let milliseconds = asked[0].text("grpc-timeout").unwrap().strip_suffix('m').unwrap();
    assert!(milliseconds.parse::<u64>().unwrap() > 3_600_000, "{milliseconds}");
}

#[test]
fn a_stream_that_fails_has_shown_what_came_before() {
    let fails = |status: fn() -> Status, after: &'static str| {
        let cluster = FakeCluster::answering(move |_| {
            let mut status = status();
            status.metadata_mut().insert(AFTER, after.parse().unwrap());
            Err(status)
        });
        let ran = Shell::on(&cluster, &["call", "Notes/Watch"]).run();
        assert_eq!(ran.text().lines().count().to_string(), after, "{}", ran.err);
        assert_eq!(cluster.asked().len(), 1, "a stream that has begun is not begun again");
        ran
    };
    let ran = fails(|| module_error(Code::NotFound, "no such note", 7), "2").exits(Exit::Rejected);
    assert_eq!(ran.err, "error: rejected by the module: NOT_FOUND: no such note\n");
    let ran =
        fails(|| refuse(Code::DeadlineExceeded, "DEADLINE", &[]), "2").exits(Exit::Unavailable);
    assert!(ran.err.starts_with("error: the stream ended early: "), "{}", ran.err);
}

#[test]
fn a_stream_that_has_not_begun_is_tried_again() {
    let cluster = FakeCluster::answering(|asked| match asked.attempt {
        0 => Err(refuse(Code::Unavailable, "NOT_READY", &[])),
        _ => reply("", 1),
    });
    let ran = Shell::on(&cluster, &["call", "Notes/Watch"]).run().exits(Exit::Ok);
    assert_eq!((ran.text().lines().count(), cluster.asked().len()), (REPEATED, 2));
}

#[test]
fn an_unknown_method_is_wrong_usage() {
    let cluster = notes();
    let ran = Shell::on(&cluster, &["call", "test.v1.Notes/Wriet", "{}"]).run().exits(Exit::Usage);
    let expected = "error: the cluster serves no method 'test.v1.Notes/Wriet'; `balsa call --list` \
                    shows all\n  hint: did you mean test.v1.Notes/Write?\n";
    assert_eq!(ran.err, expected);

    let error = |method| Shell::on(&cluster, &["call", method]).run().exits(Exit::Usage).err;
    assert!(error("Ntoes/Write").ends_with("mean test.v1.Notes/Write?\n"));
    assert!(!error("Shop/Write").contains("hint"));
}

#[test]
fn a_message_that_does_not_fit_names_what_is_wrong_and_which_fields_there_are() {
    let cluster = notes();
    for (message, wrong) in [
        (r#"{"txet":"hi"}"#, "txet"),
        (r#"{"at":"soon"}"#, "invalid"),
        (r#"{"data":"***"}"#, "base64"),
        (r#"{"text":"hi"} x"#, "trailing characters"),
        ("nonsense", "expected"),
    ] {
        let ran = Shell::on(&cluster, &["call", "Notes/Write", message]).run().exits(Exit::Usage);
        assert!(
            ran.err.starts_with("error: the message is not a test.types.Note in JSON: "),
            "{}",
            ran.err
        );
        assert!(ran.err.contains(wrong), "{message}: {}", ran.err);
        assert!(ran.err.ends_with("its fields: text, data, at\n"), "{}", ran.err);
    }
    assert!(cluster.asked().is_empty());
}

#[test]
fn methods_are_listed_with_their_kind_though_two_modules_define_one_message_differently() {
    let ran = Shell::on(&notes(), &["call", "--list"]).run().exits(Exit::Ok);
    insta::assert_snapshot!(ran.text(), @"
    command old.v1.Drafts/Draft  (test.types.Note) -> test.types.Note
    command test.v1.Notes/Write  (test.types.Note) -> test.types.Note
    query   test.v1.Notes/Read  (test.types.Note) -> test.types.Note
    query   test.v1.Notes/Watch  (test.types.Note) -> stream test.types.Note
    command test.v1.Notes/Load  (stream test.types.Note) -> stream test.types.Note
    query   test.v1.Notes/Talk  (stream test.types.Note) -> stream test.types.Note
    ");
}

#[test]
fn a_command_has_the_given_key_and_a_replayed_answer_is_marked() {
    let cluster = FakeCluster::answering(|asked| {
        let mut answer = reply(asked.message.clone(), 5)?;
        if asked.attempt > 0 {
            answer.metadata_mut().insert("balsa-replayed", MetadataValue::from_static("true"));
        }
        Ok(answer)
    });
    let arguments = ["call", "Notes/Write", r#"{"text":"hi"}"#, "--idempotency-key", "order-17"];
    let first = Shell::on(&cluster, &arguments).run().exits(Exit::Ok);
    let again = Shell::on(&cluster, &arguments).run().exits(Exit::Ok);
    assert_eq!(first.text(), again.text());
    assert_eq!(first.err, "");
    let replayed =
        "replayed: this is the stored reply to an earlier call with the same idempotency key\n";
    assert_eq!(again.err, replayed);
    assert!(cluster.asked().iter().all(|asked| asked.key() == Some("order-17")));
}

#[test]
fn the_answer_to_an_own_retry_is_not_marked_as_replayed() {
    let says_replayed = |first: &'static str, code, arguments: &[&str]| {
        let cluster = FakeCluster::answering(move |asked| {
            if asked.attempt == 0 {
                return Err(refuse(code, first, &[]));
            }
            let mut answer = reply("", 5)?;
            answer.metadata_mut().insert("balsa-replayed", MetadataValue::from_static("true"));
            Ok(answer)
        });
        Shell::on(&cluster, arguments).run().exits(Exit::Ok).err.contains("replayed")
    };
    let with_key = ["call", "Notes/Write", "--idempotency-key", "k"];
    assert!(!says_replayed("OUTCOME_UNKNOWN", Code::Unknown, &with_key));
    assert!(says_replayed("NOT_READY", Code::Unavailable, &with_key), "that attempt has not run");
    assert!(!says_replayed("NOT_READY", Code::Unavailable, &with_key[..2]), "the key is new");
}

#[test]
fn messages_are_read_as_windows_saves_them() {
    let cluster = notes();
    for json in balsa_protocol::text::saved_forms("{\"text\":\n\"é\"}\n") {
        for method in ["Write", "Load"] {
            let ran = Shell::on(&cluster, &["call", method, "@m"]).file("m", &json).run();
            assert_eq!(ran.exits(Exit::Ok).json()["text"], "é");
        }
        let ran = Shell::on(&cluster, &["call", "Write", "-"]).stdin(&json).run();
        assert_eq!(ran.exits(Exit::Ok).json()["text"], "é");
    }
    let ran = Shell::on(&cluster, &["call", "Write", "-"]).stdin(b"{\"text\":\"\xe9\"}").run();
    assert!(ran.exits(Exit::Usage).err.contains("line 1 is not UTF-8"));
}

#[test]
fn a_key_that_no_node_would_take_and_a_key_of_a_query_are_refused_before_anything_is_sent() {
    let cluster = notes();
    let ran = Shell::on(&cluster, &["call", "Notes/Read", "--idempotency-key", "k"])
        .run()
        .exits(Exit::Usage);
    assert!(ran.err.contains("'test.v1.Notes/Read' is a query"), "{}", ran.err);
    for key in ["", "a b", "ä"] {
        let ran = Shell::on(&cluster, &["call", "Notes/Write", "--idempotency-key", key])
            .run()
            .exits(Exit::Usage);
        assert!(ran.err.contains("use visible ASCII characters"), "{}", ran.err);
    }
    assert!(cluster.asked().is_empty());
}

#[test]
fn details_of_a_status_are_shown_as_json_if_their_type_is_known() {
    let note = b"\x0a\x02hi\x18\x07";
    let cluster = FakeCluster::answering(|_| {
        let details = [
            ("test.types.Note", &note[..]),
            ("test.types.Unknown", &b"\x08\x01"[..]),
            ("test.types.Note", &b"\xff"[..]),
        ];
        let mut status = module_error_with(Code::FailedPrecondition, "too late", &details);
        status.metadata_mut().insert("balsa-replayed", MetadataValue::from_static("true"));
        Err(status)
    });
    let arguments = ["call", "Notes/Write", "--idempotency-key", "k"];
    let ran = Shell::on(&cluster, &arguments).run().exits(Exit::Rejected);
    insta::assert_snapshot!(ran.err, @r#"
    error: rejected by the module: FAILED_PRECONDITION: too late
      detail: test.types.Note {"at":"7","text":"hi"}
      detail: test.types.Unknown "CAE="
      detail: test.types.Note "/w=="
      replayed: this is the stored reply to an earlier call with the same idempotency key
    "#);
    let ran =
        Shell::on(&cluster, &["call", "Notes/Watch", "-o", "json"]).run().exits(Exit::Rejected);
    let json: serde_json::Value = serde_json::from_str(&ran.err).unwrap();
    let details = &json["error"]["details"];
    assert_eq!(
        (&details[0]["type"], &details[0]["value"]["at"]),
        (&"test.types.Note".into(), &"7".into())
    );
    assert_eq!(details[1]["value"], "CAE=");
    assert_eq!(json["error"]["replayed"], true);
}

#[test]
fn the_error_details_of_google_rpc_are_described_for_every_command() {
    let bad_request = tonic_types::pb::BadRequest {
        field_violations: vec![tonic_types::pb::bad_request::FieldViolation {
            field: "key".into(),
            description: "is empty".into(),
            ..Default::default()
        }],
    };
    let encoded = prost::Message::encode_to_vec(&bad_request);
    let cluster = FakeCluster::answering(move |_| {
        let details = [("google.rpc.BadRequest", &encoded[..])];
        Err(module_error_with(Code::InvalidArgument, "no", &details))
    });
    let ran = Shell::on(&cluster, &["put", "k", "v"]).run().exits(Exit::Rejected);
    let detail =
        r#"google.rpc.BadRequest {"fieldViolations":[{"description":"is empty","field":"key"}]}"#;
    assert!(ran.err.contains(detail), "{}", ran.err);
}

#[test]
fn a_missing_callee_has_a_hint_to_activate_it() {
    let cluster = FakeCluster::answering(|_| {
        Err(balsa_client::fake::refuse_for_long(Code::Unavailable, "CALLEE_MISSING"))
    });
    let ran = Shell::on(&cluster, &["call", "Notes/Watch"]).run().exits(Exit::Unavailable);
    assert!(ran.err.contains("hint: activate the callee"), "{}", ran.err);
}
