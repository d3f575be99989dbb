//! Limits for open files.
//!
//! A node that cannot open another segment of its log stops. So connections get fixed parts of the
//! file descriptors, and at least a quarter is left for the log, the state, modules, snapshots and
//! connections to peers.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// A node with fewer files may fail even without clients.
const FILES_MIN: u64 = 256;
/// macOS has no hard limit, but may refuse more than its `OPEN_MAX`: setrlimit(2).
const OPEN_MAX: u64 = 10_240;

/// The connections of a port: one `part` of the files that this process may open, up to `max`.
pub(crate) fn connections(part: u64, max: usize) -> usize {
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    usize::try_from(files / part).map_or(max, |connections| connections.min(max))
}

/// Raises the limit of open files as far as the system allows without privileges.
pub fn raise_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let current = maximum.or(current.map(|files| files.max(OPEN_MAX)));
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current, maximum }) {
        tracing::warn!(%error, "the limit of open files cannot be raised");
    }
    if let Some(files) = getrlimit(Resource::Nofile).current.filter(|files| *files < FILES_MIN) {
        tracing::warn!(
            "this process may open {files} files, and needs {FILES_MIN}: raise its hard limit \
             (ulimit -Hn)"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{api, http};

    #[test]
    fn connections_leave_a_quarter_of_all_files_to_the_node() {
        let ports = [api::client_port(), api::operator_port(), api::peer_port(), http::port()];
        let connections: usize = ports.iter().map(|port| port.connections_max).sum();
        let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        assert!(
            connections as u64 <= files - files / 4,
            "{connections} connections, {files} files"
        );
    }
}
