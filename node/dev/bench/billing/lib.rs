//! Invoices with an index. Benchmarks put this file into a new project.

use balsa_sdk::collections::Collections;
use balsa_sdk::{Context, Index, IndexedMap, Status, View};
use proto::billing::v1::{Added, Billing, BillingServer, Invoice};

mod proto;

static INVOICES: IndexedMap<u64, Invoice> = IndexedMap::new("invoices", &[&BY_CUSTOMER]);
static BY_CUSTOMER: Index<String, u64, Invoice> =
    Index::new(&INVOICES, "by-customer", |_, invoice| vec![invoice.customer.clone()]);
static COLLECTIONS: Collections = balsa_sdk::collections![INVOICES, BY_CUSTOMER];

struct Module;

impl Billing for Module {
    fn add(ctx: &mut Context, invoice: Invoice) -> Result<Added, Status> {
        INVOICES.insert(ctx, &invoice.id, &invoice)?;
        Ok(Added {})
    }

    fn add_one(ctx: &mut Context, invoice: Invoice) -> Result<Added, Status> {
        Self::add(ctx, invoice)
    }
}

fn check(ctx: &View) -> Result<(), Status> {
    for row in INVOICES.range(ctx, ..) {
        let (id, invoice) = row?;
        if invoice.cents < 0 {
            return Err(Status::internal(format!("invoice {id} is negative")));
        }
    }
    Ok(())
}

balsa_sdk::export!(
    BillingServer<Module>,
    invariant = check,
    editable = true,
    collections = COLLECTIONS
);
