//! Keeps an SDK from before 0.6.0 from changing the keys that a module in TypeScript has stored.
//!
//! Such an SDK can give other results for functions such as `toLocaleString`, and those results can
//! be in keys. So `balsa` builds with none of them. After an upgrade, the SDK's own
//! `build/stored-keys.mjs` stops the build until the author has checked the keys.

use std::path::Path;

use super::Package;
use crate::Error;

/// The minor version of the oldest SDK that builds.
const OLDEST: u32 = 6;
/// The minor version of the first SDK that reads `edition`.
const FIRST_WITH_EDITIONS: u32 = 4;

/// Fails if the installed `sdk` is too old.
pub(super) fn check_build(package: &Package, sdk: &Path) -> Result<(), Error> {
    if !is_before(sdk, OLDEST) {
        return Ok(());
    }
    Err(package.wrong(format!(
        "this balsa needs balsa-sdk 0.{OLDEST}.0 or newer; run `balsa module upgrade` or update \
         the SDK with npm, then run `npm install`"
    )))
}

/// Fails if the project's SDK has ignored an `edition`, which `stored-keys.mjs` would believe.
pub(crate) fn check_upgrade(package: &Package) -> Result<(), Error> {
    let copy = package.sdk_folder()?.join("module");
    if package.root["balsa"].get("edition").is_none() || !is_before(&copy, FIRST_WITH_EDITIONS) {
        return Ok(());
    }
    Err(Error::Upgrade {
        why: "the project's SDK has ignored `edition`, so the new SDK could change stored keys"
            .into(),
        remedy: "run `npm pkg delete balsa.edition`, and repeat this command",
    })
}

/// Whether the SDK in this folder has a version below `0.minor`.
fn is_before(sdk: &Path, minor: u32) -> bool {
    let found = Package::read(sdk).ok().and_then(|sdk| {
        let (minor, _) = sdk.root["version"].as_str()?.strip_prefix("0.")?.split_once('.')?;
        minor.parse::<u32>().ok()
    });
    found.is_some_and(|found| found < minor)
}
