//! The APIs: one for clients, and one for operators and peers.
//!
//! Each part uses only those in the rows below it:
//!
//! | part | job |
//! |---|---|
//! | [`entry`] | where each request of a client arrives |
//! | [`web`] | translates other protocols to gRPC |
//! | [`grpc`] | admits, runs and answers a client's call |
//! | [`admin`] | serves operators and peers |
//! | [`auth`], [`schema`] | who may call; what can be called |
//! | [`wire`] | messages, metadata and statuses |
//!
//! Three rules hold everywhere here. A command that was handed to the backend is never cancelled.
//! Everything a client can make the node hold has a limit. Nothing a client sends causes a panic.

mod admin;
mod auth;
mod entry;
mod grpc;
mod schema;
#[cfg(test)]
pub(crate) mod tests;
mod web;
mod wire;

use std::sync::Arc;
use std::time::Duration;

use balsa_protocol::limits::{
    CALLS_BYTES_MAX, CLIENT_MEMORY_BYTES, CONNECTION_CALLS_MAX, CONNECTIONS_MAX, LIVE_BYTES_MAX,
    OPERATOR_CONNECTIONS_MAX, PEER_CALLS_BYTES_MAX, PEER_CONNECTIONS_MAX, SERVICE_CALLS_MAX,
    STREAMS_MAX,
};
use balsa_tls::Identity;
use tokio_util::sync::CancellationToken;

pub(crate) use self::admin::AdminApi;
pub(crate) use self::auth::access::Access;
pub(crate) use self::auth::issuers::{Issuers, KeySet};
pub(crate) use self::auth::made_up::MadeUpUsers;
pub(crate) use self::auth::origins::Origins;
pub(crate) use self::auth::outsiders::Outsiders;
pub(crate) use self::auth::senders::{Sender, Senders};
pub(crate) use self::auth::sessions::Sessions;
pub(crate) use self::entry::ClientApi;
pub use self::schema::options::problems_of_options;
pub(crate) use self::schema::options::webhook_of;
pub use self::schema::rest::RestPaths;
use self::wire::STREAM_WINDOW_BYTES;
pub use self::wire::status::status_of;
use crate::transport::descriptors::connections;
use crate::transport::{Budgets, Port, Proxies, Threads};

/// Time for running calls at a shutdown.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The port for clients, without TLS, on a node with little memory.
pub(crate) fn client_port() -> Port {
    client_port_with(CLIENT_MEMORY_BYTES)
}

/// The client port with budgets for this `node.client_memory_bytes`.
pub(crate) fn client_port_with(memory_bytes: usize) -> Port {
    let grown = |limit: usize| limit * (memory_bytes >> 20) / (CLIENT_MEMORY_BYTES >> 20);
    Port {
        name: "clients",
        connections_max: connections(2, grown(CONNECTIONS_MAX)),
        calls_max: grown(CONNECTION_CALLS_MAX as usize) as u32,
        budgets: Arc::new(Budgets::new(
            grown(CALLS_BYTES_MAX),
            grown(SERVICE_CALLS_MAX),
            STREAMS_MAX as usize,
            grown(LIVE_BYTES_MAX),
        )),
        stream_window_bytes: STREAM_WINDOW_BYTES,
        connection_window_bytes: 4 * 1024 * 1024,
        keepalive: Duration::from_secs(20),
        age: None,
        spares_streams: false,
        expects_proxies: true,
        trusted: Proxies::default(),
        // The longest stream that does not wait for changes.
        grace: Duration::from_secs(300),
        drain: DRAIN_TIMEOUT,
        stopping: CancellationToken::new(),
        tls: Identity::default(),
        threads: Threads::default(),
    }
}

/// The operators' socket.
pub(crate) fn operator_port() -> Port {
    Port {
        name: "operators",
        connections_max: connections(16, OPERATOR_CONNECTIONS_MAX),
        budgets: peer_port().budgets,
        expects_proxies: false,
        ..client_port()
    }
}

/// The port for peers, without TLS. At a shutdown its connections are closed at once.
pub(crate) fn peer_port() -> Port {
    Port {
        name: "peers",
        connections_max: connections(16, PEER_CONNECTIONS_MAX),
        // A follower passes on the streams of commands of all its clients on one connection.
        calls_max: 16 * CONNECTION_CALLS_MAX,
        // The calls of members have no budget: a leader gets the commands of all nodes.
        budgets: Arc::new(Budgets::new(PEER_CALLS_BYTES_MAX, 16 * SERVICE_CALLS_MAX, 0, 0)),
        stream_window_bytes: 8 * 1024 * 1024,
        connection_window_bytes: 16 * 1024 * 1024,
        keepalive: Duration::from_secs(5),
        age: None,
        spares_streams: false,
        expects_proxies: false,
        trusted: Proxies::default(),
        grace: Duration::ZERO,
        drain: Duration::ZERO,
        stopping: CancellationToken::new(),
        tls: Identity::default(),
        threads: Threads::default(),
    }
}
