//! A wholesale supplier, derived from TPC-C. Numbers such as 2.4 are clauses of its specification.
//!
//! `tables` declares the state, and each of the five transactions has a file. The benchmark puts
//! these files into a project from `balsa module new`, so that they are built as a user's would be.

use balsa_sdk::{Context, Limits, Status, View};
use proto::tpcc::v1::{
    DeliveryRequest, DeliveryResponse, NewOrderRequest, NewOrderResponse, OrderStatusRequest,
    OrderStatusResponse, PaymentRequest, PaymentResponse, StockLevelRequest, StockLevelResponse,
    Tpcc, TpccServer,
};

mod customers;
mod delivery;
mod invariant;
mod new_order;
mod order_status;
mod payment;
mod proto;
mod stock_level;
mod tables;
#[cfg(test)]
mod tests;

struct Module;

impl Tpcc for Module {
    fn new_order(ctx: &mut Context, request: NewOrderRequest) -> Result<NewOrderResponse, Status> {
        new_order::enter(ctx, request)
    }

    fn payment(ctx: &mut Context, request: PaymentRequest) -> Result<PaymentResponse, Status> {
        payment::book(ctx, request)
    }

    fn order_status(
        ctx: &View,
        request: OrderStatusRequest,
    ) -> Result<OrderStatusResponse, Status> {
        order_status::last_order(ctx, request)
    }

    fn delivery(ctx: &mut Context, request: DeliveryRequest) -> Result<DeliveryResponse, Status> {
        delivery::deliver_oldest(ctx, request)
    }

    fn stock_level(ctx: &View, request: StockLevelRequest) -> Result<StockLevelResponse, Status> {
        stock_level::count_low(ctx, request)
    }
}

/// The limit that a new project has.
const LIMITS: Limits = Limits::new().command_fuel(150_000_000);

balsa_sdk::export!(
    TpccServer<Module>,
    invariant = invariant::check,
    limits = LIMITS,
    // The first rows come from `balsa import`.
    editable = true,
    collections = tables::COLLECTIONS
);
