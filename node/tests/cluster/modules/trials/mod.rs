//! A new version is tried on the cluster's own calls, while clients call the active version.
//!
//! Each test has one cluster, since a trial under load takes seconds.

mod rig;
mod till;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use balsa_protocol::command::{Activation, Trial, TrialFinding, TrialFindingKind, TrialVerdict};
use balsa_protocol::ids::ModuleHash;

use self::rig::{Rig, UNLUCKY};
use self::till::{salted, variant};
use crate::fixtures::operator::{activated, audit, decided, refused};
use crate::harness::{balsa, until};

const PANIC: &str = "no discount for customer-49";

/// The id that accepts the findings of this version's trial.
fn id_of(wasm: &[u8]) -> String {
    let digits: String = ModuleHash::of(wasm).0[..6].iter().map(|it| format!("{it:02x}")).collect();
    format!("trial:{digits}")
}

#[track_caller]
fn trial_of(row: &Activation) -> &Trial {
    row.trial.as_ref().unwrap_or_else(|| panic!("there was no trial: {row:?}"))
}

#[track_caller]
fn assert_activated(row: &Activation, verdict: TrialVerdict) {
    activated(row);
    assert_eq!(trial_of(row).verdict(), verdict, "{row:?}");
}

/// Returns the first finding, after checking that the reason names its method and its log index.
#[track_caller]
fn assert_rejected<'a>(
    row: &'a Activation,
    kind: TrialFindingKind,
    method: &str,
) -> &'a TrialFinding {
    let reason = &refused(row).reason;
    let trial = trial_of(row);
    assert_eq!(trial.verdict(), TrialVerdict::Rejected, "{row:?}");

    let finding = &trial.findings[0];
    assert_eq!(finding.kind(), kind, "{row:?}");
    assert!(finding.method.ends_with(method), "{row:?}");
    let place = match finding.index {
        0 => "remembered".into(),
        index => index.to_string(),
    };
    assert!(reason.contains(method) && reason.contains(&place), "{reason}");
    finding
}

async fn the_files_and_a_push_are_rejected(rig: &Rig, faulty: &[u8], function: &str) {
    let row = rig.replace_files(faulty, "").await;
    let index = assert_rejected(&row, TrialFindingKind::Trap, "Till/Add").index;

    let leader = rig.cluster.leader().await;
    let entries = audit(&rig.cluster.nodes[leader]).await;
    let entry = entries.iter().find(|entry| entry.index == index).unwrap();
    assert!(entry.method.ends_with("Till/Add"), "the index is that of {entry:?}");

    // Followers get the details from the leader.
    for node in &rig.cluster.nodes {
        let token = "--token-file=owner.token";
        let arguments = ["--endpoints", &node.address(), token, "module", "trial", "till"];
        let report = balsa(rig.cluster.dir(), &arguments).await.out;
        let request = format!("\"{UNLUCKY}\"");
        for part in ["Till/Add", &index.to_string(), &request, PANIC, function] {
            assert!(report.contains(part), "{} does not show {part}:\n{report}", node.name);
        }
    }

    let (printed, row) = rig.push(faulty, "", 5).await;
    assert_rejected(&row, TrialFindingKind::Trap, "Till/Add");
    assert!(printed.contains("Till/Add") && printed.contains(&id_of(faulty)), "{printed}");
}

async fn only_a_backup_operator_sees_the_data(rig: &Rig) {
    let report = rig.run("deployer", "module trial till", 0).await;
    assert!(report.contains("Till/Add") && report.contains("\"backup\""), "{report}");

    let mut texts = vec![report];
    for line in ["status", "module list", "module history till"] {
        texts.push(rig.run("owner", line, 0).await);
        texts.push(rig.run("owner", &format!("{line} -o json"), 0).await);
    }
    for node in &rig.cluster.nodes {
        texts.push(format!("{:?}", node.tells_status().await));
        texts.push(node.tells("/metrics").await);
        texts.push(node.log());
    }
    for text in texts {
        assert!(!text.contains(UNLUCKY) && !text.contains("no discount"), "{text}");
    }

    rig.run("owner", "backup state.backup", 0).await;
    let backup = fs::read(rig.cluster.dir().join("state.backup")).unwrap();
    let backup = String::from_utf8_lossy(&backup);
    assert!(backup.contains("balsa module trial till"), "the rejection can be read in a backup");
    assert!(!backup.contains(UNLUCKY));
}

async fn a_query_at_a_follower_rejects(rig: &Rig, faulty: &[u8], id_of_another: &str) {
    let (_, row) = rig.push(faulty, &format!("--allow {id_of_another}"), 5).await;
    assert_rejected(&row, TrialFindingKind::Trap, "Till/Get");
    assert!(rig.run("owner", "module trial till", 0).await.contains(PANIC));
}

async fn a_broken_invariant_rejects(rig: &Rig, faulty: &[u8]) {
    let (_, row) = rig.push(faulty, "", 5).await;
    assert_rejected(&row, TrialFindingKind::InvariantByCall, "Till/Add");
    assert!(rig.run("owner", "module trial till", 0).await.contains("a total is astray"));
}

/// The files have the faulty version, and no client calls.
async fn a_rejection_outlasts_a_quiet_moment(rig: &Rig, faulty: &[u8]) {
    let (printed, pushed) = rig.push(faulty, "", 5).await;
    assert_rejected(&pushed, TrialFindingKind::Trap, "Till/Add");
    assert!(printed.contains("no new trial") && printed.contains(&id_of(faulty)), "{printed}");

    rig.run("deployer", "module retry till", 0).await;
    let retried = decided(&rig.cluster, "till", faulty, pushed.index).await;
    assert_eq!((retried.outcome, retried.trial), (pushed.outcome, pushed.trial));
}

/// No client calls, so the nodes have only the requests that they remember.
async fn an_idle_cluster_rejects_under_a_new_leader(rig: &Rig, sound: &[u8]) {
    let follower = &rig.cluster.nodes[rig.cluster.follower().await].name;
    rig.run("owner", &format!("member transfer-leader {follower}"), 0).await;

    for (name, kind, method) in [
        ("adds", TrialFindingKind::Trap, "Till/Add"),
        ("gets", TrialFindingKind::Trap, "Till/Get"),
        ("rule", TrialFindingKind::InvariantByCall, "Till/Add"),
    ] {
        let faulty = salted(&variant(sound, name), "at night");
        fs::write(rig.cluster.dir().join("next.wasm"), &faulty).unwrap();
        for (operator, sees_data) in [("deployer", false), ("owner", true)] {
            let checked = rig.run(operator, "module check next.wasm --against-cluster", 1).await;
            assert!(checked.contains("review failed") && checked.contains(method), "{checked}");
            assert_eq!(checked.contains(UNLUCKY), sees_data, "{checked}");
        }

        let (_, row) = rig.push(&faulty, "", 5).await;
        assert_eq!(assert_rejected(&row, kind, method).index, 0);
    }
}

async fn the_corrected_version_passes(rig: &Rig, corrected: &[u8]) {
    let row = rig.replace_files(corrected, "").await;
    assert_activated(&row, TrialVerdict::Passed);

    let methods = &trial_of(&row).methods;
    assert!(methods.len() == 2 && methods.iter().all(|it| it.equal > 0), "{methods:?}");
    assert!(methods.iter().all(|it| it.different + it.new_errors + it.trapped == 0), "{methods:?}");
}

/// Each sale has one receipt, which a sound version has sent, and was counted once.
async fn no_trial_has_left_a_trace(rig: &Rig) {
    let sales = rig.sales.get();
    let expected: BTreeSet<_> = (1..=sales).map(|total| format!("{total} none")).collect();
    let receipts = until("all receipts have arrived", async || {
        let mut receipts = BTreeMap::<String, Vec<String>>::new();
        for receipt in rig.receipts.received() {
            let text = String::from_utf8_lossy(&receipt.body).into_owned();
            receipts.entry(text).or_default().push(receipt.key().to_owned());
        }
        expected.iter().all(|text| receipts.contains_key(text)).then_some(receipts)
    })
    .await;
    for (text, keys) in receipts {
        assert!(expected.contains(&text) && keys.len() == 1, "{text} was sent with {keys:?}");
    }

    let total = rig.run("owner", "call Till/Get {}", 0).await;
    assert!(total.contains(&format!("\"{sales}\"")), "{sales} sales: {total}");
}

/// Begins with the faulty version, and ends with the corrected one.
async fn a_rollback_gets_no_trial(rig: &Rig, faulty: &[u8], corrected: &[u8]) {
    rig.push(corrected, "--skip-trial", 0).await;

    // A trial would reject this version.
    let row = rig.roll_back_to(faulty).await;
    activated(&row);
    assert_eq!(row.trial, None);

    rig.push(corrected, "--skip-trial", 0).await;
}

async fn a_trial_can_be_skipped(rig: &Rig, faulty: &[u8], corrected: &[u8]) {
    let (_, row) = rig.push(faulty, "--skip-trial", 0).await;
    assert_activated(&row, TrialVerdict::Skipped);
    rig.roll_back_to(corrected).await;

    let row = rig.replace_files(faulty, "skip_trial = true").await;
    assert_activated(&row, TrialVerdict::Skipped);
}

mod long {
    use super::*;

    #[tokio::test]
    #[ignore = "long"]
    async fn a_version_in_typescript_that_fails_for_one_request_in_fifty_is_rejected() {
        let Some(packages) = till::node_packages() else { return balsa_skip::skipped("Node.js") };
        let project = tempfile::tempdir().unwrap();
        till::create_in_typescript(project.path(), &packages).await;
        let sound = till::build(project.path()).await;
        till::plant_bug_in_typescript(project.path());
        let faulty = till::build(project.path()).await;

        let rig = &Rig::start(&sound).await;
        rig.under_load(async {
            the_files_and_a_push_are_rejected(rig, &faulty, "applyDiscount").await;
            the_corrected_version_passes(rig, &salted(&sound, "corrected")).await;
        })
        .await;
    }

    #[tokio::test]
    #[ignore = "long"]
    async fn a_version_in_rust_that_fails_for_one_request_in_fifty_is_rejected() {
        let project = till::project_in_rust().await;
        let sound = till::build(&project).await;
        let faulty = variant(&sound, "adds");
        let corrected = salted(&sound, "corrected");

        let rig = &Rig::start(&sound).await;
        rig.under_load(async {
            the_files_and_a_push_are_rejected(rig, &faulty, "apply_discount").await;
            only_a_backup_operator_sees_the_data(rig).await;
            a_query_at_a_follower_rejects(rig, &variant(&sound, "gets"), &id_of(&faulty)).await;
            a_broken_invariant_rejects(rig, &variant(&sound, "rule")).await;
        })
        .await;
        a_rejection_outlasts_a_quiet_moment(rig, &faulty).await;
        an_idle_cluster_rejects_under_a_new_leader(rig, &sound).await;
        rig.under_load(the_corrected_version_passes(rig, &corrected)).await;
        no_trial_has_left_a_trace(rig).await;

        rig.tolerates_traps.set(true);
        rig.under_load(async {
            let (_, row) = rig.push(&faulty, &format!("--allow {}", id_of(&faulty)), 0).await;
            assert_activated(&row, TrialVerdict::Accepted);
            a_rollback_gets_no_trial(rig, &faulty, &corrected).await;
            a_trial_can_be_skipped(rig, &faulty, &corrected).await;
        })
        .await;
        rig.cluster.assert_same_state().await;
    }
}
