//! Gives a project the SDK of this binary, and warns of a project that needs it.

use std::path::Path;

use super::generate::{CODE, Code};
use super::language::Language;
use super::manifest::Manifest;
use super::sdk::{SdkCopy, VERSION};
use super::typescript::{Package, old_sdks};
use crate::{Error, file_error, shown};

/// What an upgrade has done.
#[derive(Debug)]
pub struct Upgraded {
    /// The folder of the copy.
    pub sdk: String,
    /// Files, by their paths in the copy.
    pub added: Vec<String>,
    pub changed: Vec<String>,
    pub removed: Vec<String>,
    /// The folder with the replaced files that the author has edited.
    pub saved: Option<String>,
    /// Generated files that have changed.
    pub generated: Vec<String>,
    pub warnings: Vec<String>,
}

/// With `force`, it also replaces a newer copy, and edited files. Folders are named as a user in
/// `directory` would type them.
pub fn upgrade(project: &Path, force: bool, directory: &Path) -> Result<Upgraded, Error> {
    if Language::of(project)? == Language::TypeScript {
        old_sdks::check_upgrade(&Package::read(project)?)?;
    }

    let copy = SdkCopy::of(project)?;
    let folder = shown(&copy.folder, directory);
    if !force {
        expect_replaceable(&copy, &folder)?;
    }
    // First, so that a mistake in a .proto file changes nothing. Without the folder, the project
    // generates its code in a build script.
    let has_code = copy.language == Language::TypeScript || project.join(CODE).exists();
    let code = has_code.then(|| Code::for_sdk(project, VERSION)).transpose()?;

    let saved = copy.save_edited().map_err(file_error("write", &copy.folder))?;
    let saved = saved.map(|saved| shown(&saved, directory));
    copy.write().map_err(file_error("write", &copy.folder))?;
    code.iter().try_for_each(Code::write)?;

    let owned = |paths: Vec<&str>| paths.into_iter().map(String::from).collect();
    Ok(Upgraded {
        sdk: folder,
        added: owned(copy.added()),
        changed: owned(copy.changed()),
        removed: owned(copy.removed()),
        saved,
        generated: code.as_ref().map(Code::outdated).unwrap_or_default(),
        warnings: Vec::from_iter(overflow_warning(project)),
    })
}

fn expect_replaceable(copy: &SdkCopy, folder: &str) -> Result<(), Error> {
    if copy.is_newer() {
        return Err(Error::Upgrade {
            why: format!("{folder} is from a newer release than this balsa"),
            remedy: "upgrade balsa, or pass --force to go back",
        });
    }
    let edited = copy.edited();
    if copy.is_stamped() && !edited.is_empty() {
        return Err(Error::Upgrade {
            why: format!("{folder} has edits in {}", edited.join(", ")),
            remedy: "pass --force to save these files and replace them",
        });
    }
    Ok(())
}

fn overflow_warning(project: &Path) -> Option<String> {
    Manifest::read(project).ok()?.overflow_warning()
}

/// What the author of a project should change. The build reports a manifest that cannot be read.
pub fn warnings(project: &Path) -> Vec<String> {
    let sdk = SdkCopy::of(project).ok().and_then(|copy| {
        let (age, remedy) = match (copy.is_old(), copy.is_newer()) {
            (true, _) => ("older", "run `balsa module upgrade`"),
            (_, true) => ("newer", "upgrade balsa"),
            _ => return None,
        };
        Some(format!("the project's copy of the SDK is {age} than this balsa; {remedy}"))
    });
    sdk.into_iter().chain(overflow_warning(project)).collect()
}
