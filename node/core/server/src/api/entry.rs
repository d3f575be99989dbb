//! Where each request of a client arrives.

use std::sync::Arc;

use balsa_replica::service::{AdminBackend, Backend};
use balsa_telemetry::metrics::Metrics;
use balsa_telemetry::traces::Traces;
use futures::FutureExt;
use http::{Method, Request, Response, Version};
use http_body_util::Either;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;

use super::auth::access::Access;
use super::grpc::GrpcService;
use super::web::WebApi;
use super::wire::compress::{Compressor, Way};
use super::wire::message;
use crate::boxed::boxed;
use crate::config::Compression;
use crate::transport::{Incoming, Service, Usage};

/// The API for clients. All their calls end in [`GrpcService::answer`].
pub(crate) struct ClientApi<B: Backend> {
    grpc: Arc<GrpcService<B>>,
    web: WebApi<B>,
    compressor: Compressor,
}

impl<B: Backend + AdminBackend> ClientApi<B> {
    /// `stopping` is cancelled when the node stops.
    pub(crate) fn new(
        backend: B,
        traces: Traces,
        metrics: Arc<Metrics>,
        stopping: CancellationToken,
        access: Access,
        compression: Compression,
    ) -> Self {
        let grpc = GrpcService::new(backend.clone(), traces, metrics, stopping, access.clone());
        let grpc = Arc::new(grpc);
        let compressor = Compressor::new(compression);
        let web = WebApi::new(Arc::clone(&grpc), backend, access, compressor.clone());
        Self { grpc, web, compressor }
    }
}

impl<B: Backend + AdminBackend> Service for ClientApi<B> {
    /// Not `async`, whose future would have room for two more copies of the request.
    fn answer(
        &self,
        request: Request<Incoming>,
        usage: &Arc<Usage>,
    ) -> impl Future<Output = Response<Body>> + Send {
        let is_grpc = message::is_grpc(request.headers())
            && request.method() == Method::POST
            && request.version() == Version::HTTP_2;
        if !is_grpc {
            // Boxed, so that the future of a gRPC call has no room for this one.
            return boxed(|| self.web.answer(request, usage)).right_future();
        }
        let call = (request.uri().path(), request.headers());
        let offer = self.compressor.offer(call, &[Way::Grpc], false, usage);
        let compress = |response| match offer {
            Some(offer) => offer.stream(response),
            None => response,
        };
        self.grpc.answer(request.map(Either::Left), usage).map(compress).left_future()
    }
}
