//! What a module serves: its metadata, its descriptors and its method table, and that the three fit
//! together.
//!
//! `prost-reflect` resolves the descriptors and finds most of what can be wrong, but a few
//! malformed sets make it panic; those are found first, in [`is_sound`] and [`has_sound_maps`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use balsa_protocol::limits::METHOD_BYTES_MAX;
use prost::Message;
use prost_reflect::{
    DescriptorPool, DynamicMessage, FileDescriptor, MethodDescriptor, ReflectMessage, Value,
};
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::method_options::IdempotencyLevel;
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorSet};

use super::check::{Rejection, refuse};
use super::metadata::{ABI, Kind, Metadata, MethodEntry};
use super::module::{Method, MethodKind};

/// Methods of one module. The method table is walked at load only; this bounds what a catalog page
/// holds.
const METHODS_MAX: usize = 1_000;
/// The encoded descriptor set: google's largest public APIs stay below half of it.
const DESCRIPTORS_BYTES_MAX: usize = 1024 * 1024;
/// A module's name and its version, each.
const NAME_BYTES_MAX: usize = 64;
/// Packages that the node serves itself.
const RESERVED_PACKAGES: [&str; 3] = ["balsa.", "grpc.health.", "grpc.reflection."];

/// Whether the node itself answers for the service with this full name, or the method at this path.
pub fn is_reserved(name: &str) -> bool {
    let name = name.strip_prefix('/').unwrap_or(name);
    RESERVED_PACKAGES.iter().any(|package| name.starts_with(package))
}

/// The first of the files whose package is `root`, or below it.
pub(super) fn file_below(pool: &DescriptorPool, root: &str) -> Option<FileDescriptor> {
    pool.files().find(|file| file.package_name().split('.').next() == Some(root))
}

/// Checks the contents of the metadata sections, of which there must be one.
pub(super) fn check(
    sections: &[&[u8]],
) -> Result<(Metadata, Vec<Method>, DescriptorPool), Rejection> {
    let metadata = metadata(sections)?;
    let descriptors = descriptors(&metadata.file_descriptor_set)?;
    let methods = methods(&metadata, &descriptors)?;
    Ok((metadata, methods, descriptors))
}

fn metadata(sections: &[&[u8]]) -> Result<Metadata, Rejection> {
    let section = match sections {
        [section] => *section,
        [] => {
            return refuse(
                "the module has no custom section `balsa.module`, so its services are not known: \
                 generate it with balsa-build and balsa_sdk::export!, and do not strip custom \
                 sections",
            );
        }
        several => {
            return refuse(format!(
                "the module has {} custom sections `balsa.module`, but exactly one is expected: \
                 export all services in one balsa_sdk::export!",
                several.len()
            ));
        }
    };
    let metadata = Metadata::decode(section).or_else(|error| {
        refuse(format!(
            "the custom section `balsa.module` is not a balsa.module.v1.Module ({error}): build it \
             with balsa-build"
        ))
    })?;
    if metadata.abi != ABI {
        return refuse(format!(
            "the module speaks ABI {}, this host speaks ABI {ABI}: build it with the balsa-sdk of \
             this release",
            metadata.abi
        ));
    }
    check_name("name", &metadata.name)?;
    check_name("version", &metadata.version)?;
    Ok(metadata)
}

fn check_name(what: &str, value: &str) -> Result<(), Rejection> {
    let good = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.+".contains(&byte);
    if (1..=NAME_BYTES_MAX).contains(&value.len()) && value.bytes().all(good) {
        return Ok(());
    }
    let value: String = value.chars().take(NAME_BYTES_MAX).collect();
    refuse(format!(
        "the module's {what} is {value:?}, but it must be 1 to {NAME_BYTES_MAX} letters, digits or \
         `-_.+`: it comes from its Cargo.toml"
    ))
}

pub(super) fn pool(set: &[u8]) -> Result<DescriptorPool, Rejection> {
    if set.len() > DESCRIPTORS_BYTES_MAX {
        let why = format!(
            "{} bytes of at most {DESCRIPTORS_BYTES_MAX}; leave out source info",
            set.len()
        );
        return incomplete(&why);
    }
    let files = FileDescriptorSet::decode(set).or_else(|error| incomplete(&error))?;
    for file in &files.file {
        let (name, syntax) = (file.name(), file.syntax());
        if !matches!(syntax, "" | "proto2" | "proto3") {
            let why = format!("`{name}` has syntax {syntax:?}; proto2 and proto3 are read");
            return incomplete(&why);
        }
        if !is_sound(&file.transcode_to_dynamic(), 0) || !has_sound_maps(&file.message_type) {
            return incomplete(&format!("`{name}` is not what a protobuf compiler writes"));
        }
    }
    DescriptorPool::decode(set).or_else(|error| incomplete(&error))
}

fn descriptors(set: &[u8]) -> Result<DescriptorPool, Rejection> {
    let pool = pool(set)?;
    // Reflection has the node's own messages under these names.
    file_below(&pool, "balsa").map_or(Ok(pool), |file| reserved(&file))
}

fn reserved<T>(file: &FileDescriptor) -> Result<T, Rejection> {
    refuse(format!(
        "`{}` is in package `{}`; `balsa`, `grpc.health` and `grpc.reflection` are served by the \
         node itself: rename the package",
        file.name(),
        file.package_name()
    ))
}

fn incomplete<T>(why: &dyn Display) -> Result<T, Rejection> {
    refuse(format!(
        "the module's descriptors are not a complete FileDescriptorSet ({why}): include all \
         imported files, as balsa-build does"
    ))
}

/// Whether a descriptor, which may be anything, has what `prost-reflect` takes for granted:
/// interpreted options, enums with values, and fields in oneofs that exist. `oneofs` counts those
/// of the message that it is in.
fn is_sound(descriptor: &DynamicMessage, oneofs: usize) -> bool {
    let count = |name| {
        let list = descriptor.get_field_by_name(name);
        list.and_then(|list| list.as_list().map(<[_]>::len)).unwrap_or(0)
    };
    let is_well = match descriptor.descriptor().name() {
        "UninterpretedOption" => false,
        "EnumDescriptorProto" => count("value") > 0,
        "FieldDescriptorProto" if descriptor.has_field_by_name("oneof_index") => {
            let index = descriptor.get_field_by_name("oneof_index").and_then(|at| at.as_i32());
            index.is_some_and(|at| usize::try_from(at).is_ok_and(|at| at < oneofs))
        }
        _ => true,
    };
    let oneofs = count("oneof_decl");
    is_well
        && descriptor.fields().all(|(_, value)| match value {
            Value::Message(inner) => is_sound(inner, oneofs),
            Value::List(list) => {
                list.iter().filter_map(Value::as_message).all(|inner| is_sound(inner, oneofs))
            }
            _ => true,
        })
}

/// Whether each map entry has a valid key and value, which the conversion to JSON relies on.
fn has_sound_maps(messages: &[DescriptorProto]) -> bool {
    const NOT_KEYS: [Type; 6] =
        [Type::Double, Type::Float, Type::Bytes, Type::Enum, Type::Group, Type::Message];
    let is_key =
        |field: &FieldDescriptorProto| field.number() == 1 && !NOT_KEYS.contains(&field.r#type());
    let is_value =
        |field: &FieldDescriptorProto| field.number() == 2 && field.label() != Label::Repeated;
    messages.iter().all(|message| {
        let is_map = message.options.as_ref().is_some_and(|options| options.map_entry());
        let has_both = message.field.iter().any(is_key) && message.field.iter().any(is_value);
        (has_both || !is_map) && has_sound_maps(&message.nested_type)
    })
}

/// The method table, checked against the descriptors in both directions.
///
/// A service without any method in the table is one that a dependency brought along; it is not
/// served.
fn methods(metadata: &Metadata, descriptors: &DescriptorPool) -> Result<Vec<Method>, Rejection> {
    let count = metadata.methods.len();
    let path = |method: MethodDescriptor| {
        (format!("/{}/{}", method.parent_service().full_name(), method.name()), method)
    };
    let mut described: BTreeMap<String, MethodDescriptor> = descriptors
        .services()
        .flat_map(|service| service.methods().map(path).collect::<Vec<_>>())
        .collect();
    if !(1..=METHODS_MAX).contains(&count) {
        return refuse(format!(
            "the module has {count} methods, but 1 to {METHODS_MAX} are expected: declare a \
             service in a .proto file and export it"
        ));
    }
    let mut methods = Vec::with_capacity(count);
    for (index, entry) in (0..).zip(&metadata.methods) {
        if entry.path.len() > METHOD_BYTES_MAX {
            return mismatch(&entry.path, "its path is above 512 bytes");
        }
        let Some(descriptor) = described.remove(&entry.path) else {
            return mismatch(
                &entry.path,
                "the descriptors do not have it, or the table has it twice",
            );
        };
        if is_reserved(&entry.path) {
            return reserved(&descriptor.parent_file());
        }
        methods.push(method(index, entry, descriptor)?);
    }
    let service = |method: &MethodDescriptor| method.parent_service().full_name().to_owned();
    let served: BTreeSet<_> = methods.iter().map(|method| service(&method.descriptor)).collect();
    match described.iter().find(|(_, method)| served.contains(&service(method))) {
        Some((path, _)) => mismatch(path, "the descriptors have it, but the method table does not"),
        None => Ok(methods),
    }
}

fn method(
    index: u32,
    entry: &MethodEntry,
    descriptor: MethodDescriptor,
) -> Result<Method, Rejection> {
    let path = entry.path.clone();
    let (kind, expected) = match reads_only(&descriptor) {
        true => (MethodKind::Query, Kind::Query),
        false => (MethodKind::Command, Kind::Command),
    };
    if entry.kind() != expected {
        let why = format!(
            "the method table says {:?}, but its idempotency_level says {expected:?}",
            entry.kind()
        );
        return mismatch(&path, &why);
    }
    let [client_streaming, server_streaming] =
        [descriptor.is_client_streaming(), descriptor.is_server_streaming()];
    if server_streaming && !client_streaming && kind == MethodKind::Command {
        return refuse(format!(
            "`{path}` is a command and answers with a stream; only a query may: make its response \
             a single message, or its request a stream, too, or give it `option idempotency_level \
             = NO_SIDE_EFFECTS`"
        ));
    }
    let streaming = kind == MethodKind::Query && server_streaming;
    Ok(Method { path, kind, streaming, client_streaming, index, descriptor })
}

/// The method table and the descriptors disagree about the method at `path`, which may be anything.
fn mismatch<T>(path: &str, why: &str) -> Result<T, Rejection> {
    let path: String = path.chars().take(METHOD_BYTES_MAX).collect();
    refuse(format!(
        "{path}: {why}: build the module and its descriptors together, with balsa-build"
    ))
}

/// Whether a method is a query by its `.proto`.
pub fn reads_only(method: &MethodDescriptor) -> bool {
    let options = method.method_descriptor_proto().options.as_ref();
    options.is_some_and(|options| options.idempotency_level() == IdempotencyLevel::NoSideEffects)
}
