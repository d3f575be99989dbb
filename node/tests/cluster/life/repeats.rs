//! Which timers count as repeats after a restore. The model has no running time.

use balsa_engine::wasm::on_a_deep_stack;
use balsa_host::{Host, Mark};

use super::club::{Member, Members};
use super::model::HOUR_MS;
use super::steps::IDS;
use super::{Stage, world};

const MINUTE_MS: u64 = 60_000;

fn with_the_club(test: impl FnOnce(&mut Host, &Mark) + Send) {
    on_a_deep_stack(|| {
        let Stage { mut host, start, .. } = Stage::new("rust");
        test(&mut host, &start.0);
    })
    .unwrap();
}

/// For each waiting effect whose body begins so: whether the earlier cluster may have sent it.
fn are_repeats(host: &Host, beginning: &str) -> Vec<bool> {
    let effects = host.effects().unwrap();
    let chosen = effects.iter().filter(|it| it.body.starts_with(beginning.as_bytes()));
    chosen.map(|it| it.repeats_ms.is_some()).collect()
}

#[test]
fn each_lost_occurrence_of_a_timer_by_running_time_is_a_repeat() {
    with_the_club(|host, _| {
        for id in [IDS[0], IDS[1]] {
            world::call(host, "Leave", &Member { id, ..Member::default() }).unwrap();
        }
        world::call(host, "Remind", &Member::default()).unwrap();
        let backup = host.mark().unwrap();

        host.restore_mark(&backup, 3 * HOUR_MS + MINUTE_MS).unwrap();
        assert!(host.advance(5 * HOUR_MS).unwrap());
        assert_eq!(are_repeats(host, "reminder"), [true, true, true, false, false]);
    });
}

#[test]
fn a_new_timer_is_no_repeat_although_another_goes_on_at_its_time() {
    with_the_club(|host, backup| {
        host.restore_mark(backup, HOUR_MS).unwrap();
        host.outage(1).unwrap();

        // Its trial ends now, when the overdue job sets the timer of its report.
        let members = vec![Member { mail: "new".into(), ..Member::default() }];
        world::call(host, "Put", &Members { members, ..Members::default() }).unwrap();
        assert!(host.advance(0).unwrap());
        assert_eq!(are_repeats(host, "report"), [true]);
        assert_eq!(are_repeats(host, "trial"), [false]);
    });
}
