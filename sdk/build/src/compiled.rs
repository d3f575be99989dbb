//! Compiles a module's `.proto` files, for a generator of any language.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use prost_types::FileDescriptorSet;
use protox::Compiler;
use protox::file::{ChainFileResolver, GoogleFileResolver};
use protox::prost_reflect::DescriptorPool;

use crate::descriptors::Descriptors;
use crate::error::Error;
use crate::project::Settings;
use crate::sources::Directory;
use crate::table::Table;
use crate::{client, google, metadata, validation};

/// In `queries`: all served methods with a REST path for GET.
const ALL_GETS: &str = "GET";

pub(crate) struct Compiled {
    /// All files, as they are written.
    pub(crate) pool: DescriptorPool,
    /// All files, with the queries of the settings.
    pub(crate) all: Descriptors,
    /// The files that need code.
    pub(crate) descriptors: FileDescriptorSet,
    /// The names of the files of the module's own API.
    pub(crate) described: BTreeSet<String>,
    pub(crate) table: Table,
    /// The full names of the services that the module calls.
    pub(crate) called: Vec<String>,
    /// The section `balsa.module`, without name and version.
    pub(crate) metadata: Vec<u8>,
    /// The files on disk.
    pub(crate) read: Vec<PathBuf>,
}

impl Compiled {
    pub(crate) fn new(
        settings: &Settings,
        protos: &[impl AsRef<Path>],
        includes: &[impl AsRef<Path>],
    ) -> Result<Self, Error> {
        let mut files = ChainFileResolver::new();
        for include in includes {
            files.add(Directory(include.as_ref().to_owned()));
        }
        files.add(GoogleFileResolver::new());
        files.add(google::Common);
        let mut compiler = Compiler::with_file_resolver(files);
        compiler.include_imports(true).include_source_info(true).open_files(protos)?;
        let served: BTreeSet<_> = compiler
            .files()
            .filter(|file| !file.is_import())
            .map(|file| file.name().to_owned())
            .collect();
        // What the module only calls is not a part of its API.
        let described: BTreeSet<_> = compiler.files().map(|file| file.name().to_owned()).collect();
        let called = client::open(&mut compiler, &settings.clients)?;
        let with_methods = served.iter().chain(&settings.clients).cloned().collect();
        let pool = compiler.descriptor_pool();
        let mut methods = Vec::new();
        for service in pool.services().filter(|it| served.contains(it.parent_file().name())) {
            methods.extend(service.methods());
        }
        let mut all = Descriptors::new(&compiler);
        for query in &settings.queries {
            if query != ALL_GETS {
                all.mark_query(query, &with_methods)?;
                continue;
            }
            for method in methods.iter().filter(|method| google::has_get_path(method)) {
                let name = format!("{}/{}", method.parent_service().full_name(), method.name());
                all.mark_query(&name, &[method.parent_file().name().to_owned()].into())?;
            }
        }
        let mut descriptors = all.typed();
        let mut of_callees = all.clone();
        of_callees.retain(&client::with_imports(&compiler.descriptor_pool(), &settings.clients));
        let mut of_module = all.clone();
        of_module.retain(&described);
        let table = Table::new(&descriptors, &served)?;

        let on_disk = |name: &str| {
            let mut paths = includes.iter().map(|include| include.as_ref().join(name));
            Some((name.to_owned(), paths.find(|path| path.is_file())?))
        };
        let (mut own, read): (BTreeSet<_>, Vec<_>) =
            compiler.files().filter_map(|file| on_disk(file.name())).unzip();
        let only_options = google::only_options(&compiler.descriptor_pool(), &own);
        descriptors.file.retain(|file| !only_options.contains(file.name()));
        // Copies of Google's files have long comments, which say nothing about the module.
        own.retain(|name| {
            settings.comments && (served.contains(name) || !name.starts_with("google/"))
        });
        let metadata = metadata::encode(
            &table,
            &settings.sdk_version,
            of_module.encode(&own),
            of_callees.encode(&BTreeSet::new()),
        );
        validation::expect_enforced(&methods, settings)?;
        Ok(Self { pool, all, descriptors, described, table, called, metadata, read })
    }
}
