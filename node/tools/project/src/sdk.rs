//! A project's copy of the SDK.
//!
//! A copy has a stamp, with the hash of each file as it was written. So the author's edits can be
//! told from an older SDK. A copy can lack the stamp, as after a merge conflict.
//!
//! Each file is replaced by a rename, and the stamp last. So after an interruption every file is
//! the old or the new one, and the next upgrade continues.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};
use std::{fs, io};

use toml::Value;

use super::language::Language;
use super::manifest::{Manifest, Toml};
use super::sdk_files::files;
use super::typescript::Package;
use crate::{Error, file_error};

/// Orders copies: the number of this release of Balsa.
const RELEASE: i64 = 9;
/// The version of this binary's SDK.
pub(super) const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The first release whose SDK in Rust runs the generated code as it is meant.
const OLDEST_RELEASE: i64 = 8;
/// That release has added this file, which so tells the age of a copy without a stamp.
const NEEDED_FILE: &str = "src/fields.rs";
const STAMP: &str = "copy.toml";
/// A file while it is written.
const DRAFT: &str = ".draft";

/// Hashes of files, by their paths in the copy.
type Hashes = BTreeMap<String, String>;

/// Git may check files out with CRLF.
pub(super) fn with_unix_lines(text: &[u8]) -> Vec<u8> {
    let lines = text.split_inclusive(|byte| *byte == b'\n');
    let parts = lines.flat_map(|line| match line.strip_suffix(b"\r\n") {
        Some(line) => [line, &b"\n"[..]],
        None => [line, &[][..]],
    });
    parts.collect::<Vec<_>>().concat()
}

fn hash(text: &[u8]) -> String {
    blake3::hash(&with_unix_lines(text)).to_hex()[..16].into()
}

/// What a copy had when it was written.
struct Stamp {
    release: i64,
    version: String,
    hashes: Hashes,
}

impl Stamp {
    /// `None` also for one that is damaged, as by a merge.
    fn read(folder: &Path) -> Option<Self> {
        let file = Toml::read(folder.join(STAMP)).ok()?;
        let listed = file.get(&["files"]).and_then(Value::as_table).into_iter().flatten();
        let is_inside =
            |path: &str| Path::new(path).components().all(|it| matches!(it, Component::Normal(_)));
        let hashes = listed
            .filter(|(path, _)| is_inside(path))
            .filter_map(|(path, hash)| Some((path.clone(), hash.as_str()?.to_owned())));
        Some(Self {
            release: file.get(&["release"])?.as_integer()?,
            // Only the stamp of a copy that is too old lacks it.
            version: file.text(&["version"]).unwrap_or_default().into(),
            hashes: hashes.collect(),
        })
    }
}

/// A folder with the SDK, compared with that of this binary.
pub(super) struct SdkCopy {
    pub(super) folder: PathBuf,
    pub(super) language: Language,
    stamp: Option<Stamp>,
    ours: Hashes,
    /// Of the files that belong or belonged to the SDK. Others, such as `target/`, are left alone.
    found: Hashes,
}

impl SdkCopy {
    /// The copy that a project depends on. Fails for anything else.
    pub(super) fn of(project: &Path) -> Result<Self, Error> {
        if Language::of(project)? == Language::TypeScript {
            return Self::at(Package::read(project)?.sdk_folder()?, Language::TypeScript);
        }
        let folder = Manifest::read(project)?.sdk_folder()?;
        let file = Toml::read(folder.join("Cargo.toml"))?;
        let package = file.get(&["package"]).and_then(Value::as_table);
        let inherits = package.into_iter().flatten().any(|(_, it)| it.get("workspace").is_some());
        // A repository of its own, a checkout of Balsa, or a crate that cargo has packaged.
        let is_managed =
            [".git", "fixture", "Cargo.toml.orig"].iter().any(|name| folder.join(name).exists());
        if inherits || is_managed || file.text(&["package", "name"]) != Some("balsa-sdk") {
            return Err(Error::Upgrade {
                why: format!("{} is not a copy that `balsa module new` made", folder.display()),
                remedy: "update it where it comes from, and run `balsa module generate`",
            });
        }
        Self::at(folder, Language::Rust)
    }

    /// The folder need not exist.
    pub(super) fn at(folder: PathBuf, language: Language) -> Result<Self, Error> {
        let ours: Hashes =
            files(language).into_iter().map(|(path, text)| (path, hash(&text))).collect();
        let (stamp, mut found) = (Stamp::read(&folder), Hashes::new());
        let mut paths: BTreeSet<_> = ours.keys().cloned().collect();
        match &stamp {
            Some(stamp) => paths.extend(stamp.hashes.keys().cloned()),
            None if language == Language::Rust => list(&folder, "src", &mut paths),
            None => {}
        }
        for path in paths {
            match fs::read(folder.join(&path)) {
                Ok(text) => drop(found.insert(path, hash(&text))),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(file_error("read", folder.join(path))(error)),
            }
        }
        Ok(Self { folder, language, stamp, ours, found })
    }

    /// Whether a later release has written it.
    pub(super) fn is_newer(&self) -> bool {
        self.stamp.as_ref().is_some_and(|stamp| stamp.release > RELEASE)
    }

    /// Whether an upgrade would do more than undo the author's edits.
    pub(super) fn is_old(&self) -> bool {
        let differs = match &self.stamp {
            Some(stamp) => stamp.hashes != self.ours || !self.added().is_empty(),
            None => self.found != self.ours,
        };
        differs && !self.is_newer()
    }

    /// Whether a copy in Rust lacks what the generated code calls.
    pub(super) fn is_too_old(&self) -> bool {
        match &self.stamp {
            Some(stamp) => stamp.release < OLDEST_RELEASE,
            None => !self.found.contains_key(NEEDED_FILE),
        }
    }

    /// The version of a copy that is not [too old](Self::is_too_old).
    pub(super) fn version(&self) -> &str {
        self.stamp.as_ref().map_or(VERSION, |stamp| &stamp.version)
    }

    /// Whether it is known which files the author has edited.
    pub(super) fn is_stamped(&self) -> bool {
        self.stamp.is_some()
    }

    /// The files that an upgrade adds.
    pub(super) fn added(&self) -> Vec<&str> {
        let missing = self.ours.keys().filter(|path| !self.found.contains_key(*path));
        missing.map(String::as_str).collect()
    }

    /// The files that an upgrade changes or removes.
    fn replaced(&self) -> impl Iterator<Item = &str> {
        let differ = self.found.iter().filter(|(path, hash)| self.ours.get(*path) != Some(hash));
        differ.map(|(path, _)| path.as_str())
    }

    pub(super) fn changed(&self) -> Vec<&str> {
        self.replaced().filter(|path| self.ours.contains_key(*path)).collect()
    }

    pub(super) fn removed(&self) -> Vec<&str> {
        self.replaced().filter(|path| !self.ours.contains_key(*path)).collect()
    }

    /// The changed or removed files that the author has edited; without a stamp, all of them.
    pub(super) fn edited(&self) -> Vec<&str> {
        let written = |path: &str| self.stamp.as_ref()?.hashes.get(path);
        self.replaced().filter(|path| written(path) != self.found.get(*path)).collect()
    }

    /// Saves the [edited](Self::edited) files, if there are any, in a new folder that git ignores.
    pub(super) fn save_edited(&self) -> io::Result<Option<PathBuf>> {
        let edited = self.edited();
        if edited.is_empty() {
            return Ok(None);
        }
        let saved = tempfile::Builder::new().prefix(".replaced-").tempdir_in(&self.folder)?.keep();
        fs::write(saved.join(".gitignore"), "*\n")?;
        for path in edited {
            put(&saved, path, &fs::read(self.folder.join(path))?)?;
        }
        Ok(Some(saved))
    }

    /// Makes it a copy of this binary's SDK.
    pub(super) fn write(&self) -> io::Result<()> {
        let files = files(self.language);
        for path in self.added().into_iter().chain(self.changed()) {
            put(&self.folder, path, &files[path])?;
        }
        for path in self.removed() {
            fs::remove_file(self.folder.join(path))?;
            // Only empty folders can be removed.
            let mut parents = Path::new(path).ancestors().skip(1);
            parents.all(|parent| fs::remove_dir(self.folder.join(parent)).is_ok());
        }
        let is_ours = |stamp: &Stamp| {
            stamp.release == RELEASE && stamp.version == VERSION && stamp.hashes == self.ours
        };
        if self.stamp.as_ref().is_some_and(is_ours) {
            return Ok(());
        }
        let lines: Vec<_> =
            self.ours.iter().map(|(path, hash)| format!("{path:?} = {hash:?}\n")).collect();
        let stamp = format!(
            "# What `balsa` has written here, so that `balsa module upgrade` notices your edits.\n\
             release = {RELEASE}\nversion = {VERSION:?}\n\n[files]\n{}",
            lines.concat()
        );
        put(&self.folder, STAMP, stamp.as_bytes())
    }
}

/// Adds the files below `path`, without hidden ones and without following links.
fn list(folder: &Path, path: &str, paths: &mut BTreeSet<String>) {
    for entry in fs::read_dir(folder.join(path)).into_iter().flatten().flatten() {
        let (Ok(name), Ok(kind)) = (entry.file_name().into_string(), entry.file_type()) else {
            continue;
        };
        if name.starts_with('.') {
            continue;
        }
        if kind.is_dir() {
            list(folder, &format!("{path}/{name}"), paths);
        } else if kind.is_file() {
            paths.insert(format!("{path}/{name}"));
        }
    }
}

/// Replaces a file as a whole.
fn put(folder: &Path, path: &str, text: &[u8]) -> io::Result<()> {
    let (path, draft) = (folder.join(path), folder.join(DRAFT));
    fs::create_dir_all(path.parent().expect("it is in the folder"))?;
    fs::write(&draft, text)?;
    fs::rename(draft, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_release_follows_the_released_ones() {
        let lines = include_str!("../../../../.ci/releases").lines();
        let released = lines.filter(|line| line.starts_with(|it: char| it.is_ascii_hexdigit()));
        assert_eq!(RELEASE, released.count() as i64 + 1, "raise RELEASE after a release");
    }
}
