//! A warehouse with twelve faults, of which a version has at most one. `bench-review` puts these
//! files into a new project. sdk/typescript/examples/warehouse is the same module in TypeScript.

use balsa_sdk::{Context, Limits, Status, View};
use proto::warehouse::v1::{
    Done, Label, Line, Name, Order, OrderId, PriceChange, Rows, Shelf, Valuation, Warehouse,
    WarehouseServer,
};
use schema::COLLECTIONS;

mod articles;
mod invariant;
mod orders;
mod proto;
mod release;
mod schema;

struct Module;

impl Warehouse for Module {
    fn reserve(ctx: &mut Context, order: Order) -> Result<OrderId, Status> {
        Ok(OrderId { id: orders::reserve(ctx, order)? })
    }

    fn ship(ctx: &mut Context, OrderId { id }: OrderId) -> Result<Label, Status> {
        Ok(Label { route: orders::ship(ctx, id)? })
    }

    fn receive(ctx: &mut Context, line: Line) -> Result<Done, Status> {
        articles::receive(ctx, &line)?;
        Ok(Done {})
    }

    fn scan(ctx: &View, Name { name }: Name) -> Result<Shelf, Status> {
        articles::scan(ctx, &name)
    }

    fn latest(ctx: &View, Name { name }: Name) -> Result<Rows, Status> {
        Ok(Rows { orders: orders::latest(ctx, &name)?, ..Rows::default() })
    }

    fn load(ctx: &mut Context, rows: Rows) -> Result<Done, Status> {
        articles::load(ctx, rows.articles)?;
        orders::load(ctx, rows.orders)?;
        Ok(Done {})
    }

    fn write_off(ctx: &mut Context, line: Line) -> Result<Done, Status> {
        articles::write_off(ctx, &line)?;
        Ok(Done {})
    }

    fn reprice(ctx: &mut Context, change: PriceChange) -> Result<Done, Status> {
        articles::reprice(ctx, &change)?;
        Ok(Done {})
    }

    fn report(ctx: &View, Name { name }: Name) -> Result<Valuation, Status> {
        articles::report(ctx, &name)
    }
}

/// As in a new project.
const LIMITS: Limits = Limits::new().command_fuel(150_000_000);

balsa_sdk::export!(
    WarehouseServer<Module>,
    invariant = invariant::check,
    limits = LIMITS,
    collections = COLLECTIONS
);
