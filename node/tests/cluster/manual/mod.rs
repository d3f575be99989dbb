//! The manual agrees with the code.

mod examples;
mod formats;
mod fuzzing;
mod history;
mod links;

use std::fs;
use std::path::{Path, PathBuf};

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(root().join(path)).unwrap()
}

/// The heading and the text of a page's introduction, and of each section with its subsections.
fn sections(page: &str) -> impl Iterator<Item = (&str, &str)> {
    page.split("\n## ").map(|section| section.split_once('\n').unwrap())
}

pub(crate) fn section(page: &str, heading: &str) -> String {
    let text = read(page);
    let found = sections(&text).find(|(it, _)| *it == heading);
    found.unwrap_or_else(|| panic!("{page} has no section {heading:?}")).1.to_owned()
}

/// The files below a directory, without what tools have put there.
fn files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        let (name, kind) = (entry.file_name().display().to_string(), entry.file_type().unwrap());
        let is_built = name == "node_modules" || name == "target" && !dir.ends_with("src");
        if kind.is_file() {
            found.push(entry.path());
        } else if kind.is_dir() && !is_built && !name.starts_with('.') {
            found.extend(files(&entry.path()));
        }
    }
    found
}
