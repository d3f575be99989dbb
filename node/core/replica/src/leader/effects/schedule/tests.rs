use super::*;

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);
const STEP: Duration = Duration::from_millis(10);

/// An outbox and a target, on a simulated clock.
struct World {
    schedule: Schedule,
    now: Instant,
    waiting: BTreeSet<u64>,
    end: u64,
    in_flight: BTreeMap<(Instant, u64), Option<Failure>>,
    attempts: usize,
}

/// How long an attempt takes, and how it fails.
type Act = (Duration, Option<Failure>);

const ANSWERS: Act = (STEP, None);

fn fails(after: Duration, is_unreachable: bool) -> Act {
    (after, Some(Failure { why: "no".into(), is_unreachable, ..Failure::default() }))
}

impl World {
    fn new(effects: u64) -> Self {
        let (schedule, waiting, in_flight) = Default::default();
        let mut world =
            Self { schedule, now: Instant::now(), waiting, end: 1, in_flight, attempts: 0 };
        world.add(effects);
        world
    }

    fn add(&mut self, effects: u64) {
        self.waiting.extend(self.end..self.end + effects);
        self.end += effects;
        self.schedule.observe(1..self.end);
    }

    fn run(&mut self, time: Duration, target: impl Fn(u64) -> Act) {
        let (until, schedule) = (self.now + time, &mut self.schedule);
        while self.now < until {
            while let Some((source, number)) = schedule.next(64, self.now) {
                let next = self.waiting.range(number..).next().map_or(self.end, |next| *next);
                if next != number {
                    schedule.skip(number..next);
                    continue;
                }
                schedule.begin(source, number, 1, self.now);
                let (takes, failure) = target(number);
                self.in_flight.insert((self.now + takes, number), failure);
                self.attempts += 1;
            }
            assert_eq!(schedule.in_flight() as usize, self.in_flight.len());
            assert!(self.in_flight.len() <= 64 && schedule.tracked.len() <= TRACKED_MAX + 64);
            self.now += STEP;
            while let Some(ended) = self.in_flight.first_entry().filter(|it| it.key().0 <= self.now)
            {
                match ended.remove_entry() {
                    ((_, number), Some(failure)) => schedule.fail(number, &failure, self.now),
                    ((_, number), None) => {
                        schedule.answer(number);
                        schedule.forget(number);
                        assert!(self.waiting.remove(&number), "{number} was sent twice at once");
                    }
                }
            }
        }
    }
}

#[test]
fn a_dead_target_is_only_probed_and_all_its_effects_can_be_given_up() {
    for (act, attempts_max) in
        [(fails(STEP, true), 100), (fails(STEP, false), 4100), (fails(10 * SECOND, false), 520)]
    {
        let mut world = World::new(100_000);
        world.run(30 * SECOND, |_| act.clone());
        assert_eq!(world.schedule.overdue(50_000, HOUR), Overdue::Wait, "it may be restarting");
        world.run(50 * SECOND, |_| act.clone());
        assert!(world.attempts <= attempts_max, "{}", world.attempts);
        assert!(world.waiting.iter().all(|it| world.schedule.overdue(*it, HOUR) != Overdue::Wait));
        world.add(1);
        assert_eq!(world.schedule.overdue(100_001, HOUR), Overdue::Wait, "none has failed since");
    }
}

#[test]
fn a_target_that_is_back_gets_its_backlog_within_seconds() {
    let mut world = World::new(1000);
    world.run(300 * SECOND, |_| fails(STEP, true));
    world.run(6 * SECOND, |_| ANSWERS);
    assert!(world.waiting.is_empty() && world.schedule.tracked.is_empty());
}

#[test]
fn effects_that_always_fail_or_hang_do_not_starve_others() {
    for (bad, takes, time) in
        [(50_000, STEP, SECOND), (100, 10 * SECOND, SECOND), (50_000, 10 * SECOND, 11 * SECOND)]
    {
        let target = |number| if number <= bad { fails(takes, false) } else { ANSWERS };
        let mut world = World::new(bad);
        world.run(35 * SECOND, target);
        world.add(200);
        world.run(time, target);
        assert_eq!(world.waiting.len() as u64, bad);
    }
}

#[test]
fn failed_effects_beyond_the_tracked_ones_are_sent_again_too() {
    let mut world = World::new(25_000);
    world.run(10 * SECOND, |number| if number % 2 == 0 { fails(STEP, false) } else { ANSWERS });
    assert!(world.schedule.forgotten.is_some());
    world.run(70 * SECOND, |_| ANSWERS);
    assert!(world.waiting.is_empty());
}

#[test]
fn delays_double_and_follow_retry_after_until_an_operator_ends_them() {
    let mut world = World::new(1);
    assert_eq!(world.schedule.overdue(1, Duration::ZERO), Overdue::Wait);
    world.run(4 * SECOND, |_| fails(STEP, false));
    assert_eq!(world.schedule.attempts(1).unwrap().failed, 6);
    let later = |_| (STEP, Some(Failure { retry_after: Duration::MAX, ..Failure::default() }));
    world.run(200 * SECOND, later);
    assert_eq!(world.attempts, 7);
    world.schedule.hurry(1, world.now);
    world.run(SECOND, later);
    assert_eq!(world.schedule.overdue(1, HOUR), Overdue::GiveUp(String::new()));
    world.schedule.hurry_all(world.now);
    assert_eq!(world.schedule.overdue(1, HOUR), Overdue::Wait);
    world.run(SECOND, later);
    assert_eq!(world.attempts, 9);
}

#[test]
fn a_rate_limit_slows_down_a_backlog_and_its_retries_stop_nothing() {
    let limited = Failure { is_rate_limited: true, retry_after: SECOND, ..Failure::default() };
    let mut world = World::new(100_000);
    world.run(10 * SECOND, |number| (STEP, (number % 4 > 0).then(|| limited.clone())));
    assert!(world.attempts <= 10 * 64, "{}", world.attempts);
    let (mut world, target) = (World::new(9), |it| (STEP, (it <= 9).then(|| limited.clone())));
    world.run(2 * SECOND, target);
    world.add(3000);
    world.run(SECOND, target);
    assert_eq!(world.waiting.len(), 9);
}

#[test]
fn a_target_that_asks_for_time_gets_a_request_a_second_until_it_answers() {
    let limited = Failure { is_rate_limited: true, retry_after: HOUR, ..Failure::default() };
    for outage in [Duration::ZERO, 30 * SECOND] {
        let mut world = World::new(500);
        world.run(outage, |_| fails(STEP, false));
        let before = world.attempts;
        world.run(20 * SECOND, |_| (STEP, Some(limited.clone())));
        let refused = world.attempts - before;
        assert!(refused <= 64 + 20, "{refused}");
        world.run(10 * SECOND, |_| ANSWERS);
        assert_eq!(world.waiting.len(), refused);
    }
}

#[test]
fn a_rate_holds_for_retries_too_whatever_an_operator_hurries() {
    let mut world = World::new(1000);
    world.schedule.rate.per_minute = Some(120);
    for _ in 0..100 {
        world.run(10 * STEP, |it| if it % 2 == 0 { fails(STEP, false) } else { ANSWERS });
        world.schedule.hurry_all(world.now);
    }
    assert_eq!(world.attempts, 20);
}

#[test]
fn large_requests_count_as_several() {
    let World { mut schedule, now, .. } = World::new(100);
    while let Some((source, number)) = schedule.next(64, now) {
        schedule.begin(source, number, 4, now);
    }
    assert_eq!(schedule.in_flight(), 16);
}

#[test]
fn a_finished_effect_is_not_sent_again_while_its_row_waits() {
    let World { mut schedule, now, .. } = World::new(1);
    let (source, number) = schedule.next(1, now).unwrap();
    schedule.begin(source, number, 1, now);
    schedule.answer(number);
    schedule.hurry(number, now);
    schedule.hurry_all(now);
    schedule.observe(1..2);
    assert_eq!((schedule.next(1, now + HOUR), schedule.overdue(1, HOUR)), (None, Overdue::Skip));
}
