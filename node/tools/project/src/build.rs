//! Builds a module's project, with cargo or with Node.js.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{fs, io};

use serde_json::Value;

use super::generate::{CODE, Code};
use super::language::Language;
use crate::{Error, file_error, inputs, replace, typescript};

/// Room in a ConfigMap is scarce.
const ZSTD_LEVEL: i32 = 19;
const RELEASE: &[&str] = &["--release"];
/// The same with debug information, which has lines and inlined functions, in a folder of its own.
pub const WITH_NAMES: &[&str] = &[
    "--profile=balsa-fuel",
    "--config=profile.balsa-fuel.inherits='release'",
    "--config=profile.balsa-fuel.debug='limited'",
    "--config=profile.balsa-fuel.strip='none'",
];

/// Writes the compressed form of a module beside it, and returns its path.
pub fn compress(file: &Path) -> Result<PathBuf, Error> {
    let wasm = fs::read(file).map_err(file_error("read", file))?;
    let path = file.with_added_extension("zst");
    replace(&path, &compressed(&wasm).map_err(file_error("write", &path))?)?;
    Ok(path)
}

/// The compressed form of a module.
pub fn compressed(wasm: &[u8]) -> io::Result<Vec<u8>> {
    let mut compressor = zstd::bulk::Compressor::new(ZSTD_LEVEL)?;
    compressor.include_checksum(true)?;
    compressor.compress(wasm)
}

/// Returns the path of the module. The compiler's messages go to standard error, or if `is_quiet`
/// into the error.
pub fn module(project: &Path, is_quiet: bool) -> Result<PathBuf, Error> {
    module_with(project, is_quiet, RELEASE)
}

/// The same with these arguments for cargo.
pub fn module_with(project: &Path, is_quiet: bool, profile: &[&str]) -> Result<PathBuf, Error> {
    let (build, mut command) = Build::prepare_with(project, profile)?;
    if !is_quiet {
        command.stderr(Stdio::inherit());
    } else if matches!(build, Build::Rust) {
        command.arg("--quiet");
    }
    let built = command.output().map_err(|error| build.cannot_run(error))?;
    if !built.status.success() {
        let why = format!("the build failed\n{}", String::from_utf8_lossy(&built.stderr));
        return Err(Error::Project { path: project.into(), why: why.trim_end().into() });
    }
    build.finish(&built.stdout)
}

/// The module with debug information, if the project's sources are still those of `wasm`.
pub fn debug_build(project: &Path, wasm: &[u8]) -> Option<Vec<u8>> {
    let built = |profile| fs::read(module_with(project, true, profile).ok()?).ok();
    let debug = built(WITH_NAMES)?;
    (debug == wasm || built(RELEASE)? == wasm).then_some(debug)
}

/// A build, whose command the caller runs.
#[derive(Debug)]
pub enum Build {
    Rust,
    TypeScript(typescript::Build),
}

impl Build {
    /// Updates the generated code.
    pub fn prepare(project: &Path) -> Result<(Self, Command), Error> {
        Self::prepare_with(project, RELEASE)
    }

    /// The same with these arguments for cargo.
    pub fn prepare_with(project: &Path, profile: &[&str]) -> Result<(Self, Command), Error> {
        let (build, mut command) = match Language::of(project)? {
            Language::Rust => (Self::Rust, cargo(project, profile)?),
            Language::TypeScript => {
                let (build, node) = typescript::Build::prepare(project)?;
                (Self::TypeScript(build), node)
            }
        };
        command.current_dir(project).stdin(Stdio::null()).stdout(Stdio::piped());
        Ok((build, command))
    }

    pub fn cannot_run(&self, error: io::Error) -> Error {
        match self {
            Self::Rust => file_error("run", "cargo")(error),
            Self::TypeScript(_) if error.kind() == io::ErrorKind::NotFound => Error::NoNodeJs,
            Self::TypeScript(_) => file_error("run", "node")(error),
        }
    }

    /// The paths that the command has read or looked for, once it has ended with this standard
    /// output. `errors` is its standard error if it has failed.
    pub fn read(&self, project: &Path, output: &[u8], errors: Option<&str>) -> Vec<PathBuf> {
        match self {
            Self::Rust => inputs::of_cargo(project, output, errors),
            Self::TypeScript(build) => build.read(),
        }
    }

    /// Returns the path of the module, once the command has succeeded with this output.
    pub fn finish(self, output: &[u8]) -> Result<PathBuf, Error> {
        match self {
            Self::Rust => module_among(output),
            Self::TypeScript(build) => build.finish(),
        }
    }
}

fn cargo(project: &Path, profile: &[&str]) -> Result<Command, Error> {
    if project.join(CODE).exists() {
        Code::of(project)?.write()?;
    }
    let mut cargo = Command::new("cargo");
    cargo.arg("build").args(profile).args(["--lib", "--target", "wasm32-wasip1"]);
    cargo.args(["--message-format", "json-render-diagnostics"]);
    Ok(cargo)
}

/// That command prints a line for each crate; the module's is the last one.
pub(crate) fn module_among(messages: &[u8]) -> Result<PathBuf, Error> {
    let messages = String::from_utf8_lossy(messages);
    let artifacts = messages.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let mut files =
        artifacts.filter_map(|artifact| Some(artifact["filenames"][0].as_str()?.into()));
    let module = |file: &PathBuf| file.extension().is_some_and(|extension| extension == "wasm");
    files.rfind(module).ok_or(Error::NoModule)
}
