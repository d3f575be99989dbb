//! `balsa module build`: builds a module's project, and compresses the module.

use std::path::PathBuf;

use balsa_project::{build, shown};
use serde_json::json;

use crate::common::{Error, Exit, Terminal};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The module's project
    #[arg(long, value_name = "DIR", default_value = ".")]
    path: PathBuf,
}

pub(super) fn run(args: &Args, terminal: &mut Terminal) -> Result<Exit, Error> {
    let file = build::module(&terminal.resolve(&args.path), false)?;
    let compressed = build::compress(&file)?;

    let [file, compressed] = [file, compressed].map(|path| shown(&path, &terminal.directory));
    let json = json!({ "file": file, "compressed": compressed });
    terminal.result(&json, format!("{file}\n{compressed}"))?;
    Ok(Exit::Ok)
}
