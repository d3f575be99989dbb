//! A module's whole life, checked against a model.
//!
//! A seed interleaves commands with all that authors and operators do to one service, the [`club`].
//! After each [step](steps), the real engine must agree with a plain [`model`], or refuse as the manual
//! says. [`nodes`] has the parts that only a cluster and the command line have, and
//! [`verdicts`] compares the commands that judge a version. [`online`] has a service and a model of
//! its own, for the changes of a schema during which no call waits.

mod batches;
mod club;
mod gifts;
mod model;
mod nodes;
mod old_data;
mod old_keys;
mod online;
mod payouts;
mod repeats;
mod spared;
mod steps;
mod tables;
mod verdicts;
mod world;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ops::Range;

use balsa_engine::testing::engine;
use balsa_engine::wasm::on_a_deep_stack;
use balsa_host::{Activation, Code, Host, Mark};

use self::club::{FOUNDERS, Member, Members};
use self::model::Club;
use self::steps::{IDS, MAILS, Step};
use self::world::{StepResult, World};

/// Each must take effect near each other one.
const FEATURES: [&str; 13] = [
    "command",
    "id",
    "version",
    "rollback",
    "migration",
    "repair",
    "edit",
    "import",
    "restore",
    "timer",
    "charge",
    "feed",
    "live query",
];
/// Each must happen.
const RARE: [&str; 25] = [
    "middle of a migration",
    "failed rehearsal",
    "corrected row",
    "migration beyond a quota",
    "migration within a quota",
    "refused takeover",
    "refused import",
    "held and sent",
    "held and dropped",
    "held for an overdue timer",
    "held after a second restore",
    "id after a backup's second restore",
    "id after a chain of restores",
    "higher counter",
    "lower counter",
    "counter raised by rows",
    "retry replayed",
    "opaque key replayed after hours",
    "opaque key replayed after days",
    "UUIDv7 replayed after hours",
    "UUIDv7 replayed after days",
    "lost UUIDv7 refused",
    "lost opaque key runs again",
    "gift sent again after hours",
    "overdue gift listed",
];
/// Features meet if they are among so many events in a row.
const NEAR: usize = 6;

/// A host with the first version and the founders.
struct Stage {
    host: Host,
    /// Versions 1 to 4, and then the renamed module.
    versions: Vec<Code>,
    start: (Mark, Club),
}

impl Stage {
    fn new(language: &str) -> Self {
        let mut files = club::versions(language).to_vec();
        files.push(club::another_build(&files[2]));
        files.push(club::renamed(&files[0]));
        let mut host = Host::new(engine(), 0).unwrap();
        let versions: Vec<_> =
            files.into_iter().map(|it| Code::load(host.engine(), it).unwrap()).collect();
        host.activate(&versions[0], &Activation::default()).unwrap();

        let mut members: Vec<_> =
            (1..=FOUNDERS).map(|id| Member { id, mail: format!("m{id:03}"), cents: 0 }).collect();
        for (id, mail) in [(IDS[0], MAILS[1]), (IDS[1], MAILS[3])] {
            members[id as usize - 1] = Member { id, mail: mail.into(), cents: 500 };
        }
        for members in members.chunks(40).map(Vec::from) {
            world::call(&mut host, "Put", &Members { members, ..Members::default() }).unwrap();
        }

        let members = members.into_iter().map(|it| (it.id, it)).collect();
        let start = (host.mark().unwrap(), Club { members, ..Club::new(host.now_ms()) });
        Self { host, versions, start }
    }

    /// Returns the events. After a failure, `steps` ends with the one that has failed.
    fn play(&mut self, steps: &mut Vec<Step>) -> StepResult<Vec<&'static str>> {
        self.host.reset(&self.start.0).unwrap();
        let mut world = World::new(&self.versions, self.start.1.clone());
        for at in 0..steps.len() {
            world.take(&mut self.host, &steps[at]).inspect_err(|_| steps.truncate(at + 1))?;
        }
        Ok(world.into_events())
    }

    /// A few steps that fail in the same way, in words.
    fn shrink(&mut self, mut steps: Vec<Step>, mut why: String) -> String {
        let Ok(()) = balsa_fuzz::remove_ranges::<Infallible>(steps.len(), |range| {
            let mut rest = [&steps[..range.start], &steps[range.end..]].concat();
            let is_alike = |other: &String| other.split(':').next() == why.split(':').next();
            let Some(other) = self.play(&mut rest).err().filter(is_alike) else { return Ok(None) };
            (steps, why) = (rest, other);
            Ok(Some(steps.len()))
        });
        steps.iter().fold(why, |text, step| format!("{text}\n  {step:?}"))
    }
}

/// Returns the events of each seed.
fn search(language: &str, seeds: Range<u64>) -> StepResult<Vec<Vec<&'static str>>> {
    let run = || {
        let mut stage = Stage::new(language);
        let play = |seed| {
            let mut steps = steps::of_seed(seed);
            stage
                .play(&mut steps)
                .map_err(|why| format!("seed {seed}: {}", stage.shrink(steps, why)))
        };
        seeds.map(play).collect()
    };
    on_a_deep_stack(run).unwrap()
}

fn assert_holds(language: &str, seeds: Range<u64>) {
    let mut met = BTreeMap::<_, u32>::new();
    for events in search(language, seeds).unwrap_or_else(|why| panic!("{why}")) {
        for (at, &one) in events.iter().enumerate() {
            for &other in events[at..].iter().take(NEAR) {
                *met.entry((one.min(other), one.max(other))).or_default() += 1;
            }
        }
    }

    let pairs = FEATURES.iter().flat_map(|&one| FEATURES.map(|other| (one, other)));
    let wanted = pairs.filter(|(one, other)| one < other).chain(RARE.map(|it| (it, it)));
    let mut counts: Vec<_> =
        wanted.map(|pair| (met.get(&pair).copied().unwrap_or(0), pair)).collect();
    counts.sort_unstable();
    println!("how often features have met: {counts:?}");
    counts.retain(|(count, _)| *count == 0);
    assert!(counts.is_empty(), "no seed has reached these events, or pairs of them: {counts:?}");
}

#[test]
fn a_service_in_rust_agrees_with_its_model() {
    assert_holds("rust", 0..22);
}

mod long {
    use std::env;
    use std::process::Command;

    use balsa_engine::fail_point::FailPoint;

    use super::*;

    const SEEDS: Range<u64> = 0..150;
    const BUGS: [(FailPoint, &str); 9] = [
        (FailPoint::UnmigratedImport, "the list differs"),
        (FailPoint::UncomparedIndex, "an address is taken twice"),
        (FailPoint::KeyByPosition, "charged twice, under another key"),
        (FailPoint::AgeFromRestore, "charged twice, under a forgotten key"),
        (FailPoint::UnrehearsedMigration, "a migration would stop"),
        (FailPoint::LateRetryRuns, "a retry is not recognized"),
        (FailPoint::LostKeyRuns, "a lost command is not refused"),
        (FailPoint::RandomEffectKey, "charged twice, under another key: gift"),
        (FailPoint::OverdueEffectSent, "charged twice, under a forgotten key"),
    ];

    #[test]
    #[ignore = "long"]
    fn a_service_in_rust_agrees_with_its_model_for_many_seeds() {
        assert_holds("rust", SEEDS);
    }

    #[test]
    #[ignore = "long"]
    fn a_service_in_typescript_agrees_with_its_model() {
        assert_holds("ts", 0..40);
    }

    /// A process has one bug for good, so the test runs itself for each.
    #[test]
    #[ignore = "long"]
    fn many_seeds_in_rust_find_each_planted_bug() {
        const VARIABLE: &str = "BALSA_TEST_BUG";
        if let Ok(number) = env::var(VARIABLE) {
            let (bug, words) = BUGS[number.parse::<usize>().unwrap()];
            assert!(bug.switch_on());
            let found = search("rust", SEEDS).map(drop).expect_err(words);
            println!("{bug:?}: {found}");
            return assert!(found.contains(words));
        }

        for number in 0..BUGS.len() {
            let mut test = Command::new(env::current_exe().unwrap());
            test.args(["--ignored", "--nocapture", "many_seeds_in_rust_find_each_planted_bug"]);
            let output = test.env(VARIABLE, number.to_string()).output().unwrap();
            let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
            println!("{said}");
            assert!(said.contains("ok. 1 passed"));
        }
    }
}
