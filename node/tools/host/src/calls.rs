//! Commands and queries.

use balsa_engine::command::{Executed, Outcome, Refusal};
use balsa_engine::policy;
use balsa_engine::state_machine::QueryError;
use balsa_engine::wasm::{HostFault, MethodKind};
use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::limits::{IDEMPOTENCY_KEY_BYTES_MAX, REQUEST_BYTES_MAX};
use bytes::Bytes;

use crate::{Call, Called, Error, Host, entries, lines};

/// The request of a method that answers a stream of requests with one message.
pub fn collect(requests: &[Bytes]) -> Bytes {
    let mut all = Vec::new();
    prost::encoding::bytes::encode_repeated(1, requests, &mut all);
    all.into()
}

impl Host {
    /// Calls a method of any shape. A command takes one index, and a query none. Each message of a
    /// stream of commands is a call of its own.
    pub fn call(&mut self, call: &Call) -> Result<Called, Error> {
        self.admit(&call.caller)?;
        let view = self.view();
        let Some((_, active, method)) = view.registry().resolve(&call.method) else {
            return Err(Error::Invalid(format!("no active module serves {}", call.method)));
        };
        within("a request", call.request.len(), REQUEST_BYTES_MAX)?;
        within("an idempotency key", call.key.len(), IDEMPOTENCY_KEY_BYTES_MAX)?;
        let call = pb::Call {
            method: call.method.clone(),
            request: call.request.clone(),
            key: call.key.clone(),
            caller: call.caller.name.clone(),
            claims: lines::claims(&call.caller.claims)?,
            metadata: lines::metadata(active.module.request_metadata(), &call.metadata)?,
            ..pb::Call::default()
        };
        match method.kind {
            MethodKind::Command => {
                let reply = self.log(Kind::Call(call))?;
                let (outcome, metadata) = entries::outcome(&reply);
                let (detail, replayed) = (reply.trap_detail, reply.replayed);
                Ok(Called { detail, replayed, metadata, ..Called::new(reply.index, outcome) })
            }
            MethodKind::Query if method.streaming => self.leader.streams.open(&view, call),
            MethodKind::Query => {
                let ran = view.query(&call.method, caller(&call), call.request.clone(), None);
                Ok(Called::of_query(view.index(), ran)?)
            }
        }
    }
}

impl Called {
    pub(crate) fn new(index: u64, outcome: Outcome) -> Self {
        let (metadata, messages) = (Vec::new(), Vec::new());
        Self { outcome, detail: None, index, replayed: false, metadata, messages, stream: None }
    }

    pub(crate) fn of_query(
        index: u64,
        ran: Result<Executed, QueryError>,
    ) -> Result<Self, HostFault> {
        match ran {
            Ok(Executed { outcome, trap_detail: detail, metadata, .. }) => {
                Ok(Self { detail, metadata, ..Self::new(index, outcome) })
            }
            Err(QueryError::NotAllowed) => {
                Ok(Self::new(index, Outcome::Refused(Refusal::NotAllowed)))
            }
            // The method was looked up, and there is no deadline.
            Err(error) => Err(HostFault(error.to_string())),
        }
    }
}

pub(crate) fn caller(call: &pb::Call) -> policy::Caller<'_> {
    policy::Caller { name: &call.caller, claims: &call.claims, metadata: &call.metadata }
}

pub(crate) fn within(what: &str, bytes: usize, max: usize) -> Result<(), Error> {
    if bytes > max {
        return Err(Error::Invalid(format!("{what} has at most {max} bytes, and not {bytes}")));
    }
    Ok(())
}
