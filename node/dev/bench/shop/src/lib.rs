//! The shop in Rust. The benchmark puts this file into a new project, which has users' settings.

use balsa_sdk::collections::Collections;
use balsa_sdk::{Context, Index, IndexedMap, Item, Map, Status, View, fields};
use proto::shop::v1::{Batch, Line, Number, Order, Orders, Question, Shop, ShopServer};

mod proto;

const STOCKS: Map<String, i32> = Map::new("stocks");
const LAST_ID: Item<u64> = Item::new("last-id");
static ORDERS: IndexedMap<u64, Order> = IndexedMap::new("orders", &[&BY_CUSTOMER]);
static BY_CUSTOMER: Index<String, u64, Order> =
    Index::new(&ORDERS, "by-customer", |_, order| vec![order.customer.clone()]);
static COLLECTIONS: Collections = balsa_sdk::collections![STOCKS, LAST_ID, ORDERS, BY_CUSTOMER];

struct Module;

impl Shop for Module {
    fn restock(ctx: &mut Context, line: Line) -> Result<Number, Status> {
        Ok(Number { value: change_stock(ctx, &line.article, line.count)?, ticket: 0 })
    }

    fn place(ctx: &mut Context, order: Order) -> Result<Number, Status> {
        for line in &order.lines {
            change_stock(ctx, &line.article, -line.count)?;
        }
        Ok(Number { value: store(ctx, order)?, ticket: 0 })
    }

    fn load(ctx: &mut Context, batch: Batch) -> Result<Number, Status> {
        for line in batch.stocks {
            STOCKS.insert(ctx, &line.article, &line.count)?;
        }
        for order in batch.orders {
            store(ctx, order)?;
        }
        Ok(Number::default())
    }

    fn stock(ctx: &View, Question { name, ticket }: Question) -> Result<Number, Status> {
        Ok(Number { value: STOCKS.get_or_default(ctx, &name)?, ticket })
    }

    fn latest(ctx: &View, Question { name, ticket }: Question) -> Result<Orders, Status> {
        let page = BY_CUSTOMER.of(ctx, &name).reverse().page(ctx, 20, &[])?;
        Ok(Orders { orders: page.entries.into_iter().map(|(_, order)| order).collect(), ticket })
    }

    fn revenue(ctx: &View, Question { name, ticket }: Question) -> Result<Number, Status> {
        let mut value = 0;
        for entry in BY_CUSTOMER.of(ctx, &name).limit(200).select(fields!(Order { total })) {
            let (_, total) = entry?;
            value += total;
        }
        Ok(Number { value, ticket })
    }
}

fn change_stock(ctx: &mut Context, article: &str, change: i32) -> Result<i32, Status> {
    let stock = STOCKS.get_or_default(ctx, article)? + change;
    if stock < 0 {
        return Err(Status::failed_precondition(format!("{article} is sold out")));
    }
    STOCKS.insert(ctx, article, &stock)?;
    Ok(stock)
}

/// Returns its total.
fn store(ctx: &mut Context, mut order: Order) -> Result<i32, Status> {
    order.id = LAST_ID.get_or_default(ctx)? + 1;
    order.total = order.lines.iter().map(|line| line.count * line.cents).sum();
    LAST_ID.set(ctx, &order.id)?;
    ORDERS.insert(ctx, &order.id, &order)?;
    Ok(order.total)
}

balsa_sdk::export!(ShopServer<Module>, collections = COLLECTIONS);
