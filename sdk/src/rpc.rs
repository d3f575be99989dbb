//! Calls of other modules, for generated clients.

use std::fmt;
use std::marker::PhantomData;

use prost::Message;
use prost::bytes::Bytes;

use crate::context::View;
use crate::imports;
use crate::outlined;
use crate::service::Kind;
use crate::status::Status;

/// A unary method of another service, with the types of its messages: `LedgerClient::TRANSFER`.
///
/// Clients are generated for the files that `clients` under `[package.metadata.balsa]` lists.
/// `LedgerClient::transfer(ctx, &request)` calls the module that has the method, in the same
/// transaction. [`Target::grpc`](crate::effects::Target::grpc) sends it out of the cluster.
pub struct Rpc<Request, Response> {
    pub(crate) path: &'static str,
    pub(crate) kind: Kind,
    messages: PhantomData<fn(Request) -> Response>,
}

impl<Request, Response> Rpc<Request, Response> {
    #[doc(hidden)]
    pub const fn new(path: &'static str, kind: Kind) -> Self {
        Self { path, kind, messages: PhantomData }
    }
}

/// Runs a method of another module. Called by generated code.
pub fn invoke<Request: Message, Response: Message + Default>(
    _: &View,
    rpc: Rpc<Request, Response>,
    request: &Request,
) -> Result<Response, Status> {
    let reply = Bytes::from(imports::invoke(rpc.path, &request.encode_to_vec())?);
    Ok(outlined::decode(reply).unwrap_or_else(|error| undecodable(rpc.path, &error)))
}

/// A status would tell the caller that the callee has changed nothing.
#[cold]
#[inline(never)]
fn undecodable(path: &str, error: &prost::DecodeError) -> ! {
    panic!("the response of {path} does not fit this module's copy of its .proto: {error}")
}

impl<Request, Response> Clone for Rpc<Request, Response> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<Request, Response> Copy for Rpc<Request, Response> {}

impl<Request, Response> fmt::Debug for Rpc<Request, Response> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}({})", self.kind, self.path)
    }
}
