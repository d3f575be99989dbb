//! `/openapi.json`: the JSON calls and the REST paths of all active modules, in OpenAPI 3.1.
//!
//! A parameter of OpenAPI is one segment, so `/v1/{name=shops/*}` becomes `/v1/shops/{shopsId}`.
//! Paths that differ only in the names of parameters count as one, so they get the same names.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use balsa_engine::wasm::{Method, MethodKind};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde_json::{Map, Value, json};

use super::rest::Binding;
use super::routes::Table;
use super::schemas::{Schemas, reference};
use super::template::{Segment, Template};
use super::{fields, raw};

/// Fields that are listed as query parameters, of all paths together. Each path of a method repeats
/// them. So many bytes of a comment count as another one.
const PARAMETERS_MAX: usize = 10_000;
const PARAMETER_BYTES: usize = 200;
/// Levels of nested messages whose fields are listed as query parameters.
const LEVELS_MAX: usize = 3;
/// OpenAPI has no others.
const VERBS: [&str; 8] = ["get", "put", "post", "delete", "options", "head", "patch", "trace"];

#[derive(Default)]
struct Document {
    paths: BTreeMap<String, Map<String, Value>>,
    /// The names of a path's parameters, by the path without them.
    names: HashMap<String, Vec<String>>,
    /// By service.
    tags: BTreeMap<String, Value>,
    schemas: Schemas,
    /// Counts against [`PARAMETERS_MAX`].
    parameters: usize,
}

pub(crate) fn document(table: &Table) -> Value {
    let mut document = Document::default();
    let methods = table.routes.iter().map(|(path, route)| (path, &route.method));
    let methods: BTreeMap<_, _> = methods.filter(|(_, method)| !method.client_streaming).collect();
    methods.values().for_each(|method| document.add_method(method));
    // The JSON of a gateway has other names than these schemas.
    let bindings = table.rest.iter().filter(|it| it.flaw.is_none() && !it.is_gateway);
    bindings.for_each(|it| document.add_binding(it));
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Balsa", "version": env!("CARGO_PKG_VERSION") },
        "tags": Vec::from_iter(document.tags.into_values()),
        "paths": document.paths,
        // Whether a call needs a token depends on the access rules.
        "security": [{ "bearer": [] }, {}],
        "components": {
            "schemas": document.schemas.finish(),
            "securitySchemes": { "bearer": { "type": "http", "scheme": "bearer" } },
        },
    })
}

/// Without `required`, a generated client lets its caller forget the request. Nodes still accept a
/// call without a body.
fn request_body(content: &Value) -> Value {
    json!({ "required": true, "content": content })
}

impl Document {
    fn add_method(&mut self, method: &Method) {
        let service = method.descriptor.parent_service();
        let tag = json!({ "name": service.full_name() });
        let tag = self.schemas.describe(tag, service.parent_file(), service.path());
        self.tags.insert(service.full_name().to_owned(), tag);
        let input = self.schemas.message(&method.descriptor.input());
        let output = self.schemas.message(&method.descriptor.output());
        let mut operation =
            self.operation(method, "", Vec::new(), in_json(output, method.streaming));
        operation["requestBody"] = request_body(&in_json(input, false));
        self.paths.entry(method.path.clone()).or_default().insert("post".into(), operation);
    }

    fn add_binding(&mut self, binding: &Binding) {
        let Binding { method, response, .. } = binding;
        let verb = binding.verb.as_ref().map_or("post".into(), |it| it.as_str().to_lowercase());
        let Some((path, mut parameters)) = self.place(binding, &verb) else { return };
        let (input, output) = (method.descriptor.input(), method.descriptor.output());
        if binding.body != "*" {
            parameters.extend(self.query(binding, &input));
        }
        let suffix = match binding.number {
            1 => ".rest".to_owned(),
            number => format!(".rest{number}"),
        };
        let response = self.content(&output, response.as_ref(), method.streaming);
        let mut operation = self.operation(method, &suffix, parameters, response);
        if !binding.body.is_empty() {
            let body =
                self.content(&input, fields::find(&input, &binding.body).ok().as_ref(), false);
            operation["requestBody"] = request_body(&body);
        }
        self.paths.entry(path).or_default().insert(verb, operation);
    }

    /// A path of the binding where this verb is free, and its parameters.
    fn place(&mut self, binding: &Binding, verb: &str) -> Option<(String, Vec<Value>)> {
        let template = &binding.template;
        let mut segments = template.segments.clone();
        loop {
            let names = self.names.entry(path(&segments, &template.action, &[]));
            let names = names.or_insert_with(|| names_of(template, &segments)).clone();
            let path = path(&segments, &template.action, &names);
            if !self.paths.get(&path).is_some_and(|verbs| verbs.contains_key(verb)) {
                let parameters = wildcards(&segments).zip(&names);
                let parameters = parameters.map(|(at, name)| self.in_path(binding, at, name));
                return VERBS.contains(&verb).then(|| (path, parameters.collect()));
            }
            // Another path has a `*` in place of the `**`, and gets these requests.
            segments.push(segments.last().filter(|last| **last == Segment::Rest)?.clone());
        }
    }

    /// The parameter for the segment `at`.
    fn in_path(&mut self, binding: &Binding, at: usize, name: &str) -> Value {
        let Template { segments, fields, .. } = &binding.template;
        let mut parameter = parameter(name, "path", json!({ "type": "string" }));
        let at = at.min(segments.len() - 1);
        let Some((path, range)) = fields.iter().find(|(_, range)| range.contains(&at)) else {
            return parameter;
        };
        let pattern: Vec<_> = segments[range.clone()].iter().map(Segment::pattern).collect();
        let description = match &*pattern.join("/") {
            "*" => format!("The field `{path}`."),
            pattern => format!("A part of the field `{path}`, which is `{pattern}`."),
        };
        parameter["description"] = description.into();
        let field = fields::resolve(&binding.method.descriptor.input(), path).unwrap_or_default();
        match field.last().filter(|_| pattern == ["*"]) {
            Some(field) => self.describe(parameter, field),
            None => parameter,
        }
    }

    /// The parameters for all fields that are neither in the path nor in the body.
    fn query(&mut self, binding: &Binding, input: &MessageDescriptor) -> Vec<Value> {
        let taken = binding.template.fields.iter().map(|(name, _)| name).chain([&binding.body]);
        let taken = taken.filter_map(|path| fields::resolve(input, path).ok());
        let taken: HashSet<_> = taken.map(|way| dotted(&way)).collect();
        let mut parameters = Vec::new();
        let mut next = VecDeque::from([(Vec::new(), input.clone())]);
        while let Some((outer, message)) = next.pop_front() {
            for field in message.fields().take(PARAMETERS_MAX.saturating_sub(self.parameters)) {
                self.parameters += 1;
                let way = [&outer[..], std::slice::from_ref(&field)].concat();
                let name = dotted(&way);
                match field.kind() {
                    _ if taken.contains(&name) => {}
                    _ if fields::takes_text(&field) => {
                        let parameter = parameter(&name, "query", self.schemas.field(&field));
                        parameters.push(self.describe(parameter, &field));
                    }
                    _ if field.is_list() || field.is_map() || way.len() == LEVELS_MAX => {}
                    Kind::Message(inner) if !fields::is_well_known(&inner) => {
                        next.push_back((way, inner));
                    }
                    _ => {}
                }
            }
        }
        parameters
    }

    /// Adds the comment of a field to its parameter, while there is room.
    fn describe(&mut self, mut parameter: Value, field: &FieldDescriptor) -> Value {
        if self.parameters < PARAMETERS_MAX {
            parameter = self.schemas.describe(parameter, field.parent_file(), field.path());
            let comment = parameter["description"].as_str().unwrap_or_default();
            self.parameters += comment.len() / PARAMETER_BYTES;
        }
        parameter
    }

    /// A body at a REST path, which is `field`, or else all of `message`.
    fn content(
        &mut self,
        message: &MessageDescriptor,
        field: Option<&FieldDescriptor>,
        is_stream: bool,
    ) -> Value {
        if !is_stream && raw::is_raw(message, field) {
            let schema = json!({ "type": "string", "format": "binary" });
            return json!({ "application/octet-stream": { "schema": schema } });
        }
        let schema = match field {
            Some(field) => self.schemas.field(field),
            None => self.schemas.message(message),
        };
        in_json(schema, is_stream)
    }

    /// Its id is the method's full name and `suffix`, so other methods and modules never change it.
    fn operation(
        &mut self,
        method: &Method,
        suffix: &str,
        mut parameters: Vec<Value>,
        response: Value,
    ) -> Value {
        if method.kind == MethodKind::Command {
            let mut key = parameter("idempotency-key", "header", json!({ "type": "string" }));
            key["description"] = "A retry with the same key does not run the command again.".into();
            parameters.push(key);
        }
        let (method, error) = (&method.descriptor, in_json(reference("Error"), false));
        let operation = json!({
            "operationId": format!("{}{suffix}", method.full_name()),
            "tags": [method.parent_service().full_name()],
            "parameters": parameters,
            "responses": {
                "200": { "description": "OK", "content": response },
                "default": { "description": "An error", "content": error },
            },
        });
        self.schemas.describe(operation, method.parent_file(), method.path())
    }
}

/// A body with a value of this schema, or with a stream of them.
fn in_json(schema: Value, is_stream: bool) -> Value {
    if !is_stream {
        return json!({ "application/json": { "schema": schema } });
    }
    let line = json!({ "result": schema, "error": reference("Error") });
    json!({
        "application/x-ndjson": { "schema": { "type": "object", "properties": line } },
        "text/event-stream": { "schema": { "type": "string" } },
    })
}

fn parameter(name: &str, place: &str, schema: Value) -> Value {
    json!({ "name": name, "in": place, "required": place == "path", "schema": schema })
}

/// `field.field`, with the names in JSON.
fn dotted(way: &[FieldDescriptor]) -> String {
    way.iter().map(FieldDescriptor::json_name).collect::<Vec<_>>().join(".")
}

/// The positions of `*` and `**`.
fn wildcards(segments: &[Segment]) -> impl Iterator<Item = usize> {
    (0..segments.len()).filter(|at| !matches!(segments[*at], Segment::Text(_)))
}

/// A path with these names for its wildcards.
fn path(segments: &[Segment], action: &str, names: &[String]) -> String {
    let mut names = names.iter();
    let segments = segments.iter().map(|segment| match segment {
        Segment::Text(text) => format!("/{text}"),
        _ => format!("/{{{}}}", names.next().map_or("", String::as_str)),
    });
    segments.collect::<String>() + action
}

/// Different names for all wildcards: of the field, if that is one segment, or else of the text
/// before it.
fn names_of(template: &Template, segments: &[Segment]) -> Vec<String> {
    let mut taken = HashSet::new();
    let name = |at: usize| {
        let field = template.fields.iter().find(|(_, range)| *range == (at..at + 1));
        let name = match (field, segments[..at].last()) {
            (Some((field, _)), _) => field.clone(),
            (None, Some(Segment::Text(text))) => format!("{text}Id"),
            (None, _) => "segment".to_owned(),
        };
        // Generators of clients accept no other characters.
        let mut name = name.replace(|it: char| !it.is_ascii_alphanumeric(), "_");
        while !taken.insert(name.clone()) {
            name += &(at + 1).to_string();
        }
        name
    };
    wildcards(segments).map(name).collect()
}
