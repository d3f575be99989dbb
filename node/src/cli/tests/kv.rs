//! `balsa put`, `get`, `delete`, `list` and `watch`.

use balsa_client::fake::{AFTER, MESSAGE, REPEATED};
use balsa_protocol::kvstore::{Event, KeepHistoryRequest, PutRequest, WatchRequest, WatchResponse};
use prost::Message;

use super::*;

#[test]
fn a_value_comes_back_as_it_was_put() {
    let cluster = FakeCluster::of(1);
    let ran = Shell::on(&cluster, &["put", "k", "v"]).run().exits(Exit::Ok);
    assert_eq!(ran.text(), "stored version 1 at index 1\n");
    let ran = Shell::on(&cluster, &["get", "k"]).run().exits(Exit::Ok);
    assert_eq!(ran.text(), "v", "no newline outside a terminal");
    let ran = Shell::on(&cluster, &["get", "k"]).terminal().run();
    assert_eq!(ran.text(), "v\n");
}

#[test]
fn an_absent_key_is_exit_code_1_and_no_output() {
    let cluster = FakeCluster::of(1);
    for command in ["get", "delete"] {
        let ran = Shell::on(&cluster, &[command, "k"]).run().exits(Exit::No);
        assert_eq!((ran.text(), &*ran.err), ("", "the key is absent\n"));
    }
    let ran = Shell::on(&cluster, &["get", "k", "-o", "json"]).run().exits(Exit::No);
    assert_eq!(ran.text(), "{}\n");
}

#[test]
fn values_come_from_the_command_line_from_a_file_and_from_standard_input() {
    let cluster = FakeCluster::of(1);
    let binary = b"\x00\xff\x1b[31m\n";
    let stored = |shell: Shell| {
        shell.run().exits(Exit::Ok);
        Shell::on(&cluster, &["get", "k"]).run().out
    };
    assert_eq!(
        stored(Shell::on(&cluster, &["put", "k", "@data/blob"]).file("data/blob", binary)),
        binary
    );
    assert_eq!(stored(Shell::on(&cluster, &["put", "k", "-"]).stdin(binary)), binary);
    assert_eq!(stored(Shell::on(&cluster, &["put", "k", "@@home"])), b"@home");
    assert_eq!(stored(Shell::on(&cluster, &["put", "k", "-5"])), b"-5");
    assert_eq!(stored(Shell::on(&cluster, &["put", "k", ""])), b"");
}

#[test]
fn an_argument_that_is_not_utf8_is_a_key_as_any_other() {
    use std::os::unix::ffi::OsStringExt;
    let cluster = FakeCluster::of(1);
    let mut shell = Shell::on(&cluster, &["put"]);
    shell
        .arguments
        .extend([OsString::from_vec(b"\xff".into()), OsString::from_vec(b"\xfe".into())]);
    shell.run().exits(Exit::Ok);
    assert_eq!(Shell::on(&cluster, &["list"]).run().exits(Exit::Ok).text(), "\\xff\t\\xfe\n");
}

#[test]
fn a_value_cannot_drive_the_terminal() {
    let cluster = FakeCluster::of(1);
    Shell::on(&cluster, &["put", "k", "-"]).stdin(b"\x1b[31mred").run().exits(Exit::Ok);
    assert_eq!(Shell::on(&cluster, &["get", "k"]).terminal().run().text(), "\\x1b[31mred\n");
    assert_eq!(Shell::on(&cluster, &["get", "k"]).run().out, b"\x1b[31mred");
    assert_eq!(Shell::on(&cluster, &["list"]).run().text(), "k\t\\x1b[31mred\n");
}

#[test]
fn a_value_above_its_limit_is_refused_before_it_is_sent() {
    let cluster = FakeCluster::of(1);
    let ran = Shell::on(&cluster, &["put", "k", "-"])
        .stdin(&vec![0; 1024 * 1024 + 1])
        .run()
        .exits(Exit::Usage);
    assert!(ran.err.contains("longer than 1048576 bytes"), "{}", ran.err);
    assert!(cluster.asked().is_empty());
}

#[test]
fn a_put_can_print_what_was_there_before() {
    let cluster = FakeCluster::of(1);
    Shell::on(&cluster, &["put", "k", "one"]).run().exits(Exit::Ok);
    assert_eq!(
        Shell::on(&cluster, &["put", "k", "two", "--prev"]).run().exits(Exit::Ok).text(),
        "one"
    );
    assert_eq!(Shell::on(&cluster, &["delete", "k", "--prev"]).run().exits(Exit::Ok).text(), "two");
}

#[test]
fn a_put_can_have_a_time_to_live() {
    let cluster = FakeCluster::of(1);
    for (ttl, ttl_ms) in [("1m 30s", 90_000), ("1us", 1)] {
        // The command waits for a description of the module, which the fake nodes do not have.
        let arguments = ["put", "k", "v", "--ttl", ttl, "--timeout", "1s"];
        Shell::on(&cluster, &arguments).run().exits(Exit::Ok);
        let asked = cluster.asked().pop().unwrap();
        let request = PutRequest::decode(asked.message).unwrap();
        assert_eq!(request.ttl_ms, ttl_ms);
    }
}

#[test]
fn a_condition_that_does_not_hold_is_exit_code_1() {
    let cluster = FakeCluster::of(1);
    let put =
        |arguments: &[&str]| Shell::on(&cluster, &[&["put", "k", "v"], arguments].concat()).run();
    let ran = put(&["--if-value", "v"]).exits(Exit::No);
    assert_eq!(ran.err, "not stored: the key is absent\n");
    put(&["--if-absent"]).exits(Exit::Ok);
    let ran = put(&["--if-absent"]).exits(Exit::No);
    assert_eq!(ran.err, "not stored: the key has version 1, of index 1\n");
    let ran = put(&["--if-absent", "--prev"]).exits(Exit::No);
    assert_eq!((ran.text(), &*ran.err), ("v", "not stored: the key has version 1, of index 1\n"));
    put(&["--if-value", "other"]).exits(Exit::No);
    put(&["--if-value", "v"]).exits(Exit::Ok);
    put(&["--if-version", "1"]).exits(Exit::No);
    put(&["--if-version", "2"]).exits(Exit::Ok);
    put(&["--if-index", "3"]).exits(Exit::Ok);
}

#[test]
fn a_put_can_require_that_the_key_exists() {
    let cluster = FakeCluster::of(1);
    let balsa = |arguments: &[&str]| Shell::on(&cluster, arguments).run();
    let ran = balsa(&["put", "k", "new", "--if-present"]).exits(Exit::No);
    assert_eq!(ran.err, "not stored: the key is absent\n");
    balsa(&["put", "k", "old"]).exits(Exit::Ok);
    let ran = balsa(&["put", "k", "new", "--if-present"]).exits(Exit::Ok);
    assert_eq!(ran.text(), "stored version 2 at index 2\n");
    balsa(&["put", "k", "new", "--if-present", "--if-absent"]).exits(Exit::Usage);
}

#[test]
fn keys_and_values_can_be_hexadecimal() {
    let cluster = FakeCluster::of(1);
    let hex = |arguments: &[&str]| Shell::on(&cluster, &[arguments, &["--hex"]].concat());
    let prints = |shell: Shell| shell.run().exits(Exit::Ok).text().to_owned();
    prints(hex(&["put", "00FF", "0a00"]));
    prints(hex(&["put", "01", ""]));
    assert_eq!(prints(Shell::on(&cluster, &["list"])), "\\x00\\xff\t\\n\\x00\n\\x01\t\n");
    assert_eq!(prints(hex(&["list", "00"])), "00ff\t0a00\n");
    assert_eq!(prints(hex(&["list", "--keys-only"])), "00ff\n01\n");
    assert_eq!(prints(hex(&["get", "00ff"])), "0a00");
    assert_eq!(prints(hex(&["get", "00ff"]).terminal()), "0a00\n");
    assert_eq!(hex(&["get", "00ff", "-o", "json"]).run().json()["kv"]["value"], "CgA=");
    // Files and the standard input are taken as they are.
    let conditional = hex(&["put", "00ff", "-", "--if-value", "0a00", "--prev"]);
    assert_eq!(prints(conditional.stdin(b"ab")), "0a00");
    assert_eq!(prints(hex(&["put", "00ff", "@f", "--prev"]).file("f", b"cd")), "6162");
    assert_eq!(prints(hex(&["delete", "00ff", "--prev"])), "6364");
    prints(hex(&["put", &"ab".repeat(balsa_protocol::limits::KEY_BYTES_MAX), "00"]));
}

#[test]
fn what_is_not_hexadecimal_is_wrong_usage() {
    let cluster = FakeCluster::of(1);
    for text in ["xy", "abc", "+f", "ñ", "@@00"] {
        for arguments in [&["get", text][..], &["list", text], &["put", "00", text]] {
            let ran = Shell::on(&cluster, &[arguments, &["--hex"]].concat()).run();
            let expected = format!("error: '{text}' is not hexadecimal; ");
            assert!(ran.exits(Exit::Usage).err.starts_with(&expected), "{arguments:?}");
        }
    }
    assert!(cluster.asked().is_empty());
}

#[test]
fn json_is_the_message_of_the_module() {
    let cluster = FakeCluster::of(1);
    let put =
        Shell::on(&cluster, &["put", "k", "-", "-o", "json"]).stdin(b"\xff").run().exits(Exit::Ok);
    insta::assert_snapshot!(
        put.text(),
        @r#"{"create_index":"1","mod_index":"1","succeeded":true,"version":"1"}"#
    );
    let get = Shell::on(&cluster, &["get", "k", "-o", "json"]).run().exits(Exit::Ok);
    insta::assert_snapshot!(
        get.text(),
        @r#"{"kv":{"create_index":"1","key":"aw==","mod_index":"1","value":"/w==","version":"1"}}"#
    );
    let list = Shell::on(&cluster, &["list", "-o", "json"]).run().exits(Exit::Ok);
    insta::assert_snapshot!(
        list.text(),
        @r#"{"create_index":"1","key":"aw==","mod_index":"1","value":"/w==","version":"1"}"#
    );
    let delete = Shell::on(&cluster, &["delete", "k", "-o", "json"]).run().exits(Exit::Ok);
    insta::assert_snapshot!(delete.text(), @r#"{"deleted":true}"#);
}

#[test]
fn a_list_has_all_pages_and_one_line_for_a_key() {
    let cluster = FakeCluster::of(1);
    for key in ["a", "b/1", "b/2", "b/3", "b/4", "b/5", "c"] {
        Shell::on(&cluster, &["put", key, "x\ty\n"]).run().exits(Exit::Ok);
    }
    let list = |arguments: &[&str]| {
        Shell::on(&cluster, &[&["list"], arguments].concat()).run().exits(Exit::Ok)
    };
    assert_eq!(list(&["b/", "--keys-only"]).text(), "b/1\nb/2\nb/3\nb/4\nb/5\n");
    assert_eq!(list(&["b/", "--keys-only", "--limit", "3"]).text(), "b/1\nb/2\nb/3\n");
    assert_eq!(list(&["b/", "--keys-only", "--reverse"]).text(), "b/5\nb/4\nb/3\nb/2\nb/1\n");
    assert_eq!(list(&["--keys-only", "--reverse", "--limit", "3"]).text(), "c\nb/5\nb/4\n");
    assert_eq!(list(&["--limit", "1"]).text(), "a\tx\\ty\\n\n");
    assert_eq!(list(&["--keys-only"]).text().lines().count(), 7);
    assert_eq!(list(&["--limit", "0"]).text(), "");
    assert_eq!(list(&["nothing"]).text(), "");
}

#[test]
fn a_watch_switches_a_history_on_and_continues_after_an_interruption() {
    let response = |index, value: Option<&'static [u8]>| {
        let event =
            Event { key: "a".into(), value: value.map(Into::into), index, ..Default::default() };
        WatchResponse { events: vec![event], index, history_id: 9 }.encode_to_vec()
    };
    let answer = move |attempt| match attempt {
        0 => Err(module_error(Code::FailedPrecondition, "there is no history", 5)),
        1 => reply("", 6),
        2 => {
            let mut status = refuse(Code::Unavailable, "NOT_READY", &[]);
            let message = tonic::metadata::MetadataValue::from_bytes(&response(7, Some(b"x\t")));
            status.metadata_mut().insert_bin(MESSAGE, message);
            status.metadata_mut().insert(AFTER, "1".parse().unwrap());
            Err(status)
        }
        _ => reply(response(8, None), 8),
    };
    for (format, expected) in [
        ("text", ["7\tput\ta\tx\\t\n", "8\tdelete\ta\n"]),
        (
            "json",
            [
                concat!(r#"{"index":"7","key":"YQ==","value":"eAk=","version":"0"}"#, "\n"),
                concat!(r#"{"index":"8","key":"YQ==","version":"0"}"#, "\n"),
            ],
        ),
    ] {
        let cluster = FakeCluster::answering(move |asked| answer(asked.attempt));
        let ran = Shell::on(&cluster, &["watch", "a", "--after", "3", "-o", format]).run();
        let ran = ran.exits(Exit::Ok);
        assert_eq!(ran.text(), expected[0].to_owned() + &expected[1].repeat(REPEATED));
        assert!(ran.err.contains("NOT_READY"), "{}", ran.err);
        let asked = cluster.asked();
        let history = KeepHistoryRequest::decode(asked[1].message.clone()).unwrap();
        assert_eq!((history.changes, history.max_bytes), (10_000, 64 << 20));
        assert!(ran.err.contains("switched on a history of the last 10000"), "{}", ran.err);
        let after = |at: usize| WatchRequest::decode(asked[at].message.clone()).unwrap();
        assert_eq!([0, 2, 3].map(|at| after(at).after_index), [3, 3, 7]);
        assert_eq!((after(3).prefix, after(3).history_id), ("a".into(), 9));
    }
}

#[test]
fn stale_reads_say_so() {
    let cluster = FakeCluster::of(1);
    Shell::on(&cluster, &["get", "k", "--stale"]).run();
    Shell::on(&cluster, &["get", "k"]).run();
    let consistencies: Vec<_> = cluster
        .asked()
        .iter()
        .map(|asked| asked.text("balsa-consistency").map(str::to_owned))
        .collect();
    assert_eq!(consistencies, [Some("stale".to_owned()), None]);
}
