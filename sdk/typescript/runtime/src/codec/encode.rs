//! From values to bytes.

use std::collections::BinaryHeap;

use super::fault::{Fault, Result};
use super::table::{Field, Kind, Label, Message, words};
use super::{DEPTH_MAX, scalar, wire};
use crate::js::{Js, Name};

pub(super) fn encode(
    all: &[Message],
    message: &Message,
    value: &Js,
    out: &mut Vec<u8>,
) -> Result<()> {
    // A method need not return a message that has no fields.
    if value.is_undefined() && message.fields.is_empty() {
        return Ok(());
    }
    Encoder { all, depth: 0, is_unboxed: false }.message(message, value, out)
}

/// Encodes the messages at one depth.
struct Encoder<'a> {
    all: &'a [Message],
    depth: u32,
    is_unboxed: bool,
}

impl Encoder<'_> {
    fn message(&self, message: &Message, object: &Js, out: &mut Vec<u8>) -> Result<()> {
        if self.is_unboxed {
            return self.member(message, &message.fields[0], object, out);
        }
        // Only other objects than records need a list of their keys, which costs much fuel.
        let record = object.as_record();
        let keys = if record.is_none() { Some(plain(object)?.keys()?) } else { None };
        // How many keys are known. They tend to be in the order of the members.
        let mut known = 0;
        for member in &message.members {
            let field = &message.fields[member.field];
            let value = if let Some(own) = record.and_then(|it| it.get(&member.name, known)) {
                known += 1;
                own
            } else {
                if keys.as_ref().is_some_and(|keys| keys.contains(&member.name, known)) {
                    known += 1;
                } else if field.label == Label::Inherited {
                    continue;
                }
                object.property(&member.name)?
            };
            let written = match field.label {
                _ if !value.is_undefined() => self.member(message, field, &value, out),
                Label::Required => self.default(field, out),
                _ => continue,
            };
            written.map_err(|fault| fault.in_field(&member.name.to_value()))?;
        }
        if known < record.map(|it| it.len()).or(keys.map(|it| it.len())).unwrap_or(0) {
            refuse_others(object, &Vec::from_iter(message.members.iter().map(|each| &each.name)))?;
        }
        Ok(())
    }

    fn enter(&self, field: &Field) -> Result<Self> {
        if self.depth == DEPTH_MAX {
            return Err(Fault::too_deep());
        }
        Ok(Self { depth: self.depth + 1, is_unboxed: self.is_unboxed || field.is_unboxed, ..*self })
    }

    #[inline(always)]
    fn member(&self, of: &Message, field: &Field, value: &Js, out: &mut Vec<u8>) -> Result<()> {
        match field.label {
            Label::Repeated | Label::Packed => self.list(field, value, out),
            Label::Map => self.map(field, value, out),
            Label::Oneof if self.is_unboxed => self.json(of, value, out),
            Label::Oneof => self.oneof(of, field.member, value, out),
            _ if scalar::write_usual(field, value, out) => Ok(()),
            _ => self.single(field, value, out),
        }
    }

    fn single(&self, field: &Field, value: &Js, out: &mut Vec<u8>) -> Result<()> {
        let before = out.len();
        let is_default = if field.kind == Kind::Message {
            self.nested(field, value, out)?
        } else {
            wire::put_key(out, field.number, field.wire);
            scalar::write(field, value, out)?
        };
        if is_default && field.label == Label::Plain {
            out.truncate(before);
        }
        Ok(())
    }

    /// Writes a message with its key. Returns whether a map may leave it out.
    fn nested(&self, field: &Field, value: &Js, out: &mut Vec<u8>) -> Result<bool> {
        let (inner, message) = (self.enter(field)?, &self.all[field.message]);
        if field.wire == wire::GROUP {
            wire::put_key(out, field.number, wire::GROUP);
            inner.message(message, value, out)?;
            wire::put_key(out, field.number, wire::GROUP_END);
            return Ok(false);
        }
        let start = wire::open(out, field.number);
        inner.message(message, value, out)?;
        wire::close(out, start);
        Ok(out.len() == start)
    }

    #[cold]
    fn default(&self, field: &Field, out: &mut Vec<u8>) -> Result<()> {
        let value = match field.kind {
            Kind::Message if field.is_unboxed => {
                wire::open(out, field.number);
                return Ok(());
            }
            Kind::Message => Js::empty(None)?,
            _ => scalar::read(field, field.default())?,
        };
        self.single(field, &value, out)
    }

    fn list(&self, field: &Field, list: &Js, out: &mut Vec<u8>) -> Result<()> {
        if !list.is_array() {
            return Err(Fault::expected("an array", list));
        }
        let length = list.length()?;
        let is_packed = field.label == Label::Packed && length > 0;
        let start = is_packed.then(|| wire::open(out, field.number));
        for index in 0..length {
            let item = list.element(index)?;
            let written = match start {
                Some(_) => scalar::write(field, &item, out).map(drop),
                None if scalar::write_usual(field, &item, out) => continue,
                None => self.single(field, &item, out),
            };
            written.map_err(|fault| fault.at(&Js::from(f64::from(index))))?;
        }
        if let Some(start) = start {
            wire::close(out, start);
        }
        Ok(())
    }

    /// Writes the entries in the order of their keys, so that equal maps have equal bytes.
    fn map(&self, field: &Field, map: &Js, out: &mut Vec<u8>) -> Result<()> {
        let keys: Vec<_> = plain(map)?.keys()?.iter().collect();
        let is_text = self.all[field.message].fields[0].kind == Kind::String;
        // A heap takes much less code than `sort`.
        let mut order = BinaryHeap::new();
        for (index, key) in keys.iter().enumerate() {
            let text = key.to_value().wtf8()?.to_vec();
            order.push((if is_text { None } else { scalar::digits(&text) }, text, index));
        }
        for (_, text, index) in order.into_sorted_vec() {
            let (key, value) = (keys[index].to_value(), map.property(&keys[index])?);
            if !value.is_undefined() {
                self.entry(field, (&key, &text), &value, out).map_err(|fault| fault.at(&key))?;
            }
        }
        Ok(())
    }

    fn entry(
        &self,
        field: &Field,
        (key, text): (&Js, &[u8]),
        value: &Js,
        out: &mut Vec<u8>,
    ) -> Result<()> {
        let (inner, fields) = (self.enter(field)?, &self.all[field.message].fields);
        let start = wire::open(out, field.number);
        if fields[0].kind == Kind::Bool && matches!(text, b"true" | b"false") {
            inner.single(&fields[0], &Js::from(text == b"true"), out)?;
        } else {
            inner.single(&fields[0], key, out)?;
        }
        inner.single(&fields[1], value, out)?;
        wire::close(out, start);
        Ok(())
    }

    fn oneof(&self, of: &Message, member: usize, oneof: &Js, out: &mut Vec<u8>) -> Result<()> {
        let words = words();
        let (case, value) = (plain(oneof)?.property(&words.case)?, oneof.property(&words.value)?);
        if case.is_undefined() && value.is_undefined() {
            return refuse_others(oneof, &[&words.case, &words.value]);
        }
        let cases = || of.fields.iter().filter(|field| field.member == member);
        let name = case.to_name()?;
        let Some(field) = cases().find(|field| field.name == name) else {
            let names = listed(&Vec::from_iter(cases().map(|field| &field.name)));
            return Err(Fault::range(&case, &format!("is not a case; there are: {names}")));
        };
        self.single(field, &value, out).map_err(|fault| fault.in_field(&case))
    }

    /// Writes JSON as the cases of `google.protobuf.Value`.
    fn json(&self, of: &Message, value: &Js, out: &mut Vec<u8>) -> Result<()> {
        let case = match value {
            _ if value.is_null() => return self.single(&of.fields[0], &Js::int(0), out),
            _ if value.as_number().is_some() => 1,
            _ if value.is_text() => 2,
            _ if value.as_bool().is_some() => 3,
            _ if value.is_plain() => 4,
            _ if value.is_array() => 5,
            _ => return Err(Fault::expected("a JSON value", value)),
        };
        self.single(&of.fields[case], value, out)
    }
}

/// Refuses a `Map`, a `Date` or a promise, which would pass for an empty message.
#[inline(always)]
fn plain(value: &Js) -> Result<&Js> {
    if value.is_plain() { Ok(value) } else { Err(Fault::expected("a plain object", value)) }
}

/// Refuses properties whose values would be lost, apart from the two that protobuf-es adds.
fn refuse_others(object: &Js, known: &[&Name]) -> Result<()> {
    for key in object.keys()?.iter().filter(|key| !known.contains(&key)) {
        let name = key.to_value();
        let is_added = matches!(&*name.wtf8()?, b"$typeName" | b"$unknown");
        if !is_added && !object.property(&key)?.is_undefined() {
            let reason = format!("no such field; there are: {}", listed(known));
            return Err(Fault::invalid(&reason).in_field(&name));
        }
    }
    Ok(())
}

fn listed(names: &[&Name]) -> String {
    let names = names.iter().map(|name| name.shown());
    names.reduce(|all, name| all + ", " + &name).unwrap_or_else(|| "none".to_owned())
}
