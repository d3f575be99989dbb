//! What customers and the payment service have seen, and whether the cluster's state fits it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use balsa_protocol::command::command::Kind;
use balsa_protocol::command::{Command, EffectState};
use balsa_protocol::raft::Entry;
use balsa_protocol::raft::entry::Payload;
use parking_lot::Mutex;
use prost::Message;

use super::service::Keys;
use super::shop::{CANCELS, Plan, mark};
use crate::report::{count, fail};

/// By key: how many requests have arrived, if an answer in the log is certain of that.
static CERTAIN: Mutex<BTreeMap<String, usize>> = Mutex::new(BTreeMap::new());

/// Notes an entry that a node applies.
pub(crate) fn observe(entry: &Entry) {
    if let Some(Payload::Command(bytes)) = &entry.payload
        && let Ok(Command { kind: Some(Kind::Answers(all)), .. }) = Command::decode(bytes.clone())
    {
        let certain = all.answers.into_iter().filter(|answer| answer.is_certain);
        CERTAIN.lock().extend(certain.map(|it| (it.key, usize::from(it.response.is_some()))));
    }
}

/// Effects are known by their tokens.
#[derive(Default)]
pub(super) struct Record {
    /// The service accepts all charges, and no handler fails.
    pub(super) is_mended: bool,
    /// The service acts on charges, but sends no response.
    pub(super) is_silent: bool,
    pub(super) target_keys: Keys,
    /// A clock was far behind. A leader that has followed it cannot tell the age of an effect.
    pub(super) may_lag: bool,
    orders: u32,
    /// From replies and from requests.
    keys: BTreeMap<u32, String>,
    /// When each request came.
    arrived: BTreeMap<u32, Vec<Instant>>,
    /// Orders with an error that says that they were not applied.
    refused: BTreeSet<u32>,
    /// Orders that a recovery has lost.
    lost: BTreeSet<u32>,
    /// The effect of each answer, and whether it says "paid".
    receipts: BTreeMap<u32, (u32, bool)>,
    /// Effects that must not be sent again.
    settled: BTreeSet<u32>,
}

/// The shop's books and the outbox, while no effect waits.
#[derive(Default)]
pub(super) struct Stock {
    pub(super) deposits: Vec<u64>,
    pub(super) refunds: Vec<u64>,
    pub(super) sent: Vec<u64>,
    pub(super) keys: Vec<u64>,
    pub(super) answers: Vec<u64>,
    pub(super) closed: Vec<u64>,
    /// By the marks of their keys.
    pub(super) listed: BTreeMap<u64, EffectState>,
}

impl Record {
    /// The token of a new order.
    pub(super) fn order(&mut self, plan: Plan) -> u32 {
        self.orders += 1;
        plan.token(self.orders)
    }

    pub(super) fn refuse(&mut self, token: u32) {
        self.refused.insert(token);
    }

    /// The order may run again from now on, but its effect must then have the same key.
    pub(super) fn lose(&mut self, token: u32) {
        self.lost.insert(token);
        self.settled.remove(&token);
        // The recovered cluster knows only of its own attempts.
        self.arrived.remove(&token);
        CERTAIN.lock().remove(&self.keys[&token]);
    }

    pub(super) fn requests(&self, token: u32) -> usize {
        self.arrived.get(&token).map_or(0, Vec::len)
    }

    /// An effect has become visible outside of the cluster.
    pub(super) fn see(&mut self, token: u32, key: &str) {
        if Plan::of(token).fails_command() {
            fail(format!("effect {token} is of a failed command"));
        }
        let first = self.keys.entry(token).or_insert_with(|| key.into());
        if first != key {
            fail(format!("effect {token} has two keys: {first} and {key}"));
        }
    }

    pub(super) fn arrive(&mut self, token: u32, key: &str) {
        tracing::debug!(token, key, "a request has arrived");
        self.see(token, key);
        if self.settled.contains(&token) {
            fail(format!("effect {token} was sent after its answer was applied"));
        }
        let arrived = self.arrived.entry(token).or_default();
        if let Some(age) = arrived.first().map(Instant::elapsed)
            && !self.target_keys.are_known_after(age)
        {
            fail(format!("effect {token} is done twice: it has come again after {age:?}"));
        }
        count("effects", if arrived.is_empty() { "sent" } else { "sent again" });
        arrived.push(Instant::now());
    }

    /// The last request was not acted on. Without a handler, an operator may have it sent anew.
    pub(super) fn decline(&mut self, token: u32) {
        if Plan::of(token) == Plan::NoHandler {
            self.arrived.entry(token).or_default().pop();
        }
    }

    /// No handler was wrongly told that no other attempt has arrived.
    fn check_certainty(&self) {
        for (token, key) in self.keys.iter().filter(|it| Plan::of(*it.0) != Plan::NoHandler) {
            let Some(told) = CERTAIN.lock().get(key).copied() else { continue };
            let arrived = self.requests(*token);
            if arrived != told {
                fail(format!("effect {token} has arrived {arrived} times, and not {told}"));
            }
            count("effects", if told == 0 { "certainly not sent" } else { "certainly sent once" });
        }
    }

    /// The receipt for a new answer.
    pub(super) fn answer(&mut self, token: u32, is_paid: bool) -> u32 {
        if self.receipts.values().any(|other| *other == (token, !is_paid)) {
            count("effects", "answered twice and differently");
        }
        let receipt = self.receipts.len() as u32 + 1;
        self.receipts.insert(receipt, (token, is_paid));
        receipt
    }

    pub(super) fn check(&mut self, stock: &Stock) {
        let answers = stock.answers.iter().map(|line| (*line as u32, (line >> 32) as u32));
        let answers = once_each("the answer to effect", answers);
        let sent = stock.sent.iter().map(|token| *token as u32).zip(stock.keys.iter().copied());
        let sent = once_each("the command of effect", sent);
        self.check_commits(stock, &sent);
        for (token, key) in &sent {
            self.check_end(*token, answers.get(token).copied(), stock.listed.get(key).copied());
        }
        self.check_books(stock, &answers);
        self.check_certainty();
    }

    /// All effects that were seen are committed, each with a key of its own.
    fn check_commits(&self, stock: &Stock, sent: &BTreeMap<u32, u64>) {
        let keys = BTreeSet::from_iter(sent.values());
        if keys.len() < sent.len() {
            fail("two effects have the same key");
        }
        if stock.listed.keys().any(|key| !keys.contains(key)) {
            fail("a listed effect is of a failed command");
        }
        for (token, key) in &self.keys {
            match sent.get(token) {
                None if self.lost.contains(token) => {}
                None => fail(format!("effect {token} is of a failed command, or of a lost one")),
                Some(its) if *its != mark(key) => fail(format!("effect {token} has two keys")),
                Some(_) => {}
            }
        }
        let has_failed = |it: &&u32| self.refused.contains(it) || Plan::of(**it).fails_command();
        if let Some(token) = sent.keys().find(has_failed) {
            fail(format!("the books have order {token}, which has failed"));
        }
    }

    /// An effect has got one of its own answers, or is listed as failed.
    fn check_end(&mut self, token: u32, receipt: Option<u32>, listed: Option<EffectState>) {
        let (plan, may_fail) = (Plan::of(token), !self.is_mended);
        let is_its = |receipt| self.receipts.get(&receipt).is_some_and(|(of, _)| *of == token);
        let is_paid = || self.receipts.values().any(|answer| *answer == (token, true));
        let may_be_risky = self.target_keys != Keys::Kept || self.may_lag;
        let end = match (plan == Plan::NoHandler, receipt, listed) {
            (true, None, None) if is_paid() => "done without a handler",
            (true, None, Some(EffectState::Failed)) if may_fail => {
                return count("effects", "failed without a handler");
            }
            (true, None, Some(EffectState::Unknown)) if may_be_risky => "too risky to retry",
            (_, None, None) => {
                fail(format!("effect {token} is lost: not answered, and not listed"))
            }
            (_, None, Some(EffectState::Failed)) if may_fail && plan.fails_handler() => {
                "failed in its handler"
            }
            _ if may_fail && plan.fails_handler() => {
                fail(format!("the books have the failed handler of effect {token}"))
            }
            (false, Some(0), Some(EffectState::Unknown)) => "given up",
            (false, Some(receipt), None) if is_its(receipt) => "answer applied",
            _ => fail(format!("effect {token} ({plan:?}) ends with {receipt:?} and {listed:?}")),
        };
        if self.settled.insert(token) {
            count("effects", end);
        }
    }

    /// Commands and handlers have done all of their work, or none.
    fn check_books(&self, stock: &Stock, answers: &BTreeMap<u32, u32>) {
        let (charges, cancellations): (Vec<_>, Vec<_>) =
            stock.sent.iter().partition(|token| **token as u32 & CANCELS == 0);
        let with = |has: &dyn Fn(u32) -> bool| {
            let is_one = |token: &u64| answers.get(&(*token as u32)).is_some_and(|it| has(*it));
            charges.iter().copied().filter(is_one).collect()
        };
        let cancelled = cancellations.iter().map(|token| token - u64::from(CANCELS)).collect();
        let books: [(_, Vec<u64>, Vec<u64>); _] = [
            ("deposits", stock.deposits.clone(), charges.clone()),
            ("refunds", stock.refunds.clone(), with(&|it| it == 0 || !self.receipts[&it].1)),
            ("cancellations", cancelled, with(&|receipt| receipt == 0)),
            ("writes of a failed callee", stock.closed.clone(), Vec::new()),
        ];
        for (name, mut found, mut expected) in books {
            found.sort_unstable();
            expected.sort_unstable();
            if found != expected {
                fail(format!("the {name} are {found:?}, and not {expected:?}"));
            }
        }
    }
}

fn once_each<T>(what: &str, lines: impl Iterator<Item = (u32, T)>) -> BTreeMap<u32, T> {
    let mut all = BTreeMap::new();
    for (token, value) in lines {
        if all.insert(token, value).is_some() {
            fail(format!("{what} {token} was applied twice"));
        }
    }
    all
}
