//! Translation in one pass, by a plan for each type of message, without a tree in between.
//!
//! A plan takes what is usual, and gives exactly the bytes of [`Shown`](crate::Shown) and
//! [`read`](crate::read()). It declines all else, such as errors, a field that comes twice, groups,
//! extensions and `Any`. The caller then takes that slower way, so plans need no errors of their own.

mod read;
#[cfg(test)]
mod tests;
mod write;

use std::fmt;
use std::sync::{Arc, OnceLock};

use prost::encoding::WireType;
use prost_reflect::{DescriptorPool, FieldDescriptor, Kind, MessageDescriptor};

use crate::WellKnown;

/// Levels of messages below the outermost one.
const DEPTH_MAX: u32 = 15;

/// The plans for the messages of one pool. Each is made when it is first used.
#[derive(Clone)]
pub struct Plans(Arc<[(MessageDescriptor, OnceLock<Message>)]>);

/// The plan for one type of message.
#[derive(Clone)]
pub struct Plan {
    plans: Plans,
    position: usize,
}

/// What translations may still use. Beyond it, they are declined.
#[derive(Debug, Clone, Copy)]
pub struct Room {
    /// Fields, and elements of lists. Each takes some tens of nanoseconds.
    pub values: usize,
    /// The most that the output may have.
    pub bytes: usize,
}

struct Message {
    form: Form,
    /// In the order of their numbers.
    fields: Vec<Field>,
    /// All names that JSON can have, in order, with the position of their field.
    names: Vec<(Box<str>, usize)>,
}

/// What a message is in JSON.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Object,
    /// Its only field: a wrapper, a `Struct` or a `ListValue`.
    Bare,
    /// The field that is set: a `Value`.
    Choice,
    Timestamp,
    Duration,
    Declined,
}

struct Field {
    /// `"name":`, with its name for JSON and that in the `.proto`.
    labels: [Box<[u8]>; 2],
    encoding: crate::read::Field,
    wire_type: WireType,
    /// The position of its type, if that is a message.
    message: usize,
    is_map: bool,
    /// A bit that the fields of its `oneof` share; 0 without one. Beyond 64 of those, so do others.
    oneof: u64,
    /// Whether its default is what zeros or no bytes encode.
    is_zero_default: bool,
}

impl Plans {
    /// Takes the time to sort the names of its messages.
    pub fn new(pool: &DescriptorPool) -> Self {
        let mut all: Vec<_> = pool.all_messages().map(|it| (it, OnceLock::new())).collect();
        all.sort_by(|(one, _), (other, _)| one.full_name().cmp(other.full_name()));
        Self(all.into())
    }

    /// The plan for a message of its pool.
    pub fn of(&self, descriptor: &MessageDescriptor) -> Plan {
        Plan { plans: self.clone(), position: self.position(descriptor) }
    }

    fn position(&self, descriptor: &MessageDescriptor) -> usize {
        let found = self.0.binary_search_by_key(&descriptor.full_name(), |(it, _)| it.full_name());
        found.expect("the message is of this pool")
    }

    fn message(&self, position: usize) -> &Message {
        let (descriptor, plan) = &self.0[position];
        plan.get_or_init(|| Message::new(descriptor, self))
    }
}

impl Plan {
    /// The type of its messages.
    pub fn descriptor(&self) -> &MessageDescriptor {
        &self.plans.0[self.position].0
    }
}

impl Room {
    fn take_value(&mut self) -> Option<()> {
        self.values = self.values.checked_sub(1)?;
        Some(())
    }
}

impl Message {
    fn new(descriptor: &MessageDescriptor, plans: &Plans) -> Self {
        let fields: Vec<_> = descriptor.fields().map(|field| Field::new(&field, plans)).collect();
        let mut names = Vec::new();
        for (position, field) in descriptor.fields().enumerate() {
            for name in [field.json_name(), field.name()] {
                // One field's name in the `.proto` can be another's for JSON.
                let meant = crate::read::Field::named(descriptor, name);
                if meant.is_some_and(|meant| meant.number == field.number()) {
                    names.push((name.into(), position));
                }
            }
        }
        names.sort();
        Self { form: Form::of(descriptor), fields, names }
    }

    /// The position of the field with this number.
    fn numbered(&self, number: u32) -> Option<usize> {
        let likely = number as usize - 1;
        match self.fields.get(likely) {
            Some(field) if field.encoding.number == number => Some(likely),
            _ => self.fields.binary_search_by_key(&number, |field| field.encoding.number).ok(),
        }
    }

    fn named(&self, name: &str) -> Option<usize> {
        let at = self.names.binary_search_by_key(&name, |(name, _)| name).ok()?;
        Some(self.names[at].1)
    }
}

impl Form {
    fn of(descriptor: &MessageDescriptor) -> Self {
        let well_known = WellKnown::of(descriptor);
        if descriptor.extensions().len() > 0 || well_known.is_some() && !is_googles(descriptor) {
            return Self::Declined;
        }
        match well_known {
            None => Self::Object,
            Some(WellKnown::Wrapper(_) | WellKnown::Struct | WellKnown::ListValue) => Self::Bare,
            Some(WellKnown::Value) => Self::Choice,
            Some(WellKnown::Timestamp) => Self::Timestamp,
            Some(WellKnown::Duration) => Self::Duration,
            Some(WellKnown::Any | WellKnown::FieldMask) => Self::Declined,
        }
    }
}

/// Whether a message has the fields of the well-known type with its name. A module can bring any.
fn is_googles(descriptor: &MessageDescriptor) -> bool {
    let layout = |of: &MessageDescriptor| {
        let entries = of.child_messages().flat_map(|entry| Vec::from_iter(entry.fields()));
        let each = of.fields().chain(entries).map(|field| {
            let shape = (field.is_list(), field.is_map(), field.supports_presence());
            (field.number(), format!("{:?}", field.kind()), shape)
        });
        each.collect::<Vec<_>>()
    };
    let original = DescriptorPool::global().get_message_by_name(descriptor.full_name());
    original.is_some_and(|original| layout(&original) == layout(descriptor))
}

impl Field {
    fn new(field: &FieldDescriptor, plans: &Plans) -> Self {
        let (kind, proto) = (field.kind(), field.field_descriptor_proto());
        let label = |name: &str| format!("{}:", serde_json::Value::from(name)).into_bytes().into();
        let oneof = field.containing_oneof().filter(|oneof| oneof.fields().len() > 1);
        Self {
            labels: [field.json_name(), field.name()].map(label),
            encoding: crate::read::Field::of(field),
            wire_type: if field.is_group() { WireType::StartGroup } else { kind.wire_type() },
            message: kind.as_message().map_or(usize::MAX, |message| plans.position(message)),
            is_map: field.is_map(),
            oneof: oneof.map_or(0, |_| 1_u64.rotate_left(proto.oneof_index().cast_unsigned())),
            is_zero_default: proto.default_value.is_none()
                && !matches!(&kind, Kind::Enum(values) if values.default_value().number() != 0),
        }
    }

    /// Adds its bit to those of the fields that are `set`, unless it is among them.
    fn choose(&self, set: &mut u64) -> Option<()> {
        (*set & self.oneof == 0).then(|| *set |= self.oneof)
    }
}

impl fmt::Debug for Plans {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Plans").finish_non_exhaustive()
    }
}

impl fmt::Debug for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Plan").field(&self.descriptor().full_name()).finish()
    }
}
