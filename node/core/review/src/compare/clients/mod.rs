//! What a client of one module would notice if another took its place.
//!
//! A module is swapped under clients that were built with its descriptors. [`differences`] compares
//! what they rely on: services and methods, how a method runs (a query that became a command would
//! go through the log, a stream is read otherwise than a message), and all messages that a request
//! or a response can hold. No difference means that every client of the old module works with the
//! new one.
//!
//! # What counts
//!
//! Messages are compared as they are on the wire *and* in JSON, since both kinds of client exist.
//! So a field keeps its number, its name, its JSON name and its type; whether it repeats, whether
//! it is in a oneof with others, whether its absence can be told from its default; and so does the
//! value of an enum. A field or a value may go if its number and its name are `reserved` from then
//! on, since then nothing else can be read in its place; what was reserved must not come back as
//! something else.
//!
//! Not a difference: whatever is new (unless it is `required`, which old clients can't know), the
//! order of things, comments, options, files, a proto3 field that learns `optional`, the name of a
//! oneof, and whether numbers are packed, since every decoder reads both. Extensions and what an
//! `Any` holds are not looked at.
//!
//! # How
//!
//! Types are walked breadth first from the methods in order of their paths, each type once: a
//! difference names the first method that reaches it, recursion ends, and a long chain of types
//! needs no deep stack. The order is the same on every node.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use balsa_engine::wasm::{Module, reads_only};
use prost_reflect::{
    Cardinality, EnumDescriptor, FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor,
    OneofDescriptor,
};

/// The service, method, field or enum value, and a sentence without a full stop.
type Difference = (String, String);

/// What a client of `old` would notice if `new` took its place, in a fixed order.
pub(super) fn differences(old: &Module, new: &Module) -> Vec<Difference> {
    let served =
        |module: &Module| module.methods().iter().map(|method| method.descriptor.clone()).collect();
    compare(served(old), served(new))
}

fn compare(old: Vec<MethodDescriptor>, new: Vec<MethodDescriptor>) -> Vec<Difference> {
    let by_path = |methods: Vec<MethodDescriptor>| -> BTreeMap<String, MethodDescriptor> {
        let path = |method: &MethodDescriptor| {
            format!("{}/{}", method.parent_service().full_name(), method.name())
        };
        methods.into_iter().map(|method| (path(&method), method)).collect()
    };
    let (old, new) = (by_path(old), by_path(new));
    let services: BTreeSet<_> = new
        .values()
        .map(|method| method.parent_service())
        .map(|service| service.full_name().to_owned())
        .collect();
    let mut comparison = Comparison::default();
    for (path, was) in &old {
        let service = was.parent_service();
        match new.get(path) {
            Some(is) => comparison.method(path, was, is),
            None if services.contains(service.full_name()) => {
                comparison.found.push((path.clone(), format!("{path} is removed")));
            }
            None => {
                let service = service.full_name();
                let removed = (service.to_owned(), format!("{service} is removed"));
                // Its methods follow each other.
                if comparison.found.last() != Some(&removed) {
                    comparison.found.push(removed);
                }
            }
        }
    }
    comparison.types()
}

#[derive(Default)]
struct Comparison {
    /// Names of the types that were reached.
    seen: BTreeSet<String>,
    /// Those to be compared: the first method that reaches the type, the old type, the new one.
    queue: VecDeque<(String, Kind, Kind)>,
    found: Vec<Difference>,
}

impl Comparison {
    fn add(&mut self, path: &str, text: String) {
        self.found.push((path.to_owned(), text));
    }

    fn method(&mut self, path: &str, was: &MethodDescriptor, is: &MethodDescriptor) {
        let kind = |method| if reads_only(method) { "query" } else { "command" };
        if kind(was) != kind(is) {
            self.add(path, format!("{path} was a {} and is a {}", kind(was), kind(is)));
        }
        let answer = |method: &MethodDescriptor| match method.is_server_streaming() {
            true => "a stream",
            false => "one message",
        };
        let (before, after) = (answer(was), answer(is));
        if before != after {
            self.add(path, format!("{path} answered with {before} and answers with {after}"));
        }
        if was.is_client_streaming() && !is.is_client_streaming() {
            self.add(path, format!("{path} took a stream of requests and takes one request"));
        }
        // Its input has another form, and a call may be under way.
        if !was.is_client_streaming() && is.is_client_streaming() && !is.is_server_streaming() {
            self.add(path, format!("{path} took one request and takes a stream of requests"));
        }
        let messages =
            [("request", was.input(), is.input()), ("response", was.output(), is.output())];
        for (what, was, is) in messages {
            let (before, after) = (was.full_name(), is.full_name());
            if before != after && !only_gains_fields(&was, &is) {
                self.add(path, format!("{path}: its {what} was {before} and is {after}"));
            }
            self.reach(path, Kind::Message(was), Kind::Message(is));
        }
    }

    /// Notes that `path` reaches this type, unless it became another one.
    fn reach(&mut self, path: &str, was: Kind, is: Kind) {
        let name = match (&was, &is) {
            (Kind::Message(was), Kind::Message(is)) if was.full_name() == is.full_name() => {
                was.full_name()
            }
            (Kind::Enum(was), Kind::Enum(is)) if was.full_name() == is.full_name() => {
                was.full_name()
            }
            _ => return,
        };
        if self.seen.insert(name.to_owned()) {
            self.queue.push_back((path.to_owned(), was, is));
        }
    }

    /// Compares the types that were reached, and those that they reach.
    fn types(mut self) -> Vec<Difference> {
        while let Some((path, was, is)) = self.queue.pop_front() {
            let differences = match (was, is) {
                (Kind::Message(was), Kind::Message(is)) => {
                    for before in by_number(&was) {
                        if let Some(after) = is.get_field(before.number()) {
                            self.reach(&path, held(&before), held(&after));
                        }
                    }
                    messages(&was, &is)
                }
                (Kind::Enum(was), Kind::Enum(is)) => enums(&was, &is),
                _ => unreachable!("`reach` takes pairs of messages and of enums"),
            };
            self.found
                .extend(differences.into_iter().map(|(at, text)| (at, format!("{path}: {text}"))));
        }
        self.found
    }
}

/// Whether an empty message gives way to one with fields that it could have gained itself.
fn only_gains_fields(was: &MessageDescriptor, is: &MessageDescriptor) -> bool {
    // Some of Google's types are no objects in JSON, or are raw bodies.
    let is_ordinary = !is.full_name().starts_with("google.");
    let gains = was.fields().next().is_none() && is.fields().next().is_some();
    is_ordinary && gains && messages(was, is).is_empty()
}

fn messages(was: &MessageDescriptor, is: &MessageDescriptor) -> Vec<Difference> {
    let mut found = Vec::new();
    let (of, oneofs) = (was.full_name(), [oneofs(was, is), oneofs(is, was)]);
    let mut add = |name: &str, text| found.push((format!("{of}.{name}"), text));
    for before in by_number(was) {
        let (number, name) = (before.number(), before.name());
        if let Some(after) = is.get_field(number) {
            fields(&before, &after, of).into_iter().for_each(|text| add(name, text));
            let [was, is] = oneofs.each_ref().map(|oneofs| oneofs.get(&number));
            let stayed = match (was, is) {
                (Some(was), Some(is)) => was.0 == is.0 || was.1 == is.1,
                (was, is) => was.is_none() && is.is_none(),
            };
            if !stayed {
                let [was, is] = [was, is].map(|oneof| {
                    oneof.map_or("no oneof".into(), |oneof| format!("oneof `{}`", oneof.0))
                });
                add(name, format!("field {number} `{name}` of {of} was in {was} and is in {is}"));
            }
        } else if let Some(after) = is.get_field_by_name(name) {
            let after = after.number();
            add(name, format!("field `{name}` of {of} had number {number} and has {after}"));
        } else if reserved(is, number, name) != (true, true) {
            add(name, format!("field {number} `{name}` of {of} is removed and not reserved"));
        }
    }
    for new in by_number(is) {
        let (number, name) = (new.number(), new.name());
        if was.get_field(number).is_some() || was.get_field_by_name(name).is_some() {
            continue;
        }
        let wrong = match reserved(was, number, name) {
            (true, _) => "takes a number that was reserved",
            (_, true) => "takes a name that was reserved",
            _ if new.is_required() => "is new and required",
            _ => continue,
        };
        add(name, format!("field {number} `{name}` of {of} {wrong}"));
    }
    found
}

pub(super) fn by_number(
    message: &MessageDescriptor,
) -> impl Iterator<Item = FieldDescriptor> + use<> {
    message.fields().map(|field| (field.number(), field)).collect::<BTreeMap<_, _>>().into_values()
}

/// Whether a message reserves this number, and this name.
fn reserved(message: &MessageDescriptor, number: u32, name: &str) -> (bool, bool) {
    let is_reserved = message.reserved_ranges().any(|range| range.contains(&number));
    (is_reserved, message.reserved_names().any(|reserved| reserved == name))
}

/// The oneof of each field that is in one: its name, and its fields that `other` has as well. One
/// of the two stays when a oneof is renamed, or when its fields change.
fn oneofs(
    message: &MessageDescriptor,
    other: &MessageDescriptor,
) -> BTreeMap<u32, Rc<(String, Vec<u32>)>> {
    let mut oneofs = BTreeMap::new();
    for oneof in message.oneofs().filter(|oneof| !oneof.is_synthetic()) {
        let numbers: BTreeSet<_> = oneof.fields().map(|field| field.number()).collect();
        let common = numbers.iter().copied().filter(|number| other.get_field(*number).is_some());
        let oneof = Rc::new((oneof.name().to_owned(), common.collect()));
        oneofs.extend(numbers.iter().map(|number| (*number, oneof.clone())));
    }
    oneofs
}

/// Fields of one number in the message `of`.
fn fields(before: &FieldDescriptor, after: &FieldDescriptor, of: &str) -> Vec<String> {
    let mut found = Vec::new();
    let (number, name) = (before.number(), before.name());
    let field = format!("field {number} `{name}` of {of}");
    let (was, is) = (type_of(before), type_of(after));
    // A field that learns to be absent is so only to clients that look. What joins or leaves a
    // oneof is reported as that.
    let loses_presence =
        before.supports_presence() && !after.supports_presence() && oneof(before).is_none();
    let bare = |name: &str| name.trim_start_matches("optional ").to_owned();
    if bare(&was) != bare(&is) || loses_presence {
        found.push(format!("{field} was {was} and is {is}"));
    }
    let (was, is) = (before.json_name(), after.json_name());
    if name != after.name() {
        let is = after.name();
        found.push(format!("field {number} of {of} was called `{name}` and is called `{is}`"));
    } else if was != is {
        found.push(format!("{field} was `{was}` in JSON and is `{is}`"));
    }
    let default = |field: &FieldDescriptor| {
        let default = field.field_descriptor_proto().default_value.clone();
        default.unwrap_or_else(|| "of its type".into())
    };
    let (was, is) = (default(before), default(after));
    if was != is {
        found.push(format!("{field} had the default {was} and has {is}"));
    }
    found
}

/// Type and cardinality, as a `.proto` has them.
pub(super) fn type_of(field: &FieldDescriptor) -> String {
    if let Some((key, value)) = map(field) {
        return format!("map<{}, {}>", name_of(&key), name_of(&value));
    }
    let label = match field.cardinality() {
        Cardinality::Repeated => "repeated ",
        Cardinality::Required => "required ",
        Cardinality::Optional => match field.kind() {
            // Their absence can always be told.
            Kind::Message(_) => "",
            _ if oneof(field).is_some() || !field.supports_presence() => "",
            _ => "optional ",
        },
    };
    let group = if field.is_group() { "group " } else { "" };
    format!("{label}{group}{}", name_of(&field.kind()))
}

fn name_of(kind: &Kind) -> String {
    match kind {
        Kind::Message(message) => message.full_name().to_owned(),
        Kind::Enum(enumeration) => format!("enum {}", enumeration.full_name()),
        scalar => format!("{scalar:?}"),
    }
}

/// Key and value of a map. A module may call anything a map, so they may be missing.
pub(super) fn map(field: &FieldDescriptor) -> Option<(Kind, Kind)> {
    match field.kind() {
        Kind::Message(entry) if field.is_map() => {
            Some((entry.get_field(1)?.kind(), entry.get_field(2)?.kind()))
        }
        _ => None,
    }
}

/// A field's type, or that of a map's values: what it leads to.
pub(super) fn held(field: &FieldDescriptor) -> Kind {
    map(field).map_or_else(|| field.kind(), |(_, value)| value)
}

/// The oneof that an author wrote; proto3's `optional` has a synthetic one.
pub(super) fn oneof(field: &FieldDescriptor) -> Option<OneofDescriptor> {
    field.containing_oneof().filter(|oneof| !oneof.is_synthetic())
}

fn enums(was: &EnumDescriptor, is: &EnumDescriptor) -> Vec<Difference> {
    let mut found = Vec::new();
    let of = was.full_name();
    let reserved = |of: &EnumDescriptor, number: i32, name: &str| {
        let is_reserved = of.reserved_ranges().any(|range| range.contains(&number));
        (is_reserved, of.reserved_names().any(|reserved| reserved == name))
    };
    let mut add = |name: &str, text| found.push((format!("{of}.{name}"), text));
    for (number, name) in values(was) {
        if let Some(after) = is.get_value_by_name(&name) {
            let after = after.number();
            if after != number {
                add(&name, format!("value `{name}` of {of} had number {number} and has {after}"));
            }
        } else if let Some(after) = is.get_value(number) {
            let after = after.name().to_owned();
            add(
                &name,
                format!("value {number} of {of} was called `{name}` and is called `{after}`"),
            );
        } else if reserved(is, number, &name) != (true, true) {
            add(&name, format!("value {number} `{name}` of {of} is removed and not reserved"));
        }
    }
    for (number, name) in values(is) {
        if was.get_value_by_name(&name).is_some() {
            continue;
        }
        let what = match reserved(was, number, &name) {
            (true, _) => "number",
            (_, true) => "name",
            _ => continue,
        };
        add(&name, format!("value {number} `{name}` of {of} takes a {what} that was reserved"));
    }
    found
}

/// In order of their numbers, and where several have one, of their names.
pub(super) fn values(enumeration: &EnumDescriptor) -> BTreeSet<(i32, String)> {
    enumeration.values().map(|value| (value.number(), value.name().to_owned())).collect()
}
