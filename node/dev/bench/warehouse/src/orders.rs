//! An order holds its lines, until it is shipped or cancelled.

use balsa_sdk::{Context, Status, View};

use crate::articles;
use crate::proto::warehouse::v1::{Address, Article, Line, Order, State};
use crate::release::{RELEASE, has_fault};
use crate::schema::{BY_CUSTOMER, CANCELLED, EXPIRIES, LAST_ID, ORDERS, with_year};

pub fn load(ctx: &mut Context, orders: Vec<Order>) -> Result<(), Status> {
    let mut last_id = LAST_ID.get_or_default(ctx)?;
    for order in orders {
        if ORDERS.contains(ctx, &order.id) {
            return Err(Status::already_exists(format!("order {} exists", order.id)));
        }
        last_id = last_id.max(order.id);
        add(ctx, order)?;
    }
    LAST_ID.set(ctx, &last_id)
}

pub fn reserve(ctx: &mut Context, order: Order) -> Result<u64, Status> {
    let id = ctx.next_id(LAST_ID.get_or_default(ctx)?);
    LAST_ID.set(ctx, &id)?;
    add(ctx, Order { id, state: State::Reserved.into(), ..order })?;
    Ok(id)
}

fn add(ctx: &mut Context, order: Order) -> Result<(), Status> {
    let order = if RELEASE >= 2 { with_year(0, order)? } else { order };
    if order.state() == State::Reserved {
        hold(ctx, &order.lines)?;
        EXPIRIES.set(ctx, &order.id, ctx.now_ms() + u64::from(order.hold_seconds) * 1000)?;
    }
    ORDERS.insert(ctx, &order.id, &order)?;
    Ok(())
}

fn hold(ctx: &mut Context, lines: &[Line]) -> Result<(), Status> {
    let held = |ctx: &View, line: &Line| -> Result<Article, Status> {
        let article = articles::get(ctx, &line.sku)?;
        Ok(Article { reserved: article.reserved + line.quantity, ..article })
    };

    // The fault: all articles are read first, so a second line of an article replaces the first.
    if has_fault("repeated-line") {
        let all = lines.iter().map(|line| held(ctx, line)).collect::<Result<Vec<_>, _>>()?;
        return all.iter().try_for_each(|article| articles::store(ctx, article));
    }
    for line in lines {
        let article = held(ctx, line)?;
        articles::store(ctx, &article)?;
    }
    Ok(())
}

/// Returns the route of the parcel.
pub fn ship(ctx: &mut Context, id: u64) -> Result<String, Status> {
    let mut order = reserved(ctx, id)?;
    for line in &order.lines {
        let mut article = articles::get(ctx, &line.sku)?;
        article.reserved -= line.quantity;
        article.on_hand -= line.quantity;
        articles::store(ctx, &article)?;
        articles::book(ctx, -i64::from(line.quantity))?;
    }

    order.invoice = format!("W{id}");
    close(ctx, &mut order, State::Shipped)?;
    Ok(order.address.as_ref().map_or_else(|| "counter".into(), route))
}

fn route(Address { country, postcode }: &Address) -> String {
    // The fault: some countries have no postcodes.
    let region =
        if has_fault("postcode") { &postcode[..2] } else { postcode.get(..2).unwrap_or("") };
    format!("{country}{region}")
}

/// The handler of `EXPIRIES`. Counts the lost orders of each country.
pub fn expire(ctx: &mut Context, id: u64) -> Result<(), Status> {
    let mut order = reserved(ctx, id)?;
    release(ctx, &order.lines)?;
    close(ctx, &mut order, State::Cancelled)?;

    // The fault: an order that is collected has no address.
    let address = if has_fault("expiry") {
        order.address.unwrap()
    } else {
        order.address.unwrap_or_default()
    };
    let count = CANCELLED.get_or_default(ctx, &address.country)? + 1;
    CANCELLED.insert(ctx, &address.country, &count)
}

/// The migration of release 1: the showroom closes, and its exhibits go back on sale.
pub fn close_showroom(ctx: &mut Context) -> Result<(), Status> {
    let orders = BY_CUSTOMER.of(ctx, "showroom").collect::<Result<Vec<_>, _>>()?;
    for (_, mut order) in orders.into_iter().filter(|(_, order)| order.state() == State::Reserved) {
        // The fault: the articles stay reserved.
        if !has_fault("showroom") {
            release(ctx, &order.lines)?;
        }
        close(ctx, &mut order, State::Cancelled)?;
    }
    Ok(())
}

pub fn latest(ctx: &View, customer: &str) -> Result<Vec<Order>, Status> {
    BY_CUSTOMER.of(ctx, customer).reverse().limit(5).map(|entry| Ok(entry?.1)).collect()
}

fn reserved(ctx: &View, id: u64) -> Result<Order, Status> {
    let order = ORDERS.get(ctx, &id)?.filter(|order| order.state() == State::Reserved);
    order.ok_or_else(|| Status::failed_precondition(format!("order {id} is not reserved")))
}

fn release(ctx: &mut Context, lines: &[Line]) -> Result<(), Status> {
    for line in lines {
        let mut article = articles::get(ctx, &line.sku)?;
        article.reserved -= line.quantity;
        articles::store(ctx, &article)?;
    }
    Ok(())
}

fn close(ctx: &mut Context, order: &mut Order, state: State) -> Result<(), Status> {
    order.set_state(state);
    EXPIRIES.cancel(ctx, &order.id)?;
    ORDERS.insert(ctx, &order.id, order)?;
    Ok(())
}
