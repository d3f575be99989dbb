//! REST paths of methods: their option `google.api.http`.
//!
//! A template has fields of the request: `/v1/{name}`, `/v1/{name=shelves/*/books/*}` or
//! `/v1/files/{path=**}`, and possibly an action: `/v1/{name}:archive`. Other fields are in the
//! body or in the query. All of them become the request in JSON.

use std::cmp::Reverse;
use std::ops::Range;

use balsa_engine::wasm::{Method, MethodKind};
use balsa_protocol::Reason;
use bytes::Bytes;
use percent_encoding::percent_decode_str;
use prost::Message;
use prost_reflect::{Kind, MessageDescriptor, MethodDescriptor};
use serde_json::{Map, Value};
use tonic::Status;

use super::query::Query;
use crate::api::status::failure;

/// Levels of nested messages whose fields a URL can set.
const DEPTH_MAX: usize = 16;
/// Paths of one method. Each request that is not gRPC is compared with those of all methods.
const PATHS_MAX: usize = 16;

/// `google.api.HttpRule`
#[derive(Clone, PartialEq, Message)]
struct Rule {
    #[prost(string, tag = "2")]
    get: String,
    #[prost(string, tag = "3")]
    put: String,
    #[prost(string, tag = "4")]
    post: String,
    #[prost(string, tag = "5")]
    delete: String,
    #[prost(string, tag = "6")]
    patch: String,
    #[prost(string, tag = "7")]
    body: String,
    #[prost(message, repeated, tag = "11")]
    additional_bindings: Vec<Rule>,
}

/// A REST path of a method.
#[derive(Debug)]
pub(in crate::api) struct Binding {
    pub(super) verb: http::Method,
    /// As in the `.proto`.
    path: String,
    template: Template,
    /// The field that the body sets, `*` for the whole message, or nothing.
    pub(super) body: String,
    /// The method's gRPC path.
    pub(super) method: String,
}

/// A request to a REST path.
#[derive(Debug)]
pub(in crate::api) struct Call {
    pub(in crate::api) method: String,
    body: String,
    fields: Vec<(String, String)>,
}

impl Binding {
    /// The REST paths of all methods, in order of precedence: text comes before a field at the same
    /// place.
    pub(in crate::api) fn all<'a>(methods: impl Iterator<Item = &'a Method>) -> Vec<Self> {
        let rules = methods.flat_map(|method| {
            rules(&method.descriptor).into_iter().map(move |rule| (method, rule))
        });
        let mut all: Vec<_> = rules.filter_map(|(method, rule)| Self::new(method, rule)).collect();
        all.sort_by_cached_key(|binding| binding.template.order());
        all
    }

    /// Streams have no REST path, and commands none for GET, which any web page can send.
    fn new(method: &Method, rule: Rule) -> Option<Self> {
        let Rule { get, put, post, delete, patch, body, .. } = rule;
        let paths =
            [("GET", get), ("PUT", put), ("POST", post), ("DELETE", delete), ("PATCH", patch)];
        let (verb, path) = paths.into_iter().find(|(_, path)| !path.is_empty())?;
        // A module's descriptors can have names that no URL has.
        let is_supported = method.is_unary()
            && (verb != "GET" || method.kind == MethodKind::Query)
            && method.path.parse::<http::Uri>().is_ok();
        let template = Template::parse(&path).filter(|_| is_supported);
        if template.is_none() {
            tracing::warn!(method = %method.path, "the REST path {verb} {path:?} is not supported");
        }
        let (verb, template) = (verb.parse().expect("these are methods of HTTP"), template?);
        Some(Self { verb, path, template, body, method: method.path.clone() })
    }

    /// The fields in the path.
    pub(super) fn fields(&self) -> impl Iterator<Item = &str> {
        self.template.fields.iter().map(|(name, _)| name.as_str())
    }

    /// The path as OpenAPI has it: without patterns for fields.
    pub(super) fn openapi_path(&self) -> String {
        let mut parts = self.path.split('{');
        let mut path = parts.next().unwrap_or_default().to_owned();
        for (field, rest) in parts.filter_map(|part| part.split_once('}')) {
            let name = field.split('=').next().unwrap_or_default();
            path += &format!("{{{name}}}{rest}");
        }
        path
    }

    /// The call of a request, if its path matches.
    pub(in crate::api) fn call(&self, verb: &http::Method, path: &str) -> Option<Call> {
        if *verb != self.verb {
            return None;
        }
        let fields = self.template.fields(path)?;
        Some(Call { method: self.method.clone(), body: self.body.clone(), fields })
    }
}

fn rules(method: &MethodDescriptor) -> Vec<Rule> {
    let options = method.options();
    let mut options = options.extensions();
    let option = options.find(|(option, _)| option.full_name() == "google.api.http");
    let rule = option.and_then(|(_, rule)| rule.as_message()?.transcode_to::<Rule>().ok());
    let Some(mut rule) = rule else { return Vec::new() };
    let mut rules = std::mem::take(&mut rule.additional_bindings);
    rules.insert(0, rule);
    if rules.len() > PATHS_MAX {
        let name = method.full_name();
        tracing::warn!(method = name, "only the first {PATHS_MAX} REST paths are supported");
        rules.truncate(PATHS_MAX);
    }
    rules
}

impl Call {
    /// What the body is in a request of this type.
    pub(super) fn body_kind(&self, input: &MessageDescriptor) -> Option<Kind> {
        match &*self.body {
            "*" => Some(Kind::Message(input.clone())),
            name => input.get_field_by_name(name).map(|field| field.kind()),
        }
    }

    /// The request in JSON.
    pub(super) fn message(
        &self,
        body: &[u8],
        query: &Query,
        input: &MessageDescriptor,
    ) -> Result<Bytes, Status> {
        let invalid = |why: String| failure(Reason::InvalidMessage, &why);
        let mut message = Map::new();
        if !self.body.is_empty() && !body.is_empty() {
            let body = serde_json::from_slice::<Value>(body);
            match body.map_err(|error| invalid(format!("the body is not JSON: {error}")))? {
                Value::Object(all) if self.body == "*" => message = all,
                _ if self.body == "*" => return Err(invalid("the body is not an object".into())),
                field => _ = message.insert(self.body.clone(), field),
            }
        }
        let in_path = self.fields.iter().map(|(name, value)| (&**name, &**value));
        for (name, value) in query.fields()?.into_iter().chain(in_path) {
            set(&mut message, input, name, value, DEPTH_MAX).map_err(invalid)?;
        }
        Ok(serde_json::to_vec(&message).expect("its keys are text").into())
    }
}

/// Sets `field` or `field.field` to a text of the URL. JSON accepts text for all but booleans.
fn set(
    message: &mut Map<String, Value>,
    descriptor: &MessageDescriptor,
    path: &str,
    text: &str,
    depth: usize,
) -> Result<(), String> {
    let (name, rest) = path.split_once('.').unwrap_or((path, ""));
    let field = descriptor.get_field_by_name(name);
    let field = field.or_else(|| descriptor.get_field_by_json_name(name)).filter(|_| depth > 0);
    let field = field.ok_or_else(|| format!("{} has no field {path}", descriptor.full_name()))?;
    // The body can use either name of the field.
    if let Some(value) = message.remove(field.name()) {
        message.insert(field.json_name().to_owned(), value);
    }
    let value = match (field.kind(), text) {
        (Kind::Message(inner), _) if !rest.is_empty() => {
            let slot = message.entry(field.json_name()).or_insert_with(|| Map::new().into());
            let slot = slot.as_object_mut().ok_or_else(|| format!("{name} is not an object"))?;
            return set(slot, &inner, rest, text, depth - 1);
        }
        _ if !rest.is_empty() => return Err(format!("{name} has no fields")),
        (Kind::Bool, "true" | "false") => Value::Bool(text == "true"),
        _ => text.into(),
    };
    if field.is_list() {
        let slot = message.entry(field.json_name()).or_insert_with(|| Vec::<Value>::new().into());
        slot.as_array_mut().ok_or_else(|| format!("{name} is not a list"))?.push(value);
    } else {
        message.insert(field.json_name().to_owned(), value);
    }
    Ok(())
}

/// A path with fields.
#[derive(Debug)]
struct Template {
    segments: Vec<Segment>,
    /// With its colon.
    action: String,
    /// Each field, and the segments that it covers.
    fields: Vec<(String, Range<usize>)>,
}

/// The part of a path between two slashes.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Segment {
    Text(String),
    /// `*`
    One,
    /// `**`: all that follow.
    Rest,
}

impl Template {
    fn parse(text: &str) -> Option<Self> {
        let (mut rest, action) = match text.rfind(':') {
            Some(at) if !text[at..].contains(['/', '}']) => text.split_at(at),
            _ => (text, ""),
        };
        let (mut segments, mut fields) = (Vec::new(), Vec::new());
        while !rest.is_empty() {
            rest = rest.strip_prefix('/')?;
            let end = rest.find('/').unwrap_or(rest.len());
            let (mut pattern, mut behind) = rest.split_at(end);
            let begin = segments.len();
            if let Some(field) = rest.strip_prefix('{') {
                let name;
                (pattern, behind) = field.split_once('}')?;
                (name, pattern) = pattern.split_once('=').unwrap_or((pattern, "*"));
                fields.push((name.to_owned(), begin..begin + pattern.split('/').count()));
            }
            segments.extend(pattern.split('/').map(|segment| match segment {
                "*" => Segment::One,
                "**" => Segment::Rest,
                text => Segment::Text(text.to_owned()),
            }));
            rest = behind;
        }
        let (_, before) = segments.split_last()?;
        let is_valid = !before.contains(&Segment::Rest);
        is_valid.then(|| Self { segments, action: action.to_owned(), fields })
    }

    /// More specific templates come first.
    fn order(&self) -> impl Ord + use<> {
        let segments = self.segments.iter().map(|segment| match segment {
            Segment::Text(_) => 0,
            Segment::One => 1,
            Segment::Rest => 2,
        });
        (Reverse(self.action.len()), segments.collect::<Vec<_>>())
    }

    /// The fields in a path, if it matches.
    fn fields(&self, path: &str) -> Option<Vec<(String, String)>> {
        let is_open = self.segments.last() == Some(&Segment::Rest);
        let fixed = self.segments.len() - usize::from(is_open);
        let path = path.strip_suffix(&*self.action)?.strip_prefix('/')?;
        // A path can have many more slashes than this.
        let parts: Vec<_> = path.splitn(fixed + 1, '/').collect();
        let fits = |(segment, part): (&Segment, &&str)| match segment {
            Segment::Text(text) => text == part,
            Segment::One => !part.is_empty(),
            Segment::Rest => true,
        };
        if parts.len() < fixed
            || !is_open && parts.len() > fixed
            || !self.segments.iter().zip(&parts).all(fits)
        {
            return None;
        }
        let field = |(name, range): &(String, Range<usize>)| {
            let end = if range.end > fixed { parts.len() } else { range.end };
            let value = parts[range.start..end].join("/");
            Some((name.clone(), percent_decode_str(&value).decode_utf8().ok()?.into_owned()))
        };
        self.fields.iter().map(field).collect()
    }
}
