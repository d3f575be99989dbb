//! A migration in steps that keeps a page token, and a corrected version that continues it.

use super::*;
use crate::collections::{MIGRATED, Migration};
use crate::{AsKey, Entries};

fn convert(ctx: &mut Context, prices: Entries<u8, u64>, token: &[u8]) -> Result<Bytes, Status> {
    let page = prices.page(ctx, 2, token)?;
    for (key, price) in page.entries {
        PRICES.insert(ctx, &key, &(price + 1))?;
    }
    Ok(page.next)
}

/// A version whose migration adds 1 to each of these prices.
macro_rules! version {
    (|$ctx:ident| $prices:expr) => {{
        static VERSION: Collections =
            collections![PRICES].migrations(&[Migration::in_steps("raise", |$ctx, token| {
                let prices = $prices;
                convert($ctx, prices, &token)
            })]);
        &VERSION
    }};
}

/// Eight prices of 0, after the first step of a version.
fn begun(first: &'static Collections) -> Host {
    let mut host = host(&[0; 8]);
    host.activate("0.2.0", first, nothing).unwrap();
    assert_eq!(host.step(), Ok(true));
    host
}

fn finish(mut host: Host) -> Result<Vec<u64>, Code> {
    while host.step().map_err(|error| error.code())? {
        host.advance_without_timers(SECOND);
    }
    Ok(host.read(|ctx| PRICES.range(ctx, ..).map(|entry| Ok(entry?.1)).collect()).unwrap())
}

fn corrected(mut host: Host, second: &'static Collections) -> Result<Vec<u64>, Code> {
    host.activate("0.2.1", second, nothing).unwrap();
    finish(host)
}

#[test]
fn a_corrected_step_cannot_repeat_or_skip_rows() {
    let up = version!(|ctx| PRICES.range(ctx, 2..6));
    let down = version!(|ctx| PRICES.range(ctx, 2..6).reverse());
    for (first, second) in [
        (up, down),
        (down, up),
        (up, version!(|ctx| PRICES.range(ctx, ..))),
        (up, version!(|ctx| PRICES.range(ctx, 1..6))),
        (down, version!(|ctx| PRICES.range(ctx, 2..7).reverse())),
    ] {
        assert_eq!(corrected(begun(first), second), Err(Code::InvalidArgument));
    }

    for same in [up, down] {
        assert_eq!(corrected(begun(same), same), Ok(vec![0, 0, 1, 1, 1, 1, 0, 0]));
    }
    let further = version!(|ctx| PRICES.range(ctx, 2..7));
    assert_eq!(corrected(begun(up), further), Ok(vec![0, 0, 1, 1, 1, 1, 1, 0]));
}

#[test]
fn the_bound_of_a_step_can_move_with_the_log() {
    let moving = version!(|ctx| PRICES.range(ctx, ..ctx.index() as u8 - 5).reverse());
    let host = begun(moving);
    let first_end = host.index() as u8 - 5;
    assert!((3..8).contains(&first_end));
    assert_eq!(finish(host), Ok((0..8).map(|key| u64::from(key < first_end)).collect()));

    let beyond_all = version!(|ctx| PRICES.range(ctx, ..ctx.index() as u8 + 8).reverse());
    assert_eq!(corrected(begun(beyond_all), beyond_all), Ok(vec![1; 8]));
}

#[test]
fn a_migration_continues_with_the_token_of_an_earlier_sdk() {
    let up = version!(|ctx| PRICES.range(ctx, ..));
    let down = version!(|ctx| PRICES.range(ctx, ..).reverse());
    for (version, last_key) in [(up, 1_u8), (down, 6)] {
        let mut host = begun(version);
        let mut token = Vec::new();
        AsKey::<u8>::write(&last_key, &mut token);
        let row = host.read(|ctx| MIGRATED.get(ctx, "raise")).unwrap().unwrap();
        let row = abi::Migrated { token: token.into(), ..row };
        host.state_mut().insert(MIGRATED.stored_key("raise"), row.to_stored());

        assert_eq!(corrected(host, version), Ok(vec![1; 8]));
    }
}
