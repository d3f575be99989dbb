//! Fields that have no name: those of an unknown message, and unknown ones in a known message.
//!
//! Their types are not known either. A varint is a number, printable bytes are text, and anything
//! else is an object that says what it is, such as `{"base64": "AAE="}`.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::MessageDescriptor;
use prost_reflect::prost_types::Any;
use serde_json::{Value, json};

use super::{JSON_BYTES_MAX, Problem, malformed};

/// JavaScript reads numbers up to this one exactly.
const EXACT_MAX: u64 = (1 << 53) - 1;
/// As in prost.
const DEPTH_MAX: usize = 100;

/// The values in JSON, by the path of the message that has them, and by number.
#[derive(Default)]
pub(super) struct Unnamed {
    values: BTreeMap<(String, u32), Vec<String>>,
    bytes: usize,
}

impl Unnamed {
    pub(super) fn of(mut bytes: &[u8], known: Option<&MessageDescriptor>) -> Result<Self, Problem> {
        let mut all = Self::default();
        match all.read(&mut bytes, known, "", 0) {
            Some(None) => Ok(all),
            _ if all.bytes > JSON_BYTES_MAX => Err(Problem::TooLarge),
            _ => Err(malformed()),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// An object with names such as `7` and `address.7`. A field that occurs again is an array.
    pub(super) fn json(&self) -> String {
        let members = self.values.iter().map(|((path, number), values)| {
            let name = Value::from(format!("{path}{number}"));
            match &values[..] {
                [one] => format!("{name}:{one}"),
                _ => format!("{name}:[{}]", values.join(",")),
            }
        });
        format!("{{{}}}", members.collect::<Vec<_>>().join(","))
    }

    /// Reads a message, or a group, whose number it then returns. `None` where it cannot go on.
    fn read(
        &mut self,
        bytes: &mut &[u8],
        known: Option<&MessageDescriptor>,
        path: &str,
        depth: usize,
    ) -> Option<Option<u32>> {
        (depth <= DEPTH_MAX).then_some(())?;
        if let Some(any) = known.filter(|known| known.full_name() == "google.protobuf.Any")
            && let Ok(Any { type_url, value }) = Any::decode(*bytes)
            && let Some(packed) =
                any.parent_pool().get_message_by_name(type_url.rsplit('/').next()?)
        {
            self.read(&mut &value[..], Some(&packed), path, depth + 1)?;
        }
        while !bytes.is_empty() {
            let (number, wire_type) = decode_key(bytes).ok()?;
            let field = known.and_then(|known| {
                let own = known.get_field(number).map(|it| (it.json_name().to_owned(), it.kind()));
                own.or_else(|| {
                    known.get_extension(number).map(|it| (it.json_name().into(), it.kind()))
                })
            });
            let inner = field.as_ref().and_then(|(_, kind)| kind.as_message());
            let below = || match &field {
                Some((name, _)) => format!("{path}{name}."),
                None => format!("{path}{number}."),
            };
            let value = match wire_type {
                WireType::Varint => match decode_varint(bytes).ok()? {
                    small @ ..=EXACT_MAX => small.into(),
                    large => json!({ "varint": large.to_string() }),
                },
                WireType::ThirtyTwoBit => json!({ "fixed32": u32::from_le_bytes(take(bytes)?) }),
                WireType::SixtyFourBit => {
                    json!({ "fixed64": u64::from_le_bytes(take(bytes)?).to_string() })
                }
                WireType::LengthDelimited => {
                    let length = usize::try_from(decode_varint(bytes).ok()?).ok()?;
                    let mut value = bytes.split_off(..length)?;
                    if inner.is_some() {
                        self.read(&mut value, inner, &below(), depth + 1)?;
                    }
                    if field.is_some() { continue } else { text_or_bytes(value) }
                }
                WireType::StartGroup => {
                    self.read(bytes, inner, &below(), depth + 1)?.filter(|end| *end == number)?;
                    continue;
                }
                WireType::EndGroup => return Some(Some(number)),
            };
            if field.is_none() {
                self.add(path, number, value.to_string())?;
            }
        }
        Some(None)
    }

    fn add(&mut self, path: &str, number: u32, json: String) -> Option<()> {
        // The number, quotes and separators.
        self.bytes += path.len() + json.len() + 16;
        self.values.entry((path.to_owned(), number)).or_default().push(json);
        (self.bytes <= JSON_BYTES_MAX).then_some(())
    }
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}

fn text_or_bytes(bytes: &[u8]) -> Value {
    match str::from_utf8(bytes) {
        Ok(text) if !text.contains(char::is_control) => text.into(),
        _ => json!({ "base64": STANDARD.encode(bytes) }),
    }
}
