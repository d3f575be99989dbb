//! `balsa module upgrade`: gives a project the SDK of this binary.

use std::path::PathBuf;

use balsa_project::upgrade::{Upgraded, upgrade};
use serde_json::json;

use crate::common::{Error, Exit, Terminal};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The module's project
    #[arg(long, value_name = "DIR", default_value = ".")]
    path: PathBuf,
    /// Also replace a newer copy, and files that you have edited; those files are saved first
    #[arg(long)]
    force: bool,
}

pub(super) fn run(args: &Args, terminal: &mut Terminal) -> Result<Exit, Error> {
    let upgraded = upgrade(&terminal.resolve(&args.path), args.force, &terminal.directory)?;

    let Upgraded { sdk, added, changed, removed, saved, generated, warnings } = &upgraded;
    let json = json!({
        "sdk": sdk, "added": added, "changed": changed, "removed": removed, "saved": saved,
        "generated": generated, "warnings": warnings,
    });
    terminal.result(&json, describe(&upgraded))?;
    if !terminal.is_json() {
        warnings.iter().try_for_each(|warning| terminal.warn(warning))?;
    }
    Ok(Exit::Ok)
}

fn describe(upgraded: &Upgraded) -> String {
    let Upgraded { sdk, added, changed, removed, saved, generated, .. } = upgraded;
    let mut lines = vec![match (added.len(), changed.len(), removed.len()) {
        (0, 0, 0) => format!("{sdk} is up to date"),
        (added, changed, removed) => {
            format!("upgraded {sdk}: {changed} changed, {added} added, {removed} removed")
        }
    }];

    lines.extend(saved.iter().map(|saved| {
        format!("the replaced files are in {saved}; delete it unless you need edits of yours")
    }));
    lines.extend(generated.iter().map(|file| format!("updated {file}")));
    if added.iter().chain(changed).any(|file| file.ends_with("package.json")) {
        lines.push("now run `npm install`".into());
    }
    lines.join("\n")
}
