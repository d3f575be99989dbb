//! Calls of the node's own services on the client port.

use std::sync::Arc;

use balsa_protocol::admin::admin_server::AdminServer;
use balsa_protocol::limits::SERVICE_REQUEST_BYTES_MAX;
use balsa_replica::service::{AdminBackend, Backend};
use http::{HeaderName, HeaderValue, Request, Response};
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;
use tonic_health::pb::health_server::HealthServer;

use super::health::HealthService;
use super::shared::Core;
use crate::api::admin::{self, AdminService, called_by, operators};
use crate::api::auth::access::{DEEP_CHECK, log_refusal};
use crate::api::wire::message::{self, ClientBody, RequestBody};
use crate::api::wire::requests::Requests;
use crate::api::wire::services::{Services, answer};
use crate::transport::{Share, Usage};

/// Load balancers ask this, so it is answered even when all places for calls of the node's own
/// services are taken.
const HEALTH_CHECK: &str = "/grpc.health.v1.Health/Check";
/// Its request and its response are secrets.
const BEGIN_SESSION: &str = "/balsa.admin.v1.Admin/ConsoleSession";
/// The console asks for this every second, and so learns that its session has ended.
const STATUS: &str = "/balsa.admin.v1.Admin/Status";
/// In the response to [`STATUS`]: `none` if the bearer token is no session of this node.
const BALSA_SESSION: HeaderName = HeaderName::from_static("balsa-session");

pub(super) struct OwnServices {
    /// Those that change nothing.
    services: Services,
    /// For sessions of the console.
    operators: Services,
}

impl OwnServices {
    pub(super) fn new<B: Backend + AdminBackend>(core: &Arc<Core<B>>) -> Self {
        let admin = AdminService { backend: core.backend.clone(), access: core.access.clone() };
        let admin = AdminServer::new(admin);
        let health = HealthServer::new(HealthService(Arc::clone(core)));
        let services = Services::default()
            .with(health.max_decoding_message_size(SERVICE_REQUEST_BYTES_MAX))
            .with(admin.max_decoding_message_size(SERVICE_REQUEST_BYTES_MAX));
        Self { services, operators: operators(&core.backend, &core.access) }
    }

    pub(super) async fn call(
        &self,
        core: &Core<impl Backend>,
        mut request: Request<ClientBody>,
        usage: &Arc<Usage>,
    ) -> Result<Response<Body>, Status> {
        let (path, table, backend) = (request.uri().path(), core.table(), &core.backend);
        let session = core.access.check_session(path, request.headers(), usage, &backend.policy());
        let operator = session.inspect_err(|it| log_refusal(path, usage.from, it))?;
        if path == BEGIN_SESSION {
            core.access.check_secrecy(usage, &backend.policy())?;
        }
        if path == DEEP_CHECK {
            admin::admit(path, request.headers(), &core.access, usage, backend).await?;
        }
        let services = if operator.is_some() { &self.operators } else { &self.services };
        let service = services.get(path).or_else(|| table.reflection.get(path));
        let service = service.ok_or_else(|| core.unknown(&table, path))?;
        let place = (path != HEALTH_CHECK).then(|| usage.take(Share::Services, 1)).transpose()?;
        let lacks_session = path == STATUS
            && core.access.is_session(request.headers(), &backend.policy()) == Some(false);
        let stopping = core.stopping.clone();
        let may_go_on =
            operator.and_then(|it| called_by(it, &mut request, (&core.access, usage), backend));
        admin::note_reader(&mut request, (&core.access, usage), backend);
        let (mut head, mut body) = request.into_parts();
        if message::is_gzip(&head.headers) {
            body = Requests::open(body, &head.headers, usage, CancellationToken::new())?.inflated();
            head.headers.remove(message::ENCODING);
        }
        let request = Request::from_parts(head, RequestBody::new(body, usage, stopping));

        let mut response = answer(service, request, usage, place, may_go_on).await?;
        if lacks_session {
            response.headers_mut().insert(BALSA_SESSION, HeaderValue::from_static("none"));
        }
        Ok(response)
    }
}
