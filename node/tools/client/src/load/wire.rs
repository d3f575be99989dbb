//! gRPC on bare HTTP/2.

use std::io;
use std::time::Duration;

use balsa_protocol::limits::RESPONSES_WINDOW_BYTES;
use balsa_protocol::socket::Address;
use balsa_protocol::{Coalesced, code_name};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::client::{Builder, SendRequest};
use h2::{RecvStream, SendStream};
use http::{HeaderMap, HeaderValue, Method, StatusCode, Version};
use prost::Message;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::Mutex;
use tokio::time::timeout;
use tonic::{Code, Status};
use tower::Service;

use crate::failure::Failure;
use crate::{Client, Endpoint};

/// Large enough never to be waited for.
const WINDOW_BYTES: u32 = 16 << 20;
/// Before each message: whether it is compressed, and its length.
const PREFIX_BYTES: usize = 5;
/// For a call or a new connection; and the same as `grpc-timeout`.
const TIMEOUT: Duration = Duration::from_secs(10);
const GRPC_TIMEOUT: &str = "10S";

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Certificate or token cannot be read, or do not permit the call.
    #[error(transparent)]
    Credentials(#[from] crate::Error),
    /// There is no connection.
    #[error("cannot connect to {endpoint}: {error}")]
    Connect {
        /// To where.
        endpoint: Endpoint,
        /// Why.
        error: io::Error,
    },
    /// The connection or the stream is gone.
    #[error("the connection broke: {0}")]
    Broken(#[from] h2::Error),
    /// The answer is late.
    #[error("no answer within {TIMEOUT:?}")]
    Silent,
    /// The answer is not gRPC.
    #[error("HTTP status {0}")]
    Http(StatusCode),
    /// The server's error.
    #[error("{}: {}", code_name(.0.code()), .0.message())]
    Status(Status),
}

impl Error {
    /// What to count it as: mostly its gRPC code.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Credentials(_) => code_name(Code::Unauthenticated),
            Self::Connect { .. } | Self::Broken(_) => "CONNECTION_LOST",
            Self::Silent => "NO_ANSWER",
            Self::Http(_) => "HTTP_ERROR",
            Self::Status(status) => code_name(status.code()),
        }
    }
}

/// A method, and the first message for it.
#[derive(Debug)]
pub struct Request {
    method: &'static str,
    metadata: Vec<(&'static str, String)>,
    frame: Bytes,
}

impl Request {
    /// `method` is `package.Service/Method`.
    pub fn new(method: &'static str, message: &impl Message) -> Self {
        Self { method, metadata: Vec::new(), frame: frame(message) }
    }

    /// With a new UUIDv7 as its idempotency key.
    pub fn with_idempotency_key(self) -> Self {
        self.with("idempotency-key", uuid::Uuid::now_v7().to_string())
    }

    /// With a random idempotency key, which has no time.
    pub fn with_opaque_key(self) -> Self {
        let key = uuid::Builder::from_random_bytes(rand::random()).into_uuid();
        self.with("idempotency-key", key.to_string())
    }

    pub(super) fn with(mut self, name: &'static str, value: String) -> Self {
        self.metadata.push((name, value));
        self
    }
}

/// An HTTP/2 connection, shared by several workers. If it ends, the next request opens another.
#[derive(Debug)]
pub struct Connection {
    client: Client,
    endpoint: Endpoint,
    /// Of each request's URI.
    origin: String,
    link: Mutex<Link>,
}

#[derive(Debug, Clone)]
struct Link {
    sender: SendRequest<Bytes>,
    /// The token as it was when the connection was opened.
    authorization: Option<HeaderValue>,
}

/// A response that is being received.
#[derive(Debug)]
pub struct Response {
    /// For further messages of the request.
    request: SendStream<Bytes>,
    head: HeaderMap,
    body: RecvStream,
    /// Begins with the next message.
    received: BytesMut,
}

impl Connection {
    /// Opens `count` connections with the credentials of `client`, spread over its endpoints.
    pub async fn open_all(client: &Client, count: usize) -> Result<Vec<Self>, Error> {
        let mut connections = Vec::new();
        for endpoint in client.endpoints().iter().cycle().take(count).cloned() {
            let link = Mutex::new(Link::open(client, &endpoint).await?);
            let origin = match &endpoint {
                Endpoint::Port(address) => format!("http://{address}"),
                Endpoint::Tls(address) => format!("https://{address}"),
                Endpoint::Socket(_) => "http://localhost".into(),
            };
            connections.push(Self { client: client.clone(), endpoint, origin, link });
        }
        Ok(connections)
    }

    /// Calls a method, and drops its response.
    pub async fn call(&self, request: Request) -> Result<(), Error> {
        let exchange = async {
            let mut response =
                self.send(request.with("grpc-timeout", GRPC_TIMEOUT.into()), true).await?;
            while response.data().await?.is_some() {}
            response.end().await
        };
        match timeout(TIMEOUT, exchange).await.unwrap_or(Err(Error::Silent)) {
            Err(Error::Status(status))
                if matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied) =>
            {
                let refusal = Failure::of(self.endpoint.clone(), &status).verdict.err();
                Err(refusal.map_or(Error::Status(status), Error::Credentials))
            }
            result => result,
        }
    }

    /// Sends the first message of a request, and waits for the headers of the response.
    pub async fn send(&self, request: Request, is_last: bool) -> Result<Response, Error> {
        let Link { mut sender, authorization } = self.link().await?;
        let mut head = http::Request::builder()
            .method(Method::POST)
            .version(Version::HTTP_2)
            .uri(format!("{}/{}", self.origin, request.method))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        for (name, value) in request.metadata {
            head = head.header(name, value);
        }
        if let Some(value) = authorization {
            head = head.header("authorization", value);
        }
        let head = head.body(()).expect("endpoints are parsed, and the rest is ours");
        let (response, mut stream) = sender.send_request(head, false)?;
        stream.send_data(request.frame, is_last)?;
        let (head, body) = response.await?.into_parts();
        if head.status != StatusCode::OK {
            return Err(Error::Http(head.status));
        }
        Ok(Response { request: stream, head: head.headers, body, received: BytesMut::new() })
    }

    /// A link that takes requests. Nodes also end healthy ones, when they are old.
    async fn link(&self) -> Result<Link, Error> {
        let mut link = self.link.lock().await;
        if link.sender.clone().ready().await.is_err() {
            *link = Link::open(&self.client, &self.endpoint).await?;
        }
        Ok(link.clone())
    }
}

impl Link {
    async fn open(client: &Client, endpoint: &Endpoint) -> Result<Self, Error> {
        let authorization = client.connections.token(endpoint)?.map(|token| {
            let mut value = HeaderValue::from_bytes(token.as_bytes()).expect("it is metadata");
            value.set_sensitive(true);
            value
        });
        let mut tls = client.options.tls.clone();
        if matches!(endpoint, Endpoint::Tls(_)) {
            tls.check().map_err(crate::Error::Certificates)?;
        }
        let connect = async {
            match endpoint {
                Endpoint::Port(address) => {
                    let stream = TcpStream::connect(address).await?;
                    stream.set_nodelay(true)?;
                    handshake(stream).await
                }
                Endpoint::Tls(_) => {
                    let uri = endpoint.to_string().parse().map_err(io::Error::other)?;
                    handshake(tls.call(uri).await?.into_inner()).await
                }
                Endpoint::Socket(path) => {
                    handshake(UnixStream::connect(Address::of(path)?.path()).await?).await
                }
            }
        };
        let sender = timeout(TIMEOUT, connect).await.unwrap_or_else(|late| Err(late.into()));
        let sender =
            sender.map_err(|error| Error::Connect { endpoint: endpoint.clone(), error })?;
        Ok(Self { sender, authorization })
    }
}

impl Response {
    /// Sends another message of the request, without waiting.
    pub fn send(&mut self, message: &impl Message) -> Result<(), Error> {
        Ok(self.request.send_data(frame(message), false)?)
    }

    /// Returns the next message, or `None` if the stream has ended without an error.
    pub async fn message(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            if let Some(message) = take_message(&mut self.received) {
                return Ok(Some(message));
            }
            match self.data().await? {
                Some(data) => self.received.extend_from_slice(&data),
                None => return self.end().await.map(|()| None),
            }
        }
    }

    async fn data(&mut self) -> Result<Option<Bytes>, Error> {
        let data = self.body.data().await.transpose()?;
        if let Some(data) = &data {
            self.body.flow_control().release_capacity(data.len())?;
        }
        Ok(data)
    }

    /// Reads the status, which follows the last message.
    async fn end(&mut self) -> Result<(), Error> {
        // A response without messages can have its status in the headers ("Trailers-Only").
        let trailers = self.body.trailers().await?;
        let trailers = trailers.as_ref().unwrap_or(&self.head);
        if trailers.get("grpc-status").is_some_and(|code| code == "0") {
            return Ok(());
        }
        let missing = || Status::unknown("the answer has no gRPC status");
        Err(Error::Status(Status::from_header_map(trailers).unwrap_or_else(missing)))
    }
}

/// A message with its prefix.
fn frame(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut frame = BytesMut::with_capacity(PREFIX_BYTES + length);
    frame.put_u8(0);
    frame.put_u32(u32::try_from(length).expect("a value is far smaller than 4 GiB"));
    message.encode(&mut frame).expect("the buffer grows");
    frame.freeze()
}

/// Takes the first message, if it is complete.
fn take_message(received: &mut BytesMut) -> Option<Bytes> {
    let [_, length @ ..] = *received.first_chunk::<PREFIX_BYTES>()?;
    let length = u32::from_be_bytes(length) as usize;
    if received.len() < PREFIX_BYTES + length {
        return None;
    }
    received.advance(PREFIX_BYTES);
    Some(received.split_to(length).freeze())
}

async fn handshake(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> io::Result<SendRequest<Bytes>> {
    let mut builder = Builder::new();
    builder
        .initial_window_size(WINDOW_BYTES)
        .initial_connection_window_size(RESPONSES_WINDOW_BYTES);
    let (sender, connection) =
        builder.handshake(Coalesced::new(stream)).await.map_err(io::Error::other)?;
    // Its error reaches every request in flight.
    tokio::spawn(async { drop(connection.await) });
    Ok(sender)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_taken_when_they_are_complete() {
        let mut received = BytesMut::new();
        let mut taken = Vec::new();
        for byte in b"\0\0\0\0\x02ab\0\0\0\0\0\0\0\0\0\x01c\0" {
            received.put_u8(*byte);
            taken.extend(take_message(&mut received));
        }
        assert_eq!((taken, received.len()), (vec!["ab".into(), "".into(), "c".into()], 1));
    }
}
