//! Fields of a command's response that the answering node sets: a command cannot know that node.
//!
//! They are appended to the encoded response. Every decoder of protobuf takes the last value of a
//! number, and merges the parts of a message.

use balsa_replica::service::Responder;
use bytes::Bytes;
use prost::encoding::{WireType, encode_key, encode_varint, uint64};
use prost::{Enumeration, Message};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

use super::{is_plain, read};

/// Two keys, a length and a value.
const FIELD_BYTES_MAX: usize = 21;

/// `balsa_v1.Field`
#[derive(Clone, PartialEq, Message)]
struct FieldOption {
    #[prost(enumeration = "Fact", tag = "1")]
    fill: i32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Enumeration)]
enum Fact {
    None = 0,
    ClusterId = 1,
    NodeId = 2,
    Term = 3,
}

/// The fields of one response: the number of the message around each, its own, and its value.
#[derive(Debug, Default)]
pub(crate) struct Fill(Vec<(Option<u32>, u32, Fact)>);

impl Fill {
    /// `note` gets each field whose option cannot work, and the cause.
    pub(crate) fn new(response: &MessageDescriptor, mut note: impl FnMut(&str, &str)) -> Self {
        let mut fields = Vec::new();
        let mut add = |outer, field: &FieldDescriptor| match read::<FieldOption>(
            &field.options(),
            "balsa_v1.field",
        )
        .fill()
        {
            Fact::None => {}
            fact if field.kind() == Kind::Uint64 && is_plain(field) => {
                fields.push((outer, field.number(), fact));
            }
            _ => note(field.full_name(), "only a plain uint64 can be filled in"),
        };
        for outer in response.fields() {
            add(None, &outer);
            if let Kind::Message(message) = outer.kind()
                && is_plain(&outer)
            {
                message.fields().for_each(|field| add(Some(outer.number()), &field));
            }
        }
        Self(fields)
    }

    /// `response` with these fields.
    pub(crate) fn apply(&self, response: Bytes, node: impl FnOnce() -> Responder) -> Bytes {
        if self.0.is_empty() {
            return response;
        }
        let node = node();
        let mut filled = Vec::with_capacity(response.len() + self.0.len() * FIELD_BYTES_MAX);
        filled.extend_from_slice(&response);
        for &(outer, number, fact) in &self.0 {
            let value = match fact {
                Fact::None => continue,
                Fact::ClusterId => node.cluster_id as u64,
                Fact::NodeId => node.node_id,
                Fact::Term => node.term,
            };
            if let Some(outer) = outer {
                encode_key(outer, WireType::LengthDelimited, &mut filled);
                encode_varint(uint64::encoded_len(number, &value) as u64, &mut filled);
            }
            uint64::encode(number, &value, &mut filled);
        }
        filled.into()
    }
}
