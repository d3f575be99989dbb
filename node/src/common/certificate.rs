//! The certificate of all nodes of a cluster.

use std::path::Path;

use balsa_tls::Certificates;
use balsa_tls::create::{Authority, with_usual_names};

use super::error::Error;
use super::output::time;

/// Writes the nodes' certificate into `dir`. Returns its names, and when it or its CA expires.
pub(crate) fn issue(
    dir: &Path,
    cluster: &str,
    names: impl IntoIterator<Item = String>,
) -> Result<(Vec<String>, String), Error> {
    let names = with_usual_names(names);
    Authority::open_or_create(dir, &format!("{cluster} CA"))?.issue_node(dir, cluster, &names)?;
    Ok((names, time(Certificates::load(dir, cluster)?.expires_ms)))
}
