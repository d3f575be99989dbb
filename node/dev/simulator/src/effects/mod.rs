//! Calls between modules, and effects, with `--effects`.
//!
//! Customers buy at a [`shop`], which sends charges to a bad [`service`], while an operator pauses
//! and retries them. The [`record`] is checked twice: when the faults are over, and again when shop
//! and service are mended and all failed effects were retried.

mod customer;
mod record;
pub(crate) mod service;
pub(crate) mod shop;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use balsa_client::{Client, Error, Read};
use balsa_engine::sending::NotAgain;
use balsa_protocol::admin::effects_change::Kind;
use balsa_protocol::admin::{EffectStatus, EffectsChange, EffectsRequest};
use balsa_protocol::command::EffectState;
use futures::future::join_all;
use prost::Message;
use rand::{random_bool, random_range};
use tokio::task::JoinSet;

pub(crate) use self::customer::{Customer, Purchase};
pub(crate) use self::record::observe;
use self::record::{Record, Stock};
use self::shop::{Order, Plan, Totals};
use crate::clients::{pause, was_not_applied};
use crate::cluster::{CLIENT_PORT, PEER_PORT};
use crate::module::CLOSED;
use crate::report::{count, fail};
use crate::world::{World, read_book};

const TIMEOUT: Duration = Duration::from_secs(4);

/// The running clients and the service. They end when this is dropped.
pub(crate) struct Clients {
    market: Rc<Market>,
    callers: JoinSet<()>,
    _others: JoinSet<()>,
}

struct Market {
    world: Rc<World>,
    record: Rc<RefCell<Record>>,
    /// The number of answers in the watcher's last message.
    watched: Cell<u64>,
}

impl Clients {
    pub(crate) fn start(world: &Rc<World>) -> Self {
        let market = Rc::new(Market::new(world));
        let (mut callers, mut others) = (JoinSet::new(), JoinSet::new());
        callers.spawn_local(market.clone().buy_at_random());
        callers.spawn_local(market.clone().operate());
        others.spawn_local(market.clone().watch());
        others.spawn_local(service::serve(market.record.clone()));
        Self { market, callers, _others: others }
    }

    /// For a cluster without faults.
    pub(crate) async fn check(self) {
        drop(self.callers);
        let (market, world) = (&self.market, &self.market.world);
        market.check_at_rest().await;
        market.record.borrow_mut().is_mended = true;
        let client = market.client(CLIENT_PORT);
        let is_mended = async || client.command(shop::MEND, "").await.is_ok();
        world.demand("the shop is mended", is_mended).await;
        world.demand("failed effects are retried", async || market.retry_failed().await).await;
        world.demand("the shop sells", async || market.buy(&client, Plan::Plain).await).await;
        let answers = market.check_at_rest().await.answers.len() as u64;
        world
            .demand("the shop's watcher has caught up", async || market.watched.get() >= answers)
            .await;
        count("checks", "effects and answers");
    }
}

impl Market {
    fn new(world: &Rc<World>) -> Self {
        let market = Self { world: world.clone(), record: Rc::default(), watched: 0.into() };
        market.record.borrow_mut().target_keys = world.scenario.target_keys;
        market
    }

    fn client(&self, port: u16) -> Client {
        World::client_of(self.world.nodes_shuffled(), port, TIMEOUT)
    }

    /// In bursts, so that entries have several answers.
    async fn buy_at_random(self: Rc<Self>) {
        let any = || Plan::ALL[random_range(0..Plan::ALL.len())];
        loop {
            pause(self.world.scenario.client_pause * 3).await;
            let client = self.client(CLIENT_PORT);
            let buy = |_| self.buy(&client, if random_bool(0.4) { Plan::Plain } else { any() });
            join_all((0..random_range(1..5)).map(buy)).await;
        }
    }

    /// Returns whether the order is known to be applied.
    async fn buy(&self, client: &Client, plan: Plan) -> bool {
        let token = self.record.borrow_mut().order(plan);
        let seen = self.world.history.borrow().acknowledged();
        let result = client.command(shop::BUY, Order { token }.encode_to_vec()).await;
        let mut record = self.record.borrow_mut();
        match &result {
            Ok(reply) => record.see(token, &decode::<String>(&reply.message)),
            Err(Error::Rejected(_)) if plan.fails_command() => count("effects", "command failed"),
            Err(error) if self.was_refused(error, seen) => record.refuse(token),
            Err(_) => {}
        }
        result.is_ok()
    }

    fn was_refused(&self, error: &Error, seen: u64) -> bool {
        // A new cluster gets its modules and its target one by one.
        let reasons = ["UNKNOWN_METHOD", "TARGET_NOT_ALLOWED"];
        if let Error::Refused(refusal) = error
            && let Some(reason) = refusal.reason.as_deref().filter(|it| reasons.contains(it))
        {
            count("effects", &format!("command refused: {reason}"));
            return true;
        }
        was_not_applied(&self.world, error, seen)
    }

    async fn operate(self: Rc<Self>) {
        loop {
            pause(Duration::from_secs(6)).await;
            match random_range(0..3) {
                0 => _ = self.change(Kind::Retry, EffectState::Waiting).await,
                1 => _ = self.change(Kind::Retry, EffectState::Failed).await,
                _ => {
                    self.change(Kind::Pause, EffectState::Waiting).await;
                    pause(Duration::from_secs(1)).await;
                    while !self.resume().await {
                        pause(Duration::from_secs(1)).await;
                    }
                }
            }
        }
    }

    /// Returns how many effects it has changed.
    async fn change(&self, kind: Kind, queue: EffectState) -> Option<u64> {
        let mut change = EffectsChange { kind: kind.into(), ..EffectsChange::default() };
        if kind == Kind::Retry {
            (change.target, change.queue, change.last) =
                ("payments".into(), queue.into(), u64::MAX);
        }
        let changed = self.client(PEER_PORT).change_effects(&change).await.ok()?;
        count("effects", &format!("operator: {kind:?}"));
        Some(changed.count)
    }

    async fn resume(&self) -> bool {
        self.change(Kind::Resume, EffectState::Waiting).await.is_some()
    }

    /// Returns whether none is left, and none can fail any more.
    async fn retry_failed(&self) -> bool {
        self.change(Kind::Retry, EffectState::Failed).await;
        let is_final = |state: &EffectState| *state == EffectState::Unknown;
        self.stock().await.is_some_and(|stock| stock.listed.values().all(is_final))
    }

    /// Seats and money add up in each state that any node shows.
    async fn watch(self: Rc<Self>) {
        loop {
            pause(Duration::from_millis(300)).await;
            let (client, read) = (self.client(CLIENT_PORT), Read::Stale { min_index: 0 });
            let Ok(mut stream) = client.query_stream(shop::WATCH, "", read).await else { continue };
            while let Ok(Some(message)) = stream.next().await {
                let totals: Totals = decode(&message);
                if totals.deposits.checked_sub(totals.refunds) != Some(totals.seats) {
                    fail(format!("seats and money do not add up: {totals:?}"));
                }
                self.watched.set(totals.answers);
                count("checks", "seats and money add up");
            }
        }
    }

    async fn check_at_rest(&self) -> Stock {
        let found = Cell::default();
        let rests = async || self.stock().await.map(|stock| found.set(stock)).is_some();
        self.world.demand("each effect is answered or has failed", rests).await;
        let stock = found.take();
        self.record.borrow_mut().may_lag = self.world.history.borrow().may_lag;
        self.record.borrow_mut().check(&stock);
        stock
    }

    /// `None` unless the outbox is at rest.
    async fn stock(&self) -> Option<Stock> {
        pause(Duration::from_millis(500)).await;
        let (operator, client) = (self.client(PEER_PORT), self.client(CLIENT_PORT));
        let list = async || operator.effects(&EffectsRequest::default()).await.ok();
        let outbox = list().await?;
        if outbox.paused {
            self.resume().await;
        }
        if outbox.targets.iter().any(|target| target.waiting + target.held > 0) {
            return None;
        }
        assert_eq!(outbox.next, "", "a run has less than a page of failed effects");
        let books = [shop::DEPOSITS, shop::REFUNDS, shop::SENT, shop::KEYS, shop::ANSWERS, CLOSED];
        let books = join_all(books.map(|book| read_book(&client, book))).await;
        let tokens = |at: usize| Some(books[at].as_ref()?.iter().map(|line| line.token).collect());
        let stock = Stock {
            deposits: tokens(0)?,
            refunds: tokens(1)?,
            sent: tokens(2)?,
            keys: tokens(3)?,
            answers: tokens(4)?,
            closed: tokens(5)?,
            listed: outbox.effects.iter().map(|it| (shop::mark(&it.key), state(it))).collect(),
        };
        // A command of a client that has given up can still arrive in between.
        (list().await? == outbox).then_some(stock)
    }
}

/// A failed effect that no retry sends counts as unknown.
fn state(effect: &EffectStatus) -> EffectState {
    // The log has only the words of a reason, and the nodes have those of this build.
    let is_reason = |why: NotAgain| effect.reason.contains(&why.to_string());
    let is_final = is_reason(NotAgain::AtMostOnce) || is_reason(NotAgain::TooLate);
    if is_final { EffectState::Unknown } else { effect.queue() }
}

fn decode<M: Message + Default>(message: &[u8]) -> M {
    M::decode(message).unwrap_or_else(|error| fail(error))
}
