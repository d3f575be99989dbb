//! Jobs, across versions.

use super::super::Job;
use super::*;

const HOUR_MS: u64 = 3_600_000;
const HOUR: Duration = Duration::from_millis(HOUR_MS);
const RUNS: Map<u64, ()> = Map::new("runs");
const HOURLY_JOB: Job = Job::every("job", HOUR_MS, note);
const DAILY_JOB: Job = Job::daily_at_utc("job", "03:30", note);
static NONE: Collections = collections![RUNS];
static HOURLY: Collections = collections![RUNS, HOURLY_JOB];
static DAILY: Collections = collections![RUNS, DAILY_JOB];

fn note(ctx: &mut Context) -> Result<(), Status> {
    RUNS.insert(ctx, &(ctx.now_ms() / 60_000), &())
}

fn minutes(host: &mut Host) -> Vec<u64> {
    host.read(|ctx| RUNS.range(ctx, ..).keys().collect()).unwrap()
}

#[test]
fn later_versions_add_change_and_remove_a_job() {
    let mut host = Host::with(&NONE);
    // Frequent versions do not put it off.
    for version in ["0.2.0", "0.2.1", "0.2.2"] {
        host.activate(version, &HOURLY, nothing).unwrap();
        host.advance(HOUR * 3 / 4);
    }
    host.activate("0.3.0", &DAILY, nothing).unwrap();
    host.advance(26 * HOUR);
    host.activate("0.0.0", &NONE, nothing).unwrap();
    assert_eq!(minutes(&mut host), [60, 120, 210, 1650]);
    assert!(host.alarm().is_none() && !host.dump().contains("job"));
}

#[test]
fn missed_times_give_one_run_also_if_a_version_comes_first() {
    let mut host = Host::with(&HOURLY);
    host.advance_without_timers(HOUR * 11 / 2);
    host.activate("0.2.0", &HOURLY, nothing).unwrap();
    host.advance(HOUR);
    assert_eq!(minutes(&mut host), [330, 360]);
}

#[test]
fn a_test_can_begin_in_the_present() {
    let mut host = Host::with(&HOURLY);
    host.set_now(500_000 * HOUR);
    assert_eq!(minutes(&mut host).len(), 1);
}

#[test]
fn a_time_of_day_is_checked() {
    for time in ["24:00", "3:30", "03:60", "03:30:00", ""] {
        assert!(
            std::panic::catch_unwind(|| Job::daily_at_utc("job", time, note)).is_err(),
            "{time}"
        );
    }
}

#[test]
fn a_job_computes_its_times_and_each_must_be_later() {
    const DOUBLING: Job =
        Job::at("job", |ms| Ok((ms / HOUR_MS + 1).next_power_of_two() * HOUR_MS), note);
    const STUCK: Job = Job::at("job", Ok, note);
    static VERSIONS: [Collections; 2] = [collections![RUNS, DOUBLING], collections![RUNS, STUCK]];

    let mut host = Host::with(&NONE);
    host.activate("0.2.0", &VERSIONS[0], nothing).unwrap();
    host.advance(3 * HOUR);
    host.advance_without_timers(7 * HOUR);
    host.advance(7 * HOUR);
    assert_eq!(minutes(&mut host), [60, 120, 600, 960]);

    let refused = host.activate("0.3.0", &VERSIONS[1], nothing).unwrap_err();
    assert!(refused.message().contains("`job` needs a next time after"), "{refused}");
}
