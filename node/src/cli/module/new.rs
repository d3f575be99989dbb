//! `balsa module new NAME`: creates a project that builds and passes its tests without Balsa's
//! sources: the SDK is in the project, and its code is generated.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;

use super::generate::Code;
use super::language::Language;
use super::sdk::SdkCopy;
use super::workspace::Exclusion;
use crate::cli::{Error, Exit, Terminal, file_error, no_global_dir};

/// `{{name}}`, `{{snake}}`, `{{service}}` and `{{module}}` stand for names of the new module.
const RUST: &[(&str, &str)] = &[
    (".cargo/config.toml", include_str!("project/config.toml.in")),
    (".gitignore", include_str!("project/gitignore.in")),
    (".rustfmt.toml", include_str!("project/rustfmt.toml.in")),
    ("Cargo.toml", include_str!("project/Cargo.toml.in")),
    ("README.md", include_str!("project/README.md.in")),
    ("proto/{{snake}}.proto", include_str!("project/module.proto.in")),
    ("src/lib.rs", include_str!("project/lib.rs.in")),
    ("src/tests.rs", include_str!("project/tests.rs.in")),
];
const TYPESCRIPT: &[(&str, &str)] = &[
    (".gitignore", include_str!("project/typescript/gitignore.in")),
    ("README.md", include_str!("project/typescript/README.md.in")),
    ("package.json", include_str!("project/typescript/package.json.in")),
    ("proto/{{snake}}.proto", include_str!("project/module.proto.in")),
    ("src/index.ts", include_str!("project/typescript/index.ts.in")),
    ("tests/module.test.ts", include_str!("project/typescript/module.test.ts.in")),
    ("tests/tsconfig.json", include_str!("project/typescript/tsconfig.tests.json.in")),
    ("tsconfig.json", include_str!("project/typescript/tsconfig.json.in")),
    ("vitest.config.ts", include_str!("project/typescript/vitest.config.ts.in")),
];
/// Written over [`TYPESCRIPT`].
const REACT: &[(&str, &str)] = &[
    ("README.md", include_str!("project/react/README.md.in")),
    ("balsa.dev.toml", include_str!("project/react/balsa.dev.toml.in")),
    ("package.json", include_str!("project/react/package.json.in")),
    ("proto/{{snake}}.proto", include_str!("project/react/module.proto.in")),
    ("src/index.ts", include_str!("project/react/index.ts.in")),
    ("tests/module.test.ts", include_str!("project/react/module.test.ts.in")),
    ("web/App.tsx", include_str!("project/react/App.tsx.in")),
    ("web/balsa.ts", include_str!("project/react/balsa.ts.in")),
    ("web/index.html", include_str!("project/react/index.html.in")),
    ("web/main.tsx", include_str!("project/react/main.tsx.in")),
    ("web/style.css", include_str!("project/react/style.css.in")),
    ("web/tsconfig.json", include_str!("project/react/tsconfig.json.in")),
    ("web/vite.config.ts", include_str!("project/react/vite.config.ts.in")),
];
const PNPM: (&str, &str) =
    ("pnpm-workspace.yaml", include_str!("project/typescript/pnpm-workspace.yaml.in"));

/// Bytes of a name in `balsa.toml`.
const NAME_BYTES_MAX: usize = 63;

#[derive(Debug, clap::Args)]
#[command(arg = no_global_dir())]
pub(crate) struct Args {
    /// Name of the module and its package: lower-case letters, digits, - and _
    #[arg(value_name = "NAME", value_parser = check_name)]
    name: String,
    /// Where to create the project [default: NAME]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Rust, which needs cargo, or TypeScript, which needs Node.js
    #[arg(long, value_name = "LANGUAGE", default_value = "rust")]
    lang: Language,
    /// Add a web page in React, which `balsa dev` serves. Needs --lang ts
    #[arg(long)]
    react: bool,
}

pub(super) fn run(args: &Args, terminal: &mut Terminal) -> Result<Exit, Error> {
    let (name, snake) = (&args.name, args.name.replace('-', "_"));
    let shown = args.dir.clone().unwrap_or_else(|| name.into());
    let project = terminal.directory.join(&shown);
    if args.react && args.lang != Language::TypeScript {
        return Err(Error::Project { path: shown, why: "--react needs --lang ts".into() });
    }
    if fs::read_dir(&project).is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(Error::NotEmpty(shown));
    }
    for exclusion in Exclusion::all(&project)? {
        exclusion.write()?;
        terminal.note(&format!(
            "added the project to `exclude` of the workspace in {}: a module has its own build \
             settings, so build and test it in its folder",
            exclusion.manifest.display()
        ));
    }
    let (templates, install, test) = match args.lang {
        Language::Rust => (RUST, "", "cargo test    # test its logic natively"),
        Language::TypeScript => (TYPESCRIPT, "npm install\n  ", "npm test      # test it"),
    };
    let mut templates = templates.to_vec();
    if args.react {
        templates.extend(REACT);
    }
    // The file would take the project out of a workspace around it.
    let is_in_workspace = project.ancestors().any(|folder| folder.join(PNPM.0).exists());
    if args.lang == Language::TypeScript && !is_in_workspace {
        templates.push(PNPM);
    }
    write(&templates, name, &snake, &project).map_err(file_error("write", &shown))?;
    SdkCopy::at(project.join("balsa-sdk"), args.lang)?
        .write()
        .map_err(file_error("write", &shown))?;
    Code::of(&project)?.write()?;
    if args.lang == Language::Rust {
        reformat(&project);
    }
    let directory = shown.display();
    terminal.result(
        &json!({ "name": name, "directory": shown }),
        format!(
            "created {directory}\n\n  \
             cd {directory}\n  \
             {install}balsa dev     # run it, and swap it on each save\n  \
             {test}"
        ),
    )?;
    Ok(Exit::Ok)
}

/// Where lines break depends on the length of the name. Without rustfmt, they stay as they are.
fn reformat(project: &Path) {
    let mut rustfmt = Command::new("rustfmt");
    rustfmt.args(["--edition", "2024", "src/lib.rs"]).current_dir(project);
    drop(rustfmt.output());
}

fn write(templates: &[(&str, &str)], name: &str, snake: &str, project: &Path) -> io::Result<()> {
    let values = [
        ("{{name}}", name.to_owned()),
        ("{{snake}}", snake.to_owned()),
        ("{{service}}", service(snake)),
        ("{{module}}", balsa_build::module_path(&format!("{snake}.v1"))),
    ];
    let fill = |text: &str| {
        values.iter().fold(text.to_owned(), |text, (key, value)| text.replace(key, value))
    };
    for (path, text) in templates {
        write_file(&project.join(fill(path)), &fill(text))?;
    }
    Ok(())
}

fn write_file(path: &Path, text: &str) -> io::Result<()> {
    fs::create_dir_all(path.parent().expect("a file in the project"))?;
    fs::write(path, text)
}

/// `WorkQueue` for `work_queue`.
fn service(snake: &str) -> String {
    let words = snake.split('_').filter(|word| !word.is_empty());
    words.map(|word| word[..1].to_uppercase() + &word[1..]).collect()
}

fn check_name(name: &str) -> Result<String, String> {
    let good = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-_".contains(c);
    let starts_well = name.starts_with(|c: char| c.is_ascii_lowercase());
    if starts_well && name.len() <= NAME_BYTES_MAX && name.chars().all(good) {
        return Ok(name.into());
    }
    Err(format!(
        "use at most {NAME_BYTES_MAX} lower-case letters, digits, - and _, and start with a letter"
    ))
}
