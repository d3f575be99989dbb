//! Objects in JSON: reading one member by member, and writing one in order.

use std::collections::BTreeMap;
use std::fmt::{self, Display};

use balsa_protojson::Shown;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use prost_reflect::{DynamicMessage, MessageDescriptor};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// The members of a line that are not read yet.
pub(super) struct Members {
    left: Map<String, Value>,
    /// The names that were looked for.
    known: Vec<String>,
}

impl Members {
    pub(super) fn parse(line: &str) -> Result<Self, String> {
        match balsa_protojson::parse(line.as_bytes()) {
            Ok(Value::Object(left)) => Ok(Self { left, known: Vec::new() }),
            Ok(_) => Err(r#"a step is an object, such as {"advance":"1s"}"#.into()),
            Err(error) if error.is_eof() => {
                Err("the JSON does not end; a step has one line".into())
            }
            Err(error) => Err(format!("invalid JSON: {error}").replace("at line 1 ", "at ")),
        }
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.left.contains_key(name)
    }

    pub(super) fn optional<T: DeserializeOwned>(
        &mut self,
        name: &str,
    ) -> Result<Option<T>, String> {
        self.known.push(name.into());
        let value = self.left.remove(name).map(serde_json::from_value);
        value.transpose().map_err(|error| format!("`{name}`: {error}"))
    }

    /// A member, or its default.
    pub(super) fn take<T: DeserializeOwned + Default>(&mut self, name: &str) -> Result<T, String> {
        Ok(self.optional(name)?.unwrap_or_default())
    }

    /// The name of a step that has no argument.
    pub(super) fn yes(&mut self, name: &str) -> Result<(), String> {
        self.take::<bool>(name)?.then_some(()).ok_or_else(|| format!("`{name}` must be true"))
    }

    pub(super) fn duration_ms(&mut self, name: &str) -> Result<u64, String> {
        let wrong = |why: &dyn Display| format!("`{name}` takes a time such as \"1m 30s\": {why}");
        let text: Value = self.take(name)?;
        let text = text.as_str().ok_or_else(|| wrong(&"this is not a string"))?;
        let duration = humantime::parse_duration(text).map_err(|error| wrong(&error))?;
        if !duration.subsec_nanos().is_multiple_of(1_000_000) {
            return Err(wrong(&"log time has whole milliseconds"));
        }
        duration.as_millis().try_into().map_err(|_| wrong(&"this is too long"))
    }

    /// An object of names and values. A list repeats its name.
    pub(super) fn pairs(&mut self, name: &str) -> Result<Option<Vec<(String, String)>>, String> {
        let Some(object) = self.optional::<Map<_, _>>(name)? else { return Ok(None) };
        let mut pairs = Vec::new();
        for (key, value) in object {
            for value in if let Value::Array(list) = value { list } else { vec![value] } {
                let text = match value {
                    Value::String(text) => text,
                    Value::Bool(_) | Value::Number(_) => value.to_string(),
                    _ => return Err(format!("`{name}`: `{key}` is no string, number or boolean")),
                };
                pairs.push((key.clone(), text));
            }
        }
        Ok(Some(pairs))
    }

    pub(super) fn base64(&mut self, name: &str) -> Result<Option<Bytes>, String> {
        let bytes =
            self.optional::<String>(name)?.map(|text| STANDARD.decode(text).map(Bytes::from));
        bytes.transpose().map_err(|error| format!("`{name}` is not base64: {error}"))
    }

    /// `request` or `request_base64`. Without either, it is empty.
    pub(super) fn request(&mut self, of: &MessageDescriptor) -> Result<Bytes, String> {
        match (self.optional("request")?, self.base64("request_base64")?) {
            (Some(_), Some(_)) => Err("give `request` or `request_base64`, not both".into()),
            (Some(json), None) => encode(of, &json),
            (None, bytes) => Ok(bytes.unwrap_or_default()),
        }
    }

    /// Fails if a member is left.
    pub(super) fn end(&self) -> Result<(), String> {
        self.left.keys().next().map_or(Ok(()), |name| {
            Err(format!("unknown member `{name}`; this step takes {}", self.known.join(", ")))
        })
    }
}

pub(super) fn encode(of: &MessageDescriptor, json: &Value) -> Result<Bytes, String> {
    let encoded = balsa_protojson::read(of, json).map(Bytes::from);
    encoded.map_err(|error| format!("not a {}: {error}", of.full_name()))
}

/// A message with all its fields, if it decodes and has a form in JSON.
pub(super) fn shown(of: &MessageDescriptor, bytes: &[u8]) -> Option<String> {
    let message = DynamicMessage::decode(of.clone(), bytes).ok()?;
    serde_json::to_string(&Shown { has_defaults: true, ..Shown::of(&message) }).ok()
}

/// A message without its defaults, if that is read as the same message again.
pub(super) fn exact(of: &MessageDescriptor, bytes: &[u8]) -> Option<String> {
    let message = DynamicMessage::decode(of.clone(), bytes).ok()?;
    let text = serde_json::to_string(&Shown::of(&message)).ok()?;
    let again = encode(of, &serde_json::from_str(&text).ok()?).ok()?;
    (again == bytes || DynamicMessage::decode(of.clone(), again).ok()? == message).then_some(text)
}

/// An object whose members keep their order, so that a line begins with what it does.
#[derive(Default)]
pub(super) struct Object(Vec<String>);

impl Object {
    pub(super) fn of(name: &str, value: impl Into<Value>) -> Self {
        Self::default().with(name, value)
    }

    /// Adds a member, unless it is `None`.
    pub(super) fn with(self, name: &str, value: impl Into<Value>) -> Self {
        self.json(name, Some(value.into()).filter(|value| !value.is_null()))
    }

    /// Adds a member, unless it is empty, zero or false.
    pub(super) fn unless_empty<T>(self, name: &str, value: T) -> Self
    where
        T: Into<Value> + Default + PartialEq,
    {
        if value == T::default() { self } else { self.with(name, value) }
    }

    /// Adds a member that is JSON already.
    pub(super) fn json(mut self, name: &str, json: Option<impl Display>) -> Self {
        self.0.extend(json.map(|json| format!("{}:{json}", Value::from(name))));
        self
    }

    pub(super) fn list(self, name: &str, items: impl IntoIterator<Item: Display>) -> Self {
        let items: Vec<_> = items.into_iter().map(|item| item.to_string()).collect();
        self.json(name, Some(format!("[{}]", items.join(","))))
    }

    /// Adds `NAME_base64`.
    pub(super) fn base64(self, name: &str, bytes: &[u8]) -> Self {
        self.with(&format!("{name}_base64"), STANDARD.encode(bytes))
    }

    pub(super) fn json_or_base64(self, name: &str, json: Option<String>, bytes: &[u8]) -> Self {
        if json.is_some() { self.json(name, json) } else { self.base64(name, bytes) }
    }
}

impl Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{{{}}}", self.0.join(","))
    }
}

/// The reverse of [`Members::pairs`].
pub(super) fn grouped<'a>(
    pairs: impl Iterator<Item = (&'a String, &'a String)>,
) -> Map<String, Value> {
    let mut lists = BTreeMap::<_, Vec<&str>>::new();
    pairs.for_each(|(name, value)| lists.entry(name.clone()).or_default().push(value));
    let value = |list: Vec<&str>| if let [one] = list[..] { Value::from(one) } else { list.into() };
    lists.into_iter().map(|(name, list)| (name, value(list))).collect()
}
