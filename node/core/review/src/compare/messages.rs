//! How one message type reads the bytes that another one has written.
//!
//! Stored messages are only decoded, so a field, an enum value or a type can be renamed. But a name
//! that moves to another number shows that the numbers have changed their meaning. And a module
//! drops the fields that it does not know whenever it writes a value again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use prost_reflect::{EnumDescriptor, FieldDescriptor, Kind, MessageDescriptor};

use super::clients::{by_number, held, map, oneof, type_of, values};

/// The same fields, for a point in time and for a length of time.
const TIMES: [&str; 2] = ["google.protobuf.Timestamp", "google.protobuf.Duration"];

/// One way in which bytes would not be read as they were meant.
#[derive(Debug)]
pub(super) struct Difference {
    /// Such as `Invoice.tax`.
    pub(super) place: String,
    /// A sentence without a full stop.
    pub(super) text: String,
    /// What the new type lacks. `None`: something is misread.
    pub(super) loss: Option<Number>,
    /// Only this is misread, which the old type has reserved.
    pub(super) reused: Option<Number>,
}

/// A field or an enum value, in the old type with this full name.
#[derive(Debug, Clone)]
pub(super) struct Number {
    pub(super) of: String,
    pub(super) number: i64,
}

/// How `is` would misread a stored `was`, and what it lacks, also in nested types.
pub(super) fn differences(was: &MessageDescriptor, is: &MessageDescriptor) -> Vec<Difference> {
    let (mut found, mut seen) = (Vec::new(), BTreeSet::new());
    let mut queue = VecDeque::from([(Kind::Message(was.clone()), Kind::Message(is.clone()))]);
    while let Some(pair) = queue.pop_front() {
        let mut is_new = |was: &str, is: &str| seen.insert((was.to_owned(), is.to_owned()));
        match pair {
            (Kind::Message(was), Kind::Message(is)) if is_new(was.full_name(), is.full_name()) => {
                let (of, package) = (was.full_name(), was.package_name());
                queue.extend(Type { of, package, found: &mut found }.message(&was, &is));
            }
            (Kind::Enum(was), Kind::Enum(is)) if is_new(was.full_name(), is.full_name()) => {
                let (of, package) = (was.full_name(), was.package_name());
                Type { of, package, found: &mut found }.enumeration(&was, &is);
            }
            _ => {}
        }
    }
    found
}

/// Collects the differences of one old type.
struct Type<'a> {
    of: &'a str,
    package: &'a str,
    found: &'a mut Vec<Difference>,
}

impl Type<'_> {
    fn add(&mut self, member: &str, text: String, loss: Option<i64>, reused: Option<i64>) {
        let name = self.of.strip_prefix(self.package).unwrap_or(self.of);
        let place = format!("{name}.{member}").trim_matches('.').to_owned();
        let [loss, reused] =
            [loss, reused].map(|it| it.map(|number| Number { of: self.of.into(), number }));
        self.found.push(Difference { place, text, loss, reused });
    }

    fn misread(&mut self, member: &str, text: String) {
        self.add(member, text, None, None);
    }

    /// Returns the types of the fields that both have.
    fn message(&mut self, was: &MessageDescriptor, is: &MessageDescriptor) -> Vec<(Kind, Kind)> {
        let (of, other, mut nested) = (self.of, is.full_name(), Vec::new());
        let is_renamed = |it: FieldDescriptor| {
            is.get_field(it.number()).is_some_and(|is| is.name() != it.name())
        };
        // A type that was there already is no new name for this one.
        let existed = was.parent_pool().get_message_by_name(other).is_some();
        let are_times = TIMES.contains(&of) && TIMES.contains(&other);
        if of != other && (are_times || existed && was.fields().any(is_renamed)) {
            self.misread("", format!("{of} would be read as {other}"));
            return nested;
        }
        let mut first_in_oneof = BTreeMap::new();
        for before in by_number(was) {
            let (number, name) = (before.number(), before.name());
            let field = format!("field {number} `{name}` of {of}");
            let moved = is.get_field_by_name(name).map(|it| it.number());
            if let Some(moved) = moved.filter(|moved| *moved != number) {
                let text = format!("field `{name}` of {of} had number {number} and has {moved}");
                self.misread(name, text);
                continue;
            }
            let Some(after) = is.get_field(number) else {
                if !is.reserved_ranges().any(|range| range.contains(&number)) {
                    self.add(name, format!("{field} would be lost"), Some(number.into()), None);
                }
                continue;
            };
            if !is_read_alike(&before, &after) {
                let (was, is) = (type_of(&before), type_of(&after));
                self.misread(name, format!("{field} was {was} and is {is}"));
                continue;
            }
            nested.push((held(&before), held(&after)));
            let oneof_clash = oneof(&after).and_then(|new| {
                let first = first_in_oneof.entry(new.name().to_owned()).or_insert(before.clone());
                let were_exclusive = oneof(first).is_some() && oneof(first) == oneof(&before);
                (*first != before && !were_exclusive).then(|| {
                    let (oneof, first) = (new.name(), first.name());
                    format!("is in oneof `{oneof}` with `{first}`, so only one of them is read")
                })
            });
            if let Some(how) = oneof_clash.or_else(|| absence(&before, &after)) {
                self.misread(name, format!("{field} {how}"));
            }
        }
        for new in by_number(is).filter(|new| was.get_field(new.number()).is_none()) {
            let (number, name) = (new.number(), new.name());
            let field = format!("field {number} `{name}` of {of}");
            if new.is_required() {
                self.misread(name, format!("{field} is new and required"));
            } else if was.reserved_ranges().any(|range| range.contains(&number)) {
                let text = format!("{field} takes a number that was reserved");
                self.add(name, text, None, Some(number.into()));
            }
        }
        nested
    }

    fn enumeration(&mut self, was: &EnumDescriptor, is: &EnumDescriptor) {
        let (of, other) = (self.of, is.full_name());
        let numbers: BTreeMap<_, _> =
            is.values().map(|it| (without_prefix(is, it.name()), it.number())).collect();
        let number_of = |name: &str| {
            let exact = is.get_value_by_name(name).map(|it| it.number());
            exact.or_else(|| numbers.get(&without_prefix(was, name)).copied())
        };
        let existed = was.parent_pool().get_enum_by_name(other).is_some();
        if of != other && existed && was.values().any(|it| number_of(it.name()).is_none()) {
            return self.misread("", format!("{of} would be read as {other}"));
        }
        let reserves = |of: &EnumDescriptor, number: i32| {
            of.reserved_ranges().any(|range| range.contains(&number))
        };
        for (number, name) in values(was) {
            if let Some(moved) = number_of(&name).filter(|moved| *moved != number) {
                let text = format!("value `{name}` of {of} had number {number} and has {moved}");
                self.misread(&name, text);
            } else if is.get_value(number).is_none() && !reserves(is, number) {
                let text = format!("value {number} `{name}` of {of} would not be known");
                self.add(&name, text, Some(number.into()), None);
            }
        }
        for (number, name) in values(is).into_iter().filter(|it| reserves(was, it.0)) {
            let text = format!("value {number} `{name}` of {of} takes a number that was reserved");
            self.add(&name, text, None, Some(number.into()));
        }
    }
}

/// `STATE_PAID` of `State` is the same value as `STATUS_PAID` of `Status`.
fn without_prefix(of: &EnumDescriptor, value: &str) -> String {
    let [prefix, value] = [of.name(), value].map(|it| it.replace('_', "").to_ascii_uppercase());
    value.strip_prefix(&prefix).unwrap_or(&value).to_owned()
}

/// How a value without this field would get another meaning.
fn absence(was: &FieldDescriptor, is: &FieldDescriptor) -> Option<String> {
    if was.is_required() || was.is_list() || was.is_map() {
        return None;
    }
    match (was.supports_presence(), is.supports_presence() && !is.is_required()) {
        (true, false) => return Some("could be unset, which would be read as its default".into()),
        (false, true) => return Some("would be read as unset where it is zero or empty".into()),
        _ => {}
    }
    let (was, is) = (default(was), default(is));
    (was != is).then(|| format!("had the default {was} and has {is}"))
}

/// The default of a field; of an enum, as its number.
fn default(field: &FieldDescriptor) -> String {
    let written = field.field_descriptor_proto().default_value.as_deref();
    match field.kind() {
        Kind::Enum(of) => {
            let value = written.and_then(|name| of.get_value_by_name(name));
            value.unwrap_or_else(|| of.default_value()).number().to_string()
        }
        Kind::String | Kind::Bytes => format!("{:?}", written.unwrap_or_default()),
        Kind::Bool => written.unwrap_or("false").into(),
        _ => written.unwrap_or("0").into(),
    }
}

/// Whether each value of `was` is the same value of `is`, but for the contents of messages.
fn is_read_alike(was: &FieldDescriptor, is: &FieldDescriptor) -> bool {
    let key = |field| map(field).map(|(key, _)| key);
    let is_alike = match (held(was), held(is)) {
        (Kind::Message(_), Kind::Message(_))
        | (Kind::Enum(_), Kind::Enum(_))
        | (Kind::Int32, Kind::Int64)
        | (Kind::Uint32, Kind::Uint64)
        | (Kind::Sint32, Kind::Sint64)
        | (Kind::String, Kind::Bytes) => true,
        (was, is) => was == is,
    };
    is_alike
        && key(was) == key(is)
        && (was.is_list(), was.is_group()) == (is.is_list(), is.is_group())
}
