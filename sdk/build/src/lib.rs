//! Generates the Rust code of a module from its `.proto` files. No `protoc` is needed.
//!
//! `balsa module generate` writes the code into a project. The modules of Balsa's own repository
//! generate it in a build script:
//!
//! ```no_run
//! fn main() -> Result<(), balsa_build::Error> {
//!     balsa_build::compile(&["proto/kvstore.proto"], &["proto"])
//! }
//! ```
//!
//! Each protobuf package becomes a file `<package>.rs`, and `mod.rs` includes them all. A file has
//! the messages and, for each service `S`, a trait `S` with one function per method and a type
//! `SServer<T>` that dispatches to a `T: S`. A method with
//! `option idempotency_level = NO_SIDE_EFFECTS;` is a query and may return a stream; any other
//! method is a command. If both request and response are streams, the function is called for each
//! request. For `balsa_sdk::export!`, each file also has the list of all services and the module's
//! metadata: descriptors and method table.
//!
//! `[package.metadata.balsa]` in a module's `Cargo.toml` can give the module another `name` than
//! that of its package, list more `queries`, and leave out the `comments` of its descriptors.
//! Google's common imports need no copy. Each service `S` in the files that it lists as `clients`
//! gets a type `SClient`, which calls its unary methods.
//!
//! The method table lists the methods of all services of the given files, in order of definition;
//! a file comes after its imports. Services of files that are only imported are not served. The
//! dispatcher and the metadata take method numbers from the same `Table`.

#![deny(missing_docs)]

mod client;
mod compiled;
mod descriptors;
mod error;
mod generator;
mod google;
mod map_fields;
mod maps;
mod metadata;
mod project;
mod sources;
mod table;
#[cfg(test)]
mod tests;
#[doc(hidden)]
pub mod typescript;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{env, fs};

use compiled::Compiled;
pub use error::Error;
use generator::Generator;
#[doc(hidden)]
pub use project::NEWEST_EDITION;
use project::{Files, Settings};
use protox::prost_reflect::MethodDescriptor;

/// Stack of the module in linear memory. Each call pays for the memory that it touches. With Rust's
/// default of 1 MiB, that costs more than a put.
const STACK_BYTES: u32 = 64 * 1024;

/// Generates code in a build script, for `balsa_sdk::include_proto!`.
pub fn compile(protos: &[impl AsRef<Path>], includes: &[impl AsRef<Path>]) -> Result<(), Error> {
    let out_dir = env::var_os("OUT_DIR").ok_or(Error::NotABuildScript)?;
    // A build script runs in the directory of its package.
    let manifest = PathBuf::from("Cargo.toml");
    let settings = Settings::read(&manifest)?;
    let read = write(&settings, Compiled::new(&settings, protos, includes)?, Path::new(&out_dir))?;
    for path in read.into_iter().chain([manifest]) {
        println!("cargo:rerun-if-changed={}", path.display());
    }
    if env::var_os("CARGO_CFG_TARGET_ARCH").is_some_and(|arch| arch == "wasm32") {
        println!("cargo:rustc-link-arg-cdylib=-zstack-size={STACK_BYTES}");
    }
    Ok(())
}

/// Generates code for `protos`, which may import from each other and from `includes`, in `out_dir`.
/// Writes only files that change, or have maps. Returns the files read.
pub fn generate(
    protos: &[impl AsRef<Path>],
    includes: &[impl AsRef<Path>],
    out_dir: &Path,
) -> Result<Vec<PathBuf>, Error> {
    let settings = Settings::default();
    write(&settings, Compiled::new(&settings, protos, includes)?, out_dir)
}

/// Generates code for the folder `proto` of a project, with the settings in its `Cargo.toml`.
/// Returns the files whose services are not served, unless the settings say so.
pub fn generate_project(project: &Path, out_dir: &Path) -> Result<Vec<PathBuf>, Error> {
    generate_api(project, out_dir).map(|api| api.overlooked)
}

/// What a project serves.
#[doc(hidden)]
#[derive(Debug, Clone)]
pub struct Api {
    /// The methods, as they are written.
    pub methods: Vec<MethodDescriptor>,
    /// The files whose services are not served, though no setting says so.
    pub overlooked: Vec<PathBuf>,
}

/// [`generate_project`] for the command line.
#[doc(hidden)]
pub fn generate_api(project: &Path, out_dir: &Path) -> Result<Api, Error> {
    let (settings, folder) = (Settings::read(&project.join("Cargo.toml"))?, project.join("proto"));
    let Files { served, overlooked } = Files::find(&folder, &settings)?;
    let served: Vec<_> = served.iter().map(|file| folder.join(file)).collect();
    let compiled = Compiled::new(&settings, &served, &[folder])?;
    let methods = compiled.methods.clone();
    write(&settings, compiled, out_dir)?;
    Ok(Api { methods, overlooked })
}

/// Returns the files read.
fn write(settings: &Settings, compiled: Compiled, out_dir: &Path) -> Result<Vec<PathBuf>, Error> {
    let Compiled { pool, descriptors, described, table, called, metadata, read, .. } = compiled;
    let metadata = metadata::with_name(metadata, settings.name.as_ref());
    let metadata = metadata::with_edition(metadata, settings.edition);
    fs::create_dir_all(out_dir).map_err(Error::Generate)?;
    let mut config = prost_build::Config::new();
    let is_called = |name: &String| !described.contains(name) || settings.clients.contains(name);
    for file in pool.files().filter(|it| is_called(&it.name().into())) {
        client::allow_unused(&mut config, &file);
    }
    let has_name = settings.name.is_some();
    let packages: BTreeSet<_> = pool.files().map(|file| file.package_name().to_owned()).collect();
    config
        .out_dir(out_dir)
        .include_file("mod.rs")
        .prost_path("::balsa_sdk::prost")
        .prost_types_path("::balsa_sdk::prost_types")
        .bytes(["."])
        .enable_type_names()
        .service_generator(Box::new(Generator { table, called, metadata, has_name, pool }))
        .compile_fds(descriptors)
        .map_err(Error::Generate)?;
    for package in packages {
        let file = prost_build::Module::from_protobuf_package_name(&package).to_file_name_or("_");
        map_fields::sort_in(&out_dir.join(file)).map_err(Error::Generate)?;
    }
    Ok(read)
}

/// The path of a protobuf package in the generated code: `counter::v1` for `counter.v1`.
pub fn module_path(package: &str) -> String {
    prost_build::Module::from_protobuf_package_name(package).to_string()
}
