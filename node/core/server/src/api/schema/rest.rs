//! REST paths of methods: their option `google.api.http`.
//!
//! Some fields of the request are in the path ([`Template`]), others in the body or in the query.
//! All of them become the request in JSON.

use std::collections::{HashMap, VecDeque};

use balsa_engine::wasm::{Method, MethodKind, Module, is_reserved};
use balsa_protocol::Reason;
use bytes::Bytes;
use prost::Message;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor};
use serde_json::{Map, Value};
use tonic::Status;

use super::options::{Options, RestOptions, webhook_of};
use super::template::Template;
use super::{OPENAPI, fields, masks, raw};
use crate::api::wire::status::failure;
use crate::console;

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
    #[prost(message, optional, tag = "8")]
    custom: Option<Custom>,
    #[prost(message, repeated, tag = "11")]
    additional_bindings: Vec<Rule>,
    #[prost(string, tag = "12")]
    response_body: String,
}

/// `google.api.CustomHttpPattern`
#[derive(Clone, PartialEq, Message)]
struct Custom {
    #[prost(string, tag = "1")]
    kind: String,
    #[prost(string, tag = "2")]
    path: String,
}

impl Rule {
    /// Its HTTP method and its path.
    fn pattern(&self) -> Option<(&str, &str)> {
        let Self { get, put, post, delete, patch, custom, .. } = self;
        let usual =
            [("GET", get), ("PUT", put), ("POST", post), ("DELETE", delete), ("PATCH", patch)];
        let usual = usual.into_iter().find(|(_, path)| !path.is_empty());
        let custom = custom.as_ref().map(|custom| (&*custom.kind, &custom.path));
        usual.or(custom).map(|(verb, path)| (verb, &**path))
    }
}

/// What the REST rules of a module come to.
#[derive(Debug)]
pub struct RestPaths {
    /// The HTTP method, the path and the method of each rule that works.
    pub served: Vec<String>,
    /// Each rule that cannot work, with the cause.
    pub problems: Vec<String>,
}

impl RestPaths {
    /// The REST paths of a module by itself. Another module can have the same paths.
    pub fn of(module: &Module) -> Self {
        let options = Options::of(module).0.into_iter().map(|options| options.rest());
        let (mut bindings, problems) = bindings(module.methods().iter().zip(options));
        bindings.retain(|binding| binding.flaw.is_none());
        bindings.sort_by_key(|binding| (binding.method.index, binding.number));
        let line = |binding: &Binding| format!("{}  {}", binding.pattern, name(&binding.method));
        Self { served: bindings.iter().map(line).collect(), problems }
    }
}

/// A method, and the options of its service.
type Served<'a> = (&'a Method, RestOptions);

/// A REST path of a method.
#[derive(Debug)]
pub(crate) struct Binding {
    /// `None`: any.
    pub(super) verb: Option<http::Method>,
    /// The verb and the path, as in the `.proto`.
    pattern: String,
    pub(super) template: Template,
    /// The field that the body sets, `*` for the whole message, or nothing.
    pub(super) body: String,
    /// The field of the response that is sent instead of all of it.
    pub(super) response: Option<FieldDescriptor>,
    pub(super) method: Method,
    pub(super) is_gateway: bool,
    mask: Option<masks::Derived>,
    /// Its position among the rules of the method, from 1.
    pub(super) number: usize,
    /// Why it does not do what its rule says. It is still served, because some requests may work.
    pub(super) flaw: Option<String>,
}

/// A request to a REST path.
#[derive(Debug, Clone, Default)]
pub(crate) struct Call {
    /// The method's gRPC path.
    pub(crate) method: String,
    body: String,
    pub(crate) response: Option<FieldDescriptor>,
    fields: Vec<(String, String)>,
    pub(crate) is_gateway: bool,
    mask: Option<masks::Derived>,
    is_webhook: bool,
    /// Whether the body has any number of requests.
    pub(crate) is_stream: bool,
}

impl Binding {
    /// The REST paths of all methods, in order of precedence: text comes before a field at the same
    /// place.
    pub(crate) fn all<'a>(methods: impl Iterator<Item = Served<'a>>) -> Vec<Self> {
        let (all, problems) = bindings(methods);
        problems.iter().for_each(|problem| tracing::warn!("{problem}"));
        all
    }

    fn new((method, options): Served<'_>, number: usize, rule: &Rule) -> Result<Self, String> {
        let RestOptions { is_gateway, has_patch_masks } = options;
        let (name, path) = rule.pattern().ok_or("it has no path")?;
        let verb = (name != "*").then(|| name.to_ascii_uppercase().parse::<http::Method>());
        let verb = verb.transpose().map_err(|_| format!("{name:?} is not a method of HTTP"))?;
        if number > PATHS_MAX {
            return Err(format!("a method has at most {PATHS_MAX} paths"));
        }
        if method.client_streaming && (!is_gateway || rule.body.is_empty()) {
            return Err("only gRPC clients can send a stream of requests, unless the rule has a \
                        `body` and the service has the option `gateway`"
                .into());
        }
        // A module's descriptors can have names that no URL has.
        method.path.parse::<http::Uri>().map_err(|_| "the method's name is not valid in a URL")?;
        if verb.as_ref().is_some_and(|verb| !may_call(verb, method)) {
            return Err(format!(
                "any web page can send {name}, so it cannot call a command; use `post`, or if the \
                 method only reads, list \"GET\" in the project's `queries`, or add: option \
                 idempotency_level = NO_SIDE_EFFECTS;"
            ));
        }
        let output = method.descriptor.output();
        let response = fields::find(&output, &rule.response_body).ok();
        let mask = masks::Derived::new(&method.descriptor.input(), &rule.body)
            .filter(|_| has_patch_masks && verb == Some(http::Method::PATCH));
        let mut binding = Self {
            verb,
            pattern: format!("{name} {path}"),
            template: Template::parse(path)?,
            body: rule.body.clone(),
            response: response.filter(|_| !fields::is_well_known(&output)),
            method: method.clone(),
            is_gateway,
            mask,
            number,
            flaw: None,
        };
        let is_all_signed = binding.template.fields.is_empty() && !binding.body.is_empty();
        if !is_all_signed && webhook_of(method).is_some() {
            return Err(
                "a webhook signs only its body, so the rule needs `body`, and no fields in \
                        its path"
                    .into(),
            );
        }
        binding.flaw = binding.check(path, rule).err();
        Ok(binding)
    }

    /// Fails if the rule names what does not exist, or its path has another use.
    fn check(&self, path: &str, rule: &Rule) -> Result<(), String> {
        if let Some(stray) = self.template.stray_character() {
            return Err(format!("a path cannot have {stray:?} there"));
        }
        let is_file = path == OPENAPI || console::asset(path, None).is_some();
        if is_reserved(path) || (is_file && self.verb == Some(http::Method::GET)) {
            return Err("the node itself answers this path".into());
        }
        let input = self.method.descriptor.input();
        for (name, _) in &self.template.fields {
            if !fields::resolve(&input, name)?.last().is_some_and(fields::takes_text) {
                return Err(format!("{name} is a message or a map, which a path cannot have"));
            }
        }
        if !matches!(&*self.body, "" | "*") {
            fields::find(&input, &self.body).map_err(|why| format!("`body`: {why}"))?;
        }
        if self.response.is_none() && !matches!(&*rule.response_body, "" | "*") {
            let (output, name) = (self.method.descriptor.output(), &rule.response_body);
            return Err(format!("`response_body`: {} has no field {name}", output.full_name()));
        }
        Ok(())
    }

    /// The call of a request, if its verb and its path match.
    pub(crate) fn call(&self, verb: &http::Method, path: &str) -> Option<Call> {
        if self.verb.as_ref().is_some_and(|own| own != verb) || !may_call(verb, &self.method) {
            return None;
        }
        let (fields, method) = (self.template.values(path)?, self.method.path.clone());
        Some(Call {
            method,
            body: self.body.clone(),
            response: self.response.clone(),
            fields,
            is_gateway: self.is_gateway,
            mask: self.mask.clone(),
            is_webhook: false,
            is_stream: self.method.client_streaming,
        })
    }

    /// A verb for this path, if it matches.
    pub(crate) fn verb_at(&self, path: &str) -> Option<&str> {
        self.template.values(path)?;
        Some(self.verb.as_ref().map_or("POST", http::Method::as_str))
    }
}

/// The paths of these methods in order of precedence, and why rules cannot work.
fn bindings<'a>(methods: impl Iterator<Item = Served<'a>>) -> (Vec<Binding>, Vec<String>) {
    let problem = |method: &Method, pattern: &str, why: &str| {
        format!("{}: the REST rule `{pattern}` cannot work: {why}", name(method))
    };
    let (mut all, mut problems) = (Vec::new(), Vec::new());
    for (method, options) in methods {
        for (number, rule) in (1..).zip(rules(&method.descriptor)) {
            let (verb, path) = rule.pattern().unwrap_or_default();
            match Binding::new((method, options), number, &rule) {
                Ok(binding) => all.push(binding),
                Err(why) => problems.push(problem(method, format!("{verb} {path}").trim(), &why)),
            }
        }
    }
    all.sort_by_cached_key(|it| (it.template.order(), it.verb.is_none(), it.method.streaming));
    let mut taken = HashMap::new();
    for binding in &mut all {
        let Template { segments, action, .. } = &binding.template;
        let own = format!("`{}` of {}", binding.pattern, name(&binding.method));
        let key = (binding.verb.clone(), segments.clone(), action.clone());
        match taken.get(&key) {
            Some(first) => binding.flaw = Some(format!("{first} gets all of its requests")),
            None => _ = taken.insert(key, own),
        }
        let flaw = binding.flaw.as_ref();
        problems.extend(flaw.map(|why| problem(&binding.method, &binding.pattern, why)));
    }
    problems.sort();
    (all, problems)
}

fn rules(method: &MethodDescriptor) -> Vec<Rule> {
    let options = method.options();
    let mut options = options.extensions();
    let option = options.find(|(option, _)| option.full_name() == "google.api.http");
    let rule = option.and_then(|(_, rule)| rule.as_message()?.transcode_to::<Rule>().ok());
    let (mut rules, mut next) = (Vec::new(), VecDeque::from_iter(rule));
    while let Some(mut rule) = next.pop_front() {
        let others = std::mem::take(&mut rule.additional_bindings);
        if rule.pattern().is_some() || others.is_empty() {
            rules.push(rule);
        }
        next.extend(others);
    }
    rules
}

fn name(method: &Method) -> &str {
    method.path.trim_start_matches('/')
}

/// Browsers send GET and HEAD for any web page, and proxies repeat them.
fn may_call(verb: &http::Method, method: &Method) -> bool {
    method.kind == MethodKind::Query || !verb.is_safe()
}

impl Call {
    /// A webhook's request to a REST path, or else to the `path` of its method. Senders add members
    /// to their JSON at any time, so unknown ones are ignored, as by a gateway. A field may also
    /// appear twice, since the module's author cannot change what is sent.
    pub(crate) fn of_webhook(rest: Option<Self>, path: &str) -> Self {
        let whole = || Self { method: path.into(), body: "*".into(), ..Self::default() };
        Self { is_gateway: true, is_webhook: true, ..rest.unwrap_or_else(whole) }
    }

    /// What the body is in a request of this type.
    pub(crate) fn body_kind(&self, input: &MessageDescriptor) -> Option<Kind> {
        match &*self.body {
            "*" => Some(Kind::Message(input.clone())),
            name => fields::find(input, name).ok().map(|field| field.kind()),
        }
    }

    /// Whether the body is a `google.api.HttpBody`.
    pub(crate) fn takes_raw(&self, input: &MessageDescriptor) -> bool {
        raw::is_raw(input, fields::find(input, &self.body).ok().as_ref()) && !self.body.is_empty()
    }

    /// The request in JSON.
    pub(crate) fn message(
        &self,
        body: &[u8],
        query: &[(String, String)],
        input: &MessageDescriptor,
    ) -> Result<Bytes, Status> {
        let invalid = |why: String| failure(Reason::InvalidMessage, &why);
        let mut message = Map::new();
        if !self.body.is_empty() && !body.is_empty() {
            let body = match self.is_webhook {
                true => serde_json::from_slice(body),
                false => balsa_protojson::parse(body),
            };
            match body.map_err(|error| invalid(format!("the body is not JSON: {error}")))? {
                Value::Object(all) if self.body == "*" => message = all,
                // Such as a `ListValue`, or a wrapper.
                all if self.body == "*" && fields::is_well_known(input) => {
                    return Ok(all.to_string().into());
                }
                _ if self.body == "*" => return Err(invalid("the body is not an object".into())),
                field => _ = message.insert(self.body.clone(), field),
            }
        }
        masks::allow_snake_case(&mut message, input);
        // Before the URL adds fields to those of the body.
        let derived = self.mask.as_ref().map(|mask| (mask, mask.paths(message.get(&self.body))));
        if self.is_gateway {
            fields::at_all_levels(&mut message, input, fields::drop_unknown);
        }
        if self.is_webhook {
            fields::at_all_levels(&mut message, input, fields::drop_second_names);
        }
        self.add_url(&mut message, query, input).map_err(invalid)?;
        if let Some((mask, paths)) = derived.filter(|(mask, _)| !mask.is_in(&message)) {
            mask.set(&mut message, &paths.map_err(invalid)?);
        }
        let json = match fields::wrapped(input).and_then(|value| message.get(value.json_name())) {
            Some(value) => serde_json::to_vec(value),
            None => serde_json::to_vec(&message),
        };
        Ok(json.expect("its keys are text").into())
    }

    /// Adds the fields of the path, which replace those of the body, and the fields of the query.
    fn add_url(
        &self,
        message: &mut Map<String, Value>,
        query: &[(String, String)],
        input: &MessageDescriptor,
    ) -> Result<(), String> {
        for (name, value) in &self.fields {
            fields::set(message, input, name, value)?;
        }

        let is_used = |name: &str| !self.is_gateway || fields::resolve(input, name).is_ok();
        for (name, value) in query.iter().filter(|(name, _)| is_used(name)) {
            if fields::set(message, input, name, value)? {
                return Err(format!(
                    "the field '{name}' appears twice: as a parameter, and with another value in \
                     the URL or in the body"
                ));
            }
        }
        Ok(())
    }
}
