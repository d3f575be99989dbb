//! Builds a module's project with cargo.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

use super::generate::{CODE, Code};
use crate::cli::{Error, file_error};

/// Returns the path of the module. The compiler's messages go to standard error.
pub(super) fn run(project: &Path) -> Result<PathBuf, Error> {
    let built = cargo(project)?.stderr(Stdio::inherit()).output();
    let built = built.map_err(file_error("run", "cargo"))?;
    if !built.status.success() {
        return Err(Error::Project { path: project.into(), why: "the build failed".into() });
    }
    module_among(&built.stdout)
}

/// Updates the generated code, and returns the command that builds the module.
pub(crate) fn cargo(project: &Path) -> Result<Command, Error> {
    if !project.join("Cargo.toml").exists() {
        return Err(Error::NoProject(project.into()));
    }
    if project.join(CODE).exists() {
        Code::of(project)?.write()?;
    }
    let mut cargo = Command::new("cargo");
    cargo.args(["build", "--release", "--lib", "--target", "wasm32-wasip1"]).current_dir(project);
    cargo.args(["--message-format", "json-render-diagnostics"]);
    cargo.stdin(Stdio::null()).stdout(Stdio::piped());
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
