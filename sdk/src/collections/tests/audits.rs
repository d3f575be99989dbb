use super::*;
use crate::Timers;
use crate::testing::Exports;

fn fault(host: &mut Host) -> String {
    host.check().unwrap_err().message().to_owned()
}

fn indexed(prices: &[u64]) -> Host {
    let mut host = host(prices);
    host.activate("0.2.0", &INDEXED, nothing).unwrap();
    host.advance(SECOND);
    assert_eq!(host.check(), Ok(()));
    host
}

#[test]
fn an_index_must_have_exactly_the_rows_of_its_map() {
    let mut host = indexed(&[65, 66]);
    host.state_mut().insert(PRICES.stored_key(&2), 66_u64.to_stored());
    assert_eq!(fault(&mut host), r"the index `by-price` lacks the entry `\x02`");

    let row = Map::<(u64, u8), ()>::new("by-price").stored_key(&(66, 2));
    host.state_mut().insert(row, Vec::new());
    assert!(fault(&mut host).starts_with("the index `by-price` has two entries with the key"));

    host.state_mut().remove(&PRICES.stored_key(&2));
    assert!(fault(&mut host).starts_with("the index `by-price` has no entry for its row"));
}

#[test]
fn timers_must_be_found_by_key_also_while_they_wait_for_a_retry() {
    const JOBS: Timers<String> = Timers::new("jobs", |_, _| Err(Status::aborted("not yet")));
    static TIMED: Collections = collections![JOBS];
    for (lost, expected) in [("jobs", "has no entry"), (abi::TIMES, "lacks the entry")] {
        let mut host = Host::with(&TIMED);
        host.change(|ctx| JOBS.set(ctx, "a", 1_000).and(JOBS.set(ctx, "b", 9_000))).unwrap();
        assert_eq!((host.try_advance(SECOND).len(), host.check()), (1, Ok(())));
        host.state_mut().retain(|key, _| !key.starts_with(lost.as_bytes()));
        assert!(fault(&mut host).starts_with(&format!("the index `jobs` {expected}")));
    }
}

#[test]
fn the_invariant_waits_for_indexes_and_migrations() {
    use crate::collections::Migration;
    static MIGRATING: Collections =
        collections![PRICES].migrations(&[Migration::in_steps("m", |_, _| Ok(Bytes::new()))]);
    let plain = Exports::new("a", "0.2.0", &[]);
    for broken in [
        plain.invariant(|_| Err(Status::internal("broken"))),
        plain.effects_invariant(|_, _| Err(Status::internal("broken"))),
    ] {
        assert_eq!(fault(&mut Host::of(broken)), "broken");
        for collections in [&INDEXED, &MIGRATING] {
            let mut host = host(&[1, 2, 3]);
            host.upgrade(broken.collections(collections)).unwrap();
            assert_eq!(host.check(), Ok(()));
            host.advance(SECOND);
            assert_eq!(fault(&mut host), "broken");
        }
    }
}
