//! Links to the web console of a node.

use balsa_server::config::is_loopback;

use super::error::Error;
use super::session::{Session, TIMEOUT};

/// Returns a link to a node that answers. The browser reaches this node at `address`.
pub(crate) async fn link(
    address: Option<String>,
    session: &mut Session<'_>,
) -> Result<String, Error> {
    let mut endpoints = session.operators_endpoints().await?;
    // The first node of a local cluster often has the refused port.
    endpoints.list.rotate_left(1);
    let given = session.connect(endpoints, TIMEOUT).console_token().await?;
    let address = address.unwrap_or(given.client_addr);
    let is_remote = !is_loopback(&format!("http://{address}"));
    let scheme = if given.tls || given.remote_tls && is_remote { "https" } else { "http" };
    Ok(format!("{scheme}://{address}/#token={}", given.token))
}
