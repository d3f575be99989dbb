//! The state: the nine tables of the specification (1.3), and two secondary indexes.

use std::fmt::Debug;

use balsa_sdk::collections::Collections;
use balsa_sdk::{Index, IndexedMap, Map, Status};

use crate::proto::tpcc::v1::{
    Customer, District, History, Item, NewOrder, Order, OrderLine, Stock, Warehouse,
};

/// Each warehouse has the districts from 1 to this number.
pub(crate) const DISTRICTS_PER_WAREHOUSE: u32 = 10;

/// The ids of a warehouse and a district.
pub(crate) type DistrictKey = (u32, u32);
/// The ids of a warehouse, a district and a customer.
pub(crate) type CustomerKey = (u32, u32, u32);
/// The ids of a warehouse, a district and an order.
pub(crate) type OrderKey = (u32, u32, u32);
/// The key of an order, and the number of a line.
type LineKey = (u32, u32, u32, u32);
/// The ids of a warehouse and an item.
type StockKey = (u32, u32);
/// The key of a district, a last name and a first name.
type NameKey = (u32, u32, String, String);

pub(crate) const WAREHOUSES: Map<u32, Warehouse> = Map::new("warehouses");
pub(crate) const DISTRICTS: Map<DistrictKey, District> = Map::new("districts");
pub(crate) const ITEMS: Map<u32, Item> = Map::new("items");
pub(crate) const STOCK: Map<StockKey, Stock> = Map::new("stock");

pub(crate) static CUSTOMERS: IndexedMap<CustomerKey, Customer> =
    IndexedMap::new("customers", &[&CUSTOMERS_BY_NAME]);
pub(crate) static CUSTOMERS_BY_NAME: Index<NameKey, CustomerKey, Customer> =
    Index::new(&CUSTOMERS, "customers_by_name", |&(warehouse_id, district_id, _), customer| {
        vec![(warehouse_id, district_id, customer.last_name.clone(), customer.first_name.clone())]
    });

/// The specification gives payments no key, but a map needs one. So they get ids from a counter.
pub(crate) const HISTORY: Map<u64, History> = Map::new("history");
pub(crate) const LAST_HISTORY_ID: balsa_sdk::Item<u64> = balsa_sdk::Item::new("last_history_id");

pub(crate) static ORDERS: IndexedMap<OrderKey, Order> =
    IndexedMap::new("orders", &[&ORDERS_BY_CUSTOMER]);
pub(crate) static ORDERS_BY_CUSTOMER: Index<CustomerKey, OrderKey, Order> =
    Index::new(&ORDERS, "orders_by_customer", |&(warehouse_id, district_id, _), order| {
        vec![(warehouse_id, district_id, order.customer_id)]
    });
pub(crate) const ORDER_LINES: Map<LineKey, OrderLine> = Map::new("order_lines");
/// The orders that wait for their delivery. The first one of a district is its oldest.
pub(crate) const NEW_ORDERS: Map<OrderKey, NewOrder> = Map::new("new_orders");

pub(crate) static COLLECTIONS: Collections = balsa_sdk::collections![
    WAREHOUSES,
    DISTRICTS,
    ITEMS,
    STOCK,
    CUSTOMERS,
    CUSTOMERS_BY_NAME,
    HISTORY,
    LAST_HISTORY_ID,
    ORDERS,
    ORDERS_BY_CUSTOMER,
    ORDER_LINES,
    NEW_ORDERS,
];

/// The error for a row that does not exist. It is not NOT_FOUND, because clients take that code
/// for the rollback that an unknown item causes.
pub(crate) fn missing(what: &str, key: impl Debug) -> Status {
    Status::invalid_argument(format!("there is no {what} {key:?}"))
}
