//! TLS between nodes, and between clients and nodes.
//!
//! Each port of a node has an [`Identity`]: its [`Certificates`] and [`Mode`], which can change
//! while the node runs. A port accepts connections with its identity. Connections to other nodes
//! use that of the port for peers, and clients connect with [`ClientTls`].
//!
//! **Names.** A node's certificate has the URI `spiffe://CLUSTER/node`. Nodes verify this URI and
//! each other's CA, but no host names, so addresses may change. Clients verify the host name of a
//! node as usual.
//!
//! **Handshakes.** Nodes and clients use TLS 1.3. In that version a server verifies the client's
//! certificate after the client's last message. Clients wait for the result, so that no call is
//! sent on a connection that the server refuses. Handshakes run on a thread of their own.
//! A port accepts TLS 1.2 only if it is given a [`Tls12Suite`].

pub mod create;

mod certificates;
mod dial;
mod error;
mod handshakes;
mod identity;
mod pinned;
mod presented;
mod server;
mod subject;
mod suite;
mod target;

#[cfg(test)]
mod tests;

pub use certificates::{Certificates, FILES, PEERS_REQUIRED, provider, read_certificates};
pub use dial::{ClientTls, HandshakeError, system_cas};
pub use error::Error;
pub use identity::{Identity, Stream};
pub use presented::Presented;
pub use suite::Tls12Suite;
pub use target::{TargetTls, https_client};

/// Whether a port uses TLS. The last is the strictest.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Default,
    serde::Serialize,
    serde::Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// Plaintext only.
    #[default]
    Off,
    /// Both; the first byte distinguishes them.
    Optional,
    /// TLS only.
    Required,
}

impl std::fmt::Display for Mode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Off => "off",
            Self::Optional => "optional",
            Self::Required => "required",
        })
    }
}
