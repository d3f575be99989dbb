//! Articles, their stock and their prices.

use balsa_sdk::{Context, Status, View};

use crate::proto::warehouse::v1::{Article, Line, PriceChange, Shelf, Valuation};
use crate::release::has_fault;
use crate::schema::{ARTICLES, BY_BARCODE, BY_SUPPLIER, UNITS};

pub fn get(ctx: &View, sku: &str) -> Result<Article, Status> {
    ARTICLES.get(ctx, sku)?.ok_or_else(|| Status::not_found(format!("there is no article {sku}")))
}

pub fn store(ctx: &mut Context, article: &Article) -> Result<(), Status> {
    if article.reserved > article.on_hand {
        return Err(Status::failed_precondition(format!("{} is sold out", article.sku)));
    }
    ARTICLES.insert(ctx, &article.sku, article)?;
    Ok(())
}

/// Books units that have entered or left the warehouse.
pub fn book(ctx: &mut Context, units: i64) -> Result<(), Status> {
    let total = UNITS.get_or_default(ctx)? + units;
    UNITS.set(ctx, &total)
}

pub fn load(ctx: &mut Context, articles: Vec<Article>) -> Result<(), Status> {
    let mut units = 0;
    for article in articles {
        if ARTICLES.contains(ctx, &article.sku) {
            return Err(Status::already_exists(format!("{} exists", article.sku)));
        }
        units += i64::from(article.on_hand);
        store(ctx, &Article { reserved: 0, ..article })?;
    }
    book(ctx, units)
}

pub fn receive(ctx: &mut Context, line: &Line) -> Result<(), Status> {
    let mut article = get(ctx, &line.sku)?;
    article.on_hand += line.quantity;
    store(ctx, &article)?;
    book(ctx, line.quantity.into())
}

pub fn write_off(ctx: &mut Context, line: &Line) -> Result<(), Status> {
    let mut article = get(ctx, &line.sku)?;
    let left = article.on_hand.checked_sub(line.quantity);
    article.on_hand = left.ok_or_else(|| Status::out_of_range("the stock is smaller"))?;
    store(ctx, &article)?;

    // The fault: the loss is not booked.
    if has_fault("write-off") { Ok(()) } else { book(ctx, -i64::from(line.quantity)) }
}

pub fn scan(ctx: &View, barcode: &str) -> Result<Shelf, Status> {
    let found = BY_BARCODE.get(ctx, barcode)?;
    let (_, article) = found.ok_or_else(|| Status::not_found("no article has this barcode"))?;

    let shelf = article.location.split_once('-').and_then(|(_, shelf)| shelf.parse().ok());
    // The fault: goods in the yard have no shelf.
    let shelf = if has_fault("yard") { shelf.unwrap() } else { shelf.unwrap_or(0) };
    Ok(Shelf { article: Some(article), shelf })
}

pub fn reprice(ctx: &mut Context, change: &PriceChange) -> Result<(), Status> {
    // The fault: a caller that leaves the step out causes a division by zero.
    let step = if has_fault("price-step") { change.step_cents } else { change.step_cents.max(1) };
    let step = u64::from(step);

    for mut article in of_supplier(ctx, &change.supplier)? {
        article.cents = article.cents * u64::from(change.percent) / 100 / step * step;
        store(ctx, &article)?;
    }
    Ok(())
}

pub fn report(ctx: &View, supplier: &str) -> Result<Valuation, Status> {
    let mut articles = of_supplier(ctx, supplier)?;
    if articles.is_empty() {
        return Err(Status::not_found(format!("{supplier} has no articles")));
    }
    articles.sort_by_key(|article| article.cents);

    // The fault: off by one.
    let last = if has_fault("report") { articles.len() } else { articles.len() - 1 };
    let cents = articles.iter().map(|article| article.cents * u64::from(article.on_hand)).sum();
    Ok(Valuation { cents, dearest: articles[last].sku.clone() })
}

fn of_supplier(ctx: &View, supplier: &str) -> Result<Vec<Article>, Status> {
    BY_SUPPLIER.of(ctx, supplier).map(|entry| Ok(entry?.1)).collect()
}
