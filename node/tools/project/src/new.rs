//! Creates a project that builds and passes its tests without Balsa's sources: the SDK is in the
//! project, and its code is generated.

use std::fs;
use std::io;
use std::path::Path;
use std::process::Command;

use super::generate::Code;
use super::language::Language;
use super::sdk::SdkCopy;
use super::workspace::Exclusion;
use crate::{Error, file_error};

/// `{{name}}`, `{{snake}}`, `{{service}}`, `{{trait}}` and `{{module}}` stand for names of the
/// new module.
const RUST: &[(&str, &str)] = &[
    (".cargo/config.toml", include_str!("../templates/config.toml.in")),
    (".gitignore", include_str!("../templates/gitignore.in")),
    (".rustfmt.toml", include_str!("../templates/rustfmt.toml.in")),
    ("Cargo.toml", include_str!("../templates/Cargo.toml.in")),
    ("README.md", include_str!("../templates/README.md.in")),
    ("build.rs", include_str!("../templates/build.rs.in")),
    ("proto/{{snake}}.proto", include_str!("../templates/module.proto.in")),
    ("src/lib.rs", include_str!("../templates/lib.rs.in")),
    ("src/tests.rs", include_str!("../templates/tests.rs.in")),
];
const TYPESCRIPT: &[(&str, &str)] = &[
    (".gitignore", include_str!("../templates/typescript/gitignore.in")),
    ("README.md", include_str!("../templates/typescript/README.md.in")),
    ("package.json", include_str!("../templates/typescript/package.json.in")),
    ("proto/{{snake}}.proto", include_str!("../templates/module.proto.in")),
    ("src/index.ts", include_str!("../templates/typescript/index.ts.in")),
    ("tests/module.test.ts", include_str!("../templates/typescript/module.test.ts.in")),
    ("tests/tsconfig.json", include_str!("../templates/typescript/tsconfig.tests.json.in")),
    ("tsconfig.json", include_str!("../templates/typescript/tsconfig.json.in")),
    ("vitest.config.ts", include_str!("../templates/typescript/vitest.config.ts.in")),
];
/// Written over [`TYPESCRIPT`].
const REACT: &[(&str, &str)] = &[
    ("README.md", include_str!("../templates/react/README.md.in")),
    ("balsa.dev.toml", include_str!("../templates/react/balsa.dev.toml.in")),
    ("package.json", include_str!("../templates/react/package.json.in")),
    ("proto/{{snake}}.proto", include_str!("../templates/react/module.proto.in")),
    ("src/index.ts", include_str!("../templates/react/index.ts.in")),
    ("tests/module.test.ts", include_str!("../templates/react/module.test.ts.in")),
    ("web/.env.production", include_str!("../templates/react/env.production.in")),
    ("web/Account.tsx", include_str!("../templates/react/Account.tsx.in")),
    ("web/App.tsx", include_str!("../templates/react/App.tsx.in")),
    ("web/Connection.tsx", include_str!("../templates/react/Connection.tsx.in")),
    ("web/NoteForm.tsx", include_str!("../templates/react/NoteForm.tsx.in")),
    ("web/Notes.tsx", include_str!("../templates/react/Notes.tsx.in")),
    ("web/balsa.ts", include_str!("../templates/react/balsa.ts.in")),
    ("web/dialogs.tsx", include_str!("../templates/react/dialogs.tsx.in")),
    ("web/index.html", include_str!("../templates/react/index.html.in")),
    ("web/main.tsx", include_str!("../templates/react/main.tsx.in")),
    ("web/provider.ts", include_str!("../templates/react/provider.ts.in")),
    ("web/session.ts", include_str!("../templates/react/session.ts.in")),
    ("web/signed-in.html", include_str!("../templates/react/signed-in.html.in")),
    ("web/signed-in.ts", include_str!("../templates/react/signed-in.ts.in")),
    ("web/style.css", include_str!("../templates/react/style.css.in")),
    ("web/tsconfig.json", include_str!("../templates/react/tsconfig.json.in")),
    ("web/useNotes.ts", include_str!("../templates/react/useNotes.ts.in")),
    ("web/vite.config.ts", include_str!("../templates/react/vite.config.ts.in")),
];
const PNPM: (&str, &str) =
    ("pnpm-workspace.yaml", include_str!("../templates/typescript/pnpm-workspace.yaml.in"));

/// Bytes of a name in `balsa.toml`.
const NAME_BYTES_MAX: usize = 63;

/// What a new project is made of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Template {
    Rust,
    TypeScript,
    /// TypeScript, with a web page.
    React,
}

impl Template {
    fn language(self) -> Language {
        if self == Self::Rust { Language::Rust } else { Language::TypeScript }
    }

    /// Paths and contents, for a project in this folder.
    fn files(self, project: &Path) -> Vec<(&'static str, &'static str)> {
        let mut files = match self {
            Self::Rust => return RUST.to_vec(),
            Self::TypeScript => TYPESCRIPT.to_vec(),
            Self::React => [TYPESCRIPT, REACT].concat(),
        };

        // The file would take the project out of a workspace around it.
        if !project.ancestors().any(|folder| folder.join(PNPM.0).exists()) {
            files.push(PNPM);
        }
        files
    }
}

/// Creates the project of the module `name` in `folder`, which is relative to `directory`. Calls
/// `on_excluded` with the manifest of each workspace that it has changed.
pub fn create(
    name: &str,
    template: Template,
    folder: &Path,
    directory: &Path,
    on_excluded: &mut dyn FnMut(&Path),
) -> Result<(), Error> {
    let project = directory.join(folder);
    if fs::read_dir(&project).is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(Error::NotEmpty(folder.into()));
    }

    for exclusion in Exclusion::all(&project)? {
        exclusion.write()?;
        on_excluded(&exclusion.manifest);
    }

    write(&template.files(&project), name, &project).map_err(file_error("write", folder))?;
    let sdk = SdkCopy::at(project.join("balsa-sdk"), template.language())?;
    sdk.write().map_err(file_error("write", folder))?;
    Code::of(&project)?.write()?;
    if template == Template::Rust {
        reformat(&project);
    }
    Ok(())
}

/// Where lines break depends on the length of the name. Without rustfmt, they stay as they are.
fn reformat(project: &Path) {
    let mut rustfmt = Command::new("rustfmt");
    rustfmt.args(["--edition", "2024", "src/lib.rs"]).current_dir(project);
    drop(rustfmt.output());
}

fn write(templates: &[(&str, &str)], name: &str, project: &Path) -> io::Result<()> {
    let snake = &name.replace('-', "_");
    // rustc warns about a crate such as `a__b`.
    let has_empty_word = snake.trim_end_matches('_').contains("__");
    let lints = if has_empty_word { "#![allow(non_snake_case)]\n\n" } else { "" };
    let values = [
        ("{{lints}}", lints.to_owned()),
        ("{{name}}", name.to_owned()),
        ("{{snake}}", snake.to_owned()),
        ("{{service}}", service(snake)),
        ("{{trait}}", balsa_build::trait_name(&service(snake))),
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

/// Returns the name, or the rule for names.
pub fn check_name(name: &str) -> Result<String, String> {
    let good = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-_".contains(c);
    let starts_well = name.starts_with(|c: char| c.is_ascii_lowercase());
    if starts_well && name.len() <= NAME_BYTES_MAX && name.chars().all(good) {
        return Ok(name.into());
    }
    Err(format!(
        "use at most {NAME_BYTES_MAX} lower-case letters, digits, - and _, and start with a letter"
    ))
}
