//! The JSON form of protobuf messages, for HTTP, `balsa call` and scripts.
//!
//! Both directions are exact and deterministic: fields are in the order of their numbers, and maps
//! in that of their keys. So equal requests have equal bytes, which a retry needs.
//!
//! `prost-reflect` converts only some well-known types. Its own conversion fails required cases of
//! protobuf's conformance tests, encodes maps in hash order, and loses -0.0.
//!
//! [`read()`] and [`Shown`] define the form. A [`Plan`] is the fast way for usual messages.
//! [`cost`] and [`bounded`] limit the memory and the time that a conversion takes.

pub mod bounded;
pub mod cost;
mod currency;
mod parts;
mod plain;
mod plan;
mod read;
#[cfg(test)]
mod tests;
mod tree;
mod write;

use prost_reflect::{Kind, MessageDescriptor};

pub use currency::is_currency;
pub use parts::InParts;
pub use plain::{Plain, has_uuid_option, plain_decimal};
pub use plan::{Plan, Plans, Room};
pub use read::{parse, read};
pub use write::Shown;

/// The messages that are not an object with their fields.
enum WellKnown {
    Any,
    Timestamp,
    Duration,
    FieldMask,
    Struct,
    ListValue,
    Value,
    /// Its field 1 has this kind.
    Wrapper(Kind),
}

impl WellKnown {
    fn of(descriptor: &MessageDescriptor) -> Option<Self> {
        Some(match descriptor.full_name().strip_prefix("google.protobuf.")? {
            "Any" => Self::Any,
            "Timestamp" => Self::Timestamp,
            "Duration" => Self::Duration,
            "FieldMask" => Self::FieldMask,
            "Struct" => Self::Struct,
            "ListValue" => Self::ListValue,
            "Value" => Self::Value,
            "BoolValue" => Self::Wrapper(Kind::Bool),
            "BytesValue" => Self::Wrapper(Kind::Bytes),
            "DoubleValue" => Self::Wrapper(Kind::Double),
            "FloatValue" => Self::Wrapper(Kind::Float),
            "Int32Value" => Self::Wrapper(Kind::Int32),
            "Int64Value" => Self::Wrapper(Kind::Int64),
            "StringValue" => Self::Wrapper(Kind::String),
            "UInt32Value" => Self::Wrapper(Kind::Uint32),
            "UInt64Value" => Self::Wrapper(Kind::Uint64),
            _ => return None,
        })
    }
}

/// The type that the URL in `any` names.
fn packed_type(any: &MessageDescriptor, url: &str) -> Result<MessageDescriptor, String> {
    let (_, name) = url.rsplit_once('/').ok_or_else(|| format!("type URL '{url}' has no '/'"))?;
    any.parent_pool().get_message_by_name(name).ok_or_else(|| format!("message '{name}' not found"))
}

fn is_null_value(kind: &Kind) -> bool {
    kind.as_enum().is_some_and(|kind| kind.full_name() == "google.protobuf.NullValue")
}
