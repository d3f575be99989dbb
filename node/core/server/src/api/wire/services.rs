//! The node's own gRPC services, served by tonic within the limits of all calls.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;

use balsa_replica::service::ServiceError;
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use futures::stream::StreamExt;
use http::{Request, Response};
use http_body::Body as _;
use http_body_util::{BodyStream, StreamBody};
use tokio::time::{Instant, timeout_at};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::server::NamedService;

use super::message::{self, RequestBody};
use super::split;
use super::status::of_error;
use crate::transport::{Share, Usage};

type Handler =
    Arc<dyn Fn(Request<RequestBody>) -> BoxFuture<'static, Response<Body>> + Send + Sync>;

/// Fails once a caller may not go on.
pub(crate) type Check = Box<dyn Fn() -> Result<(), Status> + Send>;

/// gRPC services by name. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Services(HashMap<&'static str, Handler>);

impl Services {
    /// Adds a generated server.
    pub(crate) fn with<S>(mut self, service: S) -> Self
    where
        S: Service<Request<RequestBody>, Response = Response<Body>, Error = Infallible>
            + NamedService
            + Clone
            + Send
            + Sync
            + 'static,
        S::Future: Send,
    {
        let handler = move |request| {
            let mut service = service.clone();
            async move { service.call(request).await.unwrap_or_else(|never| match never {}) }
                .boxed()
        };
        self.0.insert(S::NAME, Arc::new(handler));
        self
    }

    /// The service of the method at `path`.
    pub(crate) fn get(&self, path: &str) -> Option<&Handler> {
        self.0.get(split(path)?.0)
    }
}

/// Calls a service. `held` is dropped when the reply is written. A stream ends early if the caller
/// may not go on.
pub(crate) async fn answer(
    service: &Handler,
    request: Request<RequestBody>,
    usage: &Arc<Usage>,
    held: impl Send + 'static,
    may_go_on: Option<Check>,
) -> Result<Response<Body>, Status> {
    let deadline = message::deadline(request.headers(), Instant::now())?;
    let response = within(deadline, service(request)).await?;
    let usage = Arc::clone(usage);
    Ok(response.map(|body| {
        if body.is_end_stream() {
            return Body::empty();
        }
        Body::new(StreamBody::new(BodyStream::new(body).map(move |frame| {
            let (frame, _held) = (frame?, &held);
            let bytes = frame.data_ref().map_or(0, Bytes::len);
            let allowed = may_go_on.as_ref().map_or(Ok(()), |check| check());
            let charge = allowed.and_then(|()| Ok(usage.take(Share::Bytes, bytes)?));
            Ok::<_, Status>(match charge {
                Ok(charge) => frame.map_data(|data| message::charged(data, charge)),
                // The response ends with its trailers.
                Err(error) => message::trailers(Some(error)),
            })
        })))
    }))
}

/// The result of `work`, unless the deadline passes first. After the deadline nothing is started.
pub(crate) async fn within<T>(
    deadline: Option<Instant>,
    work: impl Future<Output = T>,
) -> Result<T, Status> {
    let Some(deadline) = deadline else { return Ok(work.await) };
    if deadline <= Instant::now() {
        return Err(of_error(ServiceError::Deadline));
    }
    timeout_at(deadline, work).await.map_err(|_| of_error(ServiceError::Deadline))
}
