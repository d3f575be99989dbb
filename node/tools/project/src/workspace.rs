//! Keeps a new project out of the Cargo workspaces around it.
//!
//! As a member, it would lose its release profile with the overflow checks, and its copy of the SDK
//! would collide with that of the next module. A project in TypeScript is no package at all.

use std::fs;
use std::path::{Component, Path, PathBuf};

use toml::Value;
use toml::de::DeTable;

use super::manifest::Toml;
use crate::{Error, file_error};

/// A new entry in the `exclude` of a workspace.
pub(super) struct Exclusion {
    pub(super) manifest: PathBuf,
    /// The manifest with that entry.
    text: String,
}

impl Exclusion {
    /// One for each workspace whose `members` would match the project, once that is created.
    pub(super) fn all(project: &Path) -> Result<Vec<Self>, Error> {
        let project = resolved(project);
        let roots = project.ancestors().skip(1);
        roots.filter_map(|root| Self::of(root, &project).transpose()).collect()
    }

    fn of(root: &Path, project: &Path) -> Result<Option<Self>, Error> {
        let manifest = root.join("Cargo.toml");
        let Ok(file) = Toml::read(manifest.clone()) else { return Ok(None) };
        let members = file.list(&["workspace", "members"]);
        let matched = members.filter_map(|member| matched(&root.join(member), project));
        let Some(folder) = matched.min() else { return Ok(None) };
        let covers = |entry: &&str| folder.starts_with(root.join(entry));
        // For cargo, such a member overrides `exclude`.
        if let Some(member) = file.list(&["workspace", "members"]).find(covers) {
            let why = format!(
                "a module cannot be a member of this workspace; remove {member:?} from `members`, \
                 or choose a --dir that they do not match"
            );
            return Err(Error::Project { path: manifest, why });
        }
        if file.list(&["workspace", "exclude"]).any(|entry| covers(&entry)) {
            return Ok(None);
        }
        let entry = Value::from(folder.strip_prefix(root).unwrap_or(folder).display().to_string());
        let text = fs::read_to_string(&manifest).map_err(file_error("read", &manifest))?;
        let Some(text) = excluding(&text, &entry) else {
            let why = format!("add {entry} to `exclude` of this workspace first");
            return Err(Error::Project { path: manifest, why });
        };
        Ok(Some(Self { manifest, text }))
    }

    pub(super) fn write(&self) -> Result<(), Error> {
        fs::write(&self.manifest, &self.text).map_err(file_error("write", &self.manifest))
    }
}

/// A path without links and `..`. It need not exist.
fn resolved(path: &Path) -> PathBuf {
    let mut resolved = PathBuf::new();
    for part in Path::new(".").join(path).components() {
        match part {
            Component::ParentDir => _ = resolved.pop(),
            part => resolved.push(part),
        }
        resolved = resolved.canonicalize().unwrap_or(resolved);
    }
    resolved
}

/// The project if a pattern may match it or its folders, or else a new folder above it that does.
fn matched<'a>(pattern: &Path, project: &'a Path) -> Option<&'a Path> {
    let folders: Vec<_> = project.ancestors().collect();
    let mut last = project;
    for (part, folder) in pattern.iter().zip(folders.into_iter().rev()) {
        if part == "**" {
            return project.ancestors().take_while(|it| *it == project || !it.exists()).last();
        }
        let name = folder.iter().next_back()?;
        if !may_match(&part.to_string_lossy(), &name.to_string_lossy()) {
            return None;
        }
        last = folder;
    }
    (last == project || !last.exists()).then_some(last)
}

/// All from the first wildcard to the last counts as `*`: a needless entry does no harm.
fn may_match(pattern: &str, name: &str) -> bool {
    match pattern.split(['*', '?', '[', ']']).collect::<Vec<_>>()[..] {
        [first, .., last] => name.starts_with(first) && name.ends_with(last),
        _ => pattern == name,
    }
}

/// The manifest with one more entry. All other text stays.
fn excluding(text: &str, entry: &Value) -> Option<String> {
    let root = DeTable::parse(text).ok()?;
    let workspace = root.get_ref().get("workspace")?.get_ref();
    let insert = |at: usize, new: String| format!("{}{new}{}", &text[..at], &text[at..]);
    if let Some(list) = workspace.get("exclude") {
        let comma = if list.get_ref().as_array()?.is_empty() { "" } else { "," };
        let at = list.span().start + 1;
        let space = if text[at..].starts_with(['"', '\'']) { " " } else { "" };
        return Some(insert(at, format!("{entry}{comma}{space}")));
    }
    let end = workspace.get("members")?.span().end;
    let end_of_line = text[end..].find(['\r', '\n']).map_or(text.len(), |at| end + at);
    let newline = if text.contains("\r\n") { "\r\n" } else { "\n" };
    // The workspace is a section, has dotted keys, or is an inline table.
    let forms = [
        insert(end_of_line, format!("{newline}exclude = [{entry}]")),
        insert(end_of_line, format!("{newline}workspace.exclude = [{entry}]")),
        insert(end, format!(", exclude = [{entry}]")),
    ];
    forms.into_iter().find(|form| {
        form.parse::<toml::Table>().is_ok_and(|root| root["workspace"].get("exclude").is_some())
    })
}
