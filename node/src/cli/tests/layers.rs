//! No command imports another, and `common` imports none.

use std::fs;
use std::path::{Path, PathBuf};

/// A file's module path, and its code without comments and tests.
struct Source {
    path: Vec<String>,
    code: String,
}

impl Source {
    fn is_command(&self) -> bool {
        let path: Vec<_> = self.path.iter().map(String::as_str).collect();
        match path[..] {
            ["cli", "module", _] => self.code.contains(" fn run("),
            ["cli", name] => name != "help",
            _ => false,
        }
    }

    /// The module path of all that it names through `crate::` or `super::`.
    fn imports(&self) -> Vec<Vec<String>> {
        let is_in_path = |it: char| it.is_alphanumeric() || "_:".contains(it);
        let mut imports = Vec::new();
        for statement in self.code.split(';') {
            let paths = statement.split(|it| !is_in_path(it));
            for text in paths.filter(|it| it.starts_with("crate::") || it.starts_with("super::")) {
                let path = self.resolve(text);
                if text.ends_with("::") {
                    let (_, list) = statement.split_once(text).unwrap();
                    let names = list.split(|it| !is_in_path(it) || it == ':');
                    imports.extend(names.map(|name| [&path[..], &[name.into()]].concat()));
                }
                imports.push(path);
            }
        }
        imports
    }

    fn resolve(&self, text: &str) -> Vec<String> {
        let mut path = self.path.clone();
        for name in text.split_terminator("::") {
            match name {
                "crate" => path.clear(),
                "super" => drop(path.pop()),
                name => path.push(name.into()),
            }
        }
        path
    }
}

fn files(path: PathBuf) -> Vec<PathBuf> {
    match fs::read_dir(&path) {
        _ if path.file_stem().unwrap() == "tests" => Vec::new(),
        Ok(entries) => entries.flat_map(|entry| files(entry.unwrap().path())).collect(),
        Err(_) => vec![path],
    }
}

fn sources() -> Vec<Source> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let read = |file: PathBuf| {
        let name = file.strip_prefix(&root).unwrap().with_extension("");
        let path = name.iter().map(|it| it.display().to_string()).filter(|it| it != "mod");

        let text = fs::read_to_string(&file).unwrap();
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        let lines = code.lines().filter(|line| !line.trim_start().starts_with("//"));
        Source { path: path.collect(), code: lines.collect::<Vec<_>>().join("\n") }
    };
    files(root.clone()).into_iter().map(read).collect()
}

/// Each import of a command from outside it.
fn breaches(sources: &[Source]) -> Vec<String> {
    let mut found = Vec::new();
    for source in sources {
        let imports = source.imports();
        for command in sources.iter().filter(|it| it.is_command()).map(|it| &it.path) {
            let is_family = source.path.starts_with(command) || command.starts_with(&source.path);
            if !is_family && imports.iter().any(|it| it.starts_with(command)) {
                found.push(format!("{} uses {}", source.path.join("::"), command.join("::")));
            }
        }
        if source.path[0] == "common" && imports.iter().any(|it| it.starts_with(&["cli".into()])) {
            found.push(format!("{} uses cli", source.path.join("::")));
        }
    }
    found
}

#[test]
fn no_import_leads_to_a_command() {
    assert_eq!(breaches(&sources()), [""; 0]);
}

#[test]
fn each_form_of_such_an_import_is_found() {
    for (from, code, breach) in [
        ("cli::export", "use super::{kv, restore::Origin};", "cli::export uses cli::restore"),
        ("cli::serve", "f(super::dev::NAME);", "cli::serve uses cli::dev"),
        ("cli::module::edit", "use super::rows;", "cli::module::edit uses cli::module::rows"),
        ("cli::dev::page", "use crate::cli::up::Log;", "cli::dev::page uses cli::up"),
        ("common::error", "use crate::cli::Args;", "common::error uses cli"),
    ] {
        let mut sources = sources();
        let source = sources.iter_mut().find(|it| it.path.join("::") == from).unwrap();
        source.code += &format!("\n{code}");
        assert!(breaches(&sources).contains(&breach.into()), "{breach}");
    }
}
