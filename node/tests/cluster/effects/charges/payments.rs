//! The payment service of `modules/booking`, at its worst. It charges once for each key.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::harness::{Act, Received};

pub(super) const TIMEOUT: Duration = Duration::from_millis(500);

/// The first word of a card says how its charge goes.
pub(super) const CARDS: [&str; 9] =
    ["good", "declined", "failing", "hanging", "dropping", "late", "twice", "fickle", "silent"];

#[derive(Default)]
pub(super) struct Payments {
    /// The keys with which each card has arrived.
    pub(super) keys: BTreeMap<String, BTreeSet<String>>,
    /// The keys of the charges that are made and not cancelled.
    pub(super) charged: BTreeSet<String>,
    pub(super) cancelled: BTreeSet<String>,
}

impl Payments {
    pub(super) fn serve(&mut self, request: &Received) -> Act {
        if request.method != "DELETE" {
            return self.charge(request);
        }
        let charge = request.path.strip_prefix("/charges/").unwrap();
        self.charged.remove(charge);
        if self.cancelled.insert(charge.into()) { Act::Close } else { echo(200, request) }
    }

    fn charge(&mut self, request: &Received) -> Act {
        let (key, form) = (request.key(), String::from_utf8_lossy(&request.body));
        let card = form.split('&').find_map(|field| field.strip_prefix("card=")).unwrap();
        self.keys.entry(card.into()).or_default().insert(key.into());
        let answer = |status| echo(status, request);
        let late = || Act::InTurn(vec![Act::Wait(TIMEOUT * 6 / 5), answer(200)]);
        let (charges, act) = match (card.split('-').next().unwrap(), request.attempt) {
            _ if self.cancelled.contains(key) => (false, answer(410)),
            ("declined", _) => (false, answer(402)),
            ("failing", 1) => (false, answer(503)),
            ("failing", 2) => (true, answer(500)),
            ("hanging", 1) | ("silent", _) => (true, Act::Hang),
            ("dropping", 1) => (true, Act::Close),
            ("late" | "fickle", 1) => (true, late()),
            ("fickle", _) => (true, answer(202)),
            ("twice", _) => (true, at_once(answer(200), answer(402))),
            _ => (true, answer(200)),
        };
        if charges {
            self.charged.insert(key.into());
        }
        act
    }
}

/// A response that gives the secret away.
fn echo(status: u16, request: &Received) -> Act {
    let secret = request.header("authorization").unwrap_or_default();
    Act::answer_with(status, &[("etag", secret)], &format!("you have sent {secret}"))
}

/// Two responses in one write. No client could tell a later one from the next request's response.
fn at_once(first: Act, second: Act) -> Act {
    let (Act::Write(first), Act::Write(second)) = (first, second) else { panic!("no responses") };
    Act::Write([first, second].concat())
}
