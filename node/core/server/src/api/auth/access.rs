//! Access control: TLS, the names of callers, and the rules of the policy.
//!
//! Refused calls and operators' calls are logged with the target `balsa::audit`.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use balsa_engine::policy::{INSIDER, OPERATOR, Policy, ROWS};
use balsa_engine::wasm::{Method, MethodKind};
use balsa_protocol::admin::operator_server;
use balsa_protocol::limits::METHOD_BYTES_MAX;
use balsa_protocol::peer::peer_server;
use balsa_protocol::{DOMAIN, Reason};
use balsa_replica::service::{Audience, ServiceError};
use balsa_tls::{Identity, Mode, Presented};
use http::HeaderMap;
use tokio_util::sync::CancellationToken;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};
use tonic_types::StatusExt;

use super::credential::{Credential, Proof};
use super::issuers::{Invalid, Issuers};
use super::made_up::MadeUpUsers;
use super::origins::Origins;
use super::outsiders::Outsiders;
use super::senders::Senders;
use super::sessions::Sessions;
use crate::api::wire::message::once;
use crate::api::wire::status::{failure, not_allowed_anonymously, of_error};
use crate::api::wire::{STREAM_WINDOW_BYTES, split};
use crate::config::RIGHTS;
use crate::password::{USER_PREFIX, has_user, owner};
use crate::transport::{AUDIT, Refusals, Share, Usage};

/// Reads the whole state.
pub(crate) const DEEP_CHECK: &str = "/balsa.admin.v1.Admin/DeepCheck";

/// The longest name of a caller. It is in the log with each of its commands.
const NAME_BYTES_MAX: usize = 1024;

/// What a port requires of its callers: by default, nothing.
#[derive(Clone, Default)]
pub(crate) struct Access {
    /// The TLS of the port.
    pub(crate) tls: Identity,
    /// The issuers of JWTs.
    pub(crate) issuers: Issuers,
    /// The senders of webhooks.
    pub(crate) senders: Senders,
    /// Operators' sessions in the console.
    pub(crate) sessions: Sessions,
    /// Web pages that may call the port.
    pub(crate) origins: Origins,
    /// The users of `balsa dev`.
    pub(crate) made_up: MadeUpUsers,
    /// Who would lose access if the cluster were closed.
    pub(crate) outsiders: Outsiders,
}

/// What a caller sees beyond what anyone does.
#[derive(Clone, Copy, Default)]
pub(crate) struct Shown {
    /// Keys and errors of modules' tasks, which are data of clients.
    pub(crate) data: bool,
    /// Errors that quote files, in which there may be a pasted secret.
    pub(crate) files: Audience,
}

impl Access {
    /// Refuses a call in plaintext, if the port requires TLS.
    pub(crate) fn check_tls(&self, usage: &Usage) -> Result<(), Status> {
        if usage.connection().encrypted || !self.requires_tls() {
            return Ok(());
        }
        let message = "this port requires TLS: use https://HOST:PORT, and --ca FILE if its \
                       certificate is from a private CA";
        Err(failure(Reason::TlsRequired, message))
    }

    /// Refuses a token or a password that has crossed a network in plaintext, so that its client
    /// is corrected before it is put to use. An open cluster and `"off"` allow that.
    pub(crate) fn check_secrecy(&self, usage: &Usage, policy: &Policy) -> Result<(), Status> {
        let connection = usage.connection();
        let is_secret = connection.encrypted || connection.is_loopback || connection.is_local;
        if is_secret || !policy.is_closed() || self.tls.mode() == Mode::Off {
            return Ok(());
        }
        let message = "this cluster accepts tokens and passwords only with TLS: use \
                       https://HOST:PORT and its ca.crt (docs/operating/security.md#closed-by-default)";
        Err(failure(Reason::TlsRequired, message))
    }

    /// Returns the caller, if it may call this method of a module. The `sender` of a webhook is
    /// the caller, whatever token or certificate it has.
    pub(crate) fn admit(
        &self,
        sender: Option<&Credential>,
        headers: &HeaderMap,
        usage: &Usage,
        policy: &Policy,
        method: &Method,
    ) -> Result<Credential, Status> {
        self.survey_client(headers, usage, policy);
        let credential =
            sender.cloned().map_or_else(|| self.identify(headers, usage, policy), Ok)?;
        if policy.may_call(credential.caller(), &method.path, method.kind) {
            return Ok(credential);
        }
        let method = method.path.trim_start_matches('/');
        let mut needed = format!("call = [{method:?}]");
        if policy.is_closed() && credential.name.is_empty() {
            needed += ", or a pod's token (docs/operating/security.md#closed-by-default)";
        }
        Err(not_allowed(&credential.name, method, &needed))
    }

    /// Refuses a call to one of the node's own services, if the caller has no right to it. Returns
    /// the caller, if the method needs a right.
    pub(crate) async fn check(
        &self,
        path: &str,
        headers: &HeaderMap,
        usage: &Usage,
        policy: &Policy,
    ) -> Result<Option<Credential>, Status> {
        self.check_tls(usage)?;
        let identify = async || {
            self.look_for_key(headers).await;
            self.identify(headers, usage, policy)
        };
        match split(path) {
            Some((peer_server::SERVICE_NAME, _)) if self.requires_tls() => {
                let node = self.by_certificate(usage, policy)?;
                if self.tls.is_node(&node.name) {
                    return Ok(Some(node));
                }
                let message = "only nodes with a certificate of this cluster may call this";
                Err(failure(Reason::NotAllowed, message))
            }
            Some((operator_server::SERVICE_NAME, method)) => {
                let credential = identify().await?;
                self.check_operator(&credential, method, policy)?;
                self.survey_operator(&credential, method, usage, policy);
                let (operator, from) = (&credential.name, address(usage.from));
                tracing::info!(target: AUDIT, operator, method, from, "operator's call");
                Ok(Some(credential))
            }
            _ if path == DEEP_CHECK && policy.is_restricted() => {
                let credential = identify().await?;
                let caller = credential.caller();
                let may = policy.names(caller)
                    || policy.may_call(caller, path, MethodKind::Command)
                    || self.may_operate(&credential, "backup", policy);
                let refused = || not_allowed(caller.name, "DeepCheck", "its name");
                if may { Ok(Some(credential)) } else { Err(refused()) }
            }
            _ => Ok(None),
        }
    }

    /// Returns the operator whose console session calls a method of `Operator`, or `None` without a
    /// session. Refuses methods that the operator may not call.
    pub(crate) fn check_session(
        &self,
        path: &str,
        headers: &HeaderMap,
        usage: &Usage,
        policy: &Arc<Policy>,
    ) -> Result<Option<Credential>, Status> {
        let Some((operator_server::SERVICE_NAME, method)) = split(path) else { return Ok(None) };
        // Otherwise, a session could renew itself for ever.
        if method == "ConsoleToken" {
            return Ok(None);
        }
        let authorization = once(headers, "authorization", Reason::Unauthenticated)?;
        let session = authorization.and_then(|value| value.strip_prefix("Bearer "));
        let operator = session.and_then(|it| self.sessions.operator(it, Instant::now()));
        let Some(operator) = operator else { return Ok(None) };
        self.check_secrecy(usage, policy)?;
        self.check_again(&operator, || Arc::clone(policy)).map_err(|lapsed| {
            let why = format!("this session has ended: {}", lapsed.message());
            failure(Reason::Unauthenticated, &why)
        })?;
        self.check_operator(&operator, method, policy)?;
        let (name, from) = (format!("console:{}", operator.name), address(usage.from));
        tracing::info!(target: AUDIT, operator = name, method, from, "operator's call");
        Ok(Some(operator))
    }

    /// Whether a request's bearer token is a session that has not ended. `None` without a token.
    pub(crate) fn is_session(&self, headers: &HeaderMap, policy: &Arc<Policy>) -> Option<bool> {
        let token = bearer(headers).ok().flatten()?;
        let operator = self.sessions.operator(token, Instant::now());
        Some(operator.is_some_and(|it| self.check_again(&it, || Arc::clone(policy)).is_ok()))
    }

    /// Refuses an operator without a right to the method.
    pub(crate) fn check_operator(
        &self,
        operator: &Credential,
        method: &str,
        policy: &Policy,
    ) -> Result<(), Status> {
        let rights = match method {
            // They return clients' data.
            "Backup" | "FollowLog" | "Audit" | "Rows" | "Logs" => &["backup"][..],
            "ModulePush" | "ModuleCheck" | "ModuleRetry" | "ModuleDrop" => &["modules"],
            // Without "backup", it has no details.
            "ModuleTrial" => &["modules", "backup"],
            "ChangeMember" => &["members"],
            "Effects" | "ChangeEffects" => &["effects"],
            "EditRows" => &[ROWS],
            // The session has no more rights than its operator.
            "ConsoleToken" => &RIGHTS,
            _ => &["*"],
        };
        if rights.iter().any(|right| self.may_operate(operator, right, policy)) {
            return Ok(());
        }
        let mut needed = format!("operate = [{:?}]", rights[0]);
        if rights[0] == ROWS {
            needed += ", which \"*\" does not include, or a node's socket (--socket)";
        }
        if !policy.is_restricted() {
            needed += "; the first rule also closes the cluster to all clients that have none";
        }
        Err(not_allowed(&operator.name, method, &needed))
    }

    /// In an open cluster without rules, anyone may operate through a port that does not require
    /// TLS, but not edit rows. Nodes always may, since they can do the same as peers.
    pub(crate) fn may_operate(&self, operator: &Credential, right: &str, policy: &Policy) -> bool {
        let is_open = !policy.is_restricted() && !self.requires_tls() && right != ROWS;
        is_open || self.is_node(operator) || policy.may_operate(operator.caller(), right)
    }

    pub(crate) fn is_node(&self, caller: &Credential) -> bool {
        self.tls.is_node(&caller.name)
    }

    /// Whether a caller gets the text and the backtrace of a panic, which can show others' data.
    pub(crate) fn shows_traps(&self, caller: &Credential, policy: &Policy) -> bool {
        !policy.is_restricted() || self.may_operate(caller, "modules", policy)
    }

    /// What the status and the history show to a caller, or to a console's session.
    pub(crate) fn shows(&self, headers: &HeaderMap, usage: &Usage, policy: &Arc<Policy>) -> Shown {
        if !policy.is_restricted() {
            let is_local = usage.connection().is_local;
            let files = if is_local { Audience::Operators } else { Audience::Open };
            return Shown { data: true, files };
        }
        let caller = {
            let token = bearer(headers).ok().flatten();
            match token.and_then(|it| self.sessions.operator(it, Instant::now())) {
                Some(it) => self
                    .check_secrecy(usage, policy)
                    .and_then(|()| self.check_again(&it, || Arc::clone(policy)))
                    .map(|()| it),
                None => self.identify(headers, usage, policy),
            }
        };
        let may = |right: &str| caller.as_ref().is_ok_and(|it| self.may_operate(it, right, policy));
        let is_operator = RIGHTS.into_iter().any(may);
        let files = if is_operator { Audience::Operators } else { Audience::Anyone };
        Shown { data: may("backup"), files }
    }

    /// Fails if a credential that was valid is not any more.
    pub(crate) fn check_again(
        &self,
        credential: &Credential,
        policy: impl FnOnce() -> Arc<Policy>,
    ) -> Result<(), Status> {
        if credential.session.as_ref().is_some_and(CancellationToken::is_cancelled) {
            return Err(failure(Reason::Unauthenticated, "its operator has ended the session"));
        }
        match &credential.proof {
            None => Ok(()),
            Some(Proof::Token(hash)) => {
                let is_same = owner(&policy(), hash).is_some_and(|[prefix, name]| {
                    credential.name.strip_prefix(prefix) == Some(name)
                });
                let why = "the bearer token was removed from balsa.toml, or replaced";
                if is_same { Ok(()) } else { Err(failure(Reason::Unauthenticated, why)) }
            }
            Some(Proof::Jwt(token)) => {
                self.issuers.accepts(token).map_err(invalid_token)?;
                if self.issuers.caller(token).map_err(invalid_token)? == credential.name {
                    return Ok(());
                }
                let why = "the token's [[issuer]] has another `name` now";
                Err(of_error(ServiceError::StreamEnded(why.into())))
            }
            Some(Proof::Certificate(certificate)) => self.check_certificate(certificate),
        }
    }

    /// Waits for the keys of an issuer, if the request's token has an unknown one.
    pub(crate) async fn look_for_key(&self, headers: &HeaderMap) {
        if let Ok(Some(token)) = bearer(headers) {
            self.issuers.look_for_key(token).await;
        }
    }

    /// Whether a request has a valid token. Fails for an invalid one, unless tokens are ignored.
    pub(crate) async fn has_token(
        &self,
        headers: &HeaderMap,
        usage: &Arc<Usage>,
        policy: &Policy,
    ) -> Result<bool, Status> {
        // The request is not read meanwhile, and this much of it may come.
        let _window = usage.take(Share::Bytes, STREAM_WINDOW_BYTES as usize)?;
        self.look_for_key(headers).await;
        let proof = self.identify(headers, usage, policy)?.proof;
        Ok(matches!(proof, Some(Proof::Token(_) | Proof::Jwt(_))))
    }

    /// The caller: `token:NAME`, `user:NAME`, [that of a JWT](Issuers::caller), the URI of a
    /// certificate, `cert:NAME`, or an anonymous one. A token takes precedence over a certificate,
    /// and an invalid token is an error.
    pub(crate) fn identify(
        &self,
        headers: &HeaderMap,
        usage: &Usage,
        policy: &Policy,
    ) -> Result<Credential, Status> {
        if usage.connection().is_local {
            return Ok(OPERATOR.into());
        }
        // The header is ignored until callers are configured, because proxies can pass on tokens
        // that are for other services.
        let has_callers =
            policy.is_restricted() || !policy.pb().tokens.is_empty() || !self.issuers.is_empty();
        let credential = match has_callers.then(|| bearer(headers)).transpose()?.flatten() {
            Some(token) => {
                self.check_secrecy(usage, policy)?;
                self.by_token(token, policy).map_err(invalid_token)?
            }
            None => self.by_certificate(usage, policy)?,
        };
        if credential.name.len() > NAME_BYTES_MAX || credential.name.contains(char::is_control) {
            let message = format!(
                "the caller's name has control characters or more than {NAME_BYTES_MAX} bytes"
            );
            return Err(failure(Reason::Unauthenticated, &message));
        }
        Ok(credential)
    }

    fn by_token(&self, token: &str, policy: &Policy) -> Result<Credential, Invalid> {
        let hash = blake3::hash(token.as_bytes());
        let (name, claims, proof) = match owner(policy, &hash) {
            Some(caller) => {
                let name = caller.concat();
                let claims = self.made_up.claims(&name)?;
                (name, claims, Proof::Token(hash))
            }
            None => {
                let token = self.issuers.verify(token)?;
                let claims = self.issuers.claims(&token, policy)?;
                (self.issuers.caller(&token)?, claims, Proof::Jwt(token))
            }
        };
        Ok(Credential { name, claims, proof: Some(proof), session: None })
    }

    /// Closes the connection if its certificate is not valid any more.
    fn by_certificate(&self, usage: &Usage, policy: &Policy) -> Result<Credential, Status> {
        let Some(certificate) = &usage.connection().certificate else {
            return Ok(Credential::default());
        };
        self.check_certificate(certificate).inspect_err(|_| usage.link.closing.cancel())?;
        if self.senders.has_caller(&certificate.name) {
            let why = "the certificate's URI is the name of a [[webhook]]";
            return Err(failure(Reason::Unauthenticated, why));
        }
        if certificate.name.strip_prefix(USER_PREFIX).is_some_and(|name| has_user(policy, name)) {
            let why = "the certificate's URI is the name of a [[user]]";
            return Err(failure(Reason::Unauthenticated, why));
        }
        let proof = Some(Proof::Certificate(Arc::clone(certificate)));
        let is_insider = policy.is_closed() && self.tls.is_node(&certificate.name);
        let claims = if is_insider { INSIDER.into() } else { String::new() };
        Ok(Credential { claims, proof, ..certificate.name.as_str().into() })
    }

    /// Clients retry this error: they may have a newer certificate for their next connection.
    fn check_certificate(&self, certificate: &Presented) -> Result<(), Status> {
        certificate.check(&self.tls).map_err(|why| {
            let why = format!("the certificate of this connection is not valid any more: {why}");
            of_error(ServiceError::StreamEnded(why))
        })
    }

    fn requires_tls(&self) -> bool {
        self.tls.mode() == Mode::Required
    }
}

/// The token of a request, if it has `authorization`.
fn bearer(headers: &HeaderMap) -> Result<Option<&str>, Status> {
    let value = once(headers, "authorization", Reason::Unauthenticated)?;
    match value.map(|value| value.split_once(' ').unwrap_or_default()) {
        None => Ok(None),
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => Ok(Some(token)),
        Some(_) => Err(failure(Reason::Unauthenticated, "authorization is not `Bearer TOKEN`")),
    }
}

fn invalid_token(why: Invalid) -> Status {
    let message = format!("the bearer token is not valid: {why}");
    let mut status = failure(Reason::Unauthenticated, &message);
    // Tells an OAuth client to get a new one (RFC 6750).
    let challenge = MetadataValue::from_static(r#"Bearer realm="balsa", error="invalid_token""#);
    status.metadata_mut().insert("www-authenticate", challenge);
    status
}

fn address(from: Option<IpAddr>) -> Option<tracing::field::DisplayValue<IpAddr>> {
    from.map(tracing::field::display)
}

/// The error for a caller without a rule that grants `right`.
fn not_allowed(caller: &str, method: &str, right: &str) -> Status {
    let why = format!("may not call {method}: it needs an [[allow]] in balsa.toml with {right}");
    match caller {
        "" => not_allowed_anonymously(&format!("an anonymous caller {why}")),
        _ => failure(Reason::NotAllowed, &format!("{caller} {why}")),
    }
}

/// Logs a call that ended with `status`, if the node refused its caller. A module's own errors are
/// not logged.
pub(crate) fn log_refusal(path: &str, from: Option<IpAddr>, status: &Status) {
    static CALLS: Refusals = Refusals::per_second(20);
    if matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied)
        && status.get_details_error_info().is_some_and(|info| info.domain == DOMAIN)
        && CALLS.may_log()
    {
        let (method, from) = (&path[..path.floor_char_boundary(METHOD_BYTES_MAX)], address(from));
        tracing::warn!(target: AUDIT, method, from, why = status.message(), "call refused");
    }
}
