//! Fixed seeds. When nodes change, a seed keeps its scenario and its faults, but not its timing.

#![allow(clippy::unwrap_used)]

use std::process::Command;

/// Each bug, and words of the failures that it can cause.
const BUGS: [(&str, &[&str]); 7] = [
    ("stale-read", &["a stale read"]),
    ("no-step-down", &["no node has served"]),
    ("hung-leader", &["no node has served"]),
    ("reply-before-sync", &["a stale read", "was sent after", "has changed", "is lost"]),
    ("early-checkpoint", &["the log was synced up to"]),
    ("forgotten-key", &["applied twice"]),
    ("missed-wake-up", &["does not send line"]),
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

/// Seeds that have found a fault in Balsa.
const FOUND: &[u64] = &[
    1,     // A power cut takes a new data directory away.
    16,    // A new leader stamps the log time from before an outage.
    48,    // One clock is behind while a node is cut off.
    82,    // A single node stamps the log time from before its restart.
    745,   // A learner is removed before it knows that its admission is committed.
    802,   // The cluster id cannot be stored, and the second attempt finds it in memory.
    954,   // A leader with a full disk crashes, restarts and wins, again and again.
    1152,  // A leader stops waiting for the time while it is cut off.
    1451,  // A leader with a slow disk reaches only a bare majority.
    10010, // A restarted node waits for a read index that no later log reaches.
];

/// What the simulator prints, and whether all seeds have passed.
fn simulate(arguments: &[&str]) -> (String, bool) {
    // `make test-long` names the optimized one, which has the same traces.
    let program = std::env::var("BALSA_SIMULATOR");
    let program = program.as_deref().unwrap_or(env!("CARGO_BIN_EXE_balsa-simulator"));
    let output = Command::new(program).args(arguments).output().unwrap();
    (String::from_utf8(output.stdout).unwrap(), output.status.success())
}

fn list(seeds: impl Iterator<Item = u64>) -> String {
    seeds.map(|seed| seed.to_string()).collect::<Vec<_>>().join(",")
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

/// Demands that one of `seeds` finds `bug`, and prints the command that replays it.
fn finds(bug: &str, seeds: &[&str], words: &[&str]) {
    let (printed, has_passed) =
        simulate(&[seeds, &["--bug", bug, "--failures=1", "--jobs=1"]].concat());
    assert!(!has_passed, "{seeds:?} do not find {bug}; `make simulate BUG={bug}` has other seeds");
    let lines: Vec<_> = printed.lines().collect();
    assert!(words.iter().any(|words| lines[0].contains(words)), "{bug}: {printed}");
    assert!(lines[1].ends_with(&format!("BUG={bug} LOG=info")), "{printed}");
}

/// These use all the processor time that they get.
mod fixed {
    use super::*;

    #[test]
    fn a_seed_has_one_trace_whatever_is_logged() {
        let (quiet, logged) = (traces(&["2,1000000002"]), traces(&["2", "--log=debug"]));
        assert_eq!(quiet[0], logged[0]);
        assert_ne!(quiet[0], quiet[1]);
    }

    #[test]
    fn seeds_that_have_found_a_fault_pass() {
        let printed = passes(&[&list(FOUND.iter().copied())]);
        let names = ["election without a timeout", "leader that refuses a minority stays"];
        assert_reached(&printed, &names);
    }

    #[test]
    fn effects_are_answered_once_or_listed() {
        // One node, which takes a quarter of the time of three.
        assert_reached(&passes(&["82", "--effects"]), &["sent again", "effects and answers"]);
    }

    /// The long tests search for all of them.
    #[test]
    fn a_planted_bug_is_found() {
        finds("forgotten-key", &["1-24"], &["applied twice"]);
    }
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn each_bug_is_found_within_200_seeds() {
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
    fn a_seed_with_effects_has_one_trace() {
        let quiet = traces(&["1-3", "--effects"]);
        assert_eq!(quiet.len(), 3);
        assert_eq!(quiet, traces(&["1-3", "--effects", "--log=debug"]));
    }

    #[test]
    #[ignore = "long"]
    fn many_seeds_with_effects_pass_and_reach_each_outcome() {
        let outcomes = [
            "answer applied",
            "answered twice and differently",
            "command failed",
            "done without a handler",
            "failed in its handler",
            "failed without a handler",
            "given up",
        ];
        assert_reached(&passes(&["1-40", "--effects"]), &outcomes);
    }

    #[test]
    #[ignore = "long"]
    fn the_etcd_module_keeps_one_history() {
        let module = format!("--etcd={}/etcd.wasm", std::env::var("BALSA_MODULES_DIR").unwrap());
        let (printed, has_passed) = simulate(&["1-6", &module]);
        assert!(has_passed && printed.contains(" 6  etcd's history"), "{printed}");
        for call in ["KV/Compact", "KV/DeleteRange", "Lease/LeaseGrant"] {
            assert!(printed.contains(call), "{printed}");
        }
    }

    #[test]
    #[ignore = "long"]
    fn many_seeds_pass_and_reach_the_faults_and_paths() {
        let printed = passes(&["1-100"]);
        let mut missed = printed.lines().filter_map(|line| line.trim_start().strip_prefix("0  "));
        // That one takes several hundred seeds.
        assert!(missed.all(|path| path == "joint membership completed"), "{printed}");
    }
}
