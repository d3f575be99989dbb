//! The way in for each call of a module's method: its headers, its caller, and then its request.

use std::mem;
use std::sync::Arc;
use std::task::Poll;

use balsa_protocol::limits::CALL_BYTES;
use balsa_replica::service::{Backend, Consistency, Execute, Lasting, Query};
use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue, Request};
use http_body_util::Either;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::compat::{self, Leaderless};
use super::record::CallRecord;
use super::shared::Core;
use crate::api::auth::credential::{Credential, Lease};
use crate::api::auth::senders;
use crate::api::schema::canonical;
use crate::api::schema::routes::Route;
use crate::api::wire::message::{self, ClientBody, RECEIVE_TIMEOUT, WantsMarks, late};
use crate::api::wire::metadata;
use crate::api::wire::requests::Requests;
use crate::api::wire::services::within;
use crate::api::wire::status::of_error;
use crate::transport::{Charge, Share, Usage};

/// A call whose caller may make it. Its request is not read yet.
pub(super) struct Admitted<'a, B> {
    pub(super) core: &'a Arc<Core<B>>,
    pub(super) usage: &'a Arc<Usage>,
    pub(super) record: &'a mut CallRecord,
    pub(super) headers: HeaderMap,
    body: ClientBody,
    charge: Charge,
    /// When the client stops waiting.
    pub(super) deadline: Option<Instant>,
    /// What the module gets of the headers.
    metadata: String,
    caller: Credential,
    /// Whether the caller gets the text of a trap.
    pub(super) shows_traps: bool,
    pub(super) leaderless: Leaderless,
    /// Whether its request has [`WantsMarks`].
    pub(super) wants_marks: bool,
}

/// Who reads a stream.
#[derive(Clone)]
pub(super) struct Client {
    pub(super) lease: Arc<Lease>,
    pub(super) shows_traps: bool,
    pub(super) usage: Arc<Usage>,
}

/// Reads the headers, and finds the caller, who must be allowed to call the method.
///
/// This only refuses early. What counts is the policy at a command's own index, and for a query
/// that of the state it reads.
pub(super) async fn admit<'a, B: Backend>(
    core: &'a Arc<Core<B>>,
    request: Request<ClientBody>,
    record: &'a mut CallRecord,
    usage: &'a Arc<Usage>,
) -> Result<Admitted<'a, B>, Status> {
    let (http::request::Parts { mut headers, mut extensions, .. }, body) = request.into_parts();
    let Route { method, options, request_metadata, .. } = &*record.route;

    let header_bytes: usize =
        headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
    let charge = usage.take(Share::Bytes, CALL_BYTES + header_bytes)?;

    let deadline = message::deadline(&headers, record.started)?;
    options.move_token(&mut headers);
    let metadata = metadata::of_request(request_metadata, &headers)?;
    let sender = senders::caller(options.webhook.as_deref(), extensions.remove())?;

    let leaderless = Leaderless::of(options, &headers);
    leaderless.check(&core.backend)?;
    core.backend.rules_hold().map_err(of_error)?;

    let is_login = options.login()?.is_some();
    let check = || {
        let policy = core.backend.policy();
        // A login needs no rule, and its client may still send a token that has ended.
        if is_login {
            core.access.check_secrecy(usage, &policy)?;
            return Ok((false, Credential::default()));
        }
        if options.is_probe {
            return Ok((!policy.is_restricted(), Credential::default()));
        }
        let caller = core.access.admit(sender.as_ref(), &headers, usage, &policy, method)?;
        if let Some(wait) = options.wait()? {
            for method in [&wait.query].into_iter().chain(&wait.undo) {
                core.access.admit(sender.as_ref(), &headers, usage, &policy, method)?;
            }
        }
        Ok::<_, Status>((core.access.shows_traps(&caller, &policy), caller))
    };

    let mut checked = check();
    if checked.is_err() {
        // An issuer's keys or the access rules may have changed a moment ago.
        Box::pin(core.catch_up(&headers, deadline, usage)).await?;
        checked = check();
    }
    let (shows_traps, caller) = checked.map_err(|refusal| {
        let is_anonymous = sender.is_none()
            && !headers.contains_key(AUTHORIZATION)
            && usage.connection().certificate.is_none();
        if is_anonymous { compat::ask_for_login(&core.backend, options, refusal) } else { refusal }
    })?;

    Ok(Admitted {
        core,
        usage,
        record,
        headers,
        body,
        charge,
        deadline,
        metadata,
        caller,
        shows_traps,
        leaderless,
        wants_marks: extensions.get::<WantsMarks>().is_some(),
    })
}

impl<B: Backend> Admitted<'_, B> {
    /// The caller of a call that may last.
    pub(super) fn client(&self) -> Client {
        let Self { core, usage, shows_traps, .. } = *self;
        let lease = Lease::new(self.caller.clone(), &core.access, usage, &core.backend);
        Client { lease, shows_traps, usage: Arc::clone(usage) }
    }

    /// Whether the call is known to be gRPC itself, so that nothing translates its response.
    pub(super) fn is_untranslated(&self) -> bool {
        matches!(self.body, Either::Left(_))
    }

    /// Gives up the headers, and returns the charge for them and the request.
    pub(super) fn release(&mut self) -> Charge {
        self.headers = HeaderMap::new();
        mem::replace(&mut self.charge, self.usage.charge(Share::Bytes))
    }

    /// The command, with its request.
    pub(super) async fn command(&mut self) -> Result<Execute, Status> {
        // A command that waits would hold up its sequence.
        let key = match self.record.route.options.wait()? {
            Some(_) => message::key(&self.headers)?,
            None => message::key_of_one(&self.headers)?,
        };
        let request = self.request().await?;

        Ok(Execute {
            canonical_hash: match key {
                Some(_) => canonical::hash(&self.record.route, &request).await,
                None => Bytes::new(),
            },
            key,
            request,
            deadline: self.deadline.map(Instant::into_std),
            trace: self.record.span.as_ref().map(|span| span.parent()),
            ..self.template()?
        })
    }

    /// What all commands of this call have in common.
    pub(super) fn template(&self) -> Result<Execute, Status> {
        Ok(Execute {
            method: self.record.route.method.path.clone(),
            caller: self.caller.name.clone(),
            claims: self.caller.claims.clone(),
            metadata: self.metadata.clone(),
            first_sent_ms: message::first_sent_ms(&self.headers)?,
            call_deadline: self.deadline.map(Instant::into_std),
            host: self.usage.host(),
            client: self.usage.caller(),
            is_lasting: self.record.route.options.has_lasting_streams(),
            ..Execute::default()
        })
    }

    /// The query, with its request.
    pub(super) async fn query(&mut self) -> Result<Query, Status> {
        let mut consistency = self.consistency()?;
        let request = self.request().await?;
        if self.record.route.options.is_stale(&request) {
            self.prefer_stale();
            consistency = message::consistency(&self.headers)?;
        }
        Ok(self.query_of(request, consistency))
    }

    pub(super) fn query_of(&self, request: Bytes, consistency: Consistency) -> Query {
        Query {
            consistency,
            request,
            method: self.record.route.method.path.clone(),
            caller: self.caller.name.clone(),
            claims: self.caller.claims.clone(),
            metadata: self.metadata.clone(),
            client: self.charge.caller(),
            lasting: self.lasting(),
            wants_marks: self.wants_marks,
            watch: None,
            deadline: self.deadline.map(Instant::into_std),
        }
    }

    fn lasting(&self) -> Option<Lasting> {
        let options = &self.record.route.options;
        // On a node that is cut off, the last mark would stand for ever.
        (options.has_lasting_streams() && !self.wants_marks).then(|| Lasting {
            is_stale_without_leader: options.is_stale_without_leader
                && !self.headers.contains_key("balsa-consistency")
                && !self.headers.contains_key("balsa-min-index"),
        })
    }

    /// The consistency of a query, as far as it does not depend on the request.
    pub(super) fn consistency(&mut self) -> Result<Consistency, Status> {
        let Route { method, options, .. } = &*self.record.route;
        // The replica decides for each message of such a stream: a leader may come back.
        let lasts = method.streaming && self.lasting().is_some();
        if options.is_stale_without_leader && !lasts && self.core.backend.is_leaderless() {
            self.prefer_stale();
        }
        message::consistency(&self.headers)
    }

    /// Makes this a stale read, unless its headers say otherwise.
    fn prefer_stale(&mut self) {
        self.headers.entry("balsa-consistency").or_insert(HeaderValue::from_static("stale"));
    }

    /// The stream of requests, until `closing`. The first can be far off, so this gives up the
    /// headers.
    pub(super) fn requests(&mut self, closing: CancellationToken) -> Result<Requests, Status> {
        let body = mem::replace(&mut self.body, Either::Right(Default::default()));
        let requests = Requests::open(body, &self.headers, self.usage, closing);
        self.release();
        requests
    }

    /// The request. While it arrives, the caller's credential may lapse.
    pub(super) async fn request(&mut self) -> Result<Bytes, Status> {
        let message = match self.record.route.method.collects() {
            true => Box::pin(self.messages()).await?,
            false => self.message().await?,
        };
        self.core.access.check_again(&self.caller, || self.core.backend.policy())?;
        Ok(message)
    }

    /// All messages of a stream of requests, as one. Its client may pause between them.
    async fn messages(&mut self) -> Result<Bytes, Status> {
        let requests = self.requests(self.usage.link.closing.clone())?;
        let all = within(self.deadline, requests.collect()).await??;
        self.charge.add(CALL_BYTES + all.len())?;
        Ok(all)
    }

    /// The request message, unless it takes too long.
    async fn message(&mut self) -> Result<Bytes, Status> {
        let mut reading =
            std::pin::pin!(message::read(&mut self.body, &self.headers, &mut self.charge));
        // The message of most calls came with their headers: no need for a timer then.
        if let Poll::Ready(message) = futures::poll!(reading.as_mut()) {
            return message;
        }
        let timeout = self.record.started + RECEIVE_TIMEOUT;
        let timeout = self.deadline.map_or(timeout, |deadline| deadline.min(timeout));
        timeout_at(timeout, reading).await.unwrap_or_else(|_| Err(late()))
    }
}
