//! Reads some fields of a stored message, without building the others.
//!
//! A [`Sieve`] removes the other fields from the stored bytes, and the message's own decoder gets
//! the rest. That partial message never leaves this file, so nobody can store it.

mod sieve;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::fmt;
use std::thread::LocalKey;

use prost::Message;
use prost::bytes::Bytes;

pub use self::sieve::Sieve;
use crate::status::Status;
use crate::value::Value;

/// Names fields of a message, for [`Entries::select`](crate::Entries::select) and
/// [`Map::select`](crate::Map::select). They return the value of one field, or a tuple of several.
///
/// ```
/// use balsa_sdk::prost::{self, Message};
/// use balsa_sdk::{Context, Map, Status, fields};
///
/// #[derive(Clone, PartialEq, Message)]
/// struct Order {
///     #[prost(string, tag = "1")]
///     owner: String,
///     #[prost(uint64, tag = "2")]
///     total: u64,
/// }
///
/// const ORDERS: Map<u64, Order> = Map::new("orders");
///
/// fn example(ctx: &mut Context, _: ()) -> Result<(), Status> {
///     ORDERS.insert(ctx, &1, &Order { owner: "ann".into(), total: 30 })?;
///     for entry in ORDERS.range(ctx, ..).select(fields!(Order { total })) {
///         assert_eq!(entry?, (1, 30));
///     }
///     let both = ORDERS.select(ctx, &1, fields!(Order { total, owner }))?;
///     assert_eq!(both, Some((30, "ann".to_owned())));
///     Ok(())
/// }
///
/// balsa_sdk::testing::Host::new().command(example, ()).unwrap();
/// ```
///
/// The values are those of the whole message, and a row that does not decode is an error here too.
/// It saves fuel once a call has read about ten rows with it.
///
/// The message must be generated, or derive `prost::Message`. A `map` or a `oneof` cannot be named:
///
/// ```compile_fail,E0277
/// use balsa_sdk::prost::{self, Message, Oneof};
///
/// #[derive(Clone, PartialEq, Message)]
/// struct Order {
///     #[prost(oneof = "Payment", tags = "1, 2")]
///     payment: Option<Payment>,
/// }
///
/// #[derive(Clone, PartialEq, Oneof)]
/// enum Payment {
///     #[prost(string, tag = "1")]
///     Card(String),
///     #[prost(uint64, tag = "2")]
///     Cash(u64),
/// }
///
/// impl Default for Payment {
///     fn default() -> Self {
///         Self::Cash(0)
///     }
/// }
///
/// balsa_sdk::fields!(Order { payment });
/// ```
#[macro_export]
macro_rules! fields {
    ($message:path { $($field:ident),+ $(,)? }) => {{
        ::std::thread_local! {
            static SIEVE: ::core::cell::RefCell<$crate::private::Sieve> = const {
                ::core::cell::RefCell::new($crate::private::Sieve::new::<$message>(|is_filled| {
                    let mut message = <$message as ::core::default::Default>::default();
                    $(message.$field = $crate::private::Sample::sample(is_filled);)+
                    $crate::prost::Message::encode_to_vec(&message)
                }))
            };
        }
        $crate::private::Fields::<$message, _>::new(&SIEVE, |message| ($(message.$field),+))
    }};
}

/// Fields of the message `M`, whose values are a `T`. [`fields!`](crate::fields!) creates it.
pub struct Fields<M, T> {
    /// One for each use of the macro, so it also remembers between the lookups of a loop.
    sieve: &'static LocalKey<RefCell<Sieve>>,
    take: fn(M) -> T,
}

impl<M: Message + Default, T> Fields<M, T> {
    #[doc(hidden)]
    pub fn new(sieve: &'static LocalKey<RefCell<Sieve>>, take: fn(M) -> T) -> Self {
        Self { sieve, take }
    }

    /// Decodes them from a stored value of the current version.
    pub(crate) fn decode(&self, mut stored: Bytes) -> Result<T, Status> {
        self.sieve.with_borrow_mut(|sieve| sieve.narrow(&mut stored));
        M::from_stored(stored).map(self.take)
    }
}

impl<M, T> fmt::Debug for Fields<M, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Fields")
    }
}

/// The type of a field, with two different values. A message encodes at least one of them, whatever
/// the field's default is, and so shows the field's number.
#[diagnostic::on_unimplemented(
    message = "`fields!` cannot name a field of type `{Self}`",
    note = "for a map or a oneof, read the whole value"
)]
pub trait Sample {
    #[doc(hidden)]
    fn sample(is_filled: bool) -> Self;
}

macro_rules! numbers {
    ($($number:ty),+) => {$(
        impl Sample for $number {
            fn sample(is_filled: bool) -> Self {
                is_filled.into()
            }
        }
    )+};
}

numbers!(bool, i32, i64, u32, u64, f32, f64);

impl Sample for String {
    fn sample(is_filled: bool) -> Self {
        if is_filled { "x" } else { "" }.into()
    }
}

impl Sample for Bytes {
    fn sample(is_filled: bool) -> Self {
        Self::from_static(if is_filled { b"x" } else { b"" })
    }
}

/// The enum of a `oneof` is no `Message`. Its sample would show only one of its numbers, so the
/// other variants would be read as `None`.
impl<T: Message + Default> Sample for Option<T> {
    fn sample(is_filled: bool) -> Self {
        is_filled.then(T::default)
    }
}

impl<T: Default> Sample for Vec<T> {
    fn sample(is_filled: bool) -> Self {
        if is_filled { vec![T::default()] } else { Self::new() }
    }
}
