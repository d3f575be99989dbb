//! The response stream of a server-streaming or bidirectional call.
//!
//! A server-streaming query is retried only until its stream has begun: another attempt might read
//! another state. The requests of a bidirectional call are sent once.

use std::sync::Arc;

use bytes::Bytes;
use tokio::time::{Instant, timeout_at};
use tonic::{Status, Streaming};

use super::connection::Connections;
use super::failure::in_mid_stream;
use super::{Call, Client, Endpoint, Error, Kind, attempt_timeout, raw};

/// The messages of a response. Dropping it stops the call.
#[derive(Debug)]
pub struct Stream {
    messages: Streaming<Bytes>,
    deadline: Instant,
    /// The node that sends it.
    at: Endpoint,
    connections: Arc<Connections>,
    /// The idempotency key, if the requests are commands.
    key: Option<String>,
}

impl Stream {
    pub(super) async fn open(client: &Client, call: &Call) -> Result<Self, Error> {
        let deadline = client.stream_deadline();
        let open =
            async |node, _| raw::stream(node, call, deadline.duration_since(Instant::now())).await;
        let messages = client.retry(None, attempt_timeout, open).await?;
        let connections = Arc::clone(&client.connections);
        Ok(Self { messages, deadline, at: connections.next(), connections, key: None })
    }

    pub(super) async fn send(
        client: &Client,
        call: &Call,
        requests: impl futures::Stream<Item = Bytes> + Send + 'static,
    ) -> Result<Self, Error> {
        let deadline = client.stream_deadline();
        let key = match &call.kind {
            Kind::Command { key } => Some(key.clone()),
            Kind::Query(_) => None,
        };
        let connected = async |node, _| Ok(node);
        let node = client.retry(None, attempt_timeout, connected).await?;
        let whole = deadline.duration_since(Instant::now());
        let messages = raw::bidirectional_stream(node, call, whole, requests).await;
        let connections = Arc::clone(&client.connections);
        let at = connections.next();
        let messages = messages.map_err(|status| {
            connections.advance(&at, None);
            in_mid_stream(&status, key.as_deref())
        })?;
        Ok(Self { messages, deadline, at, connections, key })
    }

    /// The next message, encoded; `None` at the end, if it ended well. Dropping the future loses
    /// nothing. If the stream broke, the client's next call uses another node.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        let next = timeout_at(self.deadline, self.messages.message()).await;
        let next =
            next.unwrap_or_else(|_| Err(Status::deadline_exceeded("its timeout has passed")));
        let next = next.map_err(|status| in_mid_stream(&status, self.key.as_deref()));
        if let Err(Error::Interrupted(_) | Error::OutcomeUnknown { .. }) = &next {
            self.connections.advance(&self.at, None);
        }
        next
    }
}
