//! A module's project: its settings in `Cargo.toml`, and which of its `.proto` files are served.

use std::path::{Path, PathBuf};
use std::{fs, io};

use protox::file::FileResolver;
use toml::{Table, Value};

use crate::error::{Error, mistake};
use crate::metadata::SDK_VERSION;
use crate::sources::{self, Directory};

/// Folders with copies of others' files, whose services a module rarely has.
const COPIED: [&str; 2] = ["google", "grpc"];

/// `[package.metadata.balsa]`
#[derive(Debug)]
pub(crate) struct Settings {
    /// The module's name, under which clusters keep its rows. `None`: that of the package.
    pub(crate) name: Option<String>,
    /// Methods that are queries, whatever their `.proto` says.
    pub(crate) queries: Vec<String>,
    /// The files and folders in `proto/` that are served. Empty: [`Files::find`] chooses.
    pub(crate) protos: Vec<String>,
    /// The files whose services the module calls, as an `import` names them.
    pub(crate) clients: Vec<String>,
    /// Whether the descriptors have comments.
    pub(crate) comments: bool,
    /// Whether the module's code checks the rules of `buf.validate` and `validate.rules`.
    pub(crate) validates_in_code: bool,
    /// No setting: the version of the SDK that the module is built with.
    pub(crate) sdk_version: String,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            name: None,
            queries: Vec::new(),
            protos: Vec::new(),
            clients: Vec::new(),
            comments: true,
            validates_in_code: false,
            sdk_version: SDK_VERSION.into(),
        }
    }
}

impl Settings {
    /// Without the file or the section, the defaults.
    pub(crate) fn read(manifest: &Path) -> Result<Self, Error> {
        let read = match fs::read(manifest) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            read => read.map_err(|error| error.to_string()),
        };
        let settings = read.and_then(|bytes| Self::parse(&sources::decode(&bytes)?));
        Ok(settings.map_err(|why| mistake(format!("{}: {why}", manifest.display())))?)
    }

    fn parse(text: &str) -> Result<Self, String> {
        let manifest = Value::Table(text.parse::<Table>().map_err(|error| error.to_string())?);
        let section =
            ["package", "metadata", "balsa"].into_iter().try_fold(&manifest, |it, key| it.get(key));
        section.and_then(Value::as_table).map_or_else(|| Ok(Self::default()), Self::of)
    }

    pub(crate) fn of(section: &Table) -> Result<Self, String> {
        let mut settings = Self::default();
        for (key, value) in section {
            let wrong = |why: &str| format!("`{key}` in [package.metadata.balsa] {why}");
            let list = || {
                let texts = value.as_array().and_then(|list| {
                    list.iter().map(|text| text.as_str().map(str::to_owned)).collect::<Option<_>>()
                });
                texts.ok_or_else(|| wrong("must be a list of strings"))
            };
            match key.as_str() {
                "name" => settings.name = Some(check_name(value).map_err(wrong)?),
                // Only the TypeScript SDK's check of stored keys reads it.
                "edition" => {}
                "queries" => settings.queries = list()?,
                "protos" => settings.protos = list()?,
                "clients" => settings.clients = list()?,
                "comments" => {
                    settings.comments =
                        value.as_bool().ok_or_else(|| wrong("must be true or false"))?;
                }
                "validation" if value.as_str() == Some("in-code") => {
                    settings.validates_in_code = true
                }
                "validation" => return Err(wrong("must be \"in-code\", or be left out")),
                _ => {
                    let why = "is unknown; there are `name`, `queries`, `protos`, `clients`, \
                               `comments` and `validation`";
                    return Err(wrong(why));
                }
            }
        }
        Ok(settings)
    }
}

fn check_name(value: &Value) -> Result<String, &'static str> {
    let is_good = |it: char| it.is_ascii_alphanumeric() || "-_.+".contains(it);
    let name = value.as_str().filter(|it| (1..=64).contains(&it.len()) && it.chars().all(is_good));
    name.map(str::to_owned).ok_or("must be a string of 1 to 64 letters, digits or -_.+")
}

/// The files in `proto/`, by their paths from there.
pub(crate) struct Files {
    /// Code is generated for these and for their imports.
    pub(crate) served: Vec<PathBuf>,
    /// Those with services that the project has probably not left out on purpose.
    pub(crate) overlooked: Vec<PathBuf>,
}

impl Files {
    /// The files that the settings list. Else the first of these groups that has a service: the
    /// files directly in `folder`, all but [`COPIED`] ones, all.
    pub(crate) fn find(folder: &Path, settings: &Settings) -> Result<Self, Error> {
        let mut all = Vec::new();
        list(folder, Path::new(""), &mut all)
            .map_err(|error| mistake(format!("cannot read {}: {error}", folder.display())))?;
        all.sort();
        let has = |listed: &String| all.iter().any(|file| file.starts_with(listed));
        if let Some(missing) = settings.protos.iter().find(|listed| !has(listed)) {
            let folder = folder.display();
            let why = format!("`protos` in Cargo.toml lists {missing}, which is not in {folder}");
            return Err(mistake(why).into());
        }
        let is_in = |list: &[String], file: &Path| list.iter().any(|it| file == Path::new(it));
        all.retain(|file| !is_in(&settings.clients, file) || is_in(&settings.protos, file));
        if !settings.protos.is_empty() {
            all.retain(|file| settings.protos.iter().any(|listed| file.starts_with(listed)));
            return Ok(Self { served: all, overlooked: Vec::new() });
        }
        let has_service = |file: &PathBuf| {
            let file = Directory(folder.to_owned()).open_file(&file.to_string_lossy());
            file.is_ok_and(|file| !file.file_descriptor_proto().service.is_empty())
        };
        let is_own = |file: &&PathBuf| !COPIED.iter().any(|copied| file.starts_with(copied));
        let own: Vec<_> = all.iter().filter(is_own).cloned().collect();
        let (top, mut below): (Vec<_>, Vec<_>) =
            own.iter().cloned().partition(|file| file.components().count() == 1);
        if top.iter().any(has_service) {
            below.retain(has_service);
            return Ok(Self { served: top, overlooked: below });
        }
        // A file with a mistake may have the service.
        let is_broken = |file: &PathBuf| {
            Directory(folder.to_owned()).open_file(&file.to_string_lossy()).is_err()
        };
        let served =
            if own.iter().any(|file| has_service(file) || is_broken(file)) { own } else { all };
        Ok(Self { served, overlooked: Vec::new() })
    }
}

fn list(root: &Path, folder: &Path, found: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(root.join(folder))? {
        let name = entry?.file_name();
        let path = folder.join(&name);
        if !root.join(&path).is_dir() {
            found.extend(Some(path).filter(|path| path.extension() == Some("proto".as_ref())));
        } else if !name.as_encoded_bytes().starts_with(b".") {
            list(root, &path, found)?;
        }
    }
    Ok(())
}
