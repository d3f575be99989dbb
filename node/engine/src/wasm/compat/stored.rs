//! What of a module's data another one would lose or misread, by their declarations.
//!
//! Stored messages are only decoded, so names can change. But a module drops the fields that it
//! does not know whenever it writes a value again.

use std::collections::{BTreeSet, VecDeque};

use balsa_sdk::abi::{Record, Successor, title};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

use super::{by_number, held, type_of, values};
use crate::wasm::Module;

/// Sentences without a full stop. `record` is that of the state, if it is known.
pub fn objections(old: &Module, new: &Module, record: Option<&Record>) -> Vec<String> {
    let (before, declaration) = match (old.declaration(), new.declaration()) {
        (None, _) => return Vec::new(),
        (Some(_), None) => return vec!["it declares no collections".into()],
        (Some(before), Some(after)) => (before, after),
    };
    let successor = Successor { version: new.version(), declaration };
    let mut found = successor.objections(old.version(), before, record);
    for was in &before.collections {
        let is = declaration.collections.iter().find(|is| is.is_stored_like(was));
        // Values of another version are converted.
        let is = is.filter(|is| is.version == was.version).and_then(|is| new.value_type(is));
        if let Some((before, after)) = old.value_type(was).zip(is) {
            let fields = messages(before, after, successor.understands(old.version()));
            found.extend(fields.into_iter().map(|field| format!("{}: {field}", title(was))));
        }
    }
    found
}

/// What the author can do about these objections.
pub fn remedy(old: &Module, new: &Module) -> String {
    let Some(declaration) = new.declaration() else {
        return "give export! its collections".into();
    };
    if (Successor { version: new.version(), declaration }).precedes(old.version()) {
        return format!(
            "go forward instead, or say what it can read: `.understands({:?})` after \
             collections![..], and Upgrade::NEWEST_VERSION",
            old.version()
        );
    }
    "keep what is stored, reserve removed fields, raise Upgrade::VERSION for another type, or copy \
     a collection to a new one and name it in `.deleting(..)`"
        .into()
}

/// How `is` would misread a stored `was`, and unless `may_lose`, what it lacks.
fn messages(was: MessageDescriptor, is: MessageDescriptor, may_lose: bool) -> Vec<String> {
    let (mut found, mut seen) = (Vec::new(), BTreeSet::new());
    let mut queue = VecDeque::from([(was, is)]);
    while let Some((was, is)) = queue.pop_front() {
        if !seen.insert((was.full_name().to_owned(), is.full_name().to_owned())) {
            continue;
        }
        for before in by_number(&was) {
            let number = before.number();
            let field = format!("field {number} `{}` of {}", before.name(), was.full_name());
            let Some(after) = is.get_field(number) else {
                if !may_lose && !is.reserved_ranges().any(|range| range.contains(&number)) {
                    found.push(format!("{field} would be lost"));
                }
                continue;
            };
            if !is_read_alike(&before, &after) {
                found.push(format!("{field} was {} and is {}", type_of(&before), type_of(&after)));
                continue;
            }
            match (held(&before), held(&after)) {
                (Kind::Message(was), Kind::Message(is)) => queue.push_back((was, is)),
                (Kind::Enum(was), Kind::Enum(is)) if !may_lose => {
                    let lost = values(&was).into_iter().filter(|(number, _)| {
                        is.get_value(*number).is_none()
                            && !is.reserved_ranges().any(|range| range.contains(number))
                    });
                    found.extend(
                        lost.map(|(_, name)| {
                            format!("{field} can be `{name}`, which is not known")
                        }),
                    );
                }
                _ => {}
            }
        }
    }
    found
}

/// Whether each value of `was` is the same value of `is`, but for the contents of messages.
fn is_read_alike(was: &FieldDescriptor, is: &FieldDescriptor) -> bool {
    let key = |field| super::map(field).map(|(key, _)| key);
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
