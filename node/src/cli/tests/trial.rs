//! What commands print about the trial of a new version.

use balsa_client::fake::stream;
use balsa_engine::command::TrapClass;
use balsa_protocol::admin::module_push_response::Event;
use balsa_protocol::admin::{
    ModulePushRequest, ModulePushResponse, ModuleTrialResponse, TrialDetail,
};
use balsa_protocol::command::activation::Outcome;
use balsa_protocol::command::{
    Activated, Activation, InvariantResult, Refused, Trial, TrialFinding, TrialFindingKind,
    TrialMethod, TrialVerdict,
};
use prost::Message;

use super::*;

fn method(name: &str, [equal, different, trapped]: [u64; 3]) -> TrialMethod {
    let calls = equal + different + trapped;
    TrialMethod {
        method: format!("/kv.Store/{name}"),
        equal,
        different,
        trapped,
        new_errors: 0,
        active_fuel: calls * 100,
        candidate_fuel: calls * 112,
    }
}

fn finding() -> TrialFinding {
    TrialFinding {
        kind: TrialFindingKind::Trap.into(),
        method: "/kv.Store/Put".into(),
        index: 150,
        trap: TrapClass::OutOfFuel as u32,
    }
}

/// The activation of the version that a fake cluster runs.
fn passed() -> Activation {
    let trial = Trial {
        verdict: TrialVerdict::Passed.into(),
        methods: vec![method("Put", [40, 2, 0]), method("Get", [0; 3])],
        ..Trial::default()
    };
    Activation {
        name: "kvstore".into(),
        version: "0.1.0".into(),
        index: 100,
        hash: vec![0xab; 32].into(),
        outcome: Some(Outcome::Activated(Activated::default())),
        trial: Some(trial),
        ..Activation::default()
    }
}

fn rejected() -> Activation {
    let trial = Trial {
        verdict: TrialVerdict::Rejected.into(),
        from_index: 120,
        to_index: 170,
        methods: vec![method("Put", [48, 1, 1]), method("Get", [0; 3])],
        findings: vec![finding()],
        invariant_before: InvariantResult::Passes.into(),
        invariant_after: InvariantResult::Unchecked.into(),
        unchecked: vec!["the invariant ran out of time".into()],
        ..Trial::default()
    };
    Activation {
        version: "0.2.0".into(),
        index: 171,
        hash: vec![0xbc; 32].into(),
        outcome: Some(Outcome::Refused(Refused {
            reason: "Put traps".into(),
            ..Refused::default()
        })),
        trial: Some(trial),
        ..passed()
    }
}

fn with_details(row: Activation) -> ModuleTrialResponse {
    let detail = TrialDetail {
        finding: Some(finding()),
        request: r#"{"key":"odd"}"#.into(),
        message: "panicked: \x1b[2J\ntrial passed".into(),
        backtrace: "0: put\n1: balsa_call".into(),
    };
    ModuleTrialResponse { activation: Some(row), details: vec![detail], ..Default::default() }
}

/// A cluster whose pushes end with `done`. Without a `last` trial, ModuleTrial fails.
fn cluster(done: Activation, last: Option<ModuleTrialResponse>) -> FakeCluster {
    let done = ModulePushResponse { event: Some(Event::Done(done)), ..Default::default() };
    let cluster = FakeCluster::of(1);
    cluster.change(|cluster| {
        cluster.pushed = Some(Box::new(move || stream(vec![done.clone()])));
        cluster.trial = last;
    });
    cluster
}

fn push(cluster: &FakeCluster, flags: &[&str]) -> Ran {
    Shell::on(cluster, &[&["module", "push", "m.wasm"], flags].concat()).file("m.wasm", b"x").run()
}

#[test]
fn a_push_skips_the_trial_only_when_asked() {
    for (flags, skips) in [(&[][..], false), (&["--skip-trial"], true)] {
        let cluster = cluster(passed(), None);
        push(&cluster, flags).exits(Exit::Ok);
        let asked = cluster.asked().into_iter().find(|it| it.path.ends_with("/ModulePush"));
        assert_eq!(ModulePushRequest::decode(asked.unwrap().message).unwrap().skip_trial, skips);
    }
}

#[test]
fn a_review_without_findings_adds_one_line_to_a_push() {
    let result = "kvstore 0.1.0 abababababab: activated, at index 100\n";
    let ran = push(&cluster(passed(), None), &[]).exits(Exit::Ok);
    assert_eq!(ran.text(), result);
    assert_eq!(ran.err, "review passed: 42 calls, 2 answered differently, fuel +12 %\n");

    let idle = Trial {
        verdict: TrialVerdict::Unchecked.into(),
        methods: vec![method("Put", [0; 3])],
        ..Trial::default()
    };
    let ran = push(&cluster(Activation { trial: Some(idle), ..passed() }, None), &[]);
    assert_eq!((ran.text(), &*ran.err), (result, "review had nothing to try\n"));
}

#[test]
fn the_report_has_all_figures_and_users_text_cannot_control_the_terminal() {
    let cluster = cluster(rejected(), Some(with_details(rejected())));
    let ran = Shell::on(&cluster, &["module", "trial", "kvstore"]).run().exits(Exit::Ok);
    insta::assert_snapshot!(ran.text().replace(&TrapClass::OutOfFuel.to_string(), "CLASS"), @r#"
    kvstore 0.2.0 bcbcbcbcbcbc: refused at index 171, 1970-01-01T00:00:00Z
    review failed: 50 calls, 1 answered differently, 1 trapped, fuel +12 %
    METHOD        EQUAL  DIFFERENT  NEW ERRORS  TRAPPED  FUEL
    kv.Store/Put  48     1          0           1        +12 %
    invariant: passes before the calls, unchecked after them
    unchecked: the invariant ran out of time

    kv.Store/Put traps at log index 150, where the active version did not: CLASS
      request:
        {"key":"odd"}
      message:
        panicked: \u001b[2J
        trial passed
      backtrace:
        0: put
        1: balsa_call

    The trial failed, so this code stays rejected.
    To activate it anyway, use a flag of push or a setting in [[module]]:
      accept these findings:  --allow trial:bcbcbcbcbcbc  or  allow = ["trial:bcbcbcbcbcbc"]
      skip the trial:         --skip-trial  or  skip_trial = true
    "#);

    let pushed = push(&cluster, &[]).exits(Exit::Rejected);
    assert_eq!(pushed.text(), "kvstore 0.2.0 bcbcbcbcbcbc: refused, at index 171\n  Put traps\n");
    assert_eq!(pushed.err, ran.text().split_once('\n').unwrap().1);

    let json = Shell::on(&cluster, &["module", "trial", "kvstore", "-o", "json"]).run().json();
    assert_eq!(json["activation"]["trial"]["verdict"], "TRIAL_VERDICT_REJECTED");
    assert_eq!(json["details"][0]["message"], "panicked: \x1b[2J\ntrial passed");
}

#[test]
fn a_rejected_push_gives_its_advice_once_and_names_no_language() {
    let mut row = rejected();
    let reason = "Put traps\n`balsa module trial` shows it; --allow accepts it".into();
    row.outcome = Some(Outcome::Refused(Refused { reason, ..Refused::default() }));
    row.trial.as_mut().unwrap().findings[0].trap = TrapClass::Unreachable as u32;

    let ran = push(&cluster(row.clone(), Some(with_details(row))), &[]).exits(Exit::Rejected);
    assert!(ran.text().ends_with("\n  Put traps\n"), "{}", ran.text());
    assert_eq!(ran.err.matches("--allow").count(), 1, "{}", ran.err);
    assert!(ran.err.contains("did not: a panic or an uncaught exception\n"), "{}", ran.err);
}

#[test]
fn a_push_shows_the_table_if_calls_that_were_ok_are_now_errors() {
    let mut row = passed();
    row.trial.as_mut().unwrap().methods =
        vec![TrialMethod { new_errors: 9, ..method("Put", [0; 3]) }];
    insta::assert_snapshot!(push(&cluster(row, None), &[]).exits(Exit::Ok).err, @"
    review passed with new errors: 9 calls, 9 OK before and now an error
    METHOD        EQUAL  DIFFERENT  NEW ERRORS  TRAPPED  FUEL
    kv.Store/Put  0      0          9           0        -
    invariant: none
    ");
}

#[test]
fn a_push_shows_the_details_of_failures_that_reject_nothing() {
    use TrialFindingKind::{ExcusedTrap, InvariantFailedBefore, InvariantUnexplained};
    use TrialVerdict::{Inconclusive, Passed};
    for (verdict, kind, summary, warning) in [
        (Inconclusive, ExcusedTrap, "review incomplete: traps that", "perhaps only on the copy"),
        (Inconclusive, InvariantUnexplained, "review incomplete", "the cause is not known"),
        (
            Passed,
            InvariantFailedBefore,
            "review passed: the invariant already failed before\n",
            "warning: the data already broke",
        ),
    ] {
        let found = TrialFinding { kind: kind.into(), ..finding() };
        let warnings = vec![found.clone()];
        let trial = Trial { verdict: verdict.into(), warnings, ..Trial::default() };
        let row = Activation { trial: Some(trial), ..passed() };
        let mut last = with_details(row.clone());
        last.details[0].finding = Some(found);

        let err = push(&cluster(row, Some(last)), &[]).exits(Exit::Ok).err;
        assert!(err.starts_with(summary) && err.contains(warning), "{err}");
        assert!(err.contains("  message:\n    panicked"), "{err}");
    }
}

#[test]
fn a_report_says_that_a_later_version_had_no_trial() {
    let cluster = cluster(passed(), Some(with_details(passed())));
    let report = || Shell::on(&cluster, &["module", "trial", "kvstore"]).run().exits(Exit::Ok);
    cluster.change(|cluster| cluster.history = vec![passed()]);
    assert_eq!(report().err, "");

    cluster.change(|cluster| cluster.history.push(Activation { trial: None, ..rejected() }));
    let err = report().err;
    assert!(err.starts_with("kvstore 0.2.0 bcbcbcbcbcbc was refused before its trial"), "{err}");
}

#[test]
fn equal_findings_each_show_their_own_request() {
    let mut row = rejected();
    row.trial.as_mut().unwrap().findings.push(finding());
    let mut last = with_details(row);
    last.details.push(TrialDetail { request: "second".into(), ..last.details[0].clone() });

    let cluster = cluster(rejected(), Some(last));
    let ran = Shell::on(&cluster, &["module", "trial", "kvstore"]).run().exits(Exit::Ok);
    assert!(ran.text().contains("odd") && ran.text().contains("second"), "{}", ran.text());
}

#[test]
fn a_push_keeps_its_result_and_says_why_it_has_no_details() {
    let denied = ModuleTrialResponse {
        activation: Some(rejected()),
        details_missing: "they need the permission".into(),
        ..Default::default()
    };
    let of_another_version = with_details(Activation { hash: vec![1; 32].into(), ..rejected() });
    for (last, why) in [
        (Some(denied), "they need the permission"),
        (Some(of_another_version), "another trial has followed"),
        (None, "UNKNOWN_METHOD"),
    ] {
        let ran = push(&cluster(rejected(), last), &[]).exits(Exit::Rejected);
        let line = ran.err.lines().find(|line| line.starts_with("no details: "));
        assert!(line.is_some_and(|line| line.contains(why)), "{}", ran.err);
        assert!(ran.err.contains("Put traps at log index 150"), "{}", ran.err);
        assert!(!ran.err.contains("request:"), "{}", ran.err);
    }
}

#[test]
fn a_module_without_a_trial_is_exit_code_1() {
    let cluster = cluster(passed(), Some(ModuleTrialResponse::default()));
    let ran = Shell::on(&cluster, &["module", "trial", "kvstor"]).run().exits(Exit::No);
    assert!(ran.err.starts_with("no review of kvstor is known"), "{}", ran.err);
    assert!(ran.err.contains("did you mean kvstore?"), "{}", ran.err);
}

#[test]
fn the_list_and_the_history_show_the_verdicts() {
    let cluster = FakeCluster::of(1);
    cluster.change(|cluster| cluster.history = vec![passed(), rejected()]);
    let run = |arguments: &[&str]| Shell::on(&cluster, arguments).run().exits(Exit::Ok);
    insta::assert_snapshot!(run(&["module", "list"]).text(), @"
    kvstore 0.1.0 abababababab: active since index 0
      review passed: 42 calls, 2 answered differently, fuel +12 %
      kvstore 0.2.0 bcbcbcbcbcbc at index 171: refused
        Put traps
        review failed: 50 calls, 1 answered differently, 1 trapped, fuel +12 %
        unchecked: the invariant ran out of time
    ");
    let json = run(&["module", "list", "-o", "json"]).json();
    assert_eq!(json["trial"]["verdict"], "TRIAL_VERDICT_PASSED");
    assert_eq!(json["last"]["trial"]["verdict"], "TRIAL_VERDICT_REJECTED");

    let history = run(&["module", "history"]);
    let text = history.text();
    assert!(text.contains("  activated; review passed\n"), "{text}");
    assert!(text.contains("  refused; review failed\n"), "{text}");
}

/// Released copies of `swap-module.sh` search each line for these texts.
#[test]
fn a_trial_adds_no_match_before_those_that_scripts_find_in_the_history() {
    let cluster = FakeCluster::of(1);
    cluster.change(|cluster| cluster.history = vec![rejected()]);
    let ran = Shell::on(&cluster, &["module", "history", "-o", "json"]).run().exits(Exit::Ok);
    let line = ran.text();
    for text in [r#""name":""#, r#""hash":""#, r#""refused":{"#] {
        assert_eq!(line.matches(text).count(), 1, "{text} in {line}");
    }
    assert!(line.split_once(r#""index":""#).unwrap().1.starts_with("171\""), "{line}");
}
