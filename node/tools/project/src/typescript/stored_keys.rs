//! Keeps a rebuild from silently changing the keys that a module in TypeScript has stored.
//!
//! Below edition 3, the SDKs up to 0.5.0 give other results for functions such as `toLocaleString`,
//! and those results can be in keys. No edition meant edition 1, so a project must say that its
//! keys fit today's results: with `since`, as a new project does, or with edition 3 or 4. That is
//! in `package.json`, because every clone has that file, wherever the SDK comes from. No command
//! edits the file, so an interrupted or repeated upgrade decides in the same way.
//!
//! The SDK's `build/stored-keys.mjs` stops a build by the same rule, also under an older `balsa`.

use std::path::Path;

use super::Package;
use crate::Error;

/// The value of `since`.
const SINCE: &str = "0.6.0";
/// The minor version of the first SDK that reads `since`.
const FIRST_WITH_SINCE: u32 = 6;
/// The minor version of the first SDK that reads `edition`. Earlier ones behave as edition 1 or 2.
const FIRST_WITH_EDITIONS: u32 = 4;
/// What to migrate, and how to go on.
const ADVICE: &str = include_str!("../../../../../sdk/typescript/module/build/stored-keys.txt");

/// Fails if `since` has a wrong value.
pub(super) fn check_since(package: &Package) -> Result<(), Error> {
    has_since(package).map(drop)
}

/// Fails if today's SDK could change the project's keys.
pub(crate) fn check_upgrade(package: &Package) -> Result<(), Error> {
    let copy = package.sdk_folder().map(|folder| folder.join("module"));
    let ignores_edition = copy.is_ok_and(|sdk| is_before(&sdk, FIRST_WITH_EDITIONS));
    if has_since(package)? || has_edition_3(package) && !ignores_edition {
        return Ok(());
    }
    Err(Error::Upgrade {
        why: "the new SDK could change keys that this module has stored".into(),
        remedy: ADVICE.trim_end(),
    })
}

/// Fails if the project has today's keys, and the installed `sdk` would give it the old ones.
pub(super) fn check_build(package: &Package, sdk: &Path) -> Result<(), Error> {
    if !has_since(package)? || !is_before(sdk, FIRST_WITH_SINCE) {
        return Ok(());
    }
    Err(package.wrong(format!(
        "`since` in \"balsa\" needs balsa-sdk {SINCE} or newer, and the installed SDK could store \
         other keys; run `balsa module upgrade` or update the SDK with npm, then run `npm install`"
    )))
}

fn has_since(package: &Package) -> Result<bool, Error> {
    match package.root["balsa"].get("since") {
        None => Ok(false),
        Some(since) if since == SINCE => Ok(true),
        Some(_) => Err(package.wrong(format!(
            "`since` in \"balsa\" must be {SINCE:?}, whichever version of the SDK you use"
        ))),
    }
}

fn has_edition_3(package: &Package) -> bool {
    matches!(package.root["balsa"]["edition"].as_u64(), Some(3 | 4))
}

/// Whether the SDK in this folder has a version below `0.minor`.
fn is_before(sdk: &Path, minor: u32) -> bool {
    let found = Package::read(sdk).ok().and_then(|sdk| {
        let (minor, _) = sdk.root["version"].as_str()?.strip_prefix("0.")?.split_once('.')?;
        minor.parse::<u32>().ok()
    });
    found.is_some_and(|found| found < minor)
}
