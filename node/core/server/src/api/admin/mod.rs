//! The admin API, for operators and peers, on the port for peers and on a Unix socket.
//!
//! File permissions protect the socket. [`Access`] protects the port for peers if it requires TLS;
//! otherwise, it needs a firewall or a NetworkPolicy. [`Sessions`] of the console
//! can use the port for clients.

mod bytes_places;
mod examples;
mod perf_map;
mod rows;

use std::sync::Arc;
use std::time::Instant;

use balsa_consensus::raft::peers::{MESSAGE_BYTES_MAX, Peers};
use balsa_engine::wasm::Module;
use balsa_engine::wasm::binary;
use balsa_protocol::Reason;
use balsa_protocol::admin as pb;
use balsa_protocol::admin::admin_server::{Admin, AdminServer};
use balsa_protocol::admin::operator_server::{Operator, OperatorServer};
use balsa_protocol::command::activation::Outcome;
use balsa_protocol::limits::{
    MODULE_BYTES_MAX, OPTIONS_BYTES_MAX, PUSHED_BY_BYTES_MAX, SERVICE_REQUEST_BYTES_MAX,
};
use balsa_protocol::peer::operate_request::Call;
use balsa_protocol::peer::peer_server::PeerServer;
use balsa_replica::Replica;
use balsa_replica::service::{
    AdminBackend, Backend, BackupError, Consistency, PushPermit, ServiceError,
};
use balsa_tls::Mode;
use futures::StreamExt;
use futures::stream::BoxStream;
use http::{HeaderValue, Method, StatusCode, Version};
use http_body_util::{Either, Full};
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use self::examples::describe;
use crate::api::auth::access::{Access, DEEP_CHECK, Shown, log_refusal};
use crate::api::auth::credential::{Credential, Lease};
use crate::api::auth::sessions::Sessions;
use crate::api::wire::message::{self, RequestBody};
use crate::api::wire::services::{Check, Services, answer};
use crate::api::wire::status::{failure, of_error};
use crate::config::RIGHTS;
use crate::transport::{Incoming, Service, Share, Usage};

/// Streams between members: those of entries and commands may be idle, and a snapshot is as large
/// as the state.
const MEMBERS_STREAMS: [&str; 4] = [
    "/balsa.peer.v1.Peer/Append",
    "/balsa.peer.v1.Peer/ExecuteMany",
    "/balsa.peer.v1.Peer/Forward",
    "/balsa.peer.v1.Peer/Snapshot",
];

/// Serves operators and peers.
pub(crate) struct AdminApi<B> {
    backend: B,
    pub(super) services: Services,
    /// Tells which requests are from members.
    pub(super) peers: Option<Peers>,
    pub(super) access: Access,
}

impl<B: Backend + AdminBackend> AdminApi<B> {
    /// For operators.
    pub(crate) fn new(backend: B, access: Access) -> Self {
        let admin = AdminService { backend: backend.clone(), access: access.clone() };
        let services = operators(&backend, &access).with(AdminServer::new(admin));
        Self { backend, services, peers: None, access }
    }
}

impl AdminApi<Replica> {
    /// For operators and peers.
    pub(crate) fn with_peers(node: Replica, access: Access) -> Self {
        let peers = Some(node.peers().clone());
        let server = PeerServer::new(node.peer_service())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let operators = Self::new(node, access);
        Self { services: operators.services.with(server), peers, ..operators }
    }
}

/// `balsa.admin.v1.Operator`.
pub(super) fn operators<B: Backend + AdminBackend>(backend: &B, access: &Access) -> Services {
    let service = OperatorService { backend: backend.clone(), sessions: access.sessions.clone() };
    let size_max = MODULE_BYTES_MAX + SERVICE_REQUEST_BYTES_MAX;
    Services::default().with(OperatorServer::new(service).max_decoding_message_size(size_max))
}

/// Checks a call to one of the node's own services, and returns its caller if it needs a right.
pub(super) async fn admit(
    path: &str,
    headers: &http::HeaderMap,
    access: &Access,
    usage: &Usage,
    backend: &impl Backend,
) -> Result<Option<Credential>, Status> {
    let (holds, policy) = (backend.rules_hold(), backend.policy());
    let checked = access.check(path, headers, usage, &policy).await;
    let is_trusted = usage.connection().is_local
        || checked.as_ref().is_ok_and(|it| it.as_ref().is_some_and(|it| access.is_node(it)));
    if !is_trusted && (path == DEEP_CHECK || path.starts_with("/balsa.admin.v1.Operator/")) {
        holds.map_err(of_error)?;
    }
    checked.inspect_err(|status| log_refusal(path, usage.from, status))
}

/// Adds the caller to a request. The returned check ends a response that may take long: a stream
/// between members, or all data for an operator.
pub(super) fn called_by<T>(
    caller: Credential,
    request: &mut http::Request<T>,
    (access, usage): (&Access, &Arc<Usage>),
    backend: &impl Backend,
) -> Option<Check> {
    request.extensions_mut().insert(caller.clone());
    let (path, lease) = (request.uri().path(), || Lease::new(caller, access, usage, backend));
    if ["/Backup", "/FollowLog", "/Audit", "/Logs"].iter().any(|method| path.ends_with(method)) {
        let lease = lease();
        Some(Box::new(move || lease.check_operator("Backup")))
    } else if MEMBERS_STREAMS.contains(&path) || path == "/balsa.peer.v1.Peer/PullSnapshot" {
        let lease = lease();
        Some(Box::new(move || lease.check()))
    } else {
        None
    }
}

/// Not all who may ask for the status, the history, the effects, a check or a trial may see all of
/// them.
pub(super) fn note_reader<T>(
    request: &mut http::Request<T>,
    (access, usage): (&Access, &Usage),
    backend: &impl Backend,
) {
    let method = request.uri().path().strip_prefix("/balsa.admin.v1.");
    let filtered = [
        "Admin/Status",
        "Admin/ModuleHistory",
        "Operator/Effects",
        "Operator/ModuleCheck",
        "Operator/ModuleTrial",
    ];
    if method.is_some_and(|method| filtered.contains(&method))
        && (usage.connection().is_local || backend.rules_hold().is_ok())
    {
        let shown = access.shows(request.headers(), usage, &backend.policy());
        request.extensions_mut().insert(shown);
    }
}

fn shown<T>(request: &Request<T>) -> Shown {
    request.extensions().get().copied().unwrap_or_default()
}

/// The caller of a request, for the history: its name if it has proved one, and what it says.
fn named<T>(request: &Request<T>, says: &str) -> String {
    let name = request.extensions().get().map_or("", |caller: &Credential| &caller.name);
    let name = if name.is_empty() { "an anonymous caller" } else { name };
    if says.is_empty() { name.to_owned() } else { format!("{name} (says {says:?})") }
}

impl<B: Backend> Service for AdminApi<B> {
    async fn answer(
        &self,
        mut request: http::Request<Incoming>,
        usage: &Arc<Usage>,
    ) -> http::Response<Body> {
        if perf_map::is_asked_for(&request, usage) {
            return perf_map::answer(&self.backend).await;
        }
        if let Some(response) = not_grpc(&request) {
            return response;
        }
        let (path, access) = (request.uri().path(), &self.access);
        let caller = match admit(path, request.headers(), access, usage, &self.backend).await {
            Ok(caller) => caller,
            Err(status) => return status.into_http(),
        };
        let Some(service) = self.services.get(path) else {
            let message = format!("{path} is not served here; clients are served on client_addr");
            return failure(Reason::UnknownMethod, &message).into_http();
        };
        // A full port does not close the connection of a member. Any client can send the metadata
        // of one, but if the port requires TLS, only nodes can call this service.
        let is_member = path.starts_with("/balsa.peer.v1.Peer/")
            && self.peers.as_ref().is_some_and(|peers| {
                peers.admit(&MetadataMap::from_headers(request.headers().clone())).is_ok()
            });
        let held = match usage.take(Share::Services, usize::from(!is_member)) {
            Ok(place) => (place, is_member.then(|| usage.running())),
            Err(full) => return Status::from(full).into_http(),
        };
        let is_stream = is_member && MEMBERS_STREAMS.contains(&path);
        let may_go_on =
            caller.and_then(|it| called_by(it, &mut request, (access, usage), &self.backend));
        note_reader(&mut request, (access, usage), &self.backend);
        let request = request.map(Either::Left).map(|body| match is_stream {
            true => RequestBody::unlimited(body),
            false => RequestBody::new(body, usage, CancellationToken::new()),
        });
        answer(service, request, usage, held, may_go_on).await.unwrap_or_else(Status::into_http)
    }
}

/// The response to a request that is not a gRPC call.
fn not_grpc<T>(request: &http::Request<T>) -> Option<http::Response<Body>> {
    const TEXT: &str = "This port speaks gRPC: POST over HTTP/2, with the content type \
                        application/grpc or application/grpc+proto. Probes and metrics are at \
                        http_addr, port 6080 unless configured otherwise.\n";
    let code = match request {
        _ if request.version() != Version::HTTP_2 => StatusCode::BAD_REQUEST,
        _ if request.method() != Method::POST => StatusCode::METHOD_NOT_ALLOWED,
        _ if !message::is_grpc(request.headers()) => StatusCode::UNSUPPORTED_MEDIA_TYPE,
        _ => return None,
    };
    let mut response = http::Response::new(Body::new(Full::from(TEXT)));
    *response.status_mut() = code;
    let content_type = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(http::header::CONTENT_TYPE, content_type);
    Some(response)
}

/// `balsa.admin.v1.Admin` changes nothing, and is served to clients too.
pub(super) struct AdminService<B> {
    pub(super) backend: B,
    pub(super) access: Access,
}

#[tonic::async_trait]
impl<B: Backend + AdminBackend> Admin for AdminService<B> {
    async fn status(
        &self,
        request: Request<pb::StatusRequest>,
    ) -> Result<Response<pb::StatusResponse>, Status> {
        let shown = shown(&request);
        let mut status = self.backend.status_for(shown.files).await;
        if !shown.data {
            status.tasks.iter_mut().for_each(|task| task.detail.clear());
        }
        Ok(Response::new(status))
    }

    async fn deep_check(
        &self,
        request: Request<pb::DeepCheckRequest>,
    ) -> Result<Response<pb::DeepCheckResponse>, Status> {
        let pb::DeepCheckRequest { index, log_ms } = request.into_inner();
        let checked = self.backend.deep_check(index, log_ms).await;
        checked.map(Response::new).map_err(of_error)
    }

    async fn module_history(
        &self,
        request: Request<pb::ModuleHistoryRequest>,
    ) -> Result<Response<pb::ModuleHistoryResponse>, Status> {
        let shown = shown(&request);
        let name = Some(request.into_inner().name).filter(|name| !name.is_empty());
        let mut activations = self.backend.module_history(name).await.map_err(of_error)?;
        for row in &mut activations {
            if let Some(Outcome::Refused(refused)) = &mut row.outcome {
                shown.files.withhold_words(refused);
            }
        }
        Ok(Response::new(pb::ModuleHistoryResponse { activations }))
    }

    async fn members(
        &self,
        _request: Request<pb::MembersRequest>,
    ) -> Result<Response<pb::MembersResponse>, Status> {
        Ok(Response::new(self.backend.members().await))
    }

    async fn methods(
        &self,
        _request: Request<pb::MethodsRequest>,
    ) -> Result<Response<pb::MethodsResponse>, Status> {
        let catalog = self.backend.catalog();
        let of = |module: &Module| -> Vec<_> {
            module.methods().iter().map(|method| describe(module.name(), method)).collect()
        };
        Ok(Response::new(pb::MethodsResponse { methods: catalog.modules().flat_map(of).collect() }))
    }

    async fn console_session(
        &self,
        request: Request<pb::ConsoleSessionRequest>,
    ) -> Result<Response<pb::ConsoleSessionResponse>, Status> {
        let session = self.access.sessions.begin(&request.into_inner().token, Instant::now());
        let (session, operator) = session.ok_or_else(|| {
            let message = "this link has expired or was used; `balsa console` prints a new one";
            failure(Reason::Unauthenticated, message)
        })?;
        let policy = self.backend.policy();
        let rights = RIGHTS.iter().filter(|it| self.access.may_operate(&operator, it, &policy));
        let operate = rights.map(|right| (*right).to_owned()).collect();
        // Their tokens have this right.
        let made_up_users = match self.access.may_operate(&operator, "modules", &policy) {
            true => self.access.made_up.tokens(),
            false => Default::default(),
        };
        let operator = operator.name;
        Ok(Response::new(pb::ConsoleSessionResponse { session, operator, operate, made_up_users }))
    }

    async fn end_console_session(
        &self,
        request: Request<pb::EndConsoleSessionRequest>,
    ) -> Result<Response<pb::EndConsoleSessionResponse>, Status> {
        self.access.sessions.end(&request.into_inner().session, Instant::now());
        Ok(Response::new(pb::EndConsoleSessionResponse {}))
    }
}

/// `balsa.admin.v1.Operator` changes the cluster, or reads all of its state.
struct OperatorService<B> {
    backend: B,
    sessions: Sessions,
}

#[tonic::async_trait]
impl<B: Backend + AdminBackend> Operator for OperatorService<B> {
    type ModulePushStream = BoxStream<'static, Result<pb::ModulePushResponse, Status>>;
    type ModuleCheckStream = BoxStream<'static, Result<pb::ModulePushResponse, Status>>;
    type BackupStream = BoxStream<'static, Result<pb::BackupChunk, Status>>;
    type FollowLogStream = BoxStream<'static, Result<pb::FollowLogResponse, Status>>;
    type LogsStream = BoxStream<'static, Result<pb::LogsResponse, Status>>;
    type AuditStream = BoxStream<'static, Result<pb::AuditEntry, Status>>;

    async fn module_push(
        &self,
        request: Request<pb::ModulePushRequest>,
    ) -> Result<Response<Self::ModulePushStream>, Status> {
        let (push, permit) = self.read_push(request).await?;
        let events = self.backend.module_push(push, permit);
        Ok(Response::new(events.map(|event| event.map_err(of_error)).boxed()))
    }

    async fn module_check(
        &self,
        request: Request<pb::ModulePushRequest>,
    ) -> Result<Response<Self::ModuleCheckStream>, Status> {
        let shown = shown(&request);
        let (push, permit) = self.read_push(request).await?;
        let events = self.backend.module_check(push, permit, shown.data);
        Ok(Response::new(events.map(|event| event.map_err(of_error)).boxed()))
    }

    async fn module_trial(
        &self,
        request: Request<pb::ModuleTrialRequest>,
    ) -> Result<Response<pb::ModuleTrialResponse>, Status> {
        let shown = shown(&request);
        let report = self.backend.module_trial(request.into_inner().name).await;
        let mut report = report.map_err(of_error)?;

        let outcome = report.activation.as_mut().and_then(|row| row.outcome.as_mut());
        if let Some(Outcome::Refused(refused)) = outcome {
            shown.files.withhold_words(refused);
        }
        if !shown.data && !report.details.is_empty() {
            report.details.clear();
            report.details_missing =
                "only operators with the right \"backup\" see requests and messages".into();
        }
        Ok(Response::new(report))
    }

    async fn module_retry(
        &self,
        request: Request<pb::ModuleRetryRequest>,
    ) -> Result<Response<pb::ModuleRetryResponse>, Status> {
        expect_short(request.get_ref().without.iter())?;
        let call = Call::RetryModules(request.into_inner());
        let retried = self.backend.operate(call).await.map_err(of_error)?.names;
        Ok(Response::new(pb::ModuleRetryResponse { retried }))
    }

    async fn module_drop(
        &self,
        request: Request<pb::ModuleDropRequest>,
    ) -> Result<Response<pb::ModuleDropResponse>, Status> {
        let drop =
            pb::ModuleDropRequest { dropped_by: named(&request, ""), ..request.into_inner() };
        self.backend.operate(Call::DropModule(drop)).await.map_err(of_error)?;
        Ok(Response::new(pb::ModuleDropResponse {}))
    }

    async fn change_member(
        &self,
        request: Request<pb::MemberChange>,
    ) -> Result<Response<pb::MemberChangeResponse>, Status> {
        let call = Call::ChangeMember(request.into_inner());
        let done = self.backend.operate(call).await.map_err(of_error)?.names.concat();
        Ok(Response::new(pb::MemberChangeResponse { done }))
    }

    async fn recover(
        &self,
        request: Request<pb::RecoverRequest>,
    ) -> Result<Response<pb::RecoverResponse>, Status> {
        self.backend.recover(request.into_inner()).await.map(Response::new).map_err(of_error)
    }

    async fn backup(
        &self,
        request: Request<pb::BackupRequest>,
    ) -> Result<Response<Self::BackupStream>, Status> {
        let consistency = match request.metadata().get("balsa-consistency") {
            Some(asked) if asked == "stale" => Consistency::Stale { min_index: 0 },
            _ => Consistency::Linearizable,
        };
        let chunks = self.backend.backup(consistency).await.map_err(of_error)?;
        let chunks = chunks.map(|chunk| match chunk {
            Ok(data) => Ok(pb::BackupChunk { data }),
            Err(BackupError::Fault(fault)) => Err(Status::data_loss(fault.to_string())),
            Err(error @ BackupError::TooSlow) => Err(Status::resource_exhausted(error.to_string())),
        });
        let mut response = Response::new(chunks.boxed());
        let cluster_id = self.backend.cluster_id().parse().expect("hex digits are ASCII");
        response.metadata_mut().insert("balsa-cluster", cluster_id);
        Ok(response)
    }

    async fn follow_log(
        &self,
        request: Request<pb::FollowLogRequest>,
    ) -> Result<Response<Self::FollowLogStream>, Status> {
        let entries =
            self.backend.follow_log(request.into_inner().after).await.map_err(of_error)?;
        Ok(Response::new(entries.map(|entries| entries.map_err(of_error)).boxed()))
    }

    async fn audit(
        &self,
        request: Request<pb::AuditRequest>,
    ) -> Result<Response<Self::AuditStream>, Status> {
        let pb::AuditRequest { from, to } = request.into_inner();
        let entries = self.backend.audit(from, to);
        Ok(Response::new(entries.map(|entry| entry.map_err(of_error)).boxed()))
    }

    async fn logs(
        &self,
        request: Request<pb::LogsRequest>,
    ) -> Result<Response<Self::LogsStream>, Status> {
        let lines = self.backend.logs(request.into_inner()).map_err(of_error)?;
        Ok(Response::new(lines.map(|lines| lines.map_err(of_error)).boxed()))
    }

    async fn rows(
        &self,
        request: Request<pb::RowsRequest>,
    ) -> Result<Response<pb::RowsResponse>, Status> {
        rows::page(&self.backend, request.into_inner()).await.map(Response::new)
    }

    async fn edit_rows(
        &self,
        request: Request<pb::EditRowsRequest>,
    ) -> Result<Response<pb::EditRowsResponse>, Status> {
        let edit = pb::EditRowsRequest { edited_by: named(&request, ""), ..request.into_inner() };
        let done = self.backend.operate(Call::EditRows(edit)).await.map_err(of_error)?;
        Ok(Response::new(*done.edited.unwrap_or_default()))
    }

    async fn effects(
        &self,
        request: Request<pb::EffectsRequest>,
    ) -> Result<Response<pb::EffectsResponse>, Status> {
        let may_read_rows = shown(&request).data;
        let done = self.backend.operate(Call::Effects(request.into_inner())).await;
        let page = done.map_err(of_error)?.effects.unwrap_or_default();
        rows::show_effects(&self.backend, page, may_read_rows).await.map(Response::new)
    }

    async fn change_effects(
        &self,
        request: Request<pb::EffectsChange>,
    ) -> Result<Response<pb::EffectsChangeResponse>, Status> {
        let change = pb::EffectsChange { changed_by: named(&request, ""), ..request.into_inner() };
        let done = self.backend.operate(Call::ChangeEffects(change)).await;
        Ok(Response::new(done.map_err(of_error)?.changed.unwrap_or_default()))
    }

    async fn drop_responses(
        &self,
        request: Request<pb::DropResponsesRequest>,
    ) -> Result<Response<pb::DropResponsesResponse>, Status> {
        let dropped_by = named(&request, "");
        let request = pb::DropResponsesRequest { dropped_by, ..request.into_inner() };
        let done = self.backend.operate(Call::DropResponses(request)).await.map_err(of_error)?;
        Ok(Response::new(pb::DropResponsesResponse { more: done.has_more_responses }))
    }

    async fn close(
        &self,
        request: Request<pb::CloseRequest>,
    ) -> Result<Response<pb::CloseResponse>, Status> {
        let done = self.backend.operate(Call::Close(request.into_inner())).await;
        Ok(Response::new(done.map_err(of_error)?.close.unwrap_or_default()))
    }

    async fn console_token(
        &self,
        request: Request<pb::ConsoleTokenRequest>,
    ) -> Result<Response<pb::ConsoleTokenResponse>, Status> {
        let operator: Credential = request.extensions().get().cloned().unwrap_or_default();
        Ok(Response::new(pb::ConsoleTokenResponse {
            token: self.sessions.token(&operator, Instant::now()),
            client_addr: self.sessions.client_addr.clone(),
            tls: self.sessions.tls() == Mode::Required,
            remote_tls: self.sessions.tls() != Mode::Off && self.backend.policy().is_closed(),
        }))
    }
}

impl<B: AdminBackend> OperatorService<B> {
    /// Admits a push, and reads the module in its file.
    async fn read_push(
        &self,
        request: Request<pb::ModulePushRequest>,
    ) -> Result<(pb::ModulePushRequest, PushPermit), Status> {
        let permit = self.backend.push_permit().map_err(of_error)?;
        if request.get_ref().pushed_by.len() > PUSHED_BY_BYTES_MAX {
            return Err(refuse(format!("`pushed_by` has more than {PUSHED_BY_BYTES_MAX} bytes")));
        }
        expect_short(request.get_ref().allow.iter().chain(&request.get_ref().without))?;
        let pushed_by = named(&request, &request.get_ref().pushed_by);
        let mut push = pb::ModulePushRequest { pushed_by, ..request.into_inner() };
        if push.rollback.is_some() || push.cancel {
            return match push.wasm.is_empty() {
                true => Ok((push, permit)),
                false => Err(refuse("a push has either `wasm` or `rollback` or `cancel`".into())),
            };
        }
        let file = std::mem::take(&mut push.wasm).into();
        let wasm = tokio::task::spawn_blocking(move || binary::module(file)).await;
        let wasm = wasm.map_err(|error| Status::internal(error.to_string()))?;
        push.wasm = wasm.map_err(|error| refuse(format!("the pushed file {error}")))?;
        Ok((push, permit))
    }
}

/// The log keeps the ids and the names of nodes in a request.
fn expect_short<'a>(words: impl Iterator<Item = &'a String>) -> Result<(), Status> {
    if words.map(|word| word.len() + 1).sum::<usize>() > OPTIONS_BYTES_MAX {
        return Err(refuse(format!("`allow` and `without` have over {OPTIONS_BYTES_MAX} bytes")));
    }
    Ok(())
}

fn refuse(why: String) -> Status {
    of_error(ServiceError::Module(why))
}
