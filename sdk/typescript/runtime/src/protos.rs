//! The messages and methods of a module and its callees, from its metadata.

use std::cell::Cell;

use balsa_sdk::{Bytes, Code, Status, dynamic};
use prost::Message;

use crate::codec::{DecodeError, Schema, Type};
use crate::js::{Js, Result, Thrown};

/// Of `balsa.module.v1.Kind`.
const QUERY: i32 = 2;

pub(crate) struct Protos {
    pub(crate) version: String,
    pub(crate) schema: Schema,
    /// In the order of the method table.
    pub(crate) served: Vec<Method>,
    /// With those of callees.
    pub(crate) all: Vec<Method>,
}

#[derive(Clone)]
pub(crate) struct Method {
    pub(crate) path: String,
    pub(crate) request: Type,
    pub(crate) response: Type,
    /// Known only if it is served.
    pub(crate) is_query: bool,
    pub(crate) takes_stream: bool,
    pub(crate) returns_stream: bool,
}

thread_local! {
    static PROTOS: Cell<Option<&'static Protos>> = const { Cell::new(None) };
}

pub(crate) fn get() -> &'static Protos {
    PROTOS.get().expect("build_describe is called first")
}

/// Reads an encoded `balsa.module.v1.Module`.
pub(crate) fn load(metadata: Bytes) -> Result<(), String> {
    let module = Module::decode(metadata).map_err(|error| error.to_string())?;
    let (mut schema, mut all) = (Schema::default(), Vec::new());
    for descriptors in [module.own, module.callees] {
        schema.add(&descriptors)?;
        for file in Files::decode(descriptors).map_err(|error| error.to_string())?.files {
            file.add_methods(&schema, &mut all)?;
        }
    }
    let served = module.methods.iter().map(|entry| {
        let method = all.iter().find(|it| it.path == entry.path);
        let method = method.ok_or_else(|| format!("{} has no descriptor", entry.path))?;
        Ok(Method { is_query: entry.kind == QUERY, ..method.clone() })
    });
    let served = served.collect::<Result<_, String>>()?;
    PROTOS.set(Some(dynamic::leak(Protos { version: module.version, schema, served, all })));
    Ok(())
}

pub(crate) fn encode(of: Type, message: &Js) -> Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(128);
    get().schema.encode(of, message, &mut bytes).map(|()| bytes)
}

/// If the bytes are invalid, the status has this code, and says `what` they are.
pub(crate) fn decode(of: Type, bytes: &[u8], code: Code, what: &str) -> Result<Js, Status> {
    get().schema.decode(of, bytes).map_err(|error| match error {
        DecodeError::Invalid(why) => Status::new(code, format!("{what} does not decode: {why}")),
        DecodeError::Thrown => Thrown.into(),
    })
}

/// The package of a message, and its name without those of enclosing messages.
pub(crate) fn declared_name(of: Type) -> (&'static str, &'static str) {
    let schema = &get().schema;
    let split = |name: &'static str| name.rsplit_once('.').unwrap_or(("", name));
    let (mut package, name) = split(schema.name(of).unwrap_or_default().trim_start_matches('.'));
    while !package.is_empty() && schema.find(package).is_some() {
        package = split(package).0;
    }
    (package, name)
}

// Only the fields that are needed. The types of `prost_types` would add much code to each module.

#[derive(Message)]
struct Module {
    #[prost(string, tag = "3")]
    version: String,
    #[prost(bytes = "bytes", tag = "4")]
    own: Bytes,
    #[prost(message, repeated, tag = "5")]
    methods: Vec<Entry>,
    #[prost(bytes = "bytes", tag = "13")]
    callees: Bytes,
}

#[derive(Message)]
struct Entry {
    #[prost(string, tag = "1")]
    path: String,
    #[prost(int32, tag = "2")]
    kind: i32,
}

#[derive(Message)]
struct Files {
    #[prost(message, repeated, tag = "1")]
    files: Vec<File>,
}

#[derive(Message)]
struct File {
    #[prost(string, tag = "2")]
    package: String,
    #[prost(message, repeated, tag = "6")]
    services: Vec<Service>,
}

#[derive(Message)]
struct Service {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, repeated, tag = "2")]
    methods: Vec<Rpc>,
}

#[derive(Message)]
struct Rpc {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    request: String,
    #[prost(string, tag = "3")]
    response: String,
    #[prost(bool, tag = "5")]
    takes_stream: bool,
    #[prost(bool, tag = "6")]
    returns_stream: bool,
}

impl File {
    fn add_methods(&self, schema: &Schema, methods: &mut Vec<Method>) -> Result<(), String> {
        let find = |name| schema.find(name).ok_or_else(|| format!("{name} has no descriptor"));
        let dot = if self.package.is_empty() { "" } else { "." };
        for service in &self.services {
            for rpc in &service.methods {
                methods.push(Method {
                    path: format!("/{}{dot}{}/{}", self.package, service.name, rpc.name),
                    request: find(&rpc.request)?,
                    response: find(&rpc.response)?,
                    is_query: false,
                    takes_stream: rpc.takes_stream,
                    returns_stream: rpc.returns_stream,
                });
            }
        }
        Ok(())
    }
}
