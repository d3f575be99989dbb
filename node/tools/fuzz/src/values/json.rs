//! The bodies of HTTP effects and their answers, which have no descriptors.

use bytes::Bytes;
use serde_json::Value as Json;

use super::memory::VALUES_MAX;
use super::topics::Topics;
use super::tree::Value;
use super::{Draw, Memory};

impl Memory {
    /// Notes the members of a body, if it is JSON.
    pub(crate) fn note_json(&mut self, body: &[u8]) {
        let is_json = matches!(body.trim_ascii_start().first(), Some(b'{' | b'['));
        let Some(Ok(mut json)) = is_json.then(|| serde_json::from_slice(body)) else { return };
        let mut values = Vec::new();
        leaves("", &mut json, &mut |name, leaf| {
            if values.len() < VALUES_MAX {
                let text = leaf.as_str().map(|it| Value::Text(it.to_owned().into()));
                let value = text.or(leaf.as_i64().map(|it| Value::Number(it.into())));
                values.extend(value.map(|it| (Topics::of("", name, leaf.is_string()), it)));
            }
        });
        values.into_iter().for_each(|(topics, value)| self.add(topics, value));
    }
}

impl Draw<'_> {
    /// The body with other values in some members, if it is JSON. Their types stay.
    pub(crate) fn json(&mut self, model: &Bytes) -> Bytes {
        let Ok(mut json) = serde_json::from_slice(model) else { return model.clone() };
        leaves("", &mut json, &mut |name, leaf| {
            if self.dice.percent(70) {
                return;
            }
            let topics = Topics::of("", name, leaf.is_string());
            let seen = self.memory.about(self.dice, &topics).filter(|_| self.dice.percent(70));
            let constant = self.constant(topics.class).filter(|_| self.dice.percent(40));
            *leaf = match (&*leaf, constant.or(seen.cloned())) {
                (Json::Bool(old), _) => (!old).into(),
                (Json::String(_), Some(Value::Text(it))) => String::from_utf8_lossy(&it).into(),
                (Json::String(_), _) => String::from_utf8_lossy(&self.text()).into(),
                (Json::Number(_), Some(Value::Number(it))) => (it as i64).into(),
                (Json::Number(_), _) => {
                    (self.integer((0, i32::MAX.into()), topics.class) as i64).into()
                }
                _ => return,
            };
        });
        json.to_string().into()
    }
}

fn leaves(name: &str, json: &mut Json, visit: &mut impl FnMut(&str, &mut Json)) {
    match json {
        Json::Object(members) => members.iter_mut().for_each(|(name, it)| leaves(name, it, visit)),
        Json::Array(items) => items.iter_mut().for_each(|item| leaves(name, item, visit)),
        leaf => visit(name, leaf),
    }
}
