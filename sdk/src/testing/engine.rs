//! Tests on the engine of a node, through `balsa module host`.

mod json;
mod process;

use std::any::type_name;
use std::marker::PhantomData;
use std::time::Duration;

use prost::Message;
use prost_types::Any;

use self::json::{Json, base64, list, object, quoted};
use self::process::Process;
pub use self::process::replay;
use super::{Effect, Host};
use crate::effects::private::Protocol;
use crate::{Code, Context, Rpc, Sender, Status, View};

/// The names of gRPC's codes, in the order of their numbers.
const CODES: &str = "OK CANCELLED UNKNOWN INVALID_ARGUMENT DEADLINE_EXCEEDED NOT_FOUND \
    ALREADY_EXISTS PERMISSION_DENIED RESOURCE_EXHAUSTED FAILED_PRECONDITION ABORTED OUT_OF_RANGE \
    UNIMPLEMENTED INTERNAL UNAVAILABLE DATA_LOSS UNAUTHENTICATED";

/// The state machine of a node, with a clock and targets that the test controls. Unlike [`Host`],
/// it runs WebAssembly, with real fuel, real callees and the leader's checks of a new version.
///
/// It starts `$BALSA_BIN`, or else `balsa` from the `PATH`.
///
/// # Panics
/// Each method panics if it shows a bug: a trap, a broken invariant, a command near its fuel, or a
/// timer or handler that fails for ever.
#[derive(Debug)]
pub struct Engine {
    process: Process,
    /// Members of each call, in JSON.
    caller: String,
    claims: String,
    metadata: String,
    /// The reply to the last step.
    last: Json,
}

/// A stream of responses: see [`Engine::follow`].
#[derive(Debug)]
pub struct Following<Response> {
    /// What has arrived, and is not taken.
    messages: Vec<Vec<u8>>,
    error: Option<Status>,
    /// Its number, while it is open.
    stream: Option<u64>,
    response: PhantomData<Response>,
}

/// Where fuel has gone: see [`Engine::profile`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Profile {
    /// A line for each function, the costliest first.
    pub table: String,
    /// Folded stacks, which speedscope and inferno show as a flame graph.
    pub folded: String,
}

impl Engine {
    /// Starts an engine, and [activates](Self::activate) these modules, callees first:
    /// `Engine::with(&["ledger", "."])`.
    #[track_caller]
    pub fn with(modules: &[&str]) -> Self {
        Self::on(Process::start(&[]), modules)
    }

    /// The same with a [profile](Self::profile) of each step. One that shows a bug, such as running
    /// out of fuel, prints its table.
    #[track_caller]
    pub fn profiling(modules: &[&str]) -> Self {
        Self::on(Process::start(&["--profile"]), modules)
    }

    #[track_caller]
    fn on(process: Process, modules: &[&str]) -> Self {
        let [caller, claims, metadata] = Default::default();
        let mut engine = Self { process, caller, claims, metadata, last: Json::Null };
        for module in modules {
            if let Err(refusal) = engine.activate(module, &[]) {
                panic!("{module} is refused: {}", refusal.message());
            }
        }
        engine
    }

    /// Activates a module or its next version with these settings, and waits for its migration.
    /// `module` is a project, which is built (`.` is that of the test), a `.wasm` file, or the
    /// name of a module that is installed with Balsa. Fails if a cluster would refuse it.
    #[track_caller]
    pub fn activate(&mut self, module: &str, settings: &[(&str, &str)]) -> Result<(), Status> {
        let (module, settings) = (quoted(module), object(settings.iter().copied()));
        status(self.step(&format!(r#""activate":{module},"settings":{settings}"#)))
    }

    /// Goes back to the previous version of a module. Fails if a cluster would refuse that.
    /// Unlike in a cluster, a second rollback goes forward again.
    #[track_caller]
    pub fn rollback(&mut self, name: &str) -> Result<(), Status> {
        status(self.step(&format!(r#""rollback":{}"#, quoted(name))))
    }

    /// Sets the roles of a caller, such as `module:shop`.
    #[track_caller]
    pub fn grant(&mut self, who: &str, roles: &[&str]) {
        self.step(&format!(r#""grant":{},"roles":{}"#, quoted(who), list(roles)));
    }

    /// As [`Host::set_caller`].
    pub fn set_caller(&mut self, name: &str, roles: &[&str]) {
        self.caller = format!(r#","as":{},"roles":{}"#, quoted(name), list(roles));
        self.claims.clear();
    }

    /// As [`Host::set_claims`].
    pub fn set_claims(&mut self, issuer: &str, claims: &[(&str, &[&str])]) {
        self.claims = format!(r#","claims":{}"#, object(pairs(claims).chain([("iss", issuer)])));
    }

    /// As [`Host::set_metadata`].
    pub fn set_metadata(&mut self, metadata: &[(&str, &[&str])]) {
        self.metadata = format!(r#","metadata":{}"#, object(pairs(metadata)));
    }

    /// Calls a command: `engine.command(Module::add, request)`. The function only names the method.
    #[track_caller]
    pub fn command<F, Request: Message, Response: Message + Default>(
        &mut self,
        _method: F,
        request: Request,
    ) -> Result<Response, Status>
    where
        F: FnOnce(&mut Context, Request) -> Result<Response, Status>,
    {
        response(self.call(&name_of::<F>(), &request))
    }

    /// The same for a query.
    #[track_caller]
    pub fn query<F, Request: Message, Response: Message + Default>(
        &mut self,
        _method: F,
        request: Request,
    ) -> Result<Response, Status>
    where
        F: FnOnce(&View, Request) -> Result<Response, Status>,
    {
        response(self.call(&name_of::<F>(), &request))
    }

    /// Calls another module: `engine.request(LedgerClient::TRANSFER, &request)`.
    #[track_caller]
    pub fn request<Request: Message, Response: Message + Default>(
        &mut self,
        rpc: Rpc<Request, Response>,
        request: &Request,
    ) -> Result<Response, Status> {
        response(self.call(rpc.path, request))
    }

    /// Opens a stream, which can be live.
    #[track_caller]
    pub fn follow<F, Request: Message, Response: Message + Default>(
        &mut self,
        _method: F,
        request: Request,
    ) -> Following<Response>
    where
        F: FnOnce(&View, Request, &mut Sender<Response>) -> Result<(), Status>,
    {
        let mut following =
            Following { messages: Vec::new(), error: None, stream: None, response: PhantomData };
        following.receive(self.call(&name_of::<F>(), &request));
        following
    }

    /// Advances the log time. Timers run at their times.
    #[track_caller]
    pub fn advance(&mut self, by: Duration) {
        self.step(&format!(r#""advance":"{}ms""#, by.as_millis()));
    }

    /// The log time.
    pub fn now(&self) -> Duration {
        Duration::from_millis(self.process.time_ms)
    }

    /// The fuel that the last call, answer, activation or advance has used.
    pub fn fuel(&self) -> u64 {
        self.last.get("fuel").number().unwrap_or(0)
    }

    /// Where that fuel has gone. Panics unless the engine is [profiling](Self::profiling).
    #[track_caller]
    pub fn profile(&self) -> Profile {
        let text = |name| self.last.get("profile").get(name).text().to_owned();
        let table = text("table");
        assert!(self.fuel() == 0 || !table.is_empty(), "a profile needs `Engine::profiling`");
        Profile { table, folded: text("folded") }
    }

    /// The effects that wait, the oldest first.
    #[track_caller]
    pub fn effects(&mut self) -> Vec<Effect> {
        let effect = |it: &Json| {
            let text = |name| it.get(name).text().to_owned();
            let headers = it.get("headers").members().iter();
            Effect {
                key: text("key"),
                module: text("module"),
                target: text("target"),
                method: text("method"),
                path: text("path"),
                headers: headers.map(|(name, value)| (name.clone(), value.text().into())).collect(),
                body: it.get("body_base64").bytes().into(),
                is_withdrawn: *it.get("withdrawn") == Json::Word("true".into()),
                number: it.get("number").number().unwrap_or(0),
                handler: text("handler"),
                tag: Default::default(),
            }
        };
        self.process.ask(r#"{"effects":"*"}"#).1.get("effects").items().iter().map(effect).collect()
    }

    /// Answers an effect that waits: with a [`Response`](crate::effects::Response), or for gRPC
    /// with a `Result` of a message. After a status that its target retries, it still waits.
    #[track_caller]
    pub fn answer<R: Protocol>(&mut self, effect: &Effect, answer: R) {
        let crate::abi::Response { status, headers, body } = answer.into_wire();
        let answer = match CODES.split(' ').nth(status as usize).filter(|_| R::IS_GRPC) {
            None => format!(r#""status":{status},"body_base64":{}"#, base64(&body)),
            Some("OK") => format!(r#""response_base64":{}"#, base64(&body)),
            Some(code) => {
                format!(r#""code":"{code}","message":{}"#, quoted(&String::from_utf8_lossy(&body)))
            }
        };
        let headers = object(headers.iter().map(|it| (&*it.name, &*it.value)));
        self.attempt(effect, &format!(r#"{answer},"headers":{headers}"#));
    }

    /// As [`Host::give_up`].
    #[track_caller]
    pub fn give_up(&mut self, effect: &Effect) {
        self.attempt(effect, r#""outcome":"unknown""#);
    }

    /// As [`Host::give_up_unsent`].
    #[track_caller]
    pub fn give_up_unsent(&mut self, effect: &Effect) {
        self.attempt(effect, r#""outcome":"unsent""#);
    }

    /// As [`Host::lose_answer`].
    #[track_caller]
    pub fn lose_answer(&mut self, effect: &Effect) {
        self.attempt(effect, r#""outcome":"lost""#);
    }

    /// Reads a copy of a module's rows: `engine.read("shop", |ctx| TOTALS.get(ctx, "apples"))`.
    #[track_caller]
    pub fn read<T>(
        &mut self,
        module: &str,
        read: impl FnOnce(&View) -> Result<T, Status>,
    ) -> Result<T, Status> {
        let (_, reply) = self.process.ask(&format!(r#"{{"rows":{},"raw":true}}"#, quoted(module)));
        let mut host = Host::new();
        host.set_now(self.now());
        host.set_index(reply.get("index").number().unwrap_or(0));
        let row = |it: &Json| (it.get("key_base64").bytes(), it.get("value_base64").bytes());
        host.state_mut().extend(reply.get("rows").items().iter().map(row));
        host.read(read)
    }

    /// Runs any line of a script, such as `{"outage":"1h"}`, and returns the reply. Panics where a
    /// script would stop.
    #[track_caller]
    pub fn run(&mut self, line: &str) -> String {
        assert!(line.trim_start().starts_with('{'), "a step is an object in JSON");
        let text;
        (text, self.last) = self.process.ask(&line.replace(['\n', '\r'], " "));
        let failed = self.last.get("failed").text();
        assert!(failed.is_empty(), "{failed}");
        text
    }

    #[track_caller]
    fn attempt(&mut self, effect: &Effect, members: &str) {
        let mut waiting = self.effects().into_iter().filter(|it| it.target == effect.target);
        let skip = waiting.position(|it| it.number == effect.number && it.key == effect.key);
        let Some(skip) = skip else { panic!("the effect {} has ended", effect.key) };
        self.step(&format!(r#""answer":{},"skip":{skip},{members}"#, quoted(&effect.target)));
    }

    #[track_caller]
    fn call(&mut self, method: &str, request: &impl Message) -> &Json {
        let (method, request) = (quoted(method), base64(&request.encode_to_vec()));
        let rest = [&*self.caller, &self.claims, &self.metadata].concat();
        self.step(&format!(r#""call":{method},"request_base64":{request}{rest}"#))
    }

    #[track_caller]
    fn step(&mut self, members: &str) -> &Json {
        (_, self.last) = self.process.ask(&format!("{{{members}}}"));
        assert!(*self.last.get("finding") == Json::Null, "{}", self.last.get("failed").text());
        &self.last
    }
}

impl<Response: Message + Default> Following<Response> {
    /// The messages since the last time. If the stream has failed, the error comes after them.
    #[track_caller]
    pub fn next(&mut self, engine: &mut Engine) -> Result<Vec<Response>, Status> {
        if let Some(stream) = self.stream {
            self.receive(engine.step(&format!(r#""poll":{stream}"#)));
        }
        match self.error.take_if(|_| self.messages.is_empty()) {
            Some(error) => Err(error),
            None => Ok(self.messages.drain(..).map(|bytes| decoded(&bytes)).collect()),
        }
    }

    /// Whether nothing more will come.
    pub fn has_ended(&self) -> bool {
        self.stream.is_none() && self.messages.is_empty() && self.error.is_none()
    }

    fn receive(&mut self, reply: &Json) {
        self.messages.extend(reply.get("messages_base64").items().iter().map(Json::bytes));
        (self.error, self.stream) = (status(reply).err(), reply.get("stream").number());
    }
}

/// `Shop/add` for the function `<shop::Module as shop::v1::Shop>::add`.
#[track_caller]
fn name_of<F>() -> String {
    let name = type_name::<F>().replace("r#", "");
    let parts =
        name.rsplit_once(">::").filter(|(of, method)| of.contains(" as ") && !method.contains(':'));
    let parts = parts.and_then(|(of, method)| Some((of.rsplit_once("::")?.1, method)));
    let Some((service, method)) = parts else { panic!("{name} is not a method of a service") };
    format!("{service}/{method}")
}

fn pairs<'a>(lists: &[(&'a str, &[&'a str])]) -> impl Iterator<Item = (&'a str, &'a str)> {
    lists.iter().flat_map(|(name, values)| values.iter().map(|value| (*name, *value)))
}

fn status(reply: &Json) -> Result<(), Status> {
    let code = match CODES.split(' ').position(|name| name == reply.get("code").text()) {
        Some(0) => return Ok(()),
        number => number.map_or(Code::Unknown, |number| Code::from_number(number as u32)),
    };
    let any = |it: &Json| Any {
        type_url: it.get("type").text().into(),
        value: it.get("value_base64").bytes(),
    };
    let status = Status::new(code, reply.get("message").text().to_owned());
    Err(reply.get("details").items().iter().map(any).fold(status, Status::with_any))
}

fn response<M: Message + Default>(reply: &Json) -> Result<M, Status> {
    status(reply).map(|()| decoded(&reply.get("response_base64").bytes()))
}

fn decoded<M: Message + Default>(bytes: &[u8]) -> M {
    M::decode(bytes).expect("the response fits the test's .proto")
}
