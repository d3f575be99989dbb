//! The parts of replies.

use balsa_engine::state_machine::Fate;
use balsa_protocol::admin::Row;
use balsa_protocol::command as pb;
use balsa_sdk::status::ErrorInfo;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::Message;
use prost_reflect::prost_types::Any;
use prost_reflect::{DescriptorPool, MethodDescriptor};
use serde_json::Value;

use super::json::{Object, grouped, shown};
use super::{Done, Environment, Finding, profile, types};
use crate::{Called, Host, Outcome, Run, why};

/// How the messages of a call are shown.
#[derive(Debug, Clone)]
pub(super) struct Form {
    pub(super) method: MethodDescriptor,
    /// Whether it is a query with a stream of responses.
    pub(super) is_streaming: bool,
    /// They are in base64 if the request was.
    pub(super) is_encoded: bool,
}

/// The part of `google.rpc.Status` that an outcome has only in encoded form.
#[derive(Message)]
struct Details {
    #[prost(message, repeated, tag = "3")]
    details: Vec<Any>,
}

pub(super) fn called(called: &Called, form: &Form, environment: &dyn Environment) -> Object {
    let json =
        |bytes: &[u8]| if form.is_encoded { None } else { shown(&form.method.output(), bytes) };
    let mut reply = match &called.outcome {
        Outcome::Ok(_) if form.is_streaming => Object::of("code", "OK"),
        Outcome::Ok(bytes) => {
            Object::of("code", "OK").json_or_base64("response", json(bytes), bytes)
        }
        _ => status(&environment.status(called), form.method.parent_pool()),
    };
    if form.is_streaming {
        let messages = called.messages.iter();
        reply = match messages.clone().map(|it| json(it)).collect::<Option<Vec<_>>>() {
            Some(all) if !form.is_encoded => reply.list("messages", all),
            _ => reply
                .with("messages_base64", Value::from_iter(messages.map(|it| STANDARD.encode(it)))),
        };
    }
    for (name, is_trailer) in [("headers", false), ("trailers", true)] {
        let set = called.metadata.iter().filter(|it| it.is_trailer == is_trailer);
        reply = reply.unless_empty(name, grouped(set.map(|it| (&it.name, &it.value))));
    }
    reply.with("stream", called.stream).unless_empty("replayed", called.replayed)
}

fn status(status: &pb::Status, pool: &DescriptorPool) -> Object {
    let details = Details::decode(&*status.details).unwrap_or_default().details;
    let details = details.iter().map(|Any { type_url, value }| {
        // A node's own is in no module's descriptors, and has its map in any order.
        if type_url.ends_with("/google.rpc.ErrorInfo")
            && let Ok(info) = ErrorInfo::decode(&**value)
        {
            let json = Object::of("reason", &*info.reason)
                .with("domain", &*info.domain)
                .with("metadata", grouped(info.metadata.iter()));
            let detail = Object::of("type", &**type_url).json("value", Some(json));
            return detail.base64("value", &info.encode_to_vec());
        }
        let of = type_url.rsplit('/').next().and_then(|name| pool.get_message_by_name(name));
        let json = of.and_then(|of| shown(&of, value));
        Object::of("type", &**type_url).json("value", json).base64("value", value)
    });
    let reply = Object::of("code", types::code_name(status.code)).with("message", &*status.message);
    reply.list("details", details)
}

/// Adds what any step can have.
pub(super) fn done(reply: Object, done: &Done) -> Object {
    let effect = done.answered.as_ref().map(|(_, fate)| match fate {
        None | Some(Fate::Asked) => "waiting",
        Some(Fate::Done) => "done",
        Some(Fate::Held) => "held",
        Some(Fate::Failed) => "failed",
        Some(Fate::Unknown) => "unknown",
        Some(Fate::Dropped) => "dropped",
    });
    // A caller's fuel includes that of its callees.
    let outermost = done.runs.iter().filter(|run| !run.is_callee);
    let error = |run: &Run| {
        let why = why(&run.outcome, run.detail.as_deref()).filter(|_| done.called.is_none())?;
        Some(format!("{} {}: {why}", run.module, run.source))
    };
    let logs = done.runs.iter().flat_map(|run| {
        run.logs.iter().map(|line| {
            let level =
                ["error", "warn", "info", "debug", "trace"][line.level.clamp(1, 5) as usize - 1];
            format!("{} {level}: {}", run.module, line.text)
        })
    });
    reply
        .with("effect", effect)
        .unless_empty("wrote", done.has_written())
        .unless_empty("fuel", outermost.clone().map(|run| run.fuel).sum::<u64>())
        .json("profile", profile::of(&done.runs))
        .unless_empty("errors", outermost.filter_map(error).collect::<Vec<_>>())
        .unless_empty("logs", logs.collect::<Vec<_>>())
        .json("finding", done.finding.as_ref().map(finding))
}

fn finding(finding: &Finding) -> Object {
    Object::of("kind", finding.kind.name())
        .with("module", &*finding.module)
        .with("place", &*finding.place)
        .with("message", &*finding.message)
}

pub(super) fn effect(effect: &pb::Effect, host: &Host) -> Object {
    let request = types::of_effect(host, effect).and_then(|it| shown(&it.input(), &effect.body));
    let text = str::from_utf8(&effect.body).ok().filter(|_| effect.method != balsa_sdk::abi::GRPC);
    Object::of("target", &*effect.target)
        .with("number", effect.number)
        .with("key", &*effect.key)
        .with("module", &*effect.module)
        .with("handler", &*effect.handler)
        .with("method", &*effect.method)
        .with("path", &*effect.path)
        .with("headers", grouped(effect.headers.iter().map(|it| (&it.name, &it.value))))
        .json("request", request)
        .with("body", text)
        .with("json", text.and_then(|text| serde_json::from_str::<Value>(text).ok()))
        .base64("body", &effect.body)
        .with("withdrawn", effect.is_withdrawn)
}

pub(super) fn row(row: &Row) -> Object {
    let object = Object::default().unless_empty("collection", &*row.collection);
    if row.collection.is_empty() || !row.problem.is_empty() {
        let object = object.base64("key", &row.key).base64("value", &row.value);
        return object.unless_empty("problem", &*row.problem);
    }
    row.parts.iter().fold(object, |object, part| object.json(&part.name, Some(&part.json)))
}
