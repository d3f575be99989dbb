//! `balsa module new NAME`: creates a project.

use std::path::{Path, PathBuf};

use balsa_project::new::{self, Template};
use serde_json::json;

use crate::common::{Error, Exit, Terminal, no_global_dir};

#[derive(Debug, clap::Args)]
#[command(arg = no_global_dir())]
pub(crate) struct Args {
    /// Name of the module and its package: lower-case letters, digits, - and _
    #[arg(value_name = "NAME", value_parser = new::check_name)]
    name: String,
    /// Where to create the project [default: NAME]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Rust, which needs cargo, or TypeScript, which needs Node.js
    #[arg(long, value_name = "LANGUAGE", default_value = "rust")]
    lang: Lang,
    /// Add a web app in React, which `balsa dev` serves. Needs --lang ts
    #[arg(long)]
    react: bool,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Lang {
    Rust,
    #[value(name = "ts")]
    TypeScript,
}

pub(super) fn run(args: &Args, terminal: &mut Terminal) -> Result<Exit, Error> {
    let (name, here) = (&args.name, terminal.directory.clone());
    let folder = args.dir.clone().unwrap_or_else(|| name.into());
    let template = match (args.lang, args.react) {
        (Lang::Rust, false) => Template::Rust,
        (Lang::Rust, true) => {
            return Err(Error::Unusable { path: folder, why: "--react needs --lang ts".into() });
        }
        (Lang::TypeScript, false) => Template::TypeScript,
        (Lang::TypeScript, true) => Template::React,
    };

    let mut on_excluded = |manifest: &Path| {
        terminal.note(&format!(
            "added the project to `exclude` of the workspace in {}: a module has its own build \
             settings, so build and test it in its folder",
            manifest.display()
        ));
    };
    new::create(name, template, &folder, &here, &mut on_excluded)?;

    let (install, test) = match args.lang {
        Lang::Rust => ("", "cargo test    # test its logic natively"),
        Lang::TypeScript => ("npm install\n  ", "npm test      # test it"),
    };
    let directory = folder.display();
    terminal.result(
        &json!({ "name": name, "directory": folder }),
        format!(
            "created {directory}\n\n  \
             cd {directory}\n  \
             {install}balsa dev     # run it, and swap it on each save\n  \
             {test}"
        ),
    )?;
    Ok(Exit::Ok)
}
