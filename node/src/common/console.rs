//! Links to the web console of a node.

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
    let scheme = if given.tls { "https" } else { "http" };
    let address = address.unwrap_or(given.client_addr);
    Ok(format!("{scheme}://{address}/#token={}", given.token))
}
