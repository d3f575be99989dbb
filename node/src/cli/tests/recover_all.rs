//! `balsa recover --all` confirms only the plan that it has shown, and reports how that ends.

use std::sync::atomic::{AtomicUsize, Ordering};

use balsa_protocol::admin::{MemberLog, RecoverRequest, RecoverResponse};
use prost::Message;

use super::*;

/// Three members, of which balsa-1 has the newest log.
fn plan() -> RecoverResponse {
    let member = |ordinal: u64| MemberLog {
        name: format!("balsa-{ordinal}"),
        id: 10 + ordinal,
        peer_addr: format!("balsa-{ordinal}:6001"),
        ..MemberLog::default()
    };
    let newest = MemberLog {
        cluster_id: "c1".into(),
        restored: "it is a copy".into(),
        term: 3,
        index: 130,
        time_ms: 1_800_000_000_000,
        ..member(1)
    };
    let members = vec![
        MemberLog { damaged: "a bad page".into(), ..member(0) },
        newest,
        MemberLog { absent: "connection refused".into(), ..member(2) },
    ];
    RecoverResponse { members, chosen: "balsa-1".into(), plan: "shown".into(), ..<_>::default() }
}

/// A node that accepts [`plan`], restarts, and then shows balsa-1 as changed by `outcome`.
/// A little later, it shows balsa-0 as changed too.
fn cluster(outcome: fn(&mut MemberLog)) -> FakeCluster {
    let calls = AtomicUsize::new(0);
    FakeCluster::answering(move |asked| {
        let confirmed = RecoverRequest::decode(asked.message.clone()).unwrap().plan;
        let mut response = plan();
        match calls.fetch_add(1, Ordering::Relaxed) {
            0 => {}
            1 => response.started = confirmed == response.plan,
            2 => return Err(refuse_for_long(Code::Unavailable, "SHUTTING_DOWN")),
            3..6 => outcome(&mut response.members[1]),
            _ => response.members[..2].iter_mut().for_each(outcome),
        }
        reply(response.encode_to_vec(), 0)
    })
}

fn leads(member: &mut MemberLog) {
    member.cluster_id = "c2".into();
    member.has_leader = true;
}

fn recover(cluster: &FakeCluster, more: &[&str]) -> Shell {
    Shell::new(&[&["recover", "--all", "--peers", &cluster.endpoints()], more].concat())
}

#[test]
fn the_logs_are_shown_and_the_name_of_the_newest_confirms_the_recovery() {
    let ran = recover(&cluster(leads), &[]).terminal().stdin(b"balsa-1\n").run().exits(Exit::Ok);
    let table = "\
NAME     ID                PEERS         DATA      TERM  INDEX  LOG TIME
balsa-0  000000000000000a  balsa-0:6001  damaged   -     -      -
balsa-1  000000000000000b  balsa-1:6001  restored  3     130    2027-01-15T08:00:00Z
balsa-2  000000000000000c  balsa-2:6001  absent    -     -      -

balsa-0 is damaged: a bad page
balsa-2 is absent: connection refused
";
    assert!(ran.err.starts_with(table), "{}", ran.err);
    assert!(ran.text().starts_with("The new cluster c2 continues from the log of balsa-1.\n"));
}

#[test]
fn the_command_waits_for_the_nodes_that_took_part_but_not_for_ever() {
    let joining = cluster(leads);
    let ran = recover(&joining, &["--yes"]).run().exits(Exit::Ok);
    assert!(ran.text().contains("All nodes that took part are its members"), "{}", ran.text());
    assert_eq!(joining.asked().len(), 7, "it ends when balsa-0 has joined, without balsa-2");

    let slow = cluster(|member| {
        if member.name == "balsa-1" {
            leads(member);
        }
    });
    let ran = recover(&slow, &["--yes", "--timeout", "3s"]).run().exits(Exit::Ok);
    assert!(ran.text().contains("Not joined yet: balsa-0. "), "{}", ran.text());
}

#[test]
fn without_the_confirmation_no_plan_is_sent() {
    for (is_terminal, answer, exit) in [
        (true, "balsa-0\n", Exit::No),
        (true, "yes\n", Exit::No),
        (false, "balsa-1\n", Exit::Usage),
    ] {
        let cluster = cluster(leads);
        let shell = recover(&cluster, &[]).stdin(answer.as_bytes());
        if is_terminal { shell.terminal() } else { shell }.run().exits(exit);
        assert!(matches!(&cluster.asked()[..], [look] if look.message.is_empty()));
    }
}

#[test]
fn a_recovery_that_fails_or_takes_too_long_is_no_success() {
    let failing = cluster(|member| member.damaged = "the disk is full".into());
    let ran = recover(&failing, &["--yes"]).run().exits(Exit::Rejected);
    assert!(ran.err.contains("could not begin the new cluster: the disk is full"), "{}", ran.err);

    let slow = cluster(|member| member.absent = "connection refused".into());
    let ran = recover(&slow, &["--yes", "--timeout", "2s"]).run().exits(Exit::OutcomeUnknown);
    assert!(ran.err.contains("but the recovery goes on"), "{}", ran.err);
}
