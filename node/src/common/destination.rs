//! Which of the flags and variables that name a cluster count.
//!
//! Another cluster may listen at the default address, or at that of a forgotten variable. So a
//! command that cannot use the address that it was given fails.

use std::net::{Ipv4Addr, SocketAddr};

use super::session::Global;

/// The flags that say where to go.
const FLAGS: [&str; 4] = ["endpoints", "dir", "socket", "peers"];

impl Global {
    /// Whether the command line says where to go, and nothing has used that yet.
    pub(crate) fn has_destination_flag(&self) -> bool {
        self.unused.iter().any(|flag| FLAGS.contains(flag))
    }

    /// Any of the flags overrides all of the variables, which may name another cluster.
    pub(crate) fn forget_overridden_variables(&mut self) {
        if !self.has_destination_flag() {
            return;
        }

        if !self.unused.contains(&"endpoints") {
            self.endpoints.clear();
        }
        if !self.unused.contains(&"dir") {
            self.local_dir = None;
        }
        if !self.unused.contains(&"socket") {
            self.socket = None;
        }
        if !self.unused.contains(&"peers") {
            self.peers.clear();
        }
    }

    pub(crate) fn has_admin_address(&self) -> bool {
        self.socket.is_some() || !self.peers.is_empty()
    }

    /// clap cannot check this: it misses two flags on either side of the subcommand.
    pub(crate) fn has_socket_and_peers(&self) -> bool {
        self.socket.is_some() && !self.peers.is_empty()
    }

    /// Whether to ask at the socket or the peer ports for what client ports also tell. Among
    /// variables, the client ports win, since they need no permission.
    pub(super) fn observes_as_operator(&self) -> bool {
        self.has_admin_address() && (self.endpoints.is_empty() || self.has_destination_flag())
    }
}

/// Where a client on this machine reaches a listener.
pub(crate) fn on_this_machine(mut listener: SocketAddr) -> String {
    if listener.ip().is_unspecified() {
        listener.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    listener.to_string()
}
