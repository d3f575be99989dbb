//! The books agree with the shelves, and the shelves with the reserved orders.

use std::collections::BTreeMap;

use balsa_sdk::{Status, View};

use crate::proto::warehouse::v1::State;
use crate::schema::{ARTICLES, EXPIRIES, ORDERS, UNITS};

pub fn check(ctx: &View) -> Result<(), Status> {
    let mut held = BTreeMap::<String, u32>::new();
    for entry in ORDERS.range(ctx, ..) {
        let (id, order) = entry?;
        if order.state() != State::Reserved {
            continue;
        }
        if EXPIRIES.get(ctx, &id)?.is_none() {
            return Err(Status::internal(format!("order {id} never expires")));
        }
        for line in order.lines {
            *held.entry(line.sku).or_default() += line.quantity;
        }
    }

    let mut units = 0;
    for entry in ARTICLES.range(ctx, ..) {
        let (sku, article) = entry?;
        let ordered = held.get(&sku).copied().unwrap_or(0);
        if article.reserved != ordered {
            let reserved = article.reserved;
            return Err(Status::internal(format!("{sku}: {reserved} reserved, {ordered} ordered")));
        }
        units += i64::from(article.on_hand);
    }

    let booked = UNITS.get_or_default(ctx)?;
    if units != booked {
        return Err(Status::internal(format!("{units} units are on hand, and {booked} booked")));
    }
    Ok(())
}
