//! Finds the customer that a request names, by id or by last name (2.5.2.2 and 2.6.2.2).

use balsa_sdk::{Status, View};

use crate::proto::tpcc::v1::customer_choice::By;
use crate::proto::tpcc::v1::{Customer, CustomerChoice};
use crate::tables::{CUSTOMERS, CUSTOMERS_BY_NAME, CustomerKey, DistrictKey, missing};

pub(crate) fn get(ctx: &View, key: CustomerKey) -> Result<Customer, Status> {
    CUSTOMERS.get(ctx, &key)?.ok_or_else(|| missing("customer", key))
}

pub(crate) fn find(
    ctx: &View,
    choice: Option<CustomerChoice>,
) -> Result<(CustomerKey, Customer), Status> {
    let CustomerChoice { warehouse_id, district_id, by } = choice.unwrap_or_default();
    let key = match by {
        Some(By::CustomerId(customer_id)) => (warehouse_id, district_id, customer_id),
        Some(By::LastName(name)) => middle_namesake(ctx, (warehouse_id, district_id), &name)?,
        None => return Err(Status::invalid_argument("the customer needs an id or a last name")),
    };
    Ok((key, get(ctx, key)?))
}

/// The index lists the customers with one last name in the order of their first names. Of an even
/// number of customers, the specification takes the one before the middle.
fn middle_namesake(
    ctx: &View,
    (warehouse_id, district_id): DistrictKey,
    last_name: &str,
) -> Result<CustomerKey, Status> {
    let prefix = (warehouse_id, district_id, last_name);
    let keys: Vec<_> = CUSTOMERS_BY_NAME.prefix(ctx, &prefix).keys().collect::<Result<_, _>>()?;
    if keys.is_empty() {
        return Err(missing("customer", prefix));
    }
    Ok(keys[(keys.len() - 1) / 2])
}
