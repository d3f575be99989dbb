//! `balsa module upgrade`: gives a project the SDK of this binary, and what `balsa dev` says about
//! a project that needs it.

use std::path::{Path, PathBuf};

use serde_json::json;

use super::edition::Setting;
use super::generate::{CODE, Code};
use super::language::Language;
use super::manifest::Manifest;
use super::sdk::SdkCopy;
use super::{project, shown};
use crate::cli::{Error, Exit, Terminal, file_error};

const FALLBACKS: &str = "in edition 1, a call goes on if it catches the lack of Intl, Buffer or the \
    like, and a library may then give a wrong result; once no call logs a warning of that, set \
    `edition` to 2";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The module's project
    #[arg(long, value_name = "DIR", default_value = ".")]
    path: PathBuf,
    /// Also replace a newer copy, and files that you have edited, which are saved
    #[arg(long)]
    force: bool,
}

pub(super) fn run(args: &Args, terminal: &mut Terminal) -> Result<Exit, Error> {
    let project = project(&args.path, terminal);
    let copy = SdkCopy::of(&project)?;
    let folder = shown(&copy.folder, terminal);
    // Projects of the first release.
    if copy.folder.join("build/Cargo.toml").exists() {
        return Err(Error::Upgrade {
            why: format!("{folder}/build generates code that does not fit today's SDK"),
            remedy: "delete it, build.rs and the dependency on balsa-build; run `balsa module \
                     generate`; replace `include_proto!` by `mod proto;` and a `use` of your \
                     package, such as `use proto::shop::v1::*;`; then upgrade",
        });
    }
    if !args.force {
        expect_replaceable(&copy, &folder)?;
    }
    // First, so that a mistake in a .proto file changes nothing. Without the folder, the project
    // generates its code in a build script.
    let has_code = copy.language == Language::TypeScript || project.join(CODE).exists();
    let code = has_code.then(|| Code::of(&project)).transpose()?;

    // Before the copy is replaced, since its age decides. A build script may have a generator that
    // does not know the setting.
    let edition = if has_code { keep_edition(&project, &copy)? } else { None };
    let saved = copy.save_edited().map_err(file_error("write", &copy.folder))?;
    let saved = saved.map(|saved| shown(&saved, terminal));
    copy.write().map_err(file_error("write", &copy.folder))?;
    code.iter().try_for_each(Code::write)?;

    let (added, changed, removed) = (copy.added(), copy.changed(), copy.removed());
    let generated = code.as_ref().map(Code::outdated).unwrap_or_default();
    let mut lines = vec![match (added.len(), changed.len(), removed.len()) {
        (0, 0, 0) => format!("{folder} is up to date"),
        (added, changed, removed) => {
            format!("upgraded {folder}: {changed} changed, {added} added, {removed} removed")
        }
    }];
    lines.extend(saved.iter().map(|saved| {
        format!("the replaced files are in {saved}; delete it unless you need edits of yours")
    }));
    lines.extend(generated.iter().map(|file| format!("updated {file}")));
    lines.extend(edition.map(|edition| {
        let settings = copy.language.settings();
        format!("wrote `edition` {edition} under {settings}, so that the SDK gets no stricter")
    }));
    if added.iter().chain(&changed).any(|file| file.ends_with("package.json")) {
        lines.push("now run `npm install`".into());
    }

    let mut warnings = Vec::from_iter(overflow_warning(&project));
    if edition == Some(1) && copy.language == Language::TypeScript {
        warnings.push(FALLBACKS.into());
    }

    let json = json!({
        "sdk": folder, "added": added, "changed": changed, "removed": removed, "saved": saved,
        "generated": generated, "edition": edition, "warnings": warnings,
    });
    terminal.result(&json, lines.join("\n"))?;
    if !terminal.is_json() {
        warnings.iter().try_for_each(|warning| terminal.warn(warning))?;
    }
    Ok(Exit::Ok)
}

/// Writes down the edition by which the project behaves. Returns it, if the manifest has changed.
fn keep_edition(project: &Path, copy: &SdkCopy) -> Result<Option<i64>, Error> {
    let setting = Setting::read(project, copy.language)?;
    let declared = setting.get();
    let edition = copy.edition(declared);
    if declared == Some(edition) {
        return Ok(None);
    }

    setting.set(edition)?;
    Ok(Some(edition))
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
pub(crate) fn warnings(project: &Path) -> Vec<String> {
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
