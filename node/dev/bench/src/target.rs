//! The cluster, and requests to it.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use balsa_client::load::{Connection, Load, Request, Response, Store, key, random_value};
use balsa_client::{Client, ClientTls, Endpoint, Options};
use balsa_protocol::kvstore::{WatchRequest, WatchResponse};
use bytes::Bytes;
use prost::Message;

use crate::etcd;

// No doc comment: clap would show it as the description of each command.
#[derive(Debug, clap::Args)]
pub(crate) struct Target {
    /// Nodes of the cluster; connections are spread over them
    #[arg(long, env = "BALSA_ENDPOINTS", value_delimiter = ',', value_name = "HOST:PORT,...")]
    #[arg(required = true)]
    pub(crate) endpoints: Vec<Endpoint>,
    /// Use TLS, with nodes whose certificates are from these CAs
    #[arg(long, env = "BALSA_CA", value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Present this client certificate
    #[arg(long, value_name = "FILE", requires_all = ["ca", "cert_key"])]
    cert: Option<PathBuf>,
    /// The private key of that certificate
    #[arg(long, value_name = "FILE", requires = "cert")]
    cert_key: Option<PathBuf>,
    /// Send this bearer token or JWT with each request
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Use etcd's API
    #[arg(long)]
    pub(crate) etcd: bool,
    /// Connections
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) connections: u16,
    /// Requests in flight, over all connections
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) in_flight: u16,
    /// Number of keys; they stay in the store, under "bench/"
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) keys: u32,
    /// Bytes of a value
    #[arg(long, default_value_t = 256)]
    value_size: usize,
}

impl Target {
    /// The first connection is to the first endpoint.
    pub(crate) async fn connect(&self, connections: u16) -> Result<Vec<Connection>> {
        let secured =
            |at: &Endpoint| if self.ca.is_some() { at.clone().with_tls() } else { at.clone() };
        let options =
            Options::new(self.endpoints.iter().map(secured).collect(), Duration::from_secs(10));
        let tls =
            ClientTls { ca: self.ca.clone(), cert: self.cert.clone(), key: self.cert_key.clone() };
        let client = Client::new(Options { tls, token: self.token_file.clone(), ..options });
        Ok(Connection::open_all(&client, connections.into()).await?)
    }

    /// A load of puts only.
    pub(crate) fn puts(&self) -> Load {
        Load {
            store: if self.etcd { etcd::STORE } else { Store::BUILT_IN },
            keys: self.keys,
            value: random_value(self.value_size),
            in_flight: self.in_flight.into(),
            puts: 100,
            stale: false,
            idempotency_keys: false,
            opaque_keys: false,
        }
    }

    /// Watches a key. Returns once no further change can be missed.
    pub(crate) async fn watch(&self, connection: &Connection, at: u32) -> Result<Response> {
        let mut stream = if self.etcd {
            let create = Some(etcd::WatchCreateRequest { key: key(at), ..<_>::default() });
            let message = etcd::WatchRequest { create };
            connection.send(Request::new(etcd::WATCH, &message), true).await?
        } else {
            let message = WatchRequest { prefix: key(at), ..WatchRequest::default() };
            connection.send(Request::new("kvstore.v1.KvStore/Watch", &message), true).await?
        };
        self.changes(&mut stream).await?;
        Ok(stream)
    }

    /// Returns the new values in the next message of a watch. The first message has none.
    pub(crate) async fn changes(&self, stream: &mut Response) -> Result<Vec<Bytes>> {
        if self.etcd {
            let events = next::<etcd::WatchResponse>(stream).await?.events;
            return Ok(events.into_iter().filter_map(|event| Some(event.kv?.value)).collect());
        }
        let events = next::<WatchResponse>(stream).await?.events;
        Ok(events.into_iter().filter_map(|event| event.value).collect())
    }
}

/// Calls a method, and returns its response.
pub(crate) async fn ask<M: Message + Default>(
    connection: &Connection,
    request: Request,
) -> Result<M> {
    let exchange = async {
        let mut response = connection.send(request, true).await?;
        let message = next(&mut response).await?;
        // Reads the status.
        response.message().await?;
        Ok(message)
    };
    tokio::time::timeout(Duration::from_secs(60), exchange).await.context("no answer")?
}

/// Returns the next message. The end of the stream is an error.
pub(crate) async fn next<M: Message + Default>(stream: &mut Response) -> Result<M> {
    Ok(M::decode(stream.message().await?.context("the stream has ended")?)?)
}
