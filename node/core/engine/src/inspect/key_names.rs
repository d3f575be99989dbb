//! The names of the parts of keys, from the option `balsa_v1.key` in a module's `.proto` files.
//!
//! They only change how keys are shown. An option that does not fit its collection is ignored, and
//! reported.

use std::collections::BTreeMap;

use balsa_sdk::abi::{Collection, Declaration, Kind};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::{DescriptorPool, Value as Reflected};
use serde_json::Value;

use super::typed_keys::{self, Part, uuid_text};

const OPTION: &str = "balsa_v1.key";

/// `balsa_v1.Key`
#[derive(prost::Message)]
struct KeyOption {
    #[prost(string, tag = "1")]
    of: String,
    #[prost(string, repeated, tag = "2")]
    parts: Vec<String>,
}

/// What a part of a key stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// Its 16 bytes, or its text in lower case.
    Uuid,
    /// The text `2026-12-27`.
    Date,
    /// The text `08:30:00`.
    Time,
}

/// Of one part.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Label {
    /// As the option has it.
    pub name: String,
    /// `None` if it is only what its type says.
    pub form: Option<Form>,
}

/// The labels of all collections of a module.
#[derive(Debug, Default)]
pub struct KeyNames {
    own: BTreeMap<String, Vec<Label>>,
    /// Why options are ignored.
    pub problems: Vec<String>,
}

impl KeyNames {
    /// Reads the options of all files.
    pub fn new(declaration: Option<&Declaration>, pool: &DescriptorPool) -> Self {
        let mut names = Self::default();
        for KeyOption { of, parts } in options(pool) {
            let mut declared = declaration.iter().flat_map(|it| &it.collections);
            let labels = match declared.find(|it| it.name == of && it.kind() != Kind::Item) {
                _ if names.own.contains_key(&of) => Err("it comes twice".into()),
                Some(collection) => labels(collection, &parts),
                None => Err("the module declares no such collection with a key".into()),
            };
            match labels {
                Ok(labels) => drop(names.own.insert(of, labels)),
                Err(why) => names.problems.push(format!("({OPTION}) of {of:?} is ignored: {why}")),
            }
        }
        names
    }

    /// The labels of the parts that [`Typed`](typed_keys::Typed) calls `key` or `entry`. Empty if
    /// they have none.
    pub fn of(&self, collection: &Collection, name: &str) -> &[Label] {
        let owner = match (name, collection.kind()) {
            ("entry", _) | ("key", Kind::Feed) => &collection.map,
            ("key", _) => &collection.name,
            _ => return &[],
        };
        self.own.get(owner).map_or(&[], Vec::as_slice)
    }

    /// The label of each of a collection's [`lookup_parts`](typed_keys::lookup_parts).
    pub fn of_lookup(&self, all: &Declaration, collection: &str) -> Vec<Option<&Label>> {
        let parts = typed_keys::lookup_parts(all, collection).unwrap_or_default();
        let runs = parts.chunk_by(|a, b| a.0 == b.0).flat_map(|run| run.iter().enumerate());
        runs.map(|(at, (name, _))| self.of(all.get(collection)?, name).get(at)).collect()
    }

    /// Turns the UUIDs that are stored as bytes or numbers into their text.
    pub fn show(&self, collection: &Collection, name: &str, parts: &mut Value) {
        let parts = match parts {
            Value::Array(several) => several.as_mut_slice(),
            one => std::slice::from_mut(one),
        };
        for (part, label) in parts.iter_mut().zip(self.of(collection, name)) {
            let Some(text) = part.as_str().filter(|_| label.form == Some(Form::Uuid)) else {
                continue;
            };
            let number = text.parse().ok().map(u128::to_be_bytes);
            if let Some(id) = number.or_else(|| STANDARD.decode(text).ok()?.try_into().ok()) {
                *part = uuid_text(id).into();
            }
        }
    }
}

fn options(pool: &DescriptorPool) -> Vec<KeyOption> {
    let Some(option) = pool.get_extension_by_name(OPTION) else { return Vec::new() };
    let mut all = Vec::new();
    for options in pool.files().map(|file| file.options()) {
        let own = options.extensions().filter(|(of, _)| *of == option);
        let listed = own.filter_map(|(_, value)| value.as_list()).flatten();
        all.extend(
            listed.filter_map(Reflected::as_message).filter_map(|it| it.transcode_to().ok()),
        );
    }
    all
}

fn labels(of: &Collection, parts: &[String]) -> Result<Vec<Label>, String> {
    let types: Vec<_> = typed_keys::types(&of.key).collect();
    if types.len() != parts.len() {
        return Err(format!("it names {} parts, and the key is ({})", parts.len(), of.key));
    }
    parts.iter().zip(types).map(|(part, stored)| label(part, stored)).collect()
}

/// Reads `day` or `day date`.
fn label(text: &str, stored: &str) -> Result<Label, String> {
    let (name, form) = text.trim().split_once(' ').unwrap_or((text.trim(), ""));
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || it == '_';
    if !name.starts_with(|it: char| it.is_ascii_alphabetic()) || !name.chars().all(is_allowed) {
        return Err(format!("{name:?} is not a name of letters, digits and _"));
    }
    let form = match (form.trim(), Part::of(stored)) {
        ("", _) => None,
        ("uuid", Part::Text | Part::Bytes | Part::Array(16)) => Some(Form::Uuid),
        ("uuid", Part::Number { length: 16, is_signed: false }) => Some(Form::Uuid),
        ("date", Part::Text) => Some(Form::Date),
        ("time", Part::Text) => Some(Form::Time),
        _ => {
            return Err(format!(
                "{text:?} does not fit a part of the type {stored}; after the name, a string can \
                 have uuid, date or time, and 16 bytes or a u128 can have uuid"
            ));
        }
    };
    Ok(Label { name: name.into(), form })
}
