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
//! metadata: descriptors and method table. A name that is already taken gets an underscore, so the
//! server of `Game` is `GameServer_` beside a message `GameServer`.
//!
//! `[package.metadata.balsa]` in a module's `Cargo.toml` can give the module another `name` than
//! that of its package, list more `queries`, and leave out the `comments` of its descriptors.
//! Google's common imports need no copy. Each service `S` in the files that it lists as `clients`
//! gets a type `SClient`, which calls its unary methods. Rules of `buf.validate` are an error,
//! unless it has `validation = "in-code"`.
//!
//! The method table lists the methods of all services of the given files, in order of definition;
//! a file comes after its imports. Services of files that are only imported are not served. The
//! dispatcher and the metadata take method numbers from the same `Table`.

#![deny(missing_docs)]

mod client;
mod comments;
mod compiled;
mod descriptors;
mod error;
mod fields;
mod generator;
mod google;
mod map_fields;
mod maps;
mod metadata;
mod names;
mod project;
mod sources;
mod table;
#[cfg(test)]
mod tests;
#[doc(hidden)]
pub mod typescript;
mod validation;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use compiled::Compiled;
pub use error::Error;
use generator::Generator;
use names::Names;
use project::{Files, Settings};
use prost_build::Module;
use prost_types::FileDescriptorProto;

/// Stack of the module in linear memory. Each call pays for the memory that it touches. With Rust's
/// default of 1 MiB, that costs more than a put.
const STACK_BYTES: u32 = 64 * 1024;
/// The file that includes those of all packages.
const ROOT: &str = "mod.rs";
/// The SDK's stand-in for prost, whose functions take less fuel.
const OUTLINED_PATH: &str = r#"#[prost(prost_path = "::balsa_sdk::private::prost")]"#;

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
/// Writes only files that change, or that prost cannot generate alone. Returns the files read.
pub fn generate(
    protos: &[impl AsRef<Path>],
    includes: &[impl AsRef<Path>],
    out_dir: &Path,
) -> Result<Vec<PathBuf>, Error> {
    // There is no manifest in which the author could say so.
    let settings = Settings { validates_in_code: true, ..Settings::default() };
    write(&settings, Compiled::new(&settings, protos, includes)?, out_dir)
}

/// Generates code for the folder `proto` of a project, with the settings in its `Cargo.toml`.
/// Returns the files whose services are not served, unless the settings say so.
pub fn generate_project(project: &Path, out_dir: &Path) -> Result<Vec<PathBuf>, Error> {
    generate_api(project, out_dir, metadata::SDK_VERSION).map(|api| api.overlooked)
}

/// What a project serves.
#[doc(hidden)]
#[derive(Debug, Clone)]
pub struct Api {
    /// The files whose services are not served, though no setting says so.
    pub overlooked: Vec<PathBuf>,
}

/// [`generate_project`] for the command line. The code names the version of the project's SDK, so
/// that a newer `balsa` alone does not put the code out of date.
#[doc(hidden)]
pub fn generate_api(project: &Path, out_dir: &Path, sdk_version: &str) -> Result<Api, Error> {
    let settings = Settings::read(&project.join("Cargo.toml"))?;
    let settings = &Settings { sdk_version: sdk_version.into(), ..settings };

    let folder = project.join("proto");
    let Files { served, overlooked } = Files::find(&folder, settings)?;
    let served: Vec<_> = served.iter().map(|file| folder.join(file)).collect();
    let compiled = Compiled::new(settings, &served, &[folder])?;
    write(settings, compiled, out_dir)?;
    Ok(Api { overlooked })
}

/// Returns the files read.
fn write(settings: &Settings, compiled: Compiled, out_dir: &Path) -> Result<Vec<PathBuf>, Error> {
    let Compiled { pool, mut descriptors, described, table, called, metadata, read, .. } = compiled;
    let metadata = metadata::with_name(metadata, settings.name.as_ref());

    let files = &mut descriptors.file;
    let is_served = |service: &str| table.service(service).is_some();
    let is_called = |service: &str| called.iter().any(|it| it == service);
    clear_packages_without_code(files, &|service| is_served(service) || is_called(service));
    comments::make_safe(files);
    fields::spell_infinity(files);
    let names = Names::assign(files, is_served, is_called);

    let mut config = prost_build::Config::new();
    fields::box_recursive_groups(&mut config, files);
    let is_foreign = |name: &String| !described.contains(name) || settings.clients.contains(name);
    for file in files.iter().filter(|it| is_foreign(&it.name().into())) {
        client::allow_unused(&mut config, file);
    }
    let modules = files.iter().map(|it| Module::from_protobuf_package_name(it.package()));
    let written: BTreeSet<_> = modules.map(|module| module.to_file_name_or("_")).collect();

    let generator = Generator { table, called, metadata, pool, names: names.clone() };
    fs::create_dir_all(out_dir).map_err(Error::Generate)?;
    config
        .out_dir(out_dir)
        .include_file(ROOT)
        .prost_path("::balsa_sdk::prost")
        .prost_types_path("::balsa_sdk::prost_types")
        .bytes(["."])
        .enable_type_names()
        .service_generator(Box::new(generator))
        .compile_fds(descriptors)
        .map_err(Error::Generate)?;
    for file in written.iter().map(String::as_str).chain([ROOT]) {
        complete(out_dir, file, &names).map_err(Error::Generate)?;
    }
    Ok(read)
}

/// Removes the services of each package that gets no code, since prost panics at such a package.
fn clear_packages_without_code(files: &mut [FileDescriptorProto], is_used: &dyn Fn(&str) -> bool) {
    let mut with_code = BTreeSet::new();
    for file in &*files {
        let has_types = !file.message_type.is_empty() || !file.enum_type.is_empty();
        if has_types || file.service.iter().any(|it| is_used(&table::full_name(file, it.name()))) {
            with_code.insert(module_path(file.package()));
        }
    }

    for file in files {
        if !with_code.contains(&module_path(file.package())) {
            file.service.clear();
        }
    }
}

/// Makes the changes to a file of prost for which prost has no setting.
fn complete(out_dir: &Path, file: &str, names: &Names) -> io::Result<()> {
    let path = out_dir.join(file);
    let code = match fs::read_to_string(&path) {
        // A package without code has no file.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        code => code?,
    };
    let completed = map_fields::sort_in(fields::qualify_enums(names.fill_in(&code)))
        .replace(map_fields::PROST_PATH, OUTLINED_PATH);
    if completed != code {
        fs::write(&path, completed)?;
    }
    fs::rename(path, out_dir.join(names.fill_in(file)))
}

/// The path of a protobuf package in the generated code: `counter::v1` for `counter.v1`.
pub fn module_path(package: &str) -> String {
    Module::from_protobuf_package_name(package).to_string()
}

/// The name of the trait of a service, unless it is taken: `KvStore` for `KVStore`.
#[doc(hidden)]
pub fn trait_name(service: &str) -> String {
    names::camel(service)
}
