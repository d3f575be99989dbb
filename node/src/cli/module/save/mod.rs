//! `balsa module save FILE DIR`: writes a module into a directory of manifests for Kubernetes.
//!
//! Each module gets a ConfigMap of its own, which the pods mount in `modules.d`. All checks precede
//! the first write.

mod kustomization;

use std::path::{Component, Path, PathBuf};

use balsa_project::{build, replace, shown};
use balsa_protocol::ids::{ModuleHash, short};
use balsa_protocol::text;
use serde_json::json;

use self::kustomization::Kustomization;
use crate::common::output::for_shell;
use crate::common::{Error, Exit, Terminal, code, file_error};

/// Kubernetes' limit for all files of one ConfigMap.
const CONFIG_MAP_BYTES: u64 = 1 << 20;
const CONFIG: &str = "balsa.toml";
/// Where the pods mount [`CONFIG`] and [`MODULES_DIR`].
const MOUNT: &str = "/etc/balsa/";
const MODULES_DIR: &str = "modules.d";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// A .wasm file, or a .wasm.zst
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Has kustomization.yaml and balsa.toml, such as k8s/base
    #[arg(value_name = "DIR")]
    dir: PathBuf,
}

/// Why a module cannot be saved.
#[derive(Debug, thiserror::Error)]
enum Problem {
    #[error("{} is not valid: {why}", .path.display())]
    Invalid { path: PathBuf, why: String },
    #[error(
        "{name} has {bytes} bytes when compressed, and its ConfigMap has room for {room}. Put the \
         file on a web server and give `url` and `sha256` in its [[module]], or use `balsa module \
         push`"
    )]
    TooLarge { name: String, bytes: u64, room: u64 },
    #[error(
        "no ConfigMap in {} lists `balsa.toml` among its `files`. Save the module into the \
         directory that has the pods' balsa.toml, such as k8s/base, and then apply your overlay",
        .0.display()
    )]
    NoConfig(PathBuf),
    #[error(
        "the base {} has {file} too, and the pods would see only one of the two. Save the module \
         into that base",
        .base.display()
    )]
    InBase { file: String, base: PathBuf },
    #[error(
        "balsa.toml takes {name} from {place}. To deliver the module by ConfigMap, delete its \
         [[module]] or set `path = \"{path}\"` there, and run this command again"
    )]
    Elsewhere { name: String, place: String, path: String },
    #[error("write the modules in balsa.toml as [[module]] sections, so that one can be added")]
    InlineModules,
    #[error(
        "the pods mount eight ConfigMaps for modules, and all are in use. Add {0} to the `files` of \
         one in kustomization.yaml, and run this command again"
    )]
    NoConfigMap(String),
    #[error(
        "kustomization.yaml has a layout that this command cannot edit. Add this to its \
         configMapGenerator, and run this command again:\n{0}"
    )]
    Layout(String),
}

impl From<Problem> for Error {
    fn from(problem: Problem) -> Self {
        Self::Own { error: problem.into(), exit: Exit::Usage }
    }
}

pub(super) fn run(args: &Args, terminal: &mut Terminal) -> Result<Exit, Error> {
    let wasm = code::read(&args.file, terminal)?;
    let name = code::inspect(&args.file, &wasm)?.metadata.name;
    let dir = terminal.resolve(&args.dir);
    let kustomization = Kustomization::read(&dir)?;
    if kustomization.files_beside(CONFIG).is_none() {
        return Err(Problem::NoConfig(kustomization.path().into()).into());
    }
    let config_path = dir.join(CONFIG);
    let config = text::read(&config_path).map_err(file_error("read", &config_path))?;

    let listed = listed_path(&config, &config_path, &name)?;
    let path = listed.clone().unwrap_or_else(|| new_path(&name));
    if let Some(base) = kustomization.base_with(&path) {
        return Err(Problem::InBase { file: path, base }.into());
    }
    let (neighbours, new_kustomization) = match kustomization.files_beside(&path) {
        Some(files) => (files, None),
        None if is_in_modules_dir(&path) => (Vec::new(), Some(kustomization.with_file(&path)?)),
        None => return Err(elsewhere(&name, &format!("{path}, which no ConfigMap lists")).into()),
    };

    let sizes = neighbours.iter().filter_map(|file| Some(dir.join(file).metadata().ok()?.len()));
    let room = CONFIG_MAP_BYTES.saturating_sub(sizes.sum());
    // Nodes tell a compressed file by its first bytes, but other tools go by its name.
    let stays_plain = !path.ends_with(".zst") && wasm.len() as u64 <= room;
    let compress = || build::compressed(&wasm).map_err(file_error("compress", &args.file));
    let content = if stays_plain { wasm.clone() } else { compress()? };
    let bytes = content.len() as u64;
    if bytes > room {
        return Err(Problem::TooLarge { name, bytes, room }.into());
    }

    write(&dir.join(&path), &content)?;
    if let Some(text) = new_kustomization {
        write(kustomization.path(), text.as_bytes())?;
    }
    if listed.is_none() {
        let section = format!("\n[[module]]\nname = \"{name}\"\npath = \"{path}\"\n");
        write(&config_path, appended(&config, &section).as_bytes())?;
    }

    let (hash, file) =
        (short(&ModuleHash::of(&wasm).0), shown(&dir.join(path), &terminal.directory));
    let json = json!({ "name": name, "hash": hash, "file": file, "bytes": bytes });
    terminal.result(&json, format!("{name} {hash}: saved as {file}, {bytes} bytes"))?;
    terminal.flush()?;
    let apply = "kubectl apply --server-side --force-conflicts -k";
    let dir = for_shell(&args.dir);
    terminal.note(&format!("deploy it with `{apply} {dir}`, or apply your overlay of {dir}"));
    Ok(Exit::Ok)
}

/// Writes a file as a whole, and keeps a symbolic link to it.
fn write(path: &Path, content: &[u8]) -> Result<(), Error> {
    Ok(replace(&path.canonicalize().unwrap_or_else(|_| path.into()), content)?)
}

fn new_path(name: &str) -> String {
    // The key of a ConfigMap cannot have a plus sign.
    format!("{MODULES_DIR}/{}.wasm.zst", name.replace('+', "_"))
}

fn elsewhere(name: &str, place: &str) -> Problem {
    Problem::Elsewhere { name: name.into(), place: place.into(), path: new_path(name) }
}

/// The `path` of the module in `balsa.toml`, if the module is listed.
fn listed_path(config: &str, config_path: &Path, name: &str) -> Result<Option<String>, Problem> {
    let invalid = |why: String| Problem::Invalid { path: config_path.into(), why };
    let table: toml::Table = config.parse().map_err(|error| invalid(format!("{error}")))?;
    let modules = table.get("module").and_then(toml::Value::as_array).into_iter().flatten();
    let text_of = |module: &toml::Value, key| Some(module.get(key)?.as_str()?.to_owned());

    match modules.into_iter().find(|module| text_of(module, "name").as_deref() == Some(name)) {
        Some(module) => text_of(module, "path")
            .map(|path| Some(path.trim_start_matches(MOUNT).trim_start_matches("./").to_owned()))
            .ok_or_else(|| elsewhere(name, &text_of(module, "url").unwrap_or("no file".into()))),
        None if format!("{config}\n[[module]]").parse::<toml::Table>().is_ok() => Ok(None),
        None => Err(Problem::InlineModules),
    }
}

fn is_in_modules_dir(path: &str) -> bool {
    let parts: Vec<_> = Path::new(path).components().collect();
    matches!(parts[..], [Component::Normal(dir), Component::Normal(_)] if dir == MODULES_DIR)
}

/// `text` with further `lines`, which get the line endings of `text`.
fn appended(text: &str, lines: &str) -> String {
    let end = if text.contains("\r\n") { "\r\n" } else { "\n" };
    let gap = if text.is_empty() || text.ends_with('\n') { "" } else { end };
    format!("{text}{gap}{}", lines.replace('\n', end))
}
