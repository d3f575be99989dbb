//! What each release stores, and how it converts the rows of the release before.

use balsa_sdk::collections::{Collections, MapCopy, Migration, Timers};
use balsa_sdk::{Index, IndexedMap, Item, Map, Status, collections};

use crate::orders::{close_showroom, expire};
use crate::proto::warehouse::v1::{Article, Order};
use crate::release::{RELEASE, has_fault};

pub static ARTICLES: IndexedMap<String, Article> = match RELEASE {
    0..3 => IndexedMap::new("articles", &[&BY_BARCODE, &BY_SUPPLIER]),
    _ => IndexedMap::new("articles", &[&BY_BARCODE, &BY_SUPPLIER]).versioned(1, in_capitals),
};
pub static BY_BARCODE: Index<String, String, Article> =
    Index::unique(&ARTICLES, "by-barcode", |_, article| vec![article.barcode.clone()]);
pub static BY_SUPPLIER: Index<String, String, Article> =
    Index::new(&ARTICLES, "by-supplier", |_, article| vec![article.supplier.clone()]);
/// The units of all articles, according to the books.
pub const UNITS: Item<i64> = Item::new("units");

pub static ORDERS: IndexedMap<u64, Order> = match RELEASE {
    0..2 => IndexedMap::new("orders", &[&BY_CUSTOMER]),
    2..4 => IndexedMap::new("orders", &[&BY_CUSTOMER]).versioned(1, with_year),
    _ => IndexedMap::new("orders", &[&BY_CUSTOMER, &BY_DOMAIN]).versioned(1, with_year),
};
pub static BY_CUSTOMER: Index<String, u64, Order> =
    Index::new(&ORDERS, "by-customer", |_, order| vec![order.customer.clone()]);
static BY_DOMAIN: Index<String, u64, Order> = Index::new(&ORDERS, "by-domain", mail_domain);
pub const LAST_ID: Item<u64> = Item::new("last-id");
pub const EXPIRIES: Timers<u64> = Timers::new("expiries", expire);
/// The number of expired orders, by country.
pub const CANCELLED: Map<String, u64> = Map::new("cancelled");
/// The ids of shipped orders.
const INVOICES: Map<String, u64> = Map::new("invoices");

/// The collections of the first release, and these.
macro_rules! first_and {
    ($($added:ident),*) => {
        collections![
            ARTICLES, BY_BARCODE, BY_SUPPLIER, UNITS, ORDERS, BY_CUSTOMER, LAST_ID, EXPIRIES,
            CANCELLED $(, $added)*
        ]
    };
}

const MIGRATIONS: &[Migration] = &[Migration::new("close-showroom", close_showroom)];
static COPIES: [MapCopy; 1] = [MapCopy::new(&ORDERS, &INVOICES, invoice)];
pub static COLLECTIONS: Collections = match RELEASE {
    0 => first_and![],
    1..4 => first_and![].migrations(MIGRATIONS),
    4 => first_and![BY_DOMAIN].migrations(MIGRATIONS),
    _ => first_and![BY_DOMAIN, INVOICES].migrations(MIGRATIONS).copying(&COPIES),
};

/// Release 2 computes a new field.
pub fn with_year(_version: u32, order: Order) -> Result<Order, Status> {
    // The fault: one old order has a day like 14.03.2024.
    let year = match order.placed_on.rsplit_once('.') {
        Some((_, year)) if !has_fault("year") => year,
        _ => order.placed_on.split('-').next().unwrap_or(""),
    };
    let year = year.parse().map_err(|_| Status::invalid_argument("the day has no year"))?;
    Ok(Order { year, ..order })
}

/// Release 3 writes locations as the signs in the aisles do.
fn in_capitals(_version: u32, mut article: Article) -> Result<Article, Status> {
    article.location.make_ascii_uppercase();
    // The fault: two barcodes differ only in case.
    if has_fault("barcodes") {
        article.barcode.make_ascii_uppercase();
    }
    Ok(article)
}

/// Release 4 finds the orders of a company.
fn mail_domain(_id: &u64, order: &Order) -> Vec<String> {
    let domain = order.email.split_once('@').map(|(_, domain)| domain.to_lowercase());
    // The fault: one old order has "none" as its address.
    if has_fault("mail-domain") { vec![domain.unwrap()] } else { domain.into_iter().collect() }
}

/// Release 5 begins a map of invoices.
fn invoice(id: &u64, order: &Order) -> Vec<(String, u64)> {
    if order.invoice.is_empty() {
        return Vec::new();
    }
    // The fault: the previous system has used one number again, in another year.
    if has_fault("invoices") {
        return vec![(order.invoice.clone(), *id)];
    }
    vec![(format!("{}/{}", order.year, order.invoice), *id)]
}
