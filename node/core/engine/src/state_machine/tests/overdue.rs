//! Attempts of one call that are further apart than its key is kept.

use balsa_protocol::command::{self as pb, command::Kind};

use crate::command::{Outcome, Refusal};
use crate::testing::shop::{SHOP, request, to_mail, with_shop};

#[test]
fn a_call_runs_once_whatever_the_clock_of_its_node_says() {
    for ahead_ms in [-60_000, 0, 60_000] {
        with_shop(|shop| {
            let Kind::Call(call) = request(SHOP, "Send", to_mail(""), "key") else { panic!() };
            let received_ms = shop.now_ms.saturating_add_signed(ahead_ms);
            let attempt = Kind::Call(pb::Call { received_ms, ..call });
            let first = shop.enter(attempt.clone());
            while shop.enter(attempt.clone()) == first {
                shop.now_ms += 10_000;
            }
            assert_eq!(shop.enter(attempt), Outcome::Refused(Refusal::Overdue));
            assert_eq!(shop.counts(), [1, 0, 0, 0]);
        });
    }
}
