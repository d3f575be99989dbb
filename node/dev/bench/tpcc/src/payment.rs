//! Payment (2.5): books a payment at a warehouse, at one of its districts, and for a customer.

use balsa_sdk::{Context, Status};

use crate::customers;
use crate::proto::tpcc::v1::{Address, History, PaymentRequest, PaymentResponse};
use crate::tables::{CUSTOMERS, DISTRICTS, HISTORY, LAST_HISTORY_ID, WAREHOUSES, missing};

/// How many characters of a customer's data are stored, and how many a response shows.
const DATA_STORED: usize = 500;
const DATA_SHOWN: usize = 200;

/// Takes the address out of a warehouse, a district or a customer, which have the same fields for
/// it.
macro_rules! address {
    ($row:ident) => {
        Some(Address {
            street_1: $row.street_1,
            street_2: $row.street_2,
            city: $row.city,
            state: $row.state,
            zip: $row.zip,
        })
    };
}

pub(crate) fn book(ctx: &mut Context, request: PaymentRequest) -> Result<PaymentResponse, Status> {
    let PaymentRequest { warehouse_id, district_id, customer, amount } = request;
    if !(1..=500_000).contains(&amount) {
        return Err(Status::invalid_argument("a payment has 1 to 500000 cents"));
    }

    let mut warehouse =
        WAREHOUSES.get(ctx, &warehouse_id)?.ok_or_else(|| missing("warehouse", warehouse_id))?;
    warehouse.ytd += amount;
    WAREHOUSES.insert(ctx, &warehouse_id, &warehouse)?;

    let district_key = (warehouse_id, district_id);
    let mut district =
        DISTRICTS.get(ctx, &district_key)?.ok_or_else(|| missing("district", district_key))?;
    district.ytd += amount;
    DISTRICTS.insert(ctx, &district_key, &district)?;

    let (customer_key, mut customer) = customers::find(ctx, customer)?;
    let (customer_warehouse_id, customer_district_id, customer_id) = customer_key;
    customer.balance -= amount;
    customer.ytd_payment += amount;
    customer.payment_count += 1;
    // A customer with bad credit gets a note of each payment, which pushes out the oldest data.
    let mut shown_data = String::new();
    if customer.credit == "BC" {
        let payer = format!("{customer_id} {customer_district_id} {customer_warehouse_id}");
        let noted = format!("{payer} {district_id} {warehouse_id} {amount} {}", customer.data);
        customer.data = beginning(&noted, DATA_STORED);
        shown_data = beginning(&noted, DATA_SHOWN);
    }
    CUSTOMERS.insert(ctx, &customer_key, &customer)?;

    let history = History {
        customer_id,
        customer_district_id,
        customer_warehouse_id,
        district_id,
        warehouse_id,
        paid_at: Some(ctx.timestamp()),
        amount,
        data: format!("{}    {}", warehouse.name, district.name),
    };
    let history_id = ctx.next_id(LAST_HISTORY_ID.get_or_default(ctx)?);
    LAST_HISTORY_ID.set(ctx, &history_id)?;
    HISTORY.insert(ctx, &history_id, &history)?;

    Ok(PaymentResponse {
        paid_at: history.paid_at,
        warehouse_address: address!(warehouse),
        district_address: address!(district),
        customer_id,
        first_name: customer.first_name,
        middle_name: customer.middle_name,
        last_name: customer.last_name,
        customer_address: address!(customer),
        phone: customer.phone,
        since: customer.since,
        credit: customer.credit,
        credit_limit: customer.credit_limit,
        discount: customer.discount,
        balance: customer.balance,
        data: shown_data,
    })
}

fn beginning(text: &str, characters: usize) -> String {
    text.chars().take(characters).collect()
}
