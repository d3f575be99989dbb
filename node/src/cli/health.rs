//! `balsa health`: whether one node is ready or alive, as an exit code.
//!
//! For probes inside a node's container: the image has neither a shell nor curl.

use balsa_client::Endpoints;
use balsa_client::endpoint::PROBES_FILE_NAME;
use serde_json::json;

use crate::common::destination::on_this_machine;
use crate::common::{Error, Exit, Session, node, probe};

const DEFAULT_HTTP: &str = "127.0.0.1:6080";

#[derive(Debug, clap::Args)]
#[command(after_help = "Exit code 0: ready. 1: not ready, with the reason. 3: no response.")]
pub(super) struct Args {
    /// The node's http_addr [default: that of a local cluster's first node, or the one in
    /// BALSA_CONFIG, or 127.0.0.1:6080]
    #[arg(long, value_name = "HOST:PORT", value_parser = host_and_port)]
    pub(super) http: Option<String>,
    /// Ask whether it is alive (/livez), not whether it is ready (/readyz)
    #[arg(long)]
    live: bool,
}

fn host_and_port(text: &str) -> Result<String, &'static str> {
    match text.rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => Ok(text.into()),
        _ => Err("write host:port, such as 127.0.0.1:6080"),
    }
}

pub(super) async fn run(args: &Args, session: &mut Session<'_>) -> Result<Exit, Error> {
    let path = if args.live { "/livez" } else { "/readyz?verbose" };
    let timeout = session.global.timeout.unwrap_or(probe::TIMEOUT);
    let (ok, text) = probe::get(&address(args, session)?, path, timeout).await?;
    session.terminal.result(&json!({ "ok": ok, "text": text }), text.trim_end())?;
    Ok(if ok { Exit::Ok } else { Exit::No })
}

/// Whether the command was told where to go, but not to an HTTP port. A node's container or machine
/// may have variables for other commands, and those must not fail its probe.
pub(super) fn lacks_address(session: &Session<'_>) -> bool {
    session.global.local_dir.is_none() && session.global.has_destination_flag()
}

fn address(args: &Args, session: &Session<'_>) -> Result<String, Error> {
    if let Some(http) = &args.http {
        return Ok(http.clone());
    }
    if lacks_address(session) {
        return Err(Error::Usage(
            "this command asks a node's HTTP port, but --endpoints, --peers and --socket name \
             other listeners; add --http, or use `balsa status`",
        ));
    }

    let dir = session.global.local_dir.as_deref();
    if let Some(local) = Endpoints::in_file(PROBES_FILE_NAME, dir, &session.terminal.directory)? {
        return Ok(local.list[0].to_string());
    }
    let configured = node::configured_here().map(|config| on_this_machine(config.node.http_addr));
    Ok(configured.unwrap_or_else(|| DEFAULT_HTTP.into()))
}
