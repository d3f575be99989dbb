//! `balsa console`: a link to the console of a node, for an operator's browser.

use serde_json::json;

use crate::common::console::link;
use crate::common::{Error, Exit, Session};

/// Browsers refuse this port, the default of nodes, because X11 uses it.
const REFUSED_PORT: u16 = 6000;

#[derive(Debug, clap::Args)]
#[command(after_help = "The link can be used once, within ten minutes. The browser then has your \
                        rights for an hour.")]
pub(super) struct Args {
    /// Where the browser reaches the node, such as localhost:8000 [default: its client address]
    #[arg(value_name = "HOST:PORT")]
    address: Option<String>,
}

pub(super) async fn run(args: &Args, session: &mut Session<'_>) -> Result<Exit, Error> {
    let link = link(args.address.clone(), session).await?;
    session.terminal.result(&json!({ "url": link }), &link)?;
    if link.contains(&format!(":{REFUSED_PORT}/")) {
        let note = "browsers refuse port 6000: forward another one, and give it as HOST:PORT";
        session.terminal.note(note);
    }
    Ok(Exit::Ok)
}
