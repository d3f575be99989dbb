//! `balsa module generate`: brings a project's `src/proto` up to date with its `proto/`.

use std::path::PathBuf;

use balsa_project::generate::Code;
use serde_json::json;

use crate::common::{Error, Exit, Terminal};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The module's project
    #[arg(long, value_name = "DIR", default_value = ".")]
    path: PathBuf,
    /// Write nothing; exit code 1 if src/proto is not up to date
    #[arg(long)]
    check: bool,
}

pub(super) fn run(args: &Args, terminal: &mut Terminal) -> Result<Exit, Error> {
    let code = Code::of(&terminal.resolve(&args.path))?;
    let settings = code.language.settings();
    for file in &code.api.overlooked {
        terminal.note(&format!(
            "the services of proto/{} are not served, since files directly in proto/ have some; \
             to choose, list `protos` under {settings}",
            file.display()
        ));
    }

    if !args.check {
        code.write()?;
        return Ok(Exit::Ok);
    }

    let outdated = code.outdated();
    let text = match &outdated[..] {
        [] => format!("{} is up to date", code.place()),
        files => {
            format!("not up to date; run `balsa module generate`:\n  {}", files.join("\n  "))
        }
    };
    terminal.result(&json!({ "ok": outdated.is_empty(), "outdated": outdated }), text)?;
    Ok(if outdated.is_empty() { Exit::Ok } else { Exit::No })
}
