//! The searches of `make test-long`. With `--nocapture`, they print their figures.

mod swaps;

use std::fs;
use std::path::Path;
use std::time::Instant;

use crate::bugs::{BUGS, Bug};
use crate::builds::{Sources, scratch};
use crate::{MODULES, balsa, built, is_sound, root, search};

/// About a minute in a debug build.
const STEPS: u64 = 50_000;
const SHRUNK_STEPS_MAX: usize = 10;

fn survives(module: &str, from: Option<&Path>) {
    let steps = std::env::var("BALSA_SEARCH_STEPS").map_or(STEPS, |steps| steps.parse().unwrap());
    let report = search(module, &built(module), from, 2, steps);
    is_sound(module, &report);
    println!("{module}: {} steps in {} s", report["steps"], report["seconds"]);
}

#[test]
#[ignore = "long"]
fn the_modules_keep_their_invariants() {
    for module in MODULES {
        survives(module, None);
    }
}

#[test]
#[ignore = "long"]
fn upgrades_from_the_newest_release_keep_the_invariants_of_the_modules() {
    let releases = fs::read_to_string(root().join(".ci/releases")).unwrap();
    let (commit, _) = releases.lines().last().unwrap().split_once(' ').unwrap();
    let Some(sources) = Sources::of_release(commit) else { return };
    let released = MODULES.map(|module| (module, sources.build(module, "released")));
    drop(sources);
    for (module, old) in released {
        survives(module, Some(&old));
    }
}

#[test]
#[ignore = "long"]
fn planted_bugs_are_found_and_shrunk() {
    let sources = Sources::of_checkout();
    let planted = BUGS.map(|bug| (sources.build_with(&bug), bug));
    drop(sources);
    let mut missed = Vec::new();
    for (wasm, bug) in planted {
        let old = match bug.from.map(Sources::of_release) {
            Some(Some(sources)) => Some(sources.build(bug.module, "before-bug")),
            Some(None) => continue,
            None => None,
        };
        for seed in 1..=3 {
            let shrunk = find(&bug, &wasm, old.as_deref(), seed);
            if shrunk.is_none_or(|steps| steps > SHRUNK_STEPS_MAX) {
                missed.push((bug.name, seed, shrunk));
            }
        }
    }
    assert_eq!(missed, []);
}

/// Returns the number of shrunk steps, if the bug is found. Checks that they fail only with it.
fn find(bug: &Bug, planted: &Path, from: Option<&Path>, seed: u64) -> Option<usize> {
    let Bug { module, name, .. } = bug;
    let wasm = scratch().join("searched.wasm");
    fs::copy(planted, &wasm).unwrap();
    let begun = Instant::now();
    let report = search(module, &wasm, from, seed, STEPS);
    let (failure, steps, time) = (&report["failure"], &report["steps"], begun.elapsed());
    let shrunk = failure["steps"].as_array()?.len();
    println!("{module} {name}, seed {seed}: {steps} steps, shrunk to {shrunk}, {time:.1?} in all");

    let file = failure["file"].as_str().unwrap();
    let replay = || balsa().args(["module", "host", file]).output().unwrap().status.code();
    assert_eq!(replay(), Some(1), "{failure:#}");
    fs::copy(built(module), &wasm).unwrap();
    // The sound module may refuse a step.
    fs::write(file, format!("{{\"strict\":false}}\n{}", fs::read_to_string(file).unwrap()))
        .unwrap();
    assert_eq!(replay(), Some(0), "without the bug: {failure:#}");
    Some(shrunk)
}
