//! `balsa module new NAME`: creates a project that builds and passes its tests without Balsa's
//! sources: the SDK is in the project, and its code is generated.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use include_dir::{Dir, include_dir};
use serde_json::json;

use crate::cli::{Error, Exit, Terminal, file_error};

/// Where a project has its generated code.
pub(crate) const CODE: &str = "src/proto";

macro_rules! sdk {
    ($file:literal) => {
        include_str!(concat!("../../../../sdk/", $file))
    };
}

/// `{{name}}`, `{{snake}}`, `{{service}}` and `{{module}}` stand for names of the new module.
const TEMPLATES: [(&str, &str); 7] = [
    (".cargo/config.toml", include_str!("project/config.toml.in")),
    (".gitignore", include_str!("project/gitignore.in")),
    ("Cargo.toml", include_str!("project/Cargo.toml.in")),
    ("README.md", include_str!("project/README.md.in")),
    ("proto/{{snake}}.proto", include_str!("project/module.proto.in")),
    ("src/lib.rs", include_str!("project/lib.rs.in")),
    ("src/tests.rs", include_str!("project/tests.rs.in")),
];
const SDK: [(&str, &str); 5] = [
    ("ABI.md", sdk!("ABI.md")),
    ("Cargo.toml", sdk!("Cargo.toml")),
    ("LICENSE", sdk!("../LICENSE")),
    ("balsa.h", sdk!("balsa.h")),
    ("module.proto", sdk!("module.proto")),
];
static SDK_SOURCES: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/../sdk/src");

/// Bytes of a name in `balsa.toml`.
const NAME_BYTES_MAX: usize = 63;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the module and its crate: lower-case letters, digits, - and _
    #[arg(value_name = "NAME", value_parser = check_name)]
    name: String,
    /// Where to create the project [default: NAME]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

pub(super) fn run(args: &Args, terminal: &mut Terminal) -> Result<Exit, Error> {
    let (name, snake) = (&args.name, args.name.replace('-', "_"));
    let shown = args.dir.clone().unwrap_or_else(|| name.into());
    let project = terminal.directory.join(&shown);
    if fs::read_dir(&project).is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(Error::NotEmpty(shown));
    }
    write(name, &snake, &project).map_err(file_error("write", &shown))?;
    generate(&project)?;
    let directory = shown.display();
    terminal.result(
        &json!({ "name": name, "directory": shown }),
        format!(
            "created {directory}\n\n  \
             cd {directory}\n  \
             balsa dev     # run it, and swap it on each save\n  \
             cargo test    # test its logic natively"
        ),
    )?;
    Ok(Exit::Ok)
}

/// Generates `src/proto` from `proto/`. Returns the files whose services may have been overlooked.
pub(crate) fn generate(project: &Path) -> Result<Vec<PathBuf>, Error> {
    Ok(balsa_build::generate_project(project, &project.join(CODE))?)
}

fn write(name: &str, snake: &str, project: &Path) -> io::Result<()> {
    let values = [
        ("{{name}}", name.to_owned()),
        ("{{snake}}", snake.to_owned()),
        ("{{service}}", service(snake)),
        ("{{module}}", balsa_build::module_path(&format!("{snake}.v1"))),
    ];
    let fill = |text: &str| {
        values.iter().fold(text.to_owned(), |text, (key, value)| text.replace(key, value))
    };
    for (path, text) in TEMPLATES {
        write_file(&project.join(fill(path)), &fill(text))?;
    }
    let sdk = project.join("balsa-sdk");
    for (path, text) in SDK {
        // Outside its workspace, the SDK does without what it inherits.
        let own = text.lines().filter(|line| !line.ends_with("workspace = true"));
        write_file(&sdk.join(path), &own.map(|line| format!("{line}\n")).collect::<String>())?;
    }
    fs::create_dir(sdk.join("src"))?;
    SDK_SOURCES.extract(sdk.join("src"))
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
