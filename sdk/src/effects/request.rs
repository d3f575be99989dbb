//! Targets, and the requests that a module builds for them.

use std::fmt;
use std::hint::black_box;
use std::marker::PhantomData;

use prost::Message;
use prost::bytes::Bytes;

use super::handler::Handler;
use super::response::{Protocol, Response};
use crate::abi::{self, Effect, Header};
use crate::context::Context;
use crate::imports;
use crate::rpc::Rpc;
use crate::status::Status;
use crate::value::Value;

/// A service outside the cluster: `const MAIL: Target = Target::new("mail");`
///
/// Its `[[target]]` in `balsa.toml` has the URL and the secrets. The path of a request is appended
/// to that URL, and is empty or begins with `/`. It is a constant: add users' text with
/// [`Request::segment`] and [`Request::query`].
///
/// A target that is a constant is declared to the nodes, which warn if `balsa.toml` lacks it.
/// Tests and `balsa status` report the use of any other.
#[derive(Clone, Copy)]
pub struct Target {
    pub(super) name: &'static str,
    /// `<balsa.sends NAME>`. The linker keeps it if the target is used, and nodes look for it.
    mark: [u8; MARK_BYTES],
}

/// Enough for the longest valid name.
const MARK_BYTES: usize = 80;

impl fmt::Debug for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Target").field(&self.name).finish()
    }
}

impl Target {
    /// Names a target.
    pub const fn new(name: &'static str) -> Self {
        const START: &[u8] = b"<balsa.sends ";
        let mut mark = [b'>'; MARK_BYTES];
        let (start, rest) = mark.split_at_mut(START.len());
        if name.len() < rest.len() {
            start.copy_from_slice(START);
            rest.split_at_mut(name.len()).0.copy_from_slice(name.as_bytes());
        }
        Self { name, mark }
    }

    /// Begins a GET request.
    pub fn get(&self, path: &'static str) -> Request {
        self.request("GET", path)
    }

    /// Begins a POST request.
    pub fn post(&self, path: &'static str) -> Request {
        self.request("POST", path)
    }

    /// Begins a PUT request.
    pub fn put(&self, path: &'static str) -> Request {
        self.request("PUT", path)
    }

    /// Begins a PATCH request.
    pub fn patch(&self, path: &'static str) -> Request {
        self.request("PATCH", path)
    }

    /// Begins a DELETE request.
    pub fn delete(&self, path: &'static str) -> Request {
        self.request("DELETE", path)
    }

    /// Begins a gRPC request: `PAYMENTS.grpc(PaymentsClient::CHARGE, &charge)`.
    pub fn grpc<In: Message, Out>(
        &self,
        rpc: Rpc<In, Out>,
        message: &In,
    ) -> Request<Result<Out, Status>> {
        let mut request = self.request(abi::GRPC, rpc.path);
        request.effect.body = message.encode_to_vec().into();
        request
    }

    /// Ends the attempts of this module's waiting effects with `key`, if this command succeeds.
    ///
    /// Their handlers still run once. They get the answer to an attempt that was under way, or
    /// [`Unknown`](super::Outcome::Unknown). With [`is_outcome_certain`], the request never arrived.
    ///
    /// Nothing happens if the effect has ended. Nor if it has no [chosen key](Request::key), and was
    /// sent by a version that never calls `withdraw`. Traps where [`Request::send`] does.
    ///
    /// [`is_outcome_certain`]: crate::View::is_outcome_certain
    pub fn withdraw(&self, _: &mut Context, key: &str) {
        imports::withdraw(self.name, key);
    }

    fn request<R>(&self, method: &str, path: &str) -> Request<R> {
        black_box(&self.mark);
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        let (target, method, path) = (self.name.into(), method.into(), path.into());
        let effect = Effect { target, method, path, ..Effect::default() };
        Request { effect, query: query.into(), key: None, types: PhantomData }
    }
}

type SendKeyed = fn(Effect, &str) -> Result<String, Status>;

/// A request to a [`Target`], with an answer of type `R`. It can be sent once `N` is [`Named`].
#[derive(Debug, Clone)]
#[must_use = "a request does nothing until it is sent"]
pub struct Request<R = Response, N = Unnamed> {
    effect: Effect,
    query: String,
    /// With its import, so that a module which chooses no key does not contain it.
    key: Option<(String, SendKeyed)>,
    types: PhantomData<fn() -> (R, N)>,
}

/// Marks a [`Request`] that has neither a [name](Request::name) nor a [key](Request::key) yet.
#[derive(Debug, Clone, Copy)]
pub struct Unnamed;

/// Marks a [`Request`] that has a [name](Request::name) or a [key](Request::key).
#[derive(Debug, Clone, Copy)]
pub struct Named;

#[doc(hidden)]
#[diagnostic::on_unimplemented(
    message = "this effect has neither a name nor a key",
    label = "add `.name(..)` before this call",
    note = "the name says who or what the effect is for: `.name(&format!(\"pay-{{payee}}\"))`",
    note = "its idempotency key is derived from the name, so that a restore cannot pay twice"
)]
pub trait HasName {}

#[diagnostic::do_not_recommend]
impl HasName for Named {}

impl<N> Request<Response, N> {
    /// Appends one segment to the path, and encodes it. Sending fails if a server could read it as
    /// another path: if it is empty or only dots, or has `/`, `\`, `%XX` or a control character.
    pub fn segment(mut self, text: &str) -> Self {
        let path = &mut self.effect.path;
        if !path.ends_with('/') {
            path.push('/');
        }
        // The host refuses `/users//`. It accepts `/users/`, which can mean all users.
        if text.is_empty() {
            path.push('/');
        }
        encode(path, text);
        self
    }

    /// Appends a constant to the path as it is, such as `/refunds` or `:cancel` after a segment.
    pub fn path(mut self, rest: &'static str) -> Self {
        self.effect.path.push_str(rest);
        self
    }

    /// Adds a parameter to the query, and encodes its name and value.
    pub fn query(mut self, name: &str, value: &str) -> Self {
        add_field(&mut self.query, name, value);
        self
    }

    /// Sets the body, of at most 1 MiB, and its `content-type`.
    pub fn body(mut self, content_type: &str, body: impl Into<Bytes>) -> Self {
        self.effect.body = body.into();
        self.header("content-type", content_type)
    }

    /// Sets the body to these names and values, as `application/x-www-form-urlencoded`.
    pub fn form(self, fields: &[(&str, &str)]) -> Self {
        let mut body = String::new();
        fields.iter().for_each(|(name, value)| add_field(&mut body, name, value));
        self.body("application/x-www-form-urlencoded", body)
    }
}

impl<R: Protocol, N> Request<R, N> {
    /// Sets a header, or metadata of gRPC. The value must be printable ASCII. `ABI.md` lists the
    /// reserved names, such as `host` and `authorization`.
    pub fn header(mut self, name: &'static str, value: &str) -> Self {
        let name = name.to_ascii_lowercase();
        self.effect.headers.retain(|header| header.name != name);
        self.effect.headers.push(Header { name, value: value.into() });
        self
    }

    /// Names the effect by who or what it is for, such as `pay-ann`, in 1 to 1024 bytes. Use no
    /// generated id or time: those differ if the code runs again after a restore.
    ///
    /// The idempotency key is derived from the name and from the client's call, the timer's run or
    /// the earlier effect. So the name must be unique only within this run. It is not sent.
    ///
    /// ```compile_fail
    /// # use balsa_sdk::{Context, effects::Target};
    /// # fn pay(ctx: &mut Context) {
    /// Target::new("bank").post("/payouts").send_and_forget(ctx);
    /// # }
    /// ```
    pub fn name(mut self, name: &str) -> Request<R, Named> {
        self.effect.name = name.into();
        self.named()
    }

    /// Chooses the idempotency key, such as `renewal-17-3`, in place of a [name](Self::name). The
    /// target then recognizes the request from whichever command sends it.
    ///
    /// It has 1 to 128 letters, digits or `-_:`, and begins with a letter or digit. The target gets
    /// it as it is, so it must differ from the keys of all other senders with the same account.
    pub fn key(mut self, key: &str) -> Request<R, Named> {
        self.key = Some((key.into(), imports::send_keyed));
        self.named()
    }

    fn named(self) -> Request<R, Named> {
        let Self { effect, query, key, .. } = self;
        Request { effect, query, key, types: PhantomData }
    }

    /// Has the request sent if this command succeeds, and returns its `idempotency-key`. `handler`
    /// gets the outcome and `tag`, which is at most 16 KiB and is not sent.
    ///
    /// Fails with INVALID_ARGUMENT for a bad path, header, key or size, or for a name that this run
    /// has used. Fails with INTERNAL if `export!` lacks the handler. Traps in `init`, `migrate`,
    /// `configure` and a backfill. Nodes refuse the whole command if the module may not use the
    /// target, or too many effects wait.
    pub fn send<Tag: Value>(
        mut self,
        ctx: &mut Context,
        handler: &Handler<Tag, R>,
        tag: &Tag,
    ) -> Result<String, Status>
    where
        N: HasName,
    {
        self.effect.handler = handler.listed_name()?.into();
        self.effect.tag = tag.to_stored().into();
        self.send_and_forget(ctx)
    }

    /// The same without a handler. The request is retried like any other. If it fails, only
    /// operators see that, and can send it again.
    pub fn send_and_forget(self, _: &mut Context) -> Result<String, Status>
    where
        N: HasName,
    {
        let Self { mut effect, query, key, .. } = self;
        if !query.is_empty() {
            effect.path.push(if effect.path.contains('?') { '&' } else { '?' });
            effect.path.push_str(&query);
        }
        match key {
            Some((key, send_keyed)) => send_keyed(effect, &key),
            None => send_named(effect),
        }
    }
}

pub(crate) fn send_named(effect: Effect) -> Result<String, Status> {
    effect.check_name().map_err(Status::invalid_argument)?;
    imports::send(effect)
}

fn add_field(fields: &mut String, name: &str, value: &str) {
    if !fields.is_empty() {
        fields.push('&');
    }
    encode(fields, name);
    fields.push('=');
    encode(fields, value);
}

/// Percent-encodes all but the unreserved characters of a URL.
pub(crate) fn encode(out: &mut String, text: &str) {
    let digit = |value: u8| char::from(b"0123456789ABCDEF"[usize::from(value)]);
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~') {
            out.push(byte.into());
        } else {
            out.extend(['%', digit(byte >> 4), digit(byte & 15)]);
        }
    }
}
