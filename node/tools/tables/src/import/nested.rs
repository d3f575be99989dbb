//! Looks through the JSON in a cell before it is parsed. The parser rounds numbers, and needs many
//! times the memory of the text.

use balsa_protocol::limits::STORED_VALUE_BYTES_MAX;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

use super::spelling::{is_not, too_large};
use super::{Flaw, Style, jsonl, rounding};

/// The parser refuses more.
const DEPTH_MAX: usize = 128;
/// In JSON, `\u0001` is one byte.
const ESCAPE_BYTES: usize = 6;
/// Of all objects in a cell. Defaults take no room in a row, but 100 bytes each in the parser.
const MEMBERS_MAX: usize = 2_000_000;

/// What a value is read as. A list counts as its elements.
#[derive(Clone)]
pub(super) enum Expected {
    /// Any JSON, as in a `Struct`. Its numbers are doubles.
    Free,
    Of(Kind),
    /// With values of this kind.
    Map(Kind),
}

impl Expected {
    pub(super) fn in_field(field: &FieldDescriptor) -> Self {
        match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                Self::Map(entry.map_entry_value_field().kind())
            }
            kind => Self::of(kind),
        }
    }

    pub(super) fn of(kind: Kind) -> Self {
        let Kind::Message(message) = &kind else { return Self::Of(kind) };
        match (message.full_name().strip_prefix("google.protobuf."), message.get_field(1)) {
            (Some("Struct" | "ListValue" | "Value"), _) => Self::Free,
            (Some(name), Some(wrapped)) if name.ends_with("Value") && wrapped.name() == "value" => {
                Self::Of(wrapped.kind())
            }
            _ => Self::Of(kind),
        }
    }
}

/// Leaves it to the parser to say what is malformed.
pub(super) fn check(json: &str, expected: &Expected, style: &Style) -> Result<(), Flaw> {
    match (Walk { rest: json, bytes: 0, members: 0, style }).value(expected, 0) {
        Ok(()) | Err(Stop::Malformed) => Ok(()),
        Err(Stop::Refused(flaw)) => Err(flaw),
    }
}

enum Stop {
    Malformed,
    Refused(Flaw),
}

impl From<Flaw> for Stop {
    fn from(flaw: Flaw) -> Self {
        Self::Refused(flaw)
    }
}

struct Walk<'a> {
    rest: &'a str,
    /// The encoded value has at least so many.
    bytes: usize,
    members: usize,
    style: &'a Style,
}

impl<'a> Walk<'a> {
    fn value(&mut self, expected: &Expected, depth: usize) -> Result<(), Stop> {
        if depth > DEPTH_MAX {
            return Err(Stop::Malformed);
        }
        let start = self.rest;
        if self.skip('[') {
            return self.each(']', |walk| {
                walk.count(if walk.rest.trim_start().starts_with('{') { 2 } else { 1 })?;
                walk.value(expected, depth + 1)
            });
        }
        if !self.skip('{') {
            let token = self.token()?;
            return self.scalar(token, expected);
        }
        let packed = match expected {
            Expected::Of(Kind::Message(of)) => packed_type(of, start),
            _ => None,
        };
        self.each('}', |walk| {
            walk.members += 1;
            if walk.members > MEMBERS_MAX {
                return Err(
                    Flaw::new(format!("its JSON has more than {MEMBERS_MAX} members")).into()
                );
            }
            let name = jsonl::text(walk.token()?)?;
            let inner = match (expected, &packed) {
                (_, Some(of)) if name == "value" && field(of, &name).is_none() => {
                    Expected::of(Kind::Message(of.clone()))
                }
                (_, Some(of)) | (Expected::Of(Kind::Message(of)), _) => {
                    walk.member(&name, field(of, &name))?
                }
                (Expected::Map(kind), _) => {
                    walk.member(&name, None).map(|_| Expected::of(kind.clone()))?
                }
                _ => walk.member(&name, None)?,
            };
            walk.skip(':').then_some(()).ok_or(Stop::Malformed)?;
            let start = walk.rest;
            walk.value(&inner, depth + 1)?;
            let written = start[..start.len() - walk.rest.len()].trim().trim_matches('"');
            // A field takes no room if it has its default.
            let may_be_default = matches!(written, "" | "0" | "0.0" | "false" | "null" | "[]")
                || matches!(inner, Expected::Of(Kind::Enum(_)) | Expected::Map(_));
            walk.count(if may_be_default { 0 } else { 2 })
        })
    }

    /// A name that is not that of a field takes room in the row.
    fn member(&mut self, name: &str, field: Option<FieldDescriptor>) -> Result<Expected, Stop> {
        match field {
            Some(field) => Ok(Expected::in_field(&field)),
            None => self.count(2 + name.len() / ESCAPE_BYTES).map(|()| Expected::Free),
        }
    }

    fn scalar(&mut self, token: &str, expected: &Expected) -> Result<(), Stop> {
        let text = token.trim_matches('"');
        let is_number = token.starts_with(|it: char| it == '-' || it.is_ascii_digit());
        let is_text = match expected {
            Expected::Of(Kind::String | Kind::Bytes) => true,
            Expected::Free => !is_number,
            _ => false,
        };
        self.count(if is_text { text.len() / ESCAPE_BYTES } else { 0 })?;
        match expected {
            Expected::Of(Kind::Float) => rounding::check::<f32>(text, self.style)?,
            Expected::Of(Kind::Double) => rounding::check::<f64>(text, self.style)?,
            Expected::Free if is_number => rounding::check::<f64>(text, self.style)?,
            Expected::Of(Kind::Message(_)) | Expected::Map(_) => {}
            // The parser takes an integer with a point or an exponent for a double.
            _ if is_number
                && token.contains(['.', 'e', 'E'])
                && token.parse().is_ok_and(|it: f64| !rounding::is_shortest(token, it)) =>
            {
                return Err(is_not(token, "a whole number in plain digits").into());
            }
            _ => {}
        }
        Ok(())
    }

    /// Reads what commas separate, and the `end`.
    fn each(
        &mut self,
        end: char,
        mut read: impl FnMut(&mut Self) -> Result<(), Stop>,
    ) -> Result<(), Stop> {
        while !self.skip(end) {
            read(self)?;
            self.skip(',');
        }
        Ok(())
    }

    fn skip(&mut self, mark: char) -> bool {
        self.rest.trim_start().strip_prefix(mark).map(|rest| self.rest = rest).is_some()
    }

    fn token(&mut self) -> Result<&'a str, Stop> {
        let token = jsonl::value(&mut self.rest).ok_or(Stop::Malformed)?;
        if token.len() > ESCAPE_BYTES * STORED_VALUE_BYTES_MAX {
            return Err(too_large().into());
        }
        Ok(token)
    }

    fn count(&mut self, bytes: usize) -> Result<(), Stop> {
        self.bytes += bytes;
        if self.bytes > STORED_VALUE_BYTES_MAX { Err(too_large().into()) } else { Ok(()) }
    }
}

fn field(of: &MessageDescriptor, name: &str) -> Option<FieldDescriptor> {
    of.get_field_by_json_name(name).or_else(|| of.get_field_by_name(name))
}

/// The type that an `Any` at the start of `json` names.
fn packed_type(of: &MessageDescriptor, mut json: &str) -> Option<MessageDescriptor> {
    if of.full_name() != "google.protobuf.Any" {
        return None;
    }
    let mut packed = None;
    let read = jsonl::members(jsonl::value(&mut json)?, |name, url| {
        if name == "@type" {
            let url = jsonl::text(url)?;
            packed = url.rsplit('/').next().and_then(|it| of.parent_pool().get_message_by_name(it));
        }
        Ok(())
    });
    read.ok().and(packed)
}
