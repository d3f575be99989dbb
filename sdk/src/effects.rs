//! Requests to services outside the cluster, and their answers.
//!
//! ```
//! use balsa_sdk::effects::{Handler, Outcome, Target};
//! use balsa_sdk::{Context, Map, Status};
//!
//! const STATES: Map<u64, String> = Map::new("states");
//! /// A `[[target]]` in `balsa.toml`.
//! const PAYMENTS: Target = Target::new("payments");
//! // In a module: export!(ShopServer<MyShop>, handlers = [CHARGED]);
//! const CHARGED: Handler<u64> = Handler::new("charged", charged);
//!
//! fn pay(ctx: &mut Context, order: u64, card: &str) -> Result<(), Status> {
//!     let charge = PAYMENTS.post("/charges").form(&[("card", card)]);
//!     charge.name(&format!("charge-{order}")).send(ctx, &CHARGED, &order)?;
//!     STATES.insert(ctx, &order, &"charging".to_owned())
//! }
//!
//! fn charged(ctx: &mut Context, order: u64, outcome: Outcome) -> Result<(), Status> {
//!     let state = match outcome {
//!         Outcome::Answered(response) if response.is_success() => "paid".to_owned(),
//!         _ if ctx.is_outcome_certain() => "not paid".to_owned(),
//!         _ => format!("ask the bank about {}", ctx.effect_key().unwrap_or_default()),
//!     };
//!     STATES.insert(ctx, &order, &state)
//! }
//! ```
//!
//! An effect is a part of its command: if that fails, nothing is sent. After the commit, the leader
//! sends it until the target answers or the time is up. The target can get it several times, always
//! with the same `idempotency-key`, and in any order with other effects. The handler runs once.

mod handler;
#[cfg(any(feature = "json", test))]
mod json;
pub(crate) mod request;
mod response;
mod sent;
#[cfg(test)]
mod tests;

pub use handler::{Handler, Outcome};
pub use request::{Named, Request, Target, Unnamed};
pub use response::Response;
pub use sent::{Effects, Sent};

#[doc(hidden)]
pub mod private {
    pub use super::handler::{
        Handlers, Listed, answer, distinct, register, section, section_len, tags, tags_len,
    };
    pub use super::request::HasName;
    pub use super::response::Protocol;
    pub use super::sent::check;
}
