//! Calls that ask to fail on a node that has lost its leader, so that their clients use another.

use std::sync::Arc;
use std::time::Duration;

use balsa_replica::service::Backend;
use futures::future::{BoxFuture, FutureExt, pending, select};
use http::HeaderMap;
use tonic::Status;

use crate::api::schema::options::Options;

/// How soon a stream ends after that.
const CHECK_INTERVAL: Duration = Duration::from_millis(if cfg!(test) { 10 } else { 1000 });

/// The error that a call has asked for, if any.
#[derive(Clone)]
pub(in crate::api::grpc) struct Leaderless(Option<Arc<Status>>);

impl Leaderless {
    pub(in crate::api::grpc) fn of(options: &Options, headers: &HeaderMap) -> Self {
        Self(options.without_leader(headers))
    }

    /// Whether the call has asked to fail.
    pub(in crate::api::grpc) fn is_asked_for(&self) -> bool {
        self.0.is_some()
    }

    pub(in crate::api::grpc) fn check(&self, backend: &impl Backend) -> Result<(), Status> {
        match &self.0 {
            Some(error) if backend.is_leaderless() => Err(Status::clone(error)),
            _ => Ok(()),
        }
    }

    /// Completes with `other`, or when the check fails.
    pub(in crate::api::grpc) fn or(
        &self,
        other: BoxFuture<'static, Status>,
        backend: &impl Backend,
    ) -> BoxFuture<'static, Status> {
        let Some(error) = self.0.clone() else { return other };
        let backend = backend.clone();
        let lost = async move {
            while !backend.is_leaderless() {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
            Status::clone(&error)
        };
        select(other, lost.boxed()).map(|it| it.factor_first().0).boxed()
    }

    /// The result of `work`, unless the check fails first.
    pub(in crate::api::grpc) async fn ends<T>(
        &self,
        work: impl Future<Output = Result<T, Status>>,
        backend: &impl Backend,
    ) -> Result<T, Status> {
        tokio::select! {
            biased;
            done = work => done,
            error = self.or(pending().boxed(), backend) => Err(error),
        }
    }
}
