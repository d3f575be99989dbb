//! Server reflection, for clients that have no `.proto`: `grpcurl`, Python, `balsa call`.
//!
//! tonic-reflection answers; its services are built anew for each catalog of modules. In one
//! reflection service a file's name is unique, but two modules may each have a `common.proto`.
//! Files with the same content are shared. A file whose name is taken by other content is served as
//! `<module>/<name>`, and the files that import it name it so.

use std::collections::{BTreeMap, HashMap};
use std::iter;
use std::sync::LazyLock;

use balsa_engine::wasm::MethodKind;
use balsa_protocol::FileSet;
use balsa_protojson::Plans;
use prost::Message;
use prost_reflect::prost_types::method_options::IdempotencyLevel;
use prost_reflect::{DescriptorPool, FileDescriptor, MethodDescriptor};
use tonic_reflection::pb::{v1, v1alpha};
use tonic_reflection::server::{Builder, Error};

use crate::api::wire::services::Services;
use crate::api::wire::split;

/// The node's own services, which clients see beside the modules'.
pub(crate) const OWN_SERVICES: [&str; 5] = [
    balsa_protocol::admin::admin_server::SERVICE_NAME,
    "balsa.live.v1.Live",
    tonic_health::pb::health_server::SERVICE_NAME,
    v1::server_reflection_server::SERVICE_NAME,
    v1alpha::server_reflection_server::SERVICE_NAME,
];

static OWN_FILES: LazyLock<DescriptorPool> = LazyLock::new(|| {
    let mut pool = DescriptorPool::new();
    for files in [
        balsa_protocol::ADMIN_DESCRIPTORS,
        balsa_protocol::LIVE_DESCRIPTORS,
        tonic_health::pb::FILE_DESCRIPTOR_SET,
        v1::FILE_DESCRIPTOR_SET,
        v1alpha::FILE_DESCRIPTOR_SET,
    ] {
        pool.decode_file_descriptor_set(files).expect("a test decodes our own descriptors");
    }
    pool
});

/// For the JSON of their messages.
pub(crate) static OWN_PLANS: LazyLock<Plans> = LazyLock::new(|| Plans::new(&OWN_FILES));

/// A method of the node's own services. Those of gRPC change nothing, although their descriptors do
/// not say so.
pub(crate) fn own_method(path: &str) -> Option<(MethodKind, MethodDescriptor)> {
    let (service, name) = split(path)?;
    let method = OWN_FILES.get_service_by_name(service)?.methods().find(|it| it.name() == name)?;
    let options = method.method_descriptor_proto().options.as_ref();
    let level = options.map(|options| options.idempotency_level());
    let is_query = level == Some(IdempotencyLevel::NoSideEffects) || service.starts_with("grpc.");
    Some((if is_query { MethodKind::Query } else { MethodKind::Command }, method))
}

/// Both versions of the reflection service, for `services` and these modules' descriptors.
pub(crate) fn reflection<'a>(
    services: impl Iterator<Item = &'a str> + Clone,
    modules: impl Iterator<Item = (&'a str, &'a DescriptorPool)>,
) -> Result<Services, Error> {
    let files = FileSet { files: files(modules) }.encode_to_vec();
    let builder = || {
        let builder = Builder::configure().include_reflection_service(false);
        let builder =
            services.clone().chain(OWN_SERVICES).fold(builder, Builder::with_service_name);
        builder.register_encoded_file_descriptor_set(&files)
    };
    Ok(Services::default().with(builder().build_v1()?).with(builder().build_v1alpha()?))
}

/// The node's own files and the modules', each under a name of its own.
fn files<'a>(modules: impl Iterator<Item = (&'a str, &'a DescriptorPool)>) -> Vec<Vec<u8>> {
    let mut files = BTreeMap::new();
    for (module, pool) in iter::once(("balsa", &*OWN_FILES)).chain(modules) {
        let mut renamed = HashMap::new();
        // A pool lists a file after those it imports.
        for file in pool.files() {
            let mut name = file.name().to_owned();
            let mut encoded = encode(&file, &name, &renamed);
            if files.get(&name).is_some_and(|taken| *taken != encoded) {
                name = format!("{module}/{name}");
                encoded = encode(&file, &name, &renamed);
                renamed.insert(file.name().to_owned(), name.clone());
            }
            files.insert(name, encoded);
        }
    }
    files.into_values().collect()
}

/// `file` under `name`, with the new names of its imports.
fn encode(file: &FileDescriptor, name: &str, renamed: &HashMap<String, String>) -> Vec<u8> {
    if file.name() == name && !file.dependencies().any(|import| renamed.contains_key(import.name()))
    {
        return file.encode_to_vec();
    }
    let mut proto = file.file_descriptor_proto().clone();
    proto.name = Some(name.to_owned());
    for import in &mut proto.dependency {
        *import = renamed.get(import).unwrap_or(import).clone();
    }
    proto.encode_to_vec()
}
