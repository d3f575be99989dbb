//! What `balsa/v1/options.proto` lets a module say about how its methods are served.
//!
//! A response can have fields to [`fill`] in. A [`login`] has the fields for a name, a password and
//! a token.

mod fill;
mod login;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::mem;
use std::sync::Arc;

use balsa_engine::wasm::{Method, MethodKind, Module};
use balsa_protocol::{Reason, code_name};
use balsa_replica::service::ServiceError;
use http::{HeaderMap, HeaderName};
use prost::Message;
use prost::encoding::{self, DecodeContext};
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind};
use tonic::{Code, Status};

use self::fill::Fill;
pub(crate) use self::login::Login;
use crate::api::wire::status::{clip, is_cut_off, of_error, own_reason, reworded};

/// A call fails with these before its service is known.
const EARLY: [Reason; 3] = [Reason::NoModule, Reason::TlsRequired, Reason::UnknownMethod];

/// `balsa_v1.Service`
#[derive(Clone, PartialEq, Message)]
struct ServiceOption {
    #[prost(message, repeated, tag = "1")]
    errors: Vec<ErrorOption>,
    #[prost(bool, tag = "2")]
    gateway: bool,
    #[prost(message, optional, tag = "3")]
    require_leader: Option<LeaderOption>,
    #[prost(string, tag = "4")]
    token_metadata: String,
    #[prost(bool, tag = "6")]
    lasting_streams: bool,
    #[prost(bool, tag = "7")]
    patch_masks: bool,
}

/// `balsa_v1.RequireLeader`
#[derive(Clone, PartialEq, Message)]
struct LeaderOption {
    #[prost(string, tag = "1")]
    metadata: String,
    #[prost(string, tag = "2")]
    message: String,
}

/// `balsa_v1.Error`
#[derive(Clone, PartialEq, Message)]
struct ErrorOption {
    #[prost(string, tag = "1")]
    reason: String,
    #[prost(string, tag = "2")]
    code: String,
    #[prost(string, tag = "3")]
    message: String,
}

/// `balsa_v1.Method`
#[derive(Clone, PartialEq, Message)]
struct MethodOption {
    #[prost(bool, tag = "1")]
    stale: bool,
    #[prost(string, tag = "2")]
    stale_if: String,
    #[prost(string, tag = "3")]
    stale_unless: String,
    #[prost(string, tag = "4")]
    wait: String,
    #[prost(string, tag = "5")]
    undo: String,
    #[prost(string, tag = "14")]
    fallback: String,
    #[prost(bool, tag = "6")]
    stale_without_leader: bool,
    #[prost(string, tag = "7")]
    webhook: String,
    #[prost(bool, tag = "8")]
    login: bool,
    #[prost(bool, tag = "12")]
    probe: bool,
    #[prost(bool, tag = "13")]
    in_status: bool,
}

/// The options of one method, with those of its service.
#[derive(Debug)]
pub(crate) struct Options {
    service: Arc<Service>,
    stale: Stale,
    /// The path of the query that answers if this command exceeds a limit.
    pub(crate) fallback: Option<String>,
    pub(crate) is_stale_without_leader: bool,
    /// Anyone may call it, under any host name.
    pub(crate) is_probe: bool,
    pub(crate) fill: Fill,
    /// The only sender that may call it.
    pub(crate) webhook: Option<String>,
    /// After an error, calls are refused: an answer without the wait would be a wrong one.
    wait: Result<Option<Wait>, String>,
    /// Likewise: the module would get the password.
    login: Result<Option<Login>, String>,
    /// Metadata that the module asks for, although one of its services has tokens there.
    withheld: Vec<HeaderName>,
}

#[derive(Debug, Clone, Default)]
struct Service {
    /// Code and text by the name of a reason.
    errors: HashMap<&'static str, (Option<Code>, Option<Arc<str>>)>,
    rest: RestOptions,
    has_lasting_streams: bool,
    /// The metadata with which a call requires a leader, and its error without one.
    require_leader: Option<(HeaderName, Arc<Status>)>,
    token_metadata: Option<HeaderName>,
}

/// What a service says about its REST paths.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RestOptions {
    pub(super) is_gateway: bool,
    pub(super) has_patch_masks: bool,
}

/// When a query is a stale read.
#[derive(Debug)]
enum Stale {
    Never,
    Always,
    /// If the field with this number has this value.
    If(u32, bool),
}

/// The methods that follow a command with the option `wait`.
#[derive(Debug)]
pub(crate) struct Wait {
    pub(crate) query: Method,
    pub(crate) undo: Option<Method>,
}

/// Each option of a module that cannot work, with the cause.
pub fn problems_of_options(module: &Module) -> BTreeSet<String> {
    Options::of(module).1
}

/// The option `webhook` of a method.
pub(crate) fn webhook_of(method: &Method) -> Option<String> {
    let option: MethodOption = read(&method.descriptor.options(), "balsa_v1.method");
    Some(option.webhook).filter(|name| !name.is_empty())
}

/// The option `login` of a method.
pub(crate) fn is_login(method: &Method) -> bool {
    let option: MethodOption = read(&method.descriptor.options(), "balsa_v1.method");
    option.login
}

impl Options {
    /// The options of each method of a module, and why some cannot work.
    pub(crate) fn of(module: &Module) -> (Vec<Self>, BTreeSet<String>) {
        let (mut files, mut services) = (HashMap::new(), BTreeMap::new());
        let (mut all, mut problems) = (Vec::new(), BTreeSet::new());
        let mut note = |place: &str, why: &str| {
            problems.insert(format!("{place}: an option cannot work: {why}"));
        };
        let mut has_status = false;
        for method in module.methods() {
            let (file, own) = (method.descriptor.parent_file(), method.descriptor.parent_service());
            let of_file = files.entry(file.name().to_owned()).or_insert_with(|| {
                let option = read(&file.options(), "balsa_v1.services");
                Service::default().with(option, |why| note(file.name(), why))
            });
            let service = services.entry(own.full_name().to_owned()).or_insert_with(|| {
                let option = read(&own.options(), "balsa_v1.service");
                Arc::new(of_file.clone().with(option, |why| note(own.full_name(), why)))
            });
            let option = read(&method.descriptor.options(), "balsa_v1.method");
            let name = method.path.trim_start_matches('/');
            let stale = Stale::new(&option, method).inspect_err(|why| note(name, why));
            let fallback = fallback(&option, method, module).inspect_err(|why| note(name, why));
            let fill = match method.kind {
                MethodKind::Query if !option.login => Fill::default(),
                _ => Fill::new(&method.descriptor.output(), &mut note),
            };
            if option.stale_without_leader && method.kind != MethodKind::Query {
                note(name, "only a query can be stale");
            }
            if option.probe && !method.is_probe() {
                note(name, "only a query without streams can be a probe");
            }
            if option.in_status && (!option.probe || mem::replace(&mut has_status, true)) {
                note(name, "`in_status` is for one probe of a module");
            }
            let webhook = webhook_of(method);
            if webhook.is_some() && !method.is_unary() {
                note(name, "a webhook has no streams, so nobody can call this method");
            }
            let login = option.login.then(|| Login::new(method)).transpose();
            all.push(Self {
                login: login.inspect_err(|why| note(name, why)),
                withheld: Vec::new(),
                webhook,
                service: Arc::clone(service),
                stale: stale.unwrap_or(Stale::Never),
                fallback: fallback.unwrap_or_default(),
                is_stale_without_leader: option.stale_without_leader,
                is_probe: method.is_probe(),
                fill,
                wait: Wait::new(&option, method, module).inspect_err(|why| note(name, why)),
            });
        }
        for (service, options) in &services {
            if let Some(name) = &options.token_metadata
                && module.request_metadata().iter().any(|asked| asked == name.as_str())
            {
                note(service, &format!("{name} has tokens, so the module cannot read it"));
                all.iter_mut().for_each(|method| method.withheld.push(name.clone()));
            }
        }
        (all, problems)
    }

    pub(crate) fn has_lasting_streams(&self) -> bool {
        self.service.has_lasting_streams
    }

    pub(crate) fn rest(&self) -> RestOptions {
        self.service.rest
    }

    /// The error of a call with these headers on a node without a leader, if it asks for one.
    pub(crate) fn without_leader(&self, headers: &HeaderMap) -> Option<Arc<Status>> {
        let (name, error) = self.service.require_leader.as_ref()?;
        (headers.get(name)? == "true").then(|| Arc::clone(error))
    }

    /// What follows this command. Fails if its option cannot work.
    pub(crate) fn wait(&self) -> Result<Option<&Wait>, Status> {
        self.wait.as_ref().map(Option::as_ref).map_err(|why| cannot_work(why))
    }

    /// Its fields, if this is a login. Fails if its option cannot work.
    pub(crate) fn login(&self) -> Result<Option<Login>, Status> {
        self.login.as_ref().copied().map_err(|why| cannot_work(why))
    }

    pub(crate) fn has_token_metadata(&self) -> bool {
        self.service.token_metadata.is_some()
    }

    /// Moves a request's token to where the node looks for it, and the module cannot.
    pub(crate) fn move_token(&self, headers: &mut HeaderMap) {
        if let Some(name) = &self.service.token_metadata {
            login::move_token(name, headers);
        }
        for name in &self.withheld {
            headers.remove(name);
        }
    }

    /// Whether this request is a stale read, unless its headers say otherwise.
    pub(crate) fn is_stale(&self, request: &[u8]) -> bool {
        match self.stale {
            Stale::Never => false,
            Stale::Always => true,
            Stale::If(number, value) => flag(request, number) == Some(value),
        }
    }

    /// An error as the clients of this service get it.
    pub(crate) fn reword(&self, status: Status) -> Status {
        let errors = Some(&self.service.errors).filter(|errors| !errors.is_empty());
        // Clients of such a service know a missing leader only by its words for that.
        let words_no_leader = errors.is_some_and(|it| it.contains_key(Reason::NoLeader.name()));
        let means_no_leader = words_no_leader && is_cut_off(&status);
        let status = if means_no_leader { of_error(ServiceError::NoLeader) } else { status };

        match errors.and_then(|errors| errors.get(own_reason(&status)?.name())) {
            Some((code, message)) => reworded(&status, *code, message.as_deref()),
            None => status,
        }
    }
}

impl Service {
    fn with(mut self, option: ServiceOption, mut note: impl FnMut(&str)) -> Self {
        self.has_lasting_streams |= option.lasting_streams;
        self.rest.is_gateway |= option.gateway;
        self.rest.has_patch_masks |= option.patch_masks;
        if let Some(LeaderOption { metadata, message }) = option.require_leader {
            let message = Some(&*message).filter(|text| !text.is_empty());
            let error = reworded(&of_error(ServiceError::NoLeader), None, message);
            match metadata.parse() {
                Ok(name) => self.require_leader = Some((name, error.into())),
                Err(_) => note(&format!("{metadata:?} is not a name of metadata")),
            }
        }
        match option.token_metadata.parse() {
            Ok(name) => self.token_metadata = Some(name),
            Err(_) if option.token_metadata.is_empty() => {}
            Err(_) => note(&format!("{:?} is not a name of metadata", option.token_metadata)),
        }
        for error in option.errors {
            self.add(error).unwrap_or_else(|why| note(&why));
        }
        self
    }

    fn add(&mut self, ErrorOption { reason, code, message }: ErrorOption) -> Result<(), String> {
        let known = Reason::ALL.into_iter().find(|known| known.name() == reason);
        let known = known.ok_or_else(|| format!("{reason:?} is not a reason, as NO_LEADER is"))?;
        if EARLY.contains(&known) {
            return Err(format!("a call fails with {reason} before its service is known"));
        }
        let named = (1..=16).map(Code::from_i32).find(|known| code_name(*known) == code);
        if named.is_none() && !code.is_empty() {
            return Err(format!("{code:?} is not the code of an error, as UNAVAILABLE is"));
        }
        self.errors.insert(known.name(), (named, (!message.is_empty()).then(|| message.into())));
        Ok(())
    }
}

impl Stale {
    fn new(option: &MethodOption, method: &Method) -> Result<Self, String> {
        let (name, value) = match (option.stale, &*option.stale_if, &*option.stale_unless) {
            (false, "", "") => return Ok(Self::Never),
            _ if method.kind != MethodKind::Query || method.client_streaming => {
                return Err("only a query with one request can be stale".into());
            }
            (true, "", "") => return Ok(Self::Always),
            (false, name, "") => (name, true),
            (false, "", name) => (name, false),
            _ => return Err("set only one of `stale`, `stale_if` and `stale_unless`".into()),
        };
        let input = method.descriptor.input();
        let field = input.get_field_by_name(name).filter(|field| {
            let is_false = field.field_descriptor_proto().default_value() != "true";
            field.kind() == Kind::Bool && is_plain(field) && is_false
        });
        let field = field.ok_or_else(|| format!("{} has no plain bool {name}", input.full_name()));
        Ok(Self::If(field?.number(), value))
    }
}

impl Wait {
    fn new(option: &MethodOption, own: &Method, module: &Module) -> Result<Option<Self>, String> {
        let MethodOption { wait, undo, .. } = option;
        if wait.is_empty() {
            return if undo.is_empty() { Ok(None) } else { Err("`undo` needs `wait`".into()) };
        }
        let is_command = |method: &Method| method.kind == MethodKind::Command && method.is_unary();
        if !is_command(own) {
            return Err("only a command without streams can wait".into());
        }
        let (service, response) = (own.descriptor.parent_service(), own.descriptor.output());
        let find = |name: &str| {
            let path = format!("/{}/{name}", service.full_name());
            let found = module.methods().iter().find(|method| method.path == path);
            found.filter(|it| it.descriptor.input() == response && !it.client_streaming).cloned()
        };
        let is_guarded = |it: Method| webhook_of(&it).is_some_and(|name| name != option.webhook);
        if [wait, undo].into_iter().filter_map(|name| find(name)).any(is_guarded) {
            return Err("`wait` and `undo` cannot name the method of a webhook".into());
        }
        let name = response.name();
        let query = find(wait).filter(|it| it.streaming && it.descriptor.output() == response);
        let query = query.ok_or_else(|| {
            format!("its service has no query `rpc {wait}({name}) returns (stream {name})`")
        })?;
        match find(undo).filter(is_command) {
            None if !undo.is_empty() => {
                Err(format!("its service has no command `rpc {undo}({name})`"))
            }
            undo => Ok(Some(Self { query, undo })),
        }
    }
}

fn cannot_work(why: &str) -> Status {
    Status::unimplemented(clip(&format!("an option of this method cannot work: {why}")))
}

fn fallback(
    option: &MethodOption,
    own: &Method,
    module: &Module,
) -> Result<Option<String>, String> {
    let name = &option.fallback;
    if name.is_empty() {
        return Ok(None);
    }
    if own.kind != MethodKind::Command || !own.is_unary() || !option.wait.is_empty() {
        return Err("only a command without streams and `wait` can have a `fallback`".into());
    }
    let path = format!("/{}/{name}", own.descriptor.parent_service().full_name());
    let types = |method: &Method| (method.descriptor.input(), method.descriptor.output());
    let found = module.methods().iter().find(|it| it.path == path && types(it) == types(own));
    match found
        .filter(|it| it.kind == MethodKind::Query && it.is_unary() && webhook_of(it).is_none())
    {
        Some(_) => Ok(Some(path)),
        None => Err(format!("its service has no query {name} with the same request and response")),
    }
}

/// Whether a field has one value, which no other field of a oneof can replace.
fn is_plain(field: &FieldDescriptor) -> bool {
    let is_alone = field.containing_oneof().is_none_or(|it| it.fields().len() == 1);
    is_alone && !field.is_list() && !field.is_map() && !field.is_group()
}

/// The extension of `options` with this name.
pub(crate) fn read<T: Message + Default>(options: &DynamicMessage, name: &str) -> T {
    let found = options.extensions().find(|(option, _)| option.full_name() == name);
    found.and_then(|(_, value)| value.as_message()?.transcode_to().ok()).unwrap_or_default()
}

/// A bool field of an encoded message; `None` if that is malformed.
fn flag(mut message: &[u8], number: u32) -> Option<bool> {
    let mut value = false;
    while !message.is_empty() {
        let (found, wire_type) = encoding::decode_key(&mut message).ok()?;
        let context = DecodeContext::default();
        match found == number {
            true => encoding::bool::merge(wire_type, &mut value, &mut message, context).ok()?,
            false => encoding::skip_field(wire_type, found, &mut message, context).ok()?,
        }
    }
    Some(value)
}
