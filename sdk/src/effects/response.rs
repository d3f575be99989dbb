//! What a target has answered.

use prost::Message;
use prost::bytes::Bytes;

use crate::abi;
use crate::outlined;
use crate::status::{Code, Status};

/// The answer to an HTTP request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response(abi::Response);

impl Response {
    /// Creates a response, for tests.
    pub fn new(status: u16, body: impl Into<Bytes>) -> Self {
        Self(abi::Response { status: status.into(), headers: Vec::new(), body: body.into() })
    }

    /// Adds a header, for tests.
    pub fn with_header(mut self, name: &str, value: &str) -> Self {
        self.0.headers.push(abi::Header { name: name.to_ascii_lowercase(), value: value.into() });
        self
    }

    /// The HTTP status. It can be a redirect, which nodes do not follow.
    pub fn status(&self) -> u16 {
        self.0.status as u16
    }

    /// Whether the status is 200 to 299.
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.0.status)
    }

    /// The value of `content-type`, `etag`, `location`, or one of the target's `answer_headers`.
    pub fn header(&self, name: &str) -> Option<&str> {
        let header = self.0.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name));
        header.map(|header| header.value.as_str())
    }

    /// The body, of at most [`ANSWER_BYTES_MAX`](crate::limits::ANSWER_BYTES_MAX).
    pub fn body(&self) -> &Bytes {
        &self.0.body
    }
}

/// The type of an answer: [`Response`] for HTTP, and `Result<Message, Status>` for gRPC.
#[doc(hidden)]
pub trait Protocol: Sized {
    const IS_GRPC: bool;
    /// What the body is decoded as.
    type Body;

    fn from_wire(response: abi::Response) -> Result<Self, Status>;

    fn into_wire(self) -> abi::Response;
}

impl Protocol for Response {
    const IS_GRPC: bool = false;
    type Body = Bytes;

    fn from_wire(response: abi::Response) -> Result<Self, Status> {
        expect_protocol::<Self>(&response).map(|()| Self(response))
    }

    fn into_wire(self) -> abi::Response {
        self.0
    }
}

impl<M: Message + Default> Protocol for Result<M, Status> {
    const IS_GRPC: bool = true;
    type Body = M;

    fn from_wire(response: abi::Response) -> Result<Self, Status> {
        expect_protocol::<Self>(&response)?;
        if response.status != 0 {
            let message = String::from_utf8_lossy(&response.body).into_owned();
            return Ok(Err(Status::new(Code::from_number(response.status), message)));
        }
        // The target has acted, so the handler must not get this as the target's error.
        let undecodable = |error| Status::internal(format!("the answer does not decode: {error}"));
        outlined::decode(response.body).map(Ok).map_err(undecodable)
    }

    fn into_wire(self) -> abi::Response {
        let (status, body) = match self {
            Ok(message) => (0, message.encode_to_vec()),
            Err(error) => (error.code() as u32, error.message().into()),
        };
        abi::Response { status, headers: Vec::new(), body: body.into() }
    }
}

/// A later version of a handler would read the success of the other protocol as an error.
fn expect_protocol<R: Protocol>(response: &abi::Response) -> Result<(), Status> {
    if R::IS_GRPC == (response.status < 100) {
        return Ok(());
    }
    Err(Status::internal("the handler has changed between HTTP and gRPC since the request"))
}
