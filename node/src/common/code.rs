//! Engines, and the files of modules.
//!
//! The checks are the node's own code on the node's own engine: what passes here passes there.

use std::env;
use std::fs::File;
use std::path::{Path, PathBuf};

use balsa_engine::wasm::{self, Cache, Engine, Inspection, Module, Rejection, binary};
use balsa_host::Code;
use balsa_project::Language;

use super::error::{Error, file_error};
use super::output::{Terminal, for_shell};

/// The most compiled code that is kept, and the least space that it leaves on its disk.
const CACHE_BYTES: u64 = 256 << 20;
/// Where packages and images have modules, relative to the parent of the program's directory.
const INSTALLED: &str = "share/balsa/modules";

/// An engine as a node has it.
pub(crate) fn engine() -> Result<Engine, Error> {
    Ok(Engine::with_cache(1, Cache::of_tests())?)
}

/// An engine that keeps compiled code in `dir`.
pub(crate) fn engine_in(dir: Option<PathBuf>) -> Result<Engine, Error> {
    Ok(Engine::with_cache(1, cache_in(dir))?)
}

pub(crate) fn cache_in(dir: Option<PathBuf>) -> Option<Cache> {
    let own = dir.map(|dir| Cache { dir, bytes: CACHE_BYTES, free_bytes: CACHE_BYTES });
    Cache::of_tests().or(own)
}

pub(crate) fn cache_dir() -> Option<PathBuf> {
    let path = |name| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let cache = path("XDG_CACHE_HOME").or_else(|| Some(path("HOME")?.join(".cache")));
    cache.map(|dir| dir.join("balsa/compiled"))
}

/// Runs `work` on a thread that can run modules, so that each call does not need one of its own.
pub(crate) fn on_a_deep_stack<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    wasm::on_a_deep_stack(work).expect("a thread can be started")
}

/// A module's file as it is, compressed or not.
pub(crate) fn read_file(path: &Path, terminal: &Terminal) -> Result<Vec<u8>, Error> {
    let read = File::open(terminal.directory.join(path)).and_then(binary::bounded);
    let unreadable = |error| file_error("read", path)(error).with_hints(meant_by(path, terminal));
    let bytes = read.map_err(unreadable)?;
    let too_large = || Error::ModuleFile { path: path.into(), why: binary::Error::TooLarge };
    bytes.ok_or_else(too_large)
}

/// A hint, if the path is a project, or the name of a module whose file is elsewhere.
fn meant_by(path: &Path, terminal: &Terminal) -> Option<String> {
    if Language::of(&terminal.resolve(path)).is_ok() {
        let project = for_shell(path);
        return Some(format!("`balsa module build --path {project}` prints the module's file"));
    }

    let name = path.to_str().filter(|it| !it.contains('/'))?.trim_end_matches(".wasm");
    if let Ok(file) = installed(name) {
        return Some(format!("the installed module of that name is {}", for_shell(&file)));
    }
    Language::of(&terminal.directory).ok()?;
    Some("`balsa module build` prints the file of this project's module".into())
}

/// The module in a file, uncompressed.
pub(crate) fn read(path: &Path, terminal: &Terminal) -> Result<Vec<u8>, Error> {
    let wasm = binary::expand(read_file(path, terminal)?);
    wasm.map_err(|why| Error::ModuleFile { path: path.into(), why })
}

/// The metadata of the module in `path`.
pub(crate) fn inspect(path: &Path, wasm: &[u8]) -> Result<Inspection, Error> {
    let why = |why| Error::Module { name: path.display().to_string(), why: Box::new(why) };
    Inspection::of(wasm).map_err(why)
}

/// Compiles and starts a module as a node does before it takes it.
pub(crate) fn load(engine: &Engine, name: &str, wasm: &[u8]) -> Result<Module, Error> {
    Module::load_new(engine, wasm).map_err(|why| match why {
        Rejection::Host(fault) => fault.into(),
        why => Error::Module { name: name.into(), why: why.into() },
    })
}

pub(crate) fn load_code(
    engine: &Engine,
    file: &Path,
    terminal: &mut Terminal,
) -> Result<Code, Error> {
    let wasm = read(file, terminal)?;
    Ok(Code { module: load(engine, &file.display().to_string(), &wasm)?, wasm: wasm.into() })
}

/// Loads a version that was active before, which may exceed today's limits for new modules.
pub(crate) fn older(engine: &Engine, wasm: &[u8]) -> Result<Module, Error> {
    Module::load(engine, wasm)
        .map_err(|why| Error::Module { name: "the other version".into(), why: why.into() })
}

/// `make release` leaves modules beside the program.
pub(crate) fn installed(name: &str) -> Result<PathBuf, Error> {
    let (program, file) = (env::current_exe().unwrap_or_default(), format!("{name}.wasm"));
    let dir = program.ancestors().nth(2).unwrap_or(Path::new("/")).join(INSTALLED);
    let found = [dir.join(&file), program.with_file_name(&file)].into_iter().find(|at| at.exists());
    found.ok_or_else(|| Error::NotInstalled { name: name.into(), dir })
}
