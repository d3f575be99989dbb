//! A tiny module like `modules/booking`. It counts its seats, and calls the [books](crate::module)
//! to record all else.
//!
//! An order takes a seat and a deposit, and sends a charge. Unless that is paid, its handler gives
//! both back. If the outcome is unknown, it also sends a cancellation.

use balsa_engine::testing::{COMMAND, QUERY};
use prost::Message;

use crate::module::{CLOSED, Source};

pub(super) const BUY: &str = "/shop.v1.Shop/Buy";
pub(super) const MEND: &str = "/shop.v1.Shop/Mend";
pub(super) const WATCH: &str = "/shop.v1.Shop/Watch";

/// Books with the tokens of orders.
pub(super) const DEPOSITS: u64 = CLOSED + 1;
pub(super) const REFUNDS: u64 = CLOSED + 2;
/// The token of each effect, and in the same line of the next book, the [`mark`] of its key.
pub(super) const SENT: u64 = CLOSED + 3;
pub(super) const KEYS: u64 = CLOSED + 4;
/// A token, and in the upper half the receipt in its answer, or 0 for an unknown outcome.
pub(super) const ANSWERS: u64 = CLOSED + 5;

/// This bit makes the token of an order that of its cancellation.
pub(super) const CANCELS: u32 = 8;

/// What happens to an order: the lowest three bits of its token. Calls fail after all their work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Plan {
    Plain,
    Fails,
    Traps,
    CalleeFails,
    NoHandler,
    /// This and the next two hold until shop and service are mended.
    HandlerFails,
    HandlerTraps,
    NeverAnswered,
}

impl Plan {
    pub(super) const ALL: [Self; 8] = [
        Self::Plain,
        Self::Fails,
        Self::Traps,
        Self::CalleeFails,
        Self::NoHandler,
        Self::HandlerFails,
        Self::HandlerTraps,
        Self::NeverAnswered,
    ];

    pub(super) fn of(token: u32) -> Self {
        Self::ALL[token as usize % Self::ALL.len()]
    }

    pub(super) fn token(self, number: u32) -> u32 {
        number * 2 * CANCELS + self as u32
    }

    pub(super) fn fails_command(self) -> bool {
        matches!(self, Self::Fails | Self::Traps)
    }

    pub(super) fn fails_handler(self) -> bool {
        matches!(self, Self::HandlerFails | Self::HandlerTraps)
    }
}

#[derive(Message)]
pub(super) struct Order {
    #[prost(fixed32, required, tag = "1")]
    pub(super) token: u32,
}

#[derive(Message)]
pub(super) struct Totals {
    #[prost(fixed64, required, tag = "1")]
    pub(super) seats: u64,
    #[prost(fixed64, required, tag = "2")]
    pub(super) deposits: u64,
    #[prost(fixed64, required, tag = "3")]
    pub(super) refunds: u64,
    #[prost(fixed64, required, tag = "4")]
    pub(super) answers: u64,
}

/// An idempotency key, shortened to fit a line.
pub(super) fn mark(key: &str) -> u64 {
    let number = |part: Option<&[u8; 8]>| u64::from_le_bytes(*part.expect("a key is a UUID"));
    number(key.as_bytes().first_chunk()).wrapping_add(number(key.as_bytes().last_chunk()) << 4)
}

/// A version of the module.
pub(crate) fn wasm(version: u64) -> Vec<u8> {
    let constants = [
        ("{CLOSED}", CLOSED),
        ("{DEPOSITS}", DEPOSITS),
        ("{REFUNDS}", REFUNDS),
        ("{SENT}", SENT),
        ("{KEYS}", KEYS),
        ("{ANSWERS}", ANSWERS),
        ("{CANCELS}", CANCELS.into()),
        ("{FAILS}", Plan::Fails as u64),
        ("{TRAPS}", Plan::Traps as u64),
        ("{CALLEE_FAILS}", Plan::CalleeFails as u64),
        ("{NO_HANDLER}", Plan::NoHandler as u64),
        ("{HANDLER_FAILS}", Plan::HandlerFails as u64),
        ("{HANDLER_TRAPS}", Plan::HandlerTraps as u64),
    ];
    let source =
        Source { name: "shop", wat: include_str!("shop.wat"), proto: include_str!("shop.proto") };
    source.build(version, &constants, &[(BUY, COMMAND), (MEND, COMMAND), (WATCH, QUERY)])
}
