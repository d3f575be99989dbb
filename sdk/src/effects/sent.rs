//! What a module has sent, as its `effects_invariant` sees it.

use prost::Message;
use prost::bytes::Bytes;

use super::response::Protocol;
use super::{Handler, Outcome, Response, Target};
use crate::abi;
use crate::context::View;
use crate::outlined;
use crate::private::EffectsInvariant;
use crate::rpc::Rpc;
use crate::status::Status;
use crate::value::Value;

/// All effects of a module on a test host, waiting and ended, in the order of their log entries.
/// The `effects_invariant` of [`export!`](crate::export!) gets them.
#[derive(Debug)]
pub struct Effects(Vec<abi::Sent>);

/// One of those. A target that honours idempotency keys acts once for all with the same key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Sent<Tag = (), R = Response> {
    /// Its `idempotency-key`.
    pub key: String,
    /// What its handler gets.
    pub tag: Tag,
    /// The HTTP method, or `GRPC`.
    pub method: String,
    /// Percent-encoded, with the query.
    pub path: String,
    /// Those that the module has set.
    pub headers: Vec<(String, String)>,
    /// For gRPC, see [`message`](Self::message).
    pub body: Bytes,
    /// `None` while it waits.
    pub outcome: Option<Outcome<R>>,
    /// The target has answered with HTTP 2xx or gRPC's OK, whatever the handler made of that.
    pub has_succeeded: bool,
    /// False only once it is [certain](View::is_outcome_certain) that the target has refused it or
    /// never got it.
    pub may_have_acted: bool,
    /// The module has [withdrawn](Target::withdraw) it. The target may have acted all the same.
    pub is_withdrawn: bool,
    /// It has ended, and its handler, if any, has succeeded. Until then the module cannot know.
    pub is_handled: bool,
}

impl Effects {
    /// The effects for a handler. Fails, as the handler would, on a tag or answer it cannot decode.
    pub fn of<Tag: Value, R: Protocol>(
        &self,
        handler: &Handler<Tag, R>,
    ) -> Result<Vec<Sent<Tag, R>>, Status> {
        let name = handler.listed_name()?;
        self.select(|it| it.handler == name, Tag::from_stored)
    }

    /// The HTTP requests to a target, with or without a handler.
    pub fn http(&self, target: &Target) -> Result<Vec<Sent>, Status> {
        self.select(|it| it.target == target.name && !it.is_grpc(), |_| Ok(()))
    }

    /// The calls of a method of gRPC.
    pub fn grpc<In, Out: Message + Default>(
        &self,
        target: &Target,
        rpc: Rpc<In, Out>,
    ) -> Result<Vec<Call<Out>>, Status> {
        self.select(
            |it| it.target == target.name && it.is_grpc() && it.path == rpc.path,
            |_| Ok(()),
        )
    }

    fn select<Tag, R: Protocol>(
        &self,
        is_wanted: impl Fn(&abi::Effect) -> bool,
        read_tag: ReadTag<Tag>,
    ) -> Result<Vec<Sent<Tag, R>>, Status> {
        let wanted = self.0.iter().filter(|it| it.effect.as_ref().is_some_and(&is_wanted));
        wanted.map(|it| Sent::new(it, read_tag)).collect()
    }
}

type Call<Out> = Sent<(), Result<Out, Status>>;
type ReadTag<Tag> = fn(Bytes) -> Result<Tag, Status>;

impl<Tag, R: Protocol> Sent<Tag, R> {
    fn new(sent: &abi::Sent, read_tag: ReadTag<Tag>) -> Result<Self, Status> {
        let abi::Sent { key, effect, response, reason, .. } = sent.clone();
        let abi::Effect { method, path, headers, body, tag, .. } = effect.unwrap_or_default();
        let outcome = match response {
            Some(response) => Some(Outcome::Answered(R::from_wire(response)?)),
            None => sent.has_ended.then(|| Outcome::Unknown { key: key.clone(), reason }),
        };
        Ok(Self {
            key,
            tag: read_tag(tag).map_err(|error| error.at("the tag"))?,
            method,
            path,
            headers: headers.into_iter().map(|header| (header.name, header.value)).collect(),
            body,
            outcome,
            has_succeeded: sent.has_succeeded(),
            may_have_acted: sent.may_have_acted(),
            is_withdrawn: sent.is_withdrawn,
            is_handled: sent.is_handled,
        })
    }

    /// The message of a gRPC request.
    pub fn message<M: Message + Default>(&self) -> Result<M, Status> {
        outlined::decode(self.body.clone())
            .map_err(|error| Status::internal(format!("the request does not decode: {error}")))
    }
}

/// Runs an invariant with the input of `balsa_check_effects`.
pub fn check(ctx: &View, input: Bytes, invariant: EffectsInvariant) -> Result<(), Status> {
    invariant(ctx, &Effects(abi::SentEffects::from_stored(input)?.effects))
}
