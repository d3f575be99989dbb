//! A customer of the shop, whom a [written scenario](crate::written) leads step by step.

use std::rc::Rc;

use balsa_client::{Call, Error, Kind, Reply};
use prost::Message;
use tokio::task::JoinSet;

use super::shop::{BUY, Order, Plan};
use super::{Market, decode, service};
use crate::cluster::CLIENT_PORT;
use crate::report::fail;
use crate::world::World;

/// The payment service accepts all charges, and ends when this is dropped.
pub(crate) struct Customer {
    market: Market,
    _service: JoinSet<()>,
}

/// An order with its idempotency key.
pub(crate) struct Purchase {
    token: u32,
    call: Call,
}

impl Customer {
    /// Returns once the shop sells, and no effect waits.
    pub(crate) async fn start(world: &Rc<World>) -> Self {
        let (market, mut tasks) = (Market::new(world), JoinSet::new());
        market.record.borrow_mut().is_mended = true;
        tasks.spawn_local(service::serve(market.record.clone()));

        let client = market.client(CLIENT_PORT);
        world.demand("the shop sells", async || market.buy(&client, Plan::Plain).await).await;
        market.check_at_rest().await;
        Self { market, _service: tasks }
    }

    /// Returns once the charge has arrived at the service.
    pub(crate) async fn buy(&self, key: String) -> Purchase {
        let token = self.market.record.borrow_mut().order(Plan::Plain);
        let call = Call::command(BUY, Order { token }.encode_to_vec());
        let purchase = Purchase { token, call: Call { kind: Kind::Command { key }, ..call } };
        self.send(&purchase).await.unwrap_or_else(|error| fail(error));

        let has_arrived = async || self.requests(&purchase) > 0;
        self.market.world.demand("the charge has arrived", has_arrived).await;
        purchase
    }

    /// Sends the order, for the first time or again.
    pub(crate) async fn send(&self, purchase: &Purchase) -> Result<Reply, Error> {
        let reply = self.market.client(CLIENT_PORT).call(&purchase.call).await?;
        self.market.record.borrow_mut().see(purchase.token, &decode::<String>(&reply.message));
        Ok(reply)
    }

    /// How often its charge has arrived, since it was bought or [lost](Self::lose).
    pub(crate) fn requests(&self, purchase: &Purchase) -> usize {
        self.market.record.borrow().requests(purchase.token)
    }

    /// No volume has the order any more.
    pub(crate) fn lose(&self, purchase: &Purchase) {
        self.market.record.borrow_mut().lose(purchase.token);
    }

    /// Sets whether the service acts on charges without a response.
    pub(crate) fn set_silent(&self, is_silent: bool) {
        self.market.record.borrow_mut().is_silent = is_silent;
    }

    /// Resumes effects, and checks the books once none waits. Returns how many have failed.
    pub(crate) async fn check(&self) -> usize {
        self.market.check_at_rest().await.listed.len()
    }
}
