//! Written scenarios, and fixed seeds. When nodes change, a seed keeps its scenario and its
//! faults, but not its timing.

#![allow(clippy::unwrap_used)]

use std::process::Command;

/// The bugs that random seeds find, and words of the failures that each can cause.
const BUGS: [(&str, &[&str]); 14] = [
    ("copy-votes", &["a copy takes part"]),
    ("stale-read", &["a stale read"]),
    ("pinned-log", &["bytes of log"]),
    ("no-step-down", &["no node has served"]),
    // With it, a leader with a slow disk stays too, and may serve only some nodes in time.
    ("hung-leader", &["no node has served", "is ready, but has not served"]),
    (
        "reply-before-sync",
        &[
            "has acknowledged",
            "two entries",
            "a stale read",
            "was sent after",
            "has changed",
            "is lost",
        ],
    ),
    ("early-checkpoint", &["the log was synced up to"]),
    ("forgotten-key", &["applied twice"]),
    ("late-retry-runs", &["applied twice"]),
    ("missed-wake-up", &["does not send line", "stays old", "lines at"]),
    ("unnoticed-loss", &["has acknowledged", "has forgotten term"]),
    ("no-log-repair", &["has ended without a cause"]),
    ("uncounted-replies", &["to the full disk"]),
    ("fixed-timeouts", &["all disks are slow"]),
];

/// The bugs that need `--effects`, each with words of its failure.
const BUGS_OF_EFFECTS: [(&str, &[&str]); 5] = [
    // A handler that runs twice can also cancel a charge twice.
    ("answer-twice", &["applied twice", "has two keys"]),
    ("key-of-leader", &["has two keys"]),
    ("lost-effect", &["is lost"]),
    ("effect-of-failure", &["is of a failed command"]),
    ("callee-not-undone", &["writes of a failed callee"]),
];

/// The bugs of late retries, each with the scenario that finds it, and words of its failure.
const BUGS_OF_RETRIES: [(&str, &str, &str); 6] = [
    ("late-retry-runs", "a_retry_gets_its_response", "applied twice"),
    ("stuck-horizon", "no_retry_runs_again", "applied twice"),
    ("key-by-request", "no_retry_charges_twice", "has two keys"),
    ("lost-key-runs", "no_retry_charges_twice", "has run again"),
    ("random-effect-key", "no_retry_charges_twice", "has two keys"),
    ("overdue-effect-sent", "an_effect_is_sent_again", "is done twice"),
];

/// Paths that take many hundred random seeds. Written scenarios reach them.
const RARE: &[&str] = &[
    "fingerprint of a key evicted",
    "forgotten learner joins again",
    "joint membership completed",
    "lost entries fetched without a leader",
    "no member gives a snapshot",
    "slow reader of the state ended",
];

/// A path that needs `--effects`.
const ANSWER_HELD: &str = "answer of an effect held";

/// What the simulator prints, and whether all seeds have passed.
fn simulate(arguments: &[&str]) -> (String, bool) {
    // `make test-long` names the optimized one, which has the same traces.
    let program = std::env::var("BALSA_SIMULATOR");
    let program = program.as_deref().unwrap_or(env!("CARGO_BIN_EXE_balsa-simulator"));
    let output = Command::new(program).args(arguments).output().unwrap();
    (String::from_utf8(output.stdout).unwrap(), output.status.success())
}

fn passes(arguments: &[&str]) -> String {
    let (printed, has_passed) = simulate(arguments);
    assert!(has_passed, "{printed}");
    printed
}

fn traces(arguments: &[&str]) -> Vec<String> {
    let printed = passes(&[arguments, &["--traces", "--jobs=1"]].concat());
    let trace = |line: &str| Some(line.split_once(" has the trace ")?.1.into());
    printed.lines().filter_map(trace).collect()
}

fn assert_reached(printed: &str, names: &[&str]) {
    for name in names {
        let is_reached = |line: &str| line.ends_with(name) && !line.trim().starts_with("0 ");
        assert!(printed.lines().any(is_reached), "{name}: {printed}");
    }
}

/// Demands that one of `seeds` finds `bug`, prints the command that replays it, and passes without
/// the bug. Options follow the range in `seeds`.
fn finds(bug: &str, seeds: &[&str], words: &[&str]) {
    let (printed, has_passed) =
        simulate(&[seeds, &["--bug", bug, "--failures=1", "--jobs=1"]].concat());
    assert!(!has_passed, "{seeds:?} do not find {bug}; `make simulate BUG={bug}` has other seeds");
    let lines: Vec<_> = printed.lines().collect();
    assert!(words.iter().any(|words| lines[0].contains(words)), "{bug}: {printed}");
    assert!(lines[1].ends_with(&format!("BUG={bug} LOG=info")), "{printed}");

    let seed = lines[0].split(' ').nth(1).unwrap();
    passes(&[&[seed, "--jobs=1"], &seeds[1..]].concat());
}

/// These use all the processor time that they get.
mod fixed {
    use super::*;

    macro_rules! scenarios {
        ($($subject:ident),*) => {
            $(#[test]
            fn $subject() {
                passes(&["1", "--jobs=1", "--scenario", concat!(stringify!($subject), "::")]);
            })*
        };
    }

    /// Without `links`, whose slow transfers take minutes. The long tests run all scenarios.
    mod written {
        use super::*;

        scenarios!(
            archives, copies, disks, keys, laggards, live, log, members, retries, space, starts,
            time, trials
        );
    }

    #[test]
    fn effects_are_answered_once_or_listed() {
        // One node, which takes a quarter of the time of three.
        assert_reached(&passes(&["82", "--effects"]), &["sent again", "effects and answers"]);
    }

    #[test]
    fn a_target_that_forgets_or_ignores_keys_does_nothing_twice() {
        // A seed with one node for each.
        assert_reached(&passes(&["13,214", "--effects"]), &["sent again", "certainly sent once"]);
    }

    /// Other safeguards can hide this bug, and its scenario would then pass without a purpose.
    #[test]
    fn the_scenario_of_the_deposed_leader_finds_a_stale_read() {
        finds("stale-read", &["1-5", "--scenario=deposed"], &["a stale read"]);
    }

    #[test]
    fn the_scenario_of_a_restored_volume_finds_a_copy_that_votes() {
        finds("copy-votes", &["1", "--scenario=a_copy_elects"], &["a copy takes part"]);
    }
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn each_bug_is_found_within_200_seeds() {
        finds("missed-wake-up", &["1-40", "--scenario=live::"], &["stays old", "lines at"]);
        BUGS.iter().for_each(|(bug, words)| finds(bug, &["1-200"], words));
    }

    #[test]
    #[ignore = "long"]
    fn each_bug_of_calls_and_effects_is_found() {
        for (bug, words) in BUGS_OF_EFFECTS {
            finds(bug, &["1-200", "--effects"], words);
        }
    }

    #[test]
    #[ignore = "long"]
    fn each_bug_of_late_retries_is_found_by_its_scenario() {
        for (bug, scenario, words) in BUGS_OF_RETRIES {
            finds(bug, &["1", "--scenario", scenario], &[words]);
        }
    }

    #[test]
    #[ignore = "long"]
    fn a_seed_with_effects_has_one_trace() {
        let quiet = traces(&["1-3", "--effects"]);
        assert_eq!(quiet.len(), 3);
        assert_eq!(quiet, traces(&["1-3", "--effects", "--log=debug"]));
    }

    #[test]
    #[ignore = "long"]
    fn many_seeds_with_effects_pass_and_reach_each_outcome() {
        let outcomes = [
            ANSWER_HELD,
            "answer applied",
            "answered twice and differently",
            "certainly not sent",
            "certainly sent once",
            "command failed",
            "done without a handler",
            "failed in its handler",
            "failed without a handler",
            "given up",
            "too risky to retry",
        ];
        assert_reached(&passes(&["1-40", "--effects"]), &outcomes);
    }

    #[test]
    #[ignore = "long"]
    fn the_etcd_module_keeps_one_history() {
        let module = format!("--etcd={}", balsa_engine::testing::module_path("etcd").display());
        let (printed, has_passed) = simulate(&["1-6", &module]);
        assert!(has_passed && printed.contains(" 6  etcd's history"), "{printed}");
        for call in ["KV/Compact", "KV/DeleteRange", "Lease/LeaseGrant"] {
            assert!(printed.contains(call), "{printed}");
        }
    }

    #[test]
    #[ignore = "long"]
    fn many_seeds_pass_and_reach_the_faults_and_paths() {
        let printed = passes(&["1-300"]);
        assert_reached(&printed, &["fault of the store", "restored state equal", "with a gap"]);
        assert_reached(&printed, &["kept by its digest", "read slowly", "over the rate"]);
        let missed = printed.lines().filter_map(|line| line.trim_start().strip_prefix("0  "));
        let missed: Vec<_> = missed.filter(|it| !RARE.contains(it) && *it != ANSWER_HELD).collect();
        assert!(missed.is_empty(), "{missed:?}: {printed}");
    }

    #[test]
    #[ignore = "long"]
    fn written_scenarios_pass_with_any_timing() {
        assert_reached(&passes(&["1-5", "--scenario=all"]), RARE);
    }

    #[test]
    #[ignore = "long"]
    fn a_seed_has_one_trace_whatever_is_logged() {
        let quiet = traces(&["2,1000000002"]);
        let logged = traces(&["2", "--log=debug"]);
        assert_eq!(quiet[0], logged[0]);
        assert_ne!(quiet[0], quiet[1]);
    }
}
