//! What a caller has shown to prove its name. That can lapse while its call goes on.

use std::sync::Arc;
use std::time::Duration;

use balsa_engine::policy::{Caller, Policy};
use balsa_replica::service::{Backend, ServiceError};
use balsa_tls::Presented;
use futures::future::{BoxFuture, FutureExt, pending};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::access::Access;
use super::issuers::Verified;
use crate::api::wire::status::of_error;
use crate::transport::Usage;

/// How soon a quiet stream ends after its credential has lapsed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A caller, and the proof of its name.
#[derive(Debug, Clone, Default)]
pub(crate) struct Credential {
    /// As in a [`Caller`].
    pub(crate) name: String,
    pub(crate) claims: String,
    /// `None` for anonymous callers, for webhooks, and on the socket.
    pub(super) proof: Option<Proof>,
    /// In a session of the console: cancelled when the operator ends the session.
    pub(super) session: Option<CancellationToken>,
}

#[derive(Debug, Clone)]
pub(crate) enum Proof {
    /// The hash of a `[[token]]`, or of the token of a `[[user]]`.
    Token(blake3::Hash),
    Jwt(Arc<Verified>),
    Certificate(Arc<Presented>),
}

impl Credential {
    pub(crate) fn caller(&self) -> Caller<'_> {
        Caller { name: &self.name, claims: &self.claims, metadata: "" }
    }
}

impl From<&str> for Credential {
    fn from(name: &str) -> Self {
        Self { name: name.into(), ..Self::default() }
    }
}

/// The credential of a stream, which is checked for each message.
pub(crate) struct Lease {
    credential: Credential,
    access: Access,
    usage: Arc<Usage>,
    policy: Box<dyn Fn() -> Arc<Policy> + Send + Sync>,
}

impl Lease {
    pub(crate) fn new(
        credential: Credential,
        access: &Access,
        usage: &Arc<Usage>,
        backend: &impl Backend,
    ) -> Arc<Self> {
        let (access, usage, backend) = (access.clone(), Arc::clone(usage), backend.clone());
        Arc::new(Self { credential, access, usage, policy: Box::new(move || backend.policy()) })
    }

    /// Fails once a new call with the same credential, on the same connection, would.
    pub(crate) fn check(&self) -> Result<(), Status> {
        self.access.check_tls(&self.usage)?;
        self.access.check_again(&self.credential, &self.policy)?;
        self.check_claims()
    }

    /// Fails if a new call would have other claims, so that the client opens its stream again.
    pub(crate) fn check_claims(&self) -> Result<(), Status> {
        let claims = match &self.credential.proof {
            Some(Proof::Jwt(token)) => self.access.issuers.claims(token, &(self.policy)()),
            Some(Proof::Token(_)) => self.access.made_up.claims(&self.credential.name),
            _ => return Ok(()),
        };
        if claims.is_ok_and(|claims| claims == self.credential.claims) {
            return Ok(());
        }
        Err(of_error(ServiceError::StreamEnded("balsa.toml names other claims now".into())))
    }

    /// The same, and fails if the caller has no right to a method for operators.
    pub(crate) fn check_operator(&self, method: &str) -> Result<(), Status> {
        self.check()?;
        self.access.check_operator(&self.credential, method, &(self.policy)())
    }

    /// Completes with the error of [`Lease::check`], also if the stream has no messages.
    pub(crate) fn lapsed(self: &Arc<Self>) -> BoxFuture<'static, Status> {
        if self.credential.proof.is_none() {
            return pending().boxed();
        }
        let lease = Arc::clone(self);
        Box::pin(async move {
            loop {
                tokio::time::sleep(CHECK_INTERVAL).await;
                if let Err(status) = lease.check() {
                    return status;
                }
            }
        })
    }
}
