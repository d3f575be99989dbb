//! From a step to its line.

use std::time::Duration;

use balsa_protocol::command as pb;
use bytes::Bytes;
use prost::Message;
use prost_reflect::MessageDescriptor;
use serde_json::{Map, Value};

use super::json::{Object, exact, grouped};
use super::step::waiting;
use super::{Activate, Step, types};
use crate::{Answer, Call, Host};

/// The request of a method that collects a stream.
#[derive(Message)]
struct Collected {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    requests: Vec<Bytes>,
}

impl Step {
    /// Its line. `host` is the one on which it runs next, and tells the types of its messages.
    /// Those that JSON cannot hold exactly are in base64.
    pub fn to_line(&self, host: &Host) -> String {
        let time = |ms| humantime::format_duration(Duration::from_millis(ms)).to_string();
        let line = match self {
            Self::Activate(it) => activate(it),
            Self::Rollback { module, allow, wait } => Object::of("rollback", &**module)
                .unless_empty("allow", allow.clone())
                .with("wait", changed(*wait, true)),
            Self::Grant { who, roles } => Object::of("grant", &**who).with("roles", roles.clone()),
            Self::Target(it) => target(it.clone()),
            Self::Call(it) => call(it, host),
            Self::Poll(stream) => Object::of("poll", *stream),
            Self::Close(stream) => Object::of("close", *stream),
            Self::Advance { ms, limit } => Object::of("advance", time(*ms)).with("limit", *limit),
            Self::Work(entries) => Object::of("work", *entries),
            Self::Outage { ms } => Object::of("outage", time(*ms)),
            Self::Elect => Object::of("elect", true),
            Self::Answer { target, skip, answer } => {
                let line = Object::of("answer", &**target).unless_empty("skip", *skip);
                match answer {
                    Answer::Lost => line.with("outcome", "lost"),
                    Answer::Unknown => line.with("outcome", "unknown"),
                    Answer::Unsent => line.with("outcome", "unsent"),
                    Answer::Response(it) => {
                        let effect = waiting(host, target, *skip).ok();
                        response(line, it, effect.and_then(|it| types::response_to(host, &it)))
                    }
                }
            }
            Self::Retry => Object::of("retry", true),
            Self::Seed(seed) => Object::of("seed", *seed),
            Self::Known(text) => Object::of("known", &**text),
            Self::Index(index) => Object::of("index", *index),
        };
        line.to_string()
    }
}

fn changed<T: PartialEq>(value: T, default: T) -> Option<T> {
    (value != default).then_some(value)
}

fn pairs(pairs: &[(String, String)]) -> Map<String, Value> {
    grouped(pairs.iter().map(|(name, value)| (name, value)))
}

fn activate(Activate { source, how, wait, .. }: &Activate) -> Object {
    let limits = how.limits.unwrap_or_default();
    Object::of("activate", &**source)
        .with("settings", how.settings.as_deref().map(pairs))
        .with("command_fuel", limits.command_fuel)
        .with("query_fuel", limits.query_fuel)
        .with("max_bytes", limits.max_bytes)
        .unless_empty("allow", how.allowed.ids.clone())
        .unless_empty("allow_breaking", how.allowed.all)
        .with("wait", changed(*wait, true))
}

fn target(target: pb::Target) -> Object {
    let usual = crate::target(&target.name);
    Object::of("target", target.name)
        .with("modules", changed(target.modules, usual.modules))
        .with("give_up_after_ms", changed(target.give_up_after_ms, usual.give_up_after_ms))
        .with("max_waiting", changed(target.max_waiting, usual.max_waiting))
        .with("retry_on", changed(target.retry_on, usual.retry_on))
        .unless_empty("at_most_once", target.at_most_once)
}

fn call(Call { method, request, caller, metadata, key }: &Call, host: &Host) -> Object {
    let short = types::without_package(method);
    let is_clear = types::method(host, short).is_ok_and(|it| it.path == *method);
    let line = Object::of("call", if is_clear { short } else { method.as_str() });
    let line = match types::method(host, method) {
        _ if request.is_empty() => line,
        Ok(method) if method.collects() => match collected(&method.descriptor.input(), request) {
            Some(requests) => line.list("requests", requests),
            None => line.base64("request", request),
        },
        method => {
            let json = method.ok().and_then(|it| exact(&it.descriptor.input(), request));
            line.json_or_base64("request", json, request)
        }
    };
    line.unless_empty("as", &*caller.name)
        .unless_empty("roles", caller.roles.clone())
        .unless_empty("claims", pairs(&caller.claims))
        .unless_empty("metadata", pairs(metadata))
        .unless_empty("key", &**key)
}

fn collected(of: &MessageDescriptor, request: &[u8]) -> Option<Vec<String>> {
    Collected::decode(request).ok()?.requests.iter().map(|it| exact(of, it)).collect()
}

fn response(line: Object, response: &pb::Response, of: Option<MessageDescriptor>) -> Object {
    let pb::Response { status, headers, body } = response;
    let line = match *status {
        0 => line.json_or_base64("response", of.and_then(|of| exact(&of, body)), body),
        code @ ..100 => line
            .with("code", types::code_name(code))
            .unless_empty("message", String::from_utf8_lossy(body)),
        status => {
            let line = line.with("status", status);
            match (
                str::from_utf8(body),
                serde_json::from_slice(body).map(|it: Value| it.to_string()),
            ) {
                (Ok(text), Ok(json)) if json == text => line.json("json", Some(json)),
                (Ok(text), _) => line.unless_empty("body", text),
                _ => line.base64("body", body),
            }
        }
    };
    line.unless_empty("headers", grouped(headers.iter().map(|it| (&it.name, &it.value))))
}
