//! The last lines of a start: what runs, and what to try first.

use std::path::Path;

use balsa_client::Endpoints;
use balsa_client::endpoint::{FILE_NAME, Source};
use balsa_telemetry::diagnostics::{self, EXIT_TIMEOUT};

use super::Plan;
use crate::common::console;
use crate::common::error::Error;
use crate::common::output::for_shell;
use crate::common::session::Session;

pub(crate) struct Welcome {
    /// What runs.
    pub(crate) head: String,
    /// The arguments of each command to try.
    pub(crate) tries: Vec<String>,
}

impl Welcome {
    /// Prints it with a link to the console.
    pub(crate) async fn print(self, plan: &Plan, session: &mut Session<'_>) -> Result<(), Error> {
        let mut text = format!("\n{}\n", self.head);
        if let Ok(link) = console::link(None, session).await {
            text += &format!("Open its console in a browser: {link}\n");
        }

        text += "\nTry, in another terminal:\n";
        let dir = session.terminal.resolve(&plan.dir);
        if !is_found_from(&session.terminal.directory, &dir) {
            text += &format!("  export BALSA_DIR={}\n", for_shell(&dir));
        }
        let program = std::env::args_os().next().unwrap_or_else(|| "balsa".into());
        for arguments in self.tries {
            text += &format!("  {} {arguments}\n", for_shell(program.as_ref()));
        }
        text += "\nCtrl-C stops it; the same command continues with the same data.";

        // Earlier lines must not come after it.
        let _ = tokio::task::spawn_blocking(|| diagnostics::flush(EXIT_TIMEOUT)).await;
        session.terminal.line(text)?;
        session.terminal.flush()
    }
}

/// Whether a client in the directory `here` finds the cluster in `dir` by itself.
fn is_found_from(here: &Path, dir: &Path) -> bool {
    let found = Endpoints::in_file(FILE_NAME, None, here).ok().flatten();
    found.is_some_and(|found| found.source == Source::File(dir.join(FILE_NAME)))
}
