//! `grpc.health.v1.Health`: whether clients should send calls to this node.
//!
//! The empty name is the node; every service, the modules' and our own, has the node's health. A
//! node that is not ready is NOT_SERVING, so load balancers and clients that check go elsewhere.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use balsa_replica::service::Backend;
use futures::stream::{self, BoxStream, StreamExt};
use tokio_stream::wrappers::IntervalStream;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::Health;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use super::shared::Core;
use crate::api::schema::reflection::OWN_SERVICES;

/// How often the health of a watch is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// See the module's documentation.
pub(super) struct HealthService<B>(pub(super) Arc<Core<B>>);

fn health<B: Backend>(core: &Core<B>, service: &str) -> ServingStatus {
    let known =
        service.is_empty() || OWN_SERVICES.contains(&service) || core.table().serves(service);
    match core.backend.ready() {
        _ if !known => ServingStatus::ServiceUnknown,
        true => ServingStatus::Serving,
        false => ServingStatus::NotServing,
    }
}

#[tonic::async_trait]
impl<B: Backend> Health for HealthService<B> {
    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        match health(&self.0, &request.get_ref().service) {
            ServingStatus::ServiceUnknown => Err(Status::not_found("no such service")),
            status => Ok(Response::new(HealthCheckResponse { status: status.into() })),
        }
    }

    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    /// Each change of the health, and NOT_SERVING when the node stops.
    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let (core, service) = (Arc::clone(&self.0), request.into_inner().service);
        let stopping = core.stopping.clone().cancelled_owned();
        let mut last = None;
        let statuses = IntervalStream::new(tokio::time::interval(CHECK_INTERVAL))
            .map(move |_| health(&core, &service))
            .take_until(stopping)
            .chain(stream::iter([ServingStatus::NotServing]))
            .filter(move |status| ready(last.replace(*status) != Some(*status)))
            .map(|status| Ok(HealthCheckResponse { status: status.into() }));
        Ok(Response::new(statuses.boxed()))
    }
}
