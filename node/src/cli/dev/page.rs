//! Serves a project's page with its own Vite, which learns the node's address and the users' tokens.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Stdio;

use balsa_project::typescript;
use serde_json::json;
use tokio::process::Command;
use tokio::sync::watch;

use crate::common::local::Log;

/// Tokens by the names of their users.
pub(super) type Tokens = BTreeMap<String, String>;

/// Starts with the first `tokens`, and again when they change. Returns when their sender is gone.
/// Sends the `address` of the page once Vite has printed it.
pub(super) async fn serve(
    project: &Path,
    node_url: &str,
    mut tokens: watch::Receiver<Option<Tokens>>,
    address: watch::Sender<Option<String>>,
    log: &Log,
) {
    let _ = tokens.changed().await;
    while tokens.has_changed().is_ok() {
        let users = json!(*tokens.borrow_and_update()).to_string();
        let Some(mut vite) = typescript::page_server(project).map(Command::from) else { return };
        vite.env("VITE_BALSA_URL", node_url).env("VITE_BALSA_USERS", users);
        // Outside CI, Vite ends with its input, so also if this process is killed.
        vite.env_remove("CI").stdin(Stdio::piped()).kill_on_drop(true);
        let mut child = match vite.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn() {
            Ok(child) => child,
            Err(error) => return log.say(&format!("cannot serve the page: {error}")),
        };
        let note_address = |line: &str| {
            if let Some(url) = address_in(line) {
                address.send_replace(Some(url));
            }
        };
        let output = child.stdout.take().expect("it is piped");
        let output = log.clone().copy_and_read(output, note_address);
        let errors = log.clone().copy(child.stderr.take().expect("it is piped"));
        tokio::select! {
            _ = futures::future::join(output, errors) => {
                return log.say("Vite has ended; restart `balsa dev` to serve the page");
            }
            // The next one needs its port.
            _ = tokens.changed() => drop(child.kill().await),
        }
    }
}

/// Of a line such as `Local: http://localhost:5173/`, which may have colours.
fn address_in(line: &str) -> Option<String> {
    let line = anstream::adapter::strip_str(line).to_string();
    Some(line.split_once("Local:")?.1.trim().to_owned())
}
