//! Timers by key, what they take over, and the order in which failing ones run.

use super::{BROKEN, DONE, JOBS, REPORT, SECOND, TIMED, done, job, nothing, work};
use crate::collections::Collections;
use crate::limits::STORED_KEY_BYTES_MAX;
use crate::testing::Host;
use crate::{Code, Context, Schedule, Timer, Timers, collections};

const BY_KEY: Timers<String> = Timers::new("jobs", job);
static KEYED: Collections = collections![BROKEN, DONE, BY_KEY];
static UNKEYED: Collections = collections![BROKEN, DONE, JOBS];

fn time_of(host: &mut Host, key: &str) -> Option<u64> {
    host.read(|ctx| BY_KEY.get(ctx, key)).unwrap()
}

fn assert_nothing_is_left(host: &Host) {
    let is_own = |row: &str| row.starts_with("done") || row.starts_with("broken");
    assert!(host.dump().lines().all(is_own), "{}", host.dump());
}

/// A schedule in which `bad` waits for a retry, and `count` others for their time.
fn scheduled(count: u64) -> Host {
    let mut host = Host::with(&UNKEYED);
    host.change(|ctx| BROKEN.set(ctx, &true).and(JOBS.set(ctx, "bad", 1_000))).unwrap();
    for number in 0..count {
        host.change(|ctx| JOBS.set(ctx, &number.to_string(), 5_000 + number)).unwrap();
    }
    assert_eq!(host.try_advance(SECOND).len(), 1);
    host.change(|ctx| BROKEN.set(ctx, &false)).unwrap();
    host
}

#[test]
fn a_timer_is_moved_and_cancelled_by_its_key_also_while_it_fails() {
    let mut host = Host::with(&KEYED);
    host.change(|ctx| BROKEN.set(ctx, &true)).unwrap();
    for (key, time_ms) in [("a", 500), ("a", 3_000), ("ab", 700), ("bad", 900), ("bad 2", 900)] {
        host.change(|ctx| BY_KEY.set(ctx, key, time_ms)).unwrap();
    }
    assert_eq!(host.try_advance(SECOND).len(), 2);
    let times = ["a", "ab", "bad"].map(|key| time_of(&mut host, key));
    assert_eq!(times, [Some(3_000), None, Some(900)]);
    let cancel = |ctx: &mut Context| BY_KEY.cancel(ctx, "bad 2");
    assert_eq!((host.change(cancel), host.change(cancel)), (Ok(true), Ok(false)));
    host.change(|ctx| BROKEN.set(ctx, &false).and(BY_KEY.set(ctx, "bad", 4_000))).unwrap();
    host.advance(9 * SECOND);
    assert_eq!(done(&mut host), ["ab at 700", "a at 3000", "bad at 4000"]);
    assert_nothing_is_left(&host);
}

#[test]
fn a_key_that_is_too_long_is_refused_and_has_no_time() {
    let (mut host, long) = (Host::with(&KEYED), "x".repeat(STORED_KEY_BYTES_MAX));
    let refused = host.change(|ctx| BY_KEY.set(ctx, &long, 1)).unwrap_err();
    assert_eq!((refused.code(), time_of(&mut host, &long)), (Code::ResourceExhausted, None));
}

#[test]
fn recurring_timers_keep_their_beat_on_either_clock() {
    static BEATS: Timers<u8> = Timers::new("beats", |ctx, key: u8| {
        if ctx.now_ms() >= 5_000 {
            BEATS.cancel(ctx, &key)?;
        }
        job(ctx, format!("due {}", ctx.due_ms().unwrap()))
    })
    .every(1_000);
    const PULSE: Timer = Timer::running("pulse", |ctx| job(ctx, "pulse".into())).every(3_000);
    static ALL: Collections = collections![BROKEN, DONE, BEATS, PULSE];
    let mut host = Host::with(&ALL);
    host.change(|ctx| BEATS.set(ctx, &1, 1_000).and(PULSE.set(ctx, 1_000))).unwrap();
    host.pass_outage(SECOND * 7 / 2);
    host.advance(5 * SECOND);
    assert_eq!(
        done(&mut host).join(", "),
        "due 1000 at 3500, due 4000 at 4000, pulse at 4500, due 5000 at 5000, pulse at 7500"
    );
    assert_eq!(host.read(|ctx| Ok((PULSE.get(ctx)?, ctx.due_ms()))), Ok((Some(7_000), None)));
}

#[test]
fn a_handler_can_catch_up_but_not_stay_first() {
    static DAILY: Timers<u64> = Timers::new("daily", |ctx, step_ms| {
        DAILY.set(ctx, &step_ms, ctx.due_ms().unwrap() + step_ms)
    });
    static ALL: Collections = collections![DAILY];
    let mut host = Host::with(&ALL);
    host.change(|ctx| DAILY.set(ctx, &0, 100).and(DAILY.set(ctx, &50, 200))).unwrap();
    host.advance_without_timers(SECOND);
    assert_eq!([host.step(), host.step()], [Ok(true), Ok(true)]);
    assert_eq!(host.read(|ctx| DAILY.entries(ctx).collect()), Ok(vec![(50, 250), (0, 1_000)]));
}

#[test]
fn timers_take_over_a_schedule_of_any_size_and_give_it_back() {
    for (count, waits) in [(3, false), (50, true)] {
        let mut host = scheduled(count);
        host.change(|ctx| JOBS.set(ctx, "0", 7_000)).unwrap();
        host.activate("0.2.0", &KEYED, nothing).unwrap();
        let early = host.read(|ctx| BY_KEY.get(ctx, "1")).map_err(|error| error.code());
        assert_eq!(early, if waits { Err(Code::Unavailable) } else { Ok(Some(5_001)) });
        while host.step().unwrap() {}
        assert_eq!(time_of(&mut host, "bad"), Some(1_000));
        host.change(|ctx| BY_KEY.set(ctx, "0", 8_000)).unwrap();
        host.activate("0.2.1", &KEYED, nothing).unwrap();
        assert_eq!(work(&mut host, "jobs"), None);

        host.activate("0.0.0", &UNKEYED, nothing).unwrap();
        let moved =
            host.change(|ctx| JOBS.set(ctx, "0", 9_000).map(|()| JOBS.cancel(ctx, "0", 8_000)));
        assert_eq!(moved, Ok(true));
        let migrate = |ctx: &mut Context, _| {
            assert_eq!(BY_KEY.get(ctx, "0")?, Some(9_000));
            Ok(())
        };
        host.activate("0.2.0", &KEYED, migrate).unwrap();
        host.advance(60 * SECOND);
        assert_eq!(done(&mut host).len() as u64, count + 1);
        assert_nothing_is_left(&host);
    }
}

#[test]
fn the_index_gets_no_new_timers_and_is_complete_after_steps_between_commands() {
    let mut host = scheduled(50);
    host.activate("0.2.0", &KEYED, nothing).unwrap();
    while work(&mut host, "jobs").is_some() {
        let set = host.change(|ctx| BY_KEY.set(ctx, "new", 9_000));
        assert_eq!(set.unwrap_err().code(), Code::Unavailable);
        assert_eq!(host.step(), Ok(true));
    }

    assert_eq!(host.check(), Ok(()));
    assert_eq!([time_of(&mut host, "49"), time_of(&mut host, "bad")], [Some(5_049), Some(1_000)]);
}

#[test]
fn entries_wait_for_the_index_that_their_handler_needs() {
    static AGAIN: Timers<String> = Timers::new("jobs", |ctx, key| AGAIN.set(ctx, &key, 99_000));
    static ALL: Collections = collections![BROKEN, DONE, AGAIN];
    let mut host = scheduled(50);
    host.change(|ctx| Ok(JOBS.cancel(ctx, "bad", 1_000))).unwrap();
    host.advance_without_timers(9 * SECOND);
    host.activate("0.2.0", &ALL, nothing).unwrap();
    assert_eq!(host.try_advance(SECOND), []);
    assert_eq!(time_of(&mut host, "49"), Some(99_000));
}

#[test]
fn a_schedule_is_read_and_moved_with_its_retries() {
    const NEW: Timers<(String, u8)> = Timers::new("new", |ctx, (name, _)| job(ctx, name));
    static BOTH: Collections = collections![BROKEN, DONE, JOBS, NEW];
    let mut host = scheduled(2);
    let expected = vec![("bad".into(), 1_000), ("0".into(), 5_000), ("1".into(), 5_001)];
    assert_eq!(host.read(|ctx| JOBS.entries(ctx).collect()), Ok(expected));
    host.activate("0.2.0", &BOTH, nothing).unwrap();
    for count in [2, 1, 0] {
        let step = |ctx: &mut Context| {
            let taken = JOBS.take(ctx, 2)?;
            taken.iter().try_for_each(|(name, time_ms)| NEW.set(ctx, &(name, 0), *time_ms))?;
            Ok(taken.len())
        };
        assert_eq!(host.change(step), Ok(count));
    }
    host.advance(9 * SECOND);
    assert_eq!(done(&mut host), ["bad at 1000", "0 at 5000", "1 at 5001"]);
    assert_nothing_is_left(&host);
}

#[test]
fn retries_are_deleted_with_their_timers_and_the_log_says_so() {
    static DELETING: Collections = collections![BROKEN, DONE].deleting(&["jobs"]);
    let mut host = scheduled(0);
    host.activate("0.2.0", &KEYED, nothing).unwrap();
    host.activate_breaking("0.3.0", &DELETING, nothing).unwrap();
    while host.step().unwrap() {}
    assert_nothing_is_left(&host);
    assert_eq!(host.take_logs()[0].1, "deleted entries of `jobs` that waited for a retry: 1");
}

#[test]
fn retries_that_a_version_leaves_keep_their_type() {
    static WITHOUT: Collections = collections![BROKEN, DONE];
    static OTHER: Collections = collections![BROKEN, DONE, NUMBERS];
    const NUMBERS: Schedule<u8> = Schedule::new("jobs").on(|_, _| Ok(()));
    let mut host = scheduled(0);
    host.activate_breaking("0.2.0", &WITHOUT, nothing).unwrap();
    assert!(super::refusal(&mut host, "0.3.0", &OTHER).contains("has keys (string)"));
    host.advance(9 * SECOND);
    host.activate("0.3.0", &KEYED, nothing).unwrap();
    assert_eq!(time_of(&mut host, "bad"), Some(1_000));
}

#[test]
fn failing_entries_and_their_retries_yield_to_healthy_ones() {
    let mut host = Host::with(&TIMED);
    host.on_alarm(|ctx| job(ctx, "alarm".into()));
    host.change(|ctx| BROKEN.set(ctx, &true).map(|()| ctx.alarm_at(900))).unwrap();
    host.change(|ctx| (0..100).try_for_each(|n| JOBS.set(ctx, &format!("bad {n}"), 100))).unwrap();
    host.change(|ctx| super::LEASES.set(ctx, "lease", 1_000)).unwrap();
    host.advance_without_timers(SECOND);
    assert_eq!([(); 4].map(|()| host.step().is_ok()), [false, true, true, false]);
    assert_eq!(done(&mut host), ["alarm at 1000", "lease at 1000"]);
    assert_eq!(host.try_advance(SECOND / 2).len(), 98);

    host.change(|ctx| JOBS.set(ctx, "job", 2_400)).unwrap();
    host.advance_without_timers(SECOND);
    assert_eq!([(); 3].map(|()| host.step().is_ok()), [false, true, false]);

    // They are not put off for ever: what becomes due after a failure comes after the next attempt.
    host.change(|ctx| BROKEN.set(ctx, &false).and(REPORT.set(ctx, 2_501))).unwrap();
    host.advance_without_timers(SECOND);
    host.advance(9 * SECOND);
    assert_eq!(done(&mut host)[3 + 98], "bad report at 3500");
    assert_nothing_is_left(&host);
}
