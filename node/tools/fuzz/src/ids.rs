//! The ids in answers. A target makes a new one for each request, or repeats one of the request.

use std::collections::{BTreeMap, BTreeSet};

use balsa_engine::wasm::Module;
use balsa_host::script::answer_type;
use balsa_protocol::command::Effect;
use balsa_protojson::Shown;
use bytes::Bytes;
use prost_reflect::{DynamicMessage, MessageDescriptor, MethodDescriptor};
use serde_json::Value;

use crate::values::words;

/// The last words of the names of ids, and of what only looks like one.
const IDS: [&str; 7] = ["id", "uuid", "guid", "sid", "ref", "reference", "token"];
const LABELS: [&str; 8] = ["statu", "state", "code", "type", "kind", "error", "reason", "version"];
/// Fresh ids end in a serial number, which begins here.
const FIRST: u64 = 10_000_000;
const DIGITS: usize = 8;

#[derive(Debug, Default)]
pub(crate) struct Ids {
    /// What gRPC effects call, by path.
    methods: BTreeMap<String, MethodDescriptor>,
    /// What their handlers decode. A withdrawn effect has lost its path.
    replies: BTreeMap<String, MessageDescriptor>,
    /// By handler and JSON pointer.
    members: BTreeMap<(String, String), Member>,
    issued: u64,
}

/// What the examples show of an id.
#[derive(Debug, Default)]
struct Member {
    /// The part of the request that it repeats.
    echoes: Option<String>,
    /// The id's values in the present example.
    values: BTreeSet<String>,
    /// How often it had a new value, less how often an old one.
    novelty: i64,
}

impl Ids {
    pub(crate) fn of<'a>(modules: impl Iterator<Item = &'a Module>) -> Self {
        let mut methods = BTreeMap::new();
        let mut replies = BTreeMap::new();
        for module in modules {
            let handlers = module.needs().answers.iter().map(|it| &it.name);
            replies.extend(handlers.filter_map(|it| Some((it.clone(), answer_type(module, it)?))));
            for service in module.descriptors().services().chain(module.needs().clients.services())
            {
                for method in service.methods() {
                    methods.insert(format!("/{}/{}", service.full_name(), method.name()), method);
                }
            }
        }
        Self { methods, replies, ..Self::default() }
    }

    /// Two examples can have the same id, since each begins anew.
    pub(crate) fn begin_example(&mut self) {
        self.members.values_mut().for_each(|it| it.values.clear());
    }

    pub(crate) fn learn(&mut self, effect: &Effect, body: &[u8]) {
        let parts = self.parts(effect);
        for (pointer, id) in ids(decode(self.output(effect), body)) {
            // An amount of 1 is not the id 1.
            let echo = parts.iter().find(|(at, it)| *it == id && (id.len() > 2 || is_id(at, it)));
            let member = self.members.entry((effect.handler.clone(), pointer)).or_default();
            member.echoes = echo.map(|(at, _)| at.clone());
            member.novelty += if member.values.insert(id) { 1 } else { -1 };
        }
    }

    /// `body` with the ids that a target would give. It is a variation of `model`, which shows
    /// their form. `None`: it stays as it is.
    pub(crate) fn refresh(&mut self, effect: &Effect, model: &[u8], body: &[u8]) -> Option<Bytes> {
        let of = self.output(effect);
        let mut json = decode(of.clone(), body)?;
        let mut all = BTreeMap::from_iter(ids(Some(json.clone())));
        all.extend(ids(decode(of.clone(), model)));
        if all.is_empty() {
            return None;
        }
        let parts = self.parts(effect);
        // An id that an answer has twice stays the same in both places.
        let mut renamed = BTreeMap::new();
        for (pointer, old) in all {
            let Some(value) = json.pointer_mut(&pointer) else { continue };
            let member = self.members.get(&(effect.handler.clone(), pointer.clone()));
            let source = member.map_or(Some(&pointer), |it| it.echoes.as_ref());
            let new = match parts.iter().find(|(at, _)| Some(at) == source) {
                Some((_, echo)) => echo,
                None if member.is_some_and(|it| it.novelty <= 0 || old.is_empty()) => continue,
                None => &*renamed.entry(old).or_insert_with_key(|old| self.fresh(old)),
            };
            let number = new.parse().ok().filter(|_| value.is_number());
            *value = number.map_or_else(|| new.as_str().into(), Value::Number);
        }
        Some(match (of, json) {
            (Some(of), json) => balsa_protojson::read(&of, &json).ok()?.into(),
            (None, Value::String(text)) if !body.starts_with(b"\"") => text.into(),
            (None, json) => json.to_string().into(),
        })
    }

    /// It keeps the prefix of `old`, and the length of a long one such as a UUID.
    fn fresh(&mut self, old: &str) -> String {
        self.issued += 1;
        let tail = old.bytes().rev().take_while(u8::is_ascii_alphanumeric).count();
        // A number must stay in its range, and bytes in base64.
        let kept = if old.parse::<i128>().is_ok() || old.ends_with('=') {
            ""
        } else if tail >= DIGITS {
            &old[..old.len() - DIGITS]
        } else {
            old
        };
        format!("{kept}{}", FIRST + self.issued)
    }

    fn output(&self, effect: &Effect) -> Option<MessageDescriptor> {
        let declared = self.replies.get(&effect.handler).filter(|_| effect.method == "GRPC");
        self.method(effect).map(MethodDescriptor::output).or(declared.cloned())
    }

    fn method(&self, effect: &Effect) -> Option<&MethodDescriptor> {
        self.methods.get(&effect.path).filter(|_| effect.method == "GRPC")
    }

    /// The values of a request, each with a name for its place.
    fn parts(&self, effect: &Effect) -> Vec<(String, String)> {
        let mut parts = vec![("key".into(), effect.key.clone())];
        match decode(self.method(effect).map(MethodDescriptor::input), &effect.body) {
            Some(Value::String(form)) => {
                let pairs = form.split('&').filter_map(|it| it.split_once('='));
                parts.extend(pairs.map(|(name, value)| (format!("/{name}"), value.into())));
            }
            json => leaves(String::new(), json.unwrap_or_default(), &mut parts),
        }
        let segments = effect.path.split(['/', '?', '&', '=']).enumerate();
        parts.extend(segments.map(|(at, it)| (format!("path{at}_id"), it.into())));
        parts.extend(effect.headers.iter().map(|it| (it.name.clone(), it.value.clone())));
        parts.retain(|(_, value)| !matches!(&**value, "" | "0"));
        parts
    }
}

/// A body that is no JSON is one text.
fn decode(of: Option<MessageDescriptor>, body: &[u8]) -> Option<Value> {
    let Some(of) = of else {
        let text = str::from_utf8(body).ok()?;
        return Some(text.parse().unwrap_or_else(|_| text.into()));
    };
    let message = DynamicMessage::decode(of, body).ok()?;
    serde_json::to_value(Shown { has_defaults: true, ..Shown::of(&message) }).ok()
}

fn ids(json: Option<Value>) -> Vec<(String, String)> {
    let mut all = Vec::new();
    leaves(String::new(), json.unwrap_or_default(), &mut all);
    all.retain(|(pointer, text)| is_id(pointer, text));
    all
}

fn leaves(pointer: String, json: Value, out: &mut Vec<(String, String)>) {
    match json {
        Value::Object(members) => {
            members.into_iter().for_each(|(name, it)| leaves(format!("{pointer}/{name}"), it, out));
        }
        Value::Array(items) => {
            (0..).zip(items).for_each(|(at, it)| leaves(format!("{pointer}/{at}"), it, out));
        }
        Value::String(text) => out.push((pointer, text)),
        Value::Number(number) => out.push((pointer, number.to_string())),
        Value::Null | Value::Bool(_) => {}
    }
}

/// By its name, or by a form such as `ch_1` or that of a UUID.
fn is_id(pointer: &str, text: &str) -> bool {
    let name = pointer.rsplit('/').find(|it| it.parse::<usize>().is_err()).unwrap_or_default();
    let word = words(name).pop().unwrap_or_default();
    let has_prefix = text.starts_with(char::is_alphabetic) && text.contains(['_', '-']);
    let has_form = (has_prefix || text.len() >= 16)
        && text.bytes().all(|it| it.is_ascii_alphanumeric() || b"_-".contains(&it))
        && text.contains(char::is_alphabetic)
        && text.contains(char::is_numeric);
    let is_last_page = word == "token" && text.is_empty();
    (IDS.contains(&&*word) && !is_last_page) || (has_form && !LABELS.contains(&&*word))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn charge(order: &str) -> Effect {
        Effect { body: json!({ "order": order }).to_string().into(), ..Effect::default() }
    }

    #[test]
    fn ids_are_new_unless_examples_show_that_they_repeat() {
        let answer = |id: &str, order: &str| {
            json!({ "charge": id, "orderId": order, "shop_id": 7, "code": "err_42" }).to_string()
        };
        let mut ids = Ids::default();
        let model = answer("ch_1", "first");
        ids.learn(&charge("first"), model.as_bytes());
        ids.learn(&charge("second"), answer("ch_2", "second").as_bytes());
        for id in ["ch_110000001", "ch_110000002"] {
            let varied = answer("ann", "bob");
            let body = ids.refresh(&charge("third"), model.as_bytes(), varied.as_bytes());
            assert_eq!(body.unwrap(), answer(id, "third"));
        }
    }

    #[test]
    fn a_fresh_id_has_the_form_of_the_old_one() {
        for (old, new) in [
            (r#"{"ids":[4,5]}"#, Some(r#"{"ids":[10000001,10000002]}"#)),
            ("0a000000-0000-4000-8000-00000000000f", Some("0a000000-0000-4000-8000-000010000001")),
            (r#"{"day":"2026-01-31","paid":5,"nextPageToken":""}"#, None),
        ] {
            let body = Ids::default().refresh(&charge("a"), old.as_bytes(), old.as_bytes());
            assert_eq!(body, new.map(Bytes::from));
        }
    }
}
