//! Order lines. `bench-migrate` and `bench-release` put this file into a new project, with one of
//! the other files as `schema.rs`.

use balsa_sdk::{Context, Limits, Status, View};
use proto::lines::v1::{Done, Line, Lines, LinesServer, Page, Range, Sale, Sums};
use schema::{COLLECTIONS, HAS_UNIT_PRICES, LINES, key};

mod proto;
mod schema;

const PAGE_ROWS: usize = 4000;

struct Module;

impl Lines for Module {
    fn load(ctx: &mut Context, Range { first, count }: Range) -> Result<Done, Status> {
        for id in first..first + count {
            let item = id % 100_000;
            let note = "deliver to the back door".into();
            let line = Line { item, quantity: 5, amount: 5 * price(item), note, unit_price: 0 };
            LINES.insert(ctx, &key(id), &line)?;
        }
        Ok(Done {})
    }

    fn sell(ctx: &mut Context, Sale { id }: Sale) -> Result<Done, Status> {
        let line = LINES.get(ctx, &key(id))?;
        let mut line = line.ok_or_else(|| Status::not_found(format!("line {id} is missing")))?;
        check(&line)?;

        line.quantity += 1;
        line.amount += price(line.item);
        LINES.insert(ctx, &key(id), &line)?;
        Ok(Done {})
    }

    fn sum(ctx: &View, Page { token }: Page) -> Result<Sums, Status> {
        let page = LINES.range(ctx, ..).page(ctx, PAGE_ROWS, &token)?;
        let mut sums = Sums { next: page.next, ..Sums::default() };
        for (_, line) in page.entries {
            check(&line)?;
            sums.rows += 1;
            sums.quantity += line.quantity;
        }
        Ok(sums)
    }
}

fn price(item: u32) -> i64 {
    i64::from(100 + item % 9900)
}

fn check(line: &Line) -> Result<(), Status> {
    let unit_price = if HAS_UNIT_PRICES { price(line.item) } else { 0 };
    if line.amount != i64::from(line.quantity) * price(line.item) || line.unit_price != unit_price {
        return Err(Status::data_loss(format!("a line of item {} is wrong", line.item)));
    }
    Ok(())
}

/// As in a new project.
const LIMITS: Limits = Limits::new().command_fuel(150_000_000);

balsa_sdk::export!(LinesServer<Module>, limits = LIMITS, collections = COLLECTIONS);
