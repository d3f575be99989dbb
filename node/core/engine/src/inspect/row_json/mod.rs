//! The rows of a module that declares its collections, in JSON.
//!
//! Nothing is guessed. A row is decoded by the declaration of the active version, or it has a
//! `problem`, and only its bytes.

mod fields;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use balsa_protocol::admin::{Row, RowPart};
use balsa_protocol::limits;
use balsa_protojson::{Shown, bounded, cost};
use balsa_sdk::abi::{Change, Collection, Declaration, Failure, Kind, Migrated, Record, Work};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use prost::Message;
use prost_reflect::MessageDescriptor;
use serde_json::{Value, json};

use self::fields::Unnamed;
use super::key_names::KeyNames;
use super::rows::{Version, split_version};
use super::typed_keys::{self, Holds, kind_name};
use crate::wasm::Module;

/// The most JSON for one value, and for its fields without a name.
const JSON_BYTES_MAX: usize = 2 * 1024 * 1024;

/// Decodes the rows of one module.
#[derive(Debug)]
pub struct RowDecoder<'a> {
    declaration: &'a Declaration,
    names: KeyNames,
    /// The messages that are known, by [`Collection::value`].
    types: BTreeMap<&'a str, MessageDescriptor>,
    /// Whether values show the fields that are 0, false or empty.
    has_defaults: bool,
}

/// Why a row is not decoded.
#[derive(Debug, thiserror::Error)]
enum Problem {
    #[error(transparent)]
    Key(#[from] typed_keys::Error),
    #[error("its value is not a {0}")]
    NotA(String),
    #[error("its value is not empty")]
    NotEmpty,
    #[error("its value is too large for JSON")]
    TooLarge,
    #[error("it is only a part of a large change")]
    Part,
}

fn malformed() -> Problem {
    Problem::NotA("protobuf message".into())
}

/// What a row says, in JSON.
#[derive(Default)]
struct Parts(Vec<RowPart>);

impl Parts {
    fn add(&mut self, name: &str, json: impl ToString) {
        self.0.push(RowPart { name: name.into(), json: json.to_string() });
    }

    /// Decodes one of the SDK's messages, and adds its fields that this version does not know.
    fn own<M: Message + Default>(&mut self, value: &Bytes) -> Result<M, Problem> {
        let message = M::decode(value.clone()).map_err(|_| malformed())?;
        if message.encoded_len() != value.len() {
            self.add("fields", Unnamed::of(value, None)?.json());
        }
        Ok(message)
    }
}

impl<'a> RowDecoder<'a> {
    /// `None` if the module does not declare its collections.
    pub fn new(module: &'a Module) -> Option<Self> {
        let declaration = module.declaration()?;
        let known = |it: &'a Collection| Some((&*it.value, module.value_type(it)?));
        Some(Self {
            declaration,
            names: KeyNames::new(Some(declaration), module.descriptors()),
            types: declaration.collections.iter().filter_map(known).collect(),
            has_defaults: false,
        })
    }

    /// A decoder whose values also show the fields that are 0, false or empty.
    pub fn with_defaults(self) -> Self {
        Self { has_defaults: true, ..self }
    }

    /// The collections of the module.
    pub fn declaration(&self) -> &'a Declaration {
        self.declaration
    }

    /// The names of the parts of keys.
    pub fn key_names(&self) -> &KeyNames {
        &self.names
    }

    /// The message of a collection's values, if it is known.
    pub fn value_type(&self, of: &Collection) -> Option<&MessageDescriptor> {
        self.types.get(&*of.value)
    }

    /// The row with its `collection` and its `parts`, or with a `problem`. `before` is the key of
    /// the row before it: only that tells the last part of a large change from a whole one.
    pub fn decode(&self, key: Bytes, value: Bytes, before: Option<&[u8]>) -> Row {
        let mut row = Row { key, value, ..Row::default() };
        match self.parts(&mut row, before) {
            Ok(parts) => row.parts = parts,
            Err(problem) => row.problem = problem.to_string(),
        }
        row
    }

    fn parts(&self, row: &mut Row, before: Option<&[u8]>) -> Result<Vec<RowPart>, Problem> {
        let (typed, value) = (typed_keys::read(self.declaration, &row.key)?, &row.value);
        row.collection = typed.name.into();
        let mut parts = Parts::default();
        for (name, mut json) in typed.parts {
            if let Some(of) = self.declaration.get(typed.name) {
                self.names.show(of, name, &mut json);
            }
            parts.add(name, json);
        }
        match typed.holds {
            Holds::Nothing if value.is_empty() => {}
            Holds::Nothing => return Err(Problem::NotEmpty),
            // It is random, so it would only make equal timers look different.
            Holds::Seed => drop(parts.own::<Bytes>(value)?),
            Holds::Value(of) => self.value(of, value.clone(), &mut parts)?,
            Holds::Version(of) => {
                let version: Version = parts.own(value)?;
                parts.add("since", json!(version.since.to_string()));
                self.value_or_removed(of, version.value, &mut parts)?;
            }
            Holds::Removed => {
                let is_removed: bool = parts.own(value)?;
                parts.add("removed", is_removed);
            }
            Holds::FirstIndex => {
                let index: u64 = parts.own(value)?;
                parts.add("first_index", json!(index.to_string()));
            }
            Holds::Change(of, 0) if before != Some(&part_before(&row.key)) => {
                let change: Bytes = parts.own(value)?;
                self.change(of, change, &mut parts)?;
            }
            Holds::Change(..) => return Err(Problem::Part),
            Holds::Record => own(value, &mut parts, record)?,
            Holds::Migrated => own(value, &mut parts, migrated)?,
            Holds::Work => own(value, &mut parts, work)?,
            Holds::Failure => own(value, &mut parts, failure)?,
        }
        parts.0.sort_by_key(|part| (part.name != "key", part.name != "value"));
        Ok(parts.0)
    }

    fn change(&self, of: &Collection, change: Bytes, parts: &mut Parts) -> Result<(), Problem> {
        if of.kind() == Kind::Journal {
            return self.value(of, change, parts);
        }
        let Change { key, value } = parts.own(&change)?;
        if let Some(mut key) = typed_keys::read_changed(self.declaration, of, &key)? {
            self.names.show(of, "key", &mut key);
            parts.add("key", key);
        }
        self.value_or_removed(self.declaration.get(&of.map).unwrap_or(of), value, parts)
    }

    fn value_or_removed(
        &self,
        of: &Collection,
        value: Option<Bytes>,
        parts: &mut Parts,
    ) -> Result<(), Problem> {
        if let Some(value) = value {
            return self.value(of, value, parts);
        }
        parts.add("removed", true);
        Ok(())
    }

    fn value(&self, of: &Collection, mut value: Bytes, parts: &mut Parts) -> Result<(), Problem> {
        let version = take_version(&mut value)?;
        let is_declared = version == u64::from(of.version);
        if !is_declared {
            parts.add("version", u32::try_from(version).map_err(|_| malformed())?);
        }
        // In another version, the same number can be another field.
        let Some(message) = self.value_type(of).filter(|_| is_declared) else {
            parts.add("value", Unnamed::of(&value, None)?.json());
            return Ok(());
        };
        parts.add("value", named(value.clone(), message, self.has_defaults)?);
        let unknown = Unnamed::of(&value, Some(message))?;
        if !unknown.is_empty() {
            parts.add("unknown", unknown.json());
        }
        Ok(())
    }
}

/// The tag of an effect for this `handler` in JSON, like a row's value. Without a declared type, its
/// fields have numbers for names. `None` if the tag does not decode.
pub fn decode_tag(module: Option<&Module>, handler: &str, tag: Bytes) -> Option<String> {
    let untyped = Collection::default();
    let declared = module.and_then(|it| it.needs().tags.iter().find(|it| it.name == handler));
    let of = declared.unwrap_or(&untyped);
    let message = module.and_then(|it| Some((&*of.value, it.value_type(of)?)));
    let decoder = RowDecoder {
        declaration: &Declaration::default(),
        names: KeyNames::default(),
        types: BTreeMap::from_iter(message),
        has_defaults: false,
    };

    let mut parts = Parts::default();
    decoder.value(of, tag, &mut parts).ok()?;
    parts.0.into_iter().find(|part| part.name == "value").map(|part| part.json)
}

/// The key of the part before this row, if the row can be the last part of a change.
pub fn continued(declaration: &Declaration, key: &[u8]) -> Option<Vec<u8>> {
    let holds = typed_keys::read(declaration, key).ok()?.holds;
    matches!(holds, Holds::Change(_, 0)).then(|| part_before(key))
}

/// Of the key of a part 0, that of the part -1.
fn part_before(key: &[u8]) -> Vec<u8> {
    [&key[..key.len() - 1], &[0x7f]].concat()
}

/// Removes the mark from the start of a value. Without one, the version is 0.
fn take_version(value: &mut Bytes) -> Result<u64, Problem> {
    let (version, rest) = split_version(value).ok_or_else(malformed)?;
    *value = value.slice_ref(rest);
    Ok(version)
}

/// A message in protobuf JSON.
fn named(value: Bytes, message: &MessageDescriptor, has_defaults: bool) -> Result<String, Problem> {
    let other = || Problem::NotA(message.full_name().into());
    cost::check_messages([&value[..]], message, cost::MAX).map_err(|refused| match refused {
        cost::Refused::TooCostly => Problem::TooLarge,
        cost::Refused::Malformed => other(),
    })?;

    let bytes_max = if has_defaults { JSON_BYTES_MAX } else { limits::JSON_BYTES_MAX };
    let json =
        bounded::at_once(value, message, bytes_max, |it| Shown { has_defaults, ..Shown::of(it) });
    match json {
        Ok(json) if json.len() <= JSON_BYTES_MAX => Ok(String::from_utf8_lossy(&json).into()),
        Err(bounded::Error::Invalid(_)) => Err(other()),
        _ => Err(Problem::TooLarge),
    }
}

/// Adds a value of the SDK's own collections. Modules do not have their descriptors.
fn own<M: Message + Default>(
    value: &Bytes,
    parts: &mut Parts,
    json: fn(&M) -> Value,
) -> Result<(), Problem> {
    // Each two bytes of a list can become a whole message.
    if value.len() > JSON_BYTES_MAX / 8 {
        return Err(Problem::TooLarge);
    }
    let json = json(&parts.own(value)?).to_string();
    (json.len() <= JSON_BYTES_MAX).then(|| parts.add("value", json)).ok_or(Problem::TooLarge)
}

/// An object without the members that have their default value.
fn brief(mut object: Value) -> Value {
    let defaults = [json!(""), json!(0), json!(false), json!([])];
    if let Some(members) = object.as_object_mut() {
        members.retain(|_, value| !defaults.contains(value));
    }
    object
}

fn record(record: &Record) -> Value {
    let collection = |it: &Collection| {
        brief(json!({
            "name": it.name, "kind": kind_name(it.kind()), "key": it.key, "value": it.value,
            "version": it.version, "newest": it.newest, "map": it.map, "unique": it.unique,
            "running": it.running, "job": it.job,
        }))
    };
    brief(json!({
        "version": record.version, "migratedBy": record.migrated_by,
        "migratedIndex": record.migrated_index.to_string(),
        "collections": record.collections.iter().map(collection).collect::<Value>(),
    }))
}

fn migrated(row: &Migrated) -> Value {
    brief(json!({
        "version": row.version, "performedBy": row.performed_by, "isPending": row.is_pending,
        "token": STANDARD.encode(&row.token),
    }))
}

fn work(work: &Work) -> Value {
    brief(json!({
        "phase": format!("{:?}", work.phase()).to_lowercase(),
        "after": STANDARD.encode(&work.after), "rows": work.rows.to_string(),
        "end": STANDARD.encode(&work.end),
        "timeMs": work.time_ms.to_string(), "progressMs": work.progress_ms.to_string(),
        "step": work.step, "failures": work.failures, "error": work.error,
        "isCheck": work.is_check, "repaired": work.repaired,
        "duplicates": work.duplicates.iter().map(|key| STANDARD.encode(key)).collect::<Value>(),
    }))
}

fn failure(Failure { failures, retry_ms, error, .. }: &Failure) -> Value {
    brief(json!({ "failures": failures, "retryMs": retry_ms.to_string(), "error": error }))
}
