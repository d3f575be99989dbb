//! Stock-Level (2.8): counts the items of a district's last orders that are low in stock.

use std::collections::BTreeSet;

use balsa_sdk::{Status, View, fields};

use crate::proto::tpcc::v1::{OrderLine, Stock, StockLevelRequest, StockLevelResponse};
use crate::tables::{DISTRICTS, ORDER_LINES, STOCK, missing};

const RECENT_ORDERS: u32 = 20;

pub(crate) fn count_low(
    ctx: &View,
    StockLevelRequest { warehouse_id, district_id, threshold }: StockLevelRequest,
) -> Result<StockLevelResponse, Status> {
    let district_key = (warehouse_id, district_id);
    let district =
        DISTRICTS.get(ctx, &district_key)?.ok_or_else(|| missing("district", district_key))?;

    let first_order_id = district.next_order_id.saturating_sub(RECENT_ORDERS);
    let start = (warehouse_id, district_id, first_order_id, 0);
    let end = (warehouse_id, district_id, district.next_order_id, 0);
    // An item counts once, however many lines have it.
    let mut item_ids = BTreeSet::new();
    for entry in ORDER_LINES.range(ctx, start..end).select(fields!(OrderLine { item_id })) {
        let (_, item_id) = entry?;
        item_ids.insert(item_id);
    }

    let mut low_stock = 0;
    for item_id in item_ids {
        let stock_key = (warehouse_id, item_id);
        let quantity = STOCK.select(ctx, &stock_key, fields!(Stock { quantity }))?;
        if quantity.ok_or_else(|| missing("stock", stock_key))? < threshold {
            low_stock += 1;
        }
    }
    Ok(StockLevelResponse { low_stock })
}
