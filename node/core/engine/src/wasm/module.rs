//! A module that can be called.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use balsa_protocol::Opaque;
use balsa_protocol::ids::ModuleHash;
use balsa_protocol::limits::RESPONSE_BYTES_MAX;
use parking_lot::Mutex;
use prost_reflect::{DescriptorPool, MethodDescriptor};
use wasmtime::{ExternType, FuncType, InstancePre, ValType};

use super::backtrace::Tracer;
use super::blank::Blank;
use super::call::Export;
use super::check::{self, Inspection, Rejection, refuse};
use super::engine::Engine;
use super::fuel;
use super::hollow;
use super::host::ABI;
use super::host::headers;
use super::image;
use super::metadata::{Limits, Metadata};
use super::needs::Needs;
use super::outcome::HostFault;
use super::profile::{self, Symbols};
use super::reuse::InitialMemory;
use super::run::Run;
use super::stack;
use super::thread::on_a_deep_stack;
use crate::measure::RunMeter;

/// A checked, instrumented and compiled module. Cheap to clone.
#[derive(Clone)]
pub struct Module {
    pub(super) engine: Engine,
    pub(super) compiled: Arc<Compiled>,
}

/// How a method runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MethodKind {
    /// Through the log, on every replica, and may write.
    Command,
    /// On one replica, against a snapshot, and may not.
    Query,
}

/// A method that a module serves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Method {
    /// Full gRPC path: `/package.Service/Method`.
    pub path: String,
    /// Command or query.
    pub kind: MethodKind,
    /// Whether its answer is a stream of messages; queries only.
    pub streaming: bool,
    /// Whether it takes a stream of requests. A command runs once for each request and answers it
    /// with one message. A query runs again for each request that arrives while its stream is open.
    /// Either runs only once if it [collects](Self::collects).
    pub client_streaming: bool,
    /// Position in the module's method table: what `balsa_call` gets.
    pub index: u32,
    /// Its messages and options.
    pub descriptor: MethodDescriptor,
}

impl Method {
    /// Whether it gets one message and answers with one.
    pub fn is_unary(&self) -> bool {
        !self.streaming && !self.client_streaming
    }

    /// Whether it answers a stream of requests with one message. Its input has all of them, each as
    /// a field with the number 1.
    pub fn collects(&self) -> bool {
        self.client_streaming && !self.descriptor.is_server_streaming()
    }

    /// Whether it shows no data, so that anyone may call it. This reads its descriptor.
    pub fn is_probe(&self) -> bool {
        self.kind == MethodKind::Query && self.is_unary() && self.has_option("probe")
    }

    /// Whether it is a probe whose error is a warning for operators.
    pub fn is_in_status(&self) -> bool {
        self.is_probe() && self.has_option("in_status")
    }

    fn has_option(&self, name: &str) -> bool {
        let options = self.descriptor.options();
        let own = options.extensions().find(|(of, _)| of.full_name() == "balsa_v1.method");
        own.and_then(|(_, own)| own.as_message()).is_some_and(|own| own.has_field_by_name(name))
    }
}

/// What loading makes of a module's bytes.
pub(super) struct Compiled {
    pub(super) hash: ModuleHash,
    /// Of all sections but the custom ones.
    program: blake3::Hash,
    /// Bytes of wasm, as the author built it.
    pub(super) size: usize,
    pub(super) metadata: Metadata,
    pub(super) declaration: Option<balsa_sdk::abi::Declaration>,
    needs: Needs,
    pub(super) methods: Vec<Method>,
    /// Of each method.
    pub(super) meters: Vec<Arc<RunMeter>>,
    pub(super) tasks: Vec<Arc<super::Task>>,
    pub(super) paths: BTreeMap<String, usize>,
    pub(super) descriptors: DescriptorPool,
    pub(super) instance: Opaque<InstancePre<Run>>,
    pub(super) initial_memory: InitialMemory,
    /// What a new instance costs, without the code of its start function.
    pub(super) instance_fuel: u64,
    /// Only on an engine that profiles.
    pub(super) symbols: Option<Arc<Symbols>>,
    pub(super) tracer: Tracer,
    imports: Imports,
    /// For each method, whether it has the option `wait`.
    waits: Vec<bool>,
    request_metadata: Vec<String>,
    /// Its `balsa_check` only compares indexes.
    lacks_invariant: bool,
    /// The fuel that the log last warned of, by export.
    pub(super) warned_fuel: Mutex<BTreeMap<Export, u64>>,
}

/// Whether a module imports these functions.
struct Imports {
    alarm: bool,
    running: bool,
    elected: bool,
    backfill: bool,
    set_metadata: bool,
    config: bool,
    invoke: bool,
    send: bool,
    withdraw: bool,
}

impl Module {
    /// Checks `wasm`, compiles it, and starts it once on an empty state.
    ///
    /// Takes some tens of milliseconds for each 100 KB of code; the same bytes again, on the same
    /// engine, take none.
    pub fn load(engine: &Engine, wasm: &[u8]) -> Result<Self, Rejection> {
        Self::load_as(engine, wasm, false)
    }

    /// Loads a module that is to be made active: refuses one that takes too much memory or
    /// time to compile. One that is active must load, since nodes read the log again.
    pub fn load_new(engine: &Engine, wasm: &[u8]) -> Result<Self, Rejection> {
        Self::load_as(engine, wasm, true).map_err(Rejection::with_advice)
    }

    fn load_as(engine: &Engine, wasm: &[u8], is_new: bool) -> Result<Self, Rejection> {
        check::check_form(wasm)?;
        let hash = ModuleHash::of(wasm);
        if let Some(module) = Self::compiled(engine, hash) {
            return Ok(module);
        }
        on_a_deep_stack(|| {
            let inspection = Inspection::of(wasm)?;
            let compiled = Arc::new(Compiled::new(engine, hash, wasm, inspection, is_new)?);
            let module = Self { engine: engine.clone(), compiled };
            module.start_up()?;
            engine.keep(module.compiled.clone());
            Ok(module)
        })?
    }

    /// A module of the host's own, without metadata and methods.
    pub(super) fn load_bare(engine: &Engine, wasm: &[u8]) -> Result<Self, Rejection> {
        let inspection = Inspection::with_services(wasm, |_| Ok(Default::default()))?;
        let compiled = Compiled::new(engine, ModuleHash::of(wasm), wasm, inspection, false)?;
        Ok(Self { engine: engine.clone(), compiled: Arc::new(compiled) })
    }

    /// The module with this hash, if it was loaded on this engine lately.
    pub fn compiled(engine: &Engine, hash: ModuleHash) -> Option<Self> {
        Some(Self { compiled: engine.compiled(hash)?, engine: engine.clone() })
    }

    /// The hash of the bytes it was loaded from: as the author built them, before any
    /// instrumentation.
    pub fn hash(&self) -> ModuleHash {
        self.compiled.hash
    }

    /// Whether both have the same code and data, and differ at most in custom sections.
    pub fn has_program_of(&self, other: &Self) -> bool {
        self.compiled.program == other.compiled.program
    }

    /// How many bytes it was loaded from.
    pub fn size(&self) -> usize {
        self.compiled.size
    }

    /// Whether it prepares the state of a name that is new.
    pub fn has_init(&self) -> bool {
        self.exports("balsa_init")
    }

    /// Whether it has something to do with the state of a module whose place it takes.
    pub fn has_migrate(&self) -> bool {
        self.exports("balsa_migrate")
    }

    /// Whether it has settings.
    pub fn reads_config(&self) -> bool {
        self.compiled.imports.config
    }

    /// Whether it checks them, or acts on them, when it is activated.
    pub fn has_configure(&self) -> bool {
        self.reads_config() && self.exports("balsa_configure")
    }

    /// The limits that it declares.
    pub(crate) fn limits(&self) -> Option<&Limits> {
        self.compiled.metadata.limits.as_ref()
    }

    /// What it declares as the limit of a message; 0: nothing.
    pub fn response_bytes(&self) -> usize {
        let declared = self.limits().map_or(0, |limits| limits.response_bytes);
        declared.min(RESPONSE_BYTES_MAX as u64) as usize
    }

    /// Whether it can set an alarm, and so can take one.
    pub fn takes_alarms(&self) -> bool {
        self.compiled.imports.alarm
    }

    /// Whether its alarm runs one of many tasks, and is to be told if that fails.
    pub fn has_tasks(&self) -> bool {
        self.has(Export::AlarmFailed, [ValType::I32])
    }

    /// Whether it can call other modules.
    pub fn invokes(&self) -> bool {
        self.compiled.imports.invoke
    }

    /// Whether other modules may run several of its commands at one log index.
    pub fn shares_index(&self) -> bool {
        self.compiled.metadata.shares_index
    }

    /// What it declares of its calls and effects.
    pub fn needs(&self) -> &Needs {
        &self.compiled.needs
    }

    /// Whether it can ask for effects.
    pub fn sends(&self) -> bool {
        self.compiled.imports.send
    }

    /// Whether a command can send effects: itself, through a callee, or through a timer.
    pub(crate) fn leads_to_effects(&self) -> bool {
        self.sends() || self.invokes() || self.takes_alarms()
    }

    /// Whether it can withdraw them.
    pub(crate) fn withdraws(&self) -> bool {
        self.compiled.imports.withdraw
    }

    /// Whether it can be told their answers.
    pub fn takes_answers(&self) -> bool {
        self.has(Export::Answer, [ValType::I32])
    }

    /// The names of its handlers. `None`: it takes answers, and does not list them.
    pub fn handlers(&self) -> Option<Vec<&str>> {
        if !self.takes_answers() {
            return Some(Vec::new());
        }
        let metadata = &self.compiled.metadata;
        (!metadata.handlers.is_empty()).then(|| metadata.handler_names())
    }

    /// Whether it lets operators edit its rows.
    pub fn takes_edits(&self) -> bool {
        self.has(Export::Edit, [ValType::I32])
    }

    /// Whether it can check its own state.
    pub fn has_check(&self) -> bool {
        self.has(Export::Check, [])
    }

    /// Whether that check does more than compare indexes.
    pub fn has_invariant(&self) -> bool {
        self.has_check() && !self.compiled.lacks_invariant
    }

    /// Whether it can compare that with its effects, for a test host.
    pub fn checks_effects(&self) -> bool {
        self.has(Export::CheckEffects, [ValType::I32])
    }

    /// Whether it has `export`, with these parameters.
    fn has(&self, export: Export, params: impl IntoIterator<Item = ValType>) -> bool {
        let export = self.compiled.instance.module().get_export(export.name());
        let Some(ExternType::Func(function)) = export else { return false };
        let expected = FuncType::new(function.engine(), params, [ValType::I32]);
        FuncType::eq(&function, &expected)
    }

    /// Whether it can migrate in steps.
    pub fn has_backfill(&self) -> bool {
        self.compiled.imports.backfill
    }

    /// Whether it asks for log time without outages.
    pub fn measures_running_time(&self) -> bool {
        self.compiled.imports.running
    }

    /// Whether it asks when the leader took over.
    pub(crate) fn follows_elections(&self) -> bool {
        self.compiled.imports.elected
    }

    /// The names of the metadata that it gets with requests, in ascending order.
    pub fn request_metadata(&self) -> &[String] {
        &self.compiled.request_metadata
    }

    /// Whether `metadata` has no line for one of them, so that its value is not known.
    pub fn misses_any(&self, metadata: &str) -> bool {
        let names = || metadata.split('\n').filter_map(|line| line.split('\t').next());
        self.request_metadata().iter().any(|name| !names().any(|given| given == name))
    }

    /// Whether its responses can have metadata.
    pub fn sets_metadata(&self) -> bool {
        self.compiled.imports.set_metadata
    }

    fn exports(&self, name: &str) -> bool {
        self.compiled.instance.module().get_export_index(name).is_some()
    }

    /// Its name, as it gives it.
    pub fn name(&self) -> &str {
        &self.compiled.metadata.name
    }

    /// Its version, as it gives it.
    pub fn version(&self) -> &str {
        &self.compiled.metadata.version
    }

    /// What it serves, in the order of its method table.
    pub fn methods(&self) -> &[Method] {
        &self.compiled.methods
    }

    /// The method at a full gRPC path.
    pub fn method(&self, path: &str) -> Option<&Method> {
        self.compiled.paths.get(path).map(|at| &self.compiled.methods[*at])
    }

    /// What was measured of `method`, which is one of its own.
    pub fn meter(&self, method: &Method) -> &Arc<RunMeter> {
        &self.compiled.meters[method.index as usize]
    }

    /// Whether the node lets the clients of `method` wait after it has run.
    pub fn lets_wait(&self, method: &Method) -> bool {
        self.compiled.waits[method.index as usize]
    }

    /// Its protobuf types and services.
    pub fn descriptors(&self) -> &DescriptorPool {
        &self.compiled.descriptors
    }
}

impl Compiled {
    fn new(
        engine: &Engine,
        hash: ModuleHash,
        wasm: &[u8],
        inspection: Inspection,
        is_new: bool,
    ) -> Result<Self, Rejection> {
        let Inspection {
            metadata,
            methods,
            descriptors,
            imports,
            frames,
            compile_cost,
            initial_memory,
            instance_fuel,
            ..
        } = inspection;
        let does_import = |name: &str| imports.contains(&format!("{ABI}.{name}"));
        let [alarm, running, elected, backfill, set_metadata, config] =
            ["alarm", "running", "elected", "backfill", "set_metadata", "config"].map(does_import);
        let [invoke, withdraw] = ["invoke", "withdraw"].map(does_import);
        let send = does_import("send") || does_import("send_keyed");
        // A stored module that cannot read metadata may declare any names.
        let request_metadata =
            if does_import("metadata") { declared(&metadata)? } else { Vec::new() };
        let has_options = descriptors.get_extension_by_name("balsa_v1.method").is_some();
        if is_new {
            compile_cost.check(wasm)?;
        }
        let tracer = Tracer::new(wasm, engine.lines(hash));
        let has_lines = tracer.lines.is_some();
        let module = image::ensure(if engine.only_checks && compile_cost.check(wasm).is_ok() {
            hollow_code(engine, wasm, &frames)?
        } else {
            code(engine, wasm, &frames, &initial_memory, has_lines)?
        })?;
        let instance = engine
            .shared
            .linker
            .instantiate_pre(&module)
            .map_err(|error| refused_imports(engine, &imports, &error))?;
        check_exports(&module, alarm, backfill, config)?;
        let symbols = engine.profiles().then(|| Symbols::of(wasm, &frames).map(Arc::new));
        let meters = &engine.shared.meters;
        let meters = methods.iter().map(|method| meters.of(&metadata.name, &method.path)).collect();
        let paths = methods.iter().enumerate().map(|(at, method)| (method.path.clone(), at));
        let (size, paths) = (wasm.len(), paths.collect());
        Ok(Self {
            lacks_invariant: has_section(wasm, "balsa.no_invariant"),
            hash,
            program: hash_program(wasm),
            size,
            declaration: metadata.declared().and_then(Result::ok),
            needs: Needs::of(wasm, &metadata, &imports),
            waits: methods.iter().map(|method| has_options && method.has_option("wait")).collect(),
            tasks: super::tasks::declared(&metadata, &engine.shared.task_meters),
            metadata,
            methods,
            meters,
            paths,
            descriptors,
            instance: Opaque::new(instance),
            initial_memory,
            instance_fuel,
            symbols: symbols.transpose().map_err(not_instrumented)?,
            tracer,
            imports: Imports {
                alarm,
                running,
                elected,
                backfill,
                set_metadata,
                config,
                invoke,
                send,
                withdraw,
            },
            request_metadata,
            warned_fuel: Mutex::default(),
        })
    }
}

/// The names of the metadata that a module reads, in ascending order.
fn declared(metadata: &Metadata) -> Result<Vec<String>, Rejection> {
    let names = metadata.request_metadata.iter().map(|name| headers::checked(name).map(Into::into));
    let why = match names.collect::<Result<BTreeSet<String>, _>>() {
        Ok(names) if (1..=headers::NAMES_MAX).contains(&names.len()) => {
            return Ok(names.into_iter().collect());
        }
        Ok(names) => format!("declares {} names, and not 1 to {}", names.len(), headers::NAMES_MAX),
        Err(why) => why,
    };
    refuse(format!(
        "the module reads metadata of requests, but {why}: see `metadata = [\"x-tenant\"]` in \
         balsa_sdk::export!"
    ))
}

/// Names all `imports` that the host does not offer. Without any, one has another type.
fn refused_imports(engine: &Engine, imports: &[String], error: &wasmtime::Error) -> Rejection {
    if error.is::<wasmtime::OutOfMemory>() {
        return cannot_load(error);
    }
    let missing: BTreeSet<_> =
        imports.iter().filter(|name| !engine.offers(name)).cloned().collect();
    if missing.is_empty() {
        let remedy = "build it with the balsa-sdk of this ABI";
        return Rejection::Module(format!("the module has an {error:#}: {remedy}"));
    }
    Rejection::Imports(check::MissingImports(missing))
}

/// Refuses a module whose exports are not those of the ABI. One that imports `alarm` must
/// export `balsa_alarm`, and one that imports `backfill` must export `balsa_backfill`.
fn check_exports(
    module: &wasmtime::Module,
    alarm: bool,
    backfill: bool,
    config: bool,
) -> Result<(), Rejection> {
    if module.get_export("_start").is_some() {
        return refuse(
            "the module exports `_start`, so it is a program that runs once; build a library: \
             crate-type = [\"cdylib\"]",
        );
    }
    let remedy = "declare its services with balsa_sdk::export!";
    if !matches!(module.get_export("memory"), Some(ExternType::Memory(_))) {
        return refuse(format!("the module does not export a memory `memory`: {remedy}"));
    }
    // Other modules may use these names for something else.
    let alarm = alarm.then_some(("balsa_alarm", 0, 1, true));
    let backfill = backfill.then_some(("balsa_backfill", 1, 1, true));
    let configure = config.then_some(("balsa_configure", 0, 1, false));
    let conditional = [alarm, backfill, configure].into_iter().flatten();
    let exports = [
        ("balsa_abi_1", 0, 0, true),
        ("balsa_call", 2, 1, true),
        ("balsa_migrate", 1, 1, false),
        ("balsa_init", 0, 1, false),
        ("_initialize", 0, 0, false),
    ];
    for (name, params, results, is_required) in exports.into_iter().chain(conditional) {
        let numbers = |count| std::iter::repeat_n(ValType::I32, count);
        let expected = FuncType::new(module.engine(), numbers(params), numbers(results));
        match module.get_export(name) {
            None if !is_required => {}
            Some(ExternType::Func(found)) if FuncType::eq(&found, &expected) => {}
            _ => {
                let remedy = match name {
                    "balsa_alarm" => "it imports `alarm`; add `alarm = ..` to balsa_sdk::export!",
                    "balsa_backfill" => {
                        "it imports `backfill`; add `backfill = ..` to balsa_sdk::export!"
                    }
                    _ => remedy,
                };
                return refuse(format!(
                    "the module does not export a function `{name}` of the type {expected}: \
                     {remedy}"
                ));
            }
        }
    }
    Ok(())
}

/// Instruments `wasm`, and takes its code from the cache or compiles it.
fn code(
    engine: &Engine,
    wasm: &[u8],
    frames: &[Option<i32>],
    memory: &InitialMemory,
    has_lines: bool,
) -> Result<wasmtime::Module, Rejection> {
    let (instrument, variant): (fn(&[u8]) -> _, &[u8]) = match (engine.profiles(), has_lines) {
        (true, _) => (profile::instrument, b"profile"),
        (false, true) => (fuel::instrument_for_lines, b"lines"),
        (false, false) => (fuel::instrument, b""),
    };
    let (wasm, wasmtime) =
        (stack::instrument(wasm, frames).map_err(not_instrumented)?, &engine.shared.wasmtime);
    // The key of the cache covers this binary, and so the rules of fuel.
    let anew = |wasm: &[u8]| compile(wasmtime, &instrument(wasm).map_err(not_instrumented)?);
    let Some(cache) = engine.shared.cache.get() else { return anew(&wasm) };
    let cached = |wasm: &[u8]| match variant {
        [] => cache.get_or(wasmtime, wasm, || anew(wasm)),
        _ => cache.get_or(wasmtime, &[variant, wasm].concat(), || anew(wasm)),
    };
    match memory.snapshot().and_then(|memory| Blank::of(&wasm, memory)) {
        Some(blank) => blank.fill(&cached(blank.wasm())?).map_err(|error| cannot_load(&error)),
        None => cached(&wasm),
    }
}

/// Instruments `wasm`, and compiles no more of it than its start needs.
fn hollow_code(
    engine: &Engine,
    wasm: &[u8],
    frames: &[Option<i32>],
) -> Result<wasmtime::Module, Rejection> {
    let wasmtime = &engine.shared.wasmtime;
    let wasm = stack::instrument(wasm, frames).map_err(not_instrumented)?;
    let wasm = fuel::instrument(&wasm).map_err(not_instrumented)?;
    compile(wasmtime, hollow::of(wasmtime, &wasm).as_ref().unwrap_or(&wasm))
}

/// Compiles `wasm` and puts the code where it can run.
///
/// The first can be the module's fault, on every node alike; the second is this node's, since
/// [`Inspection`] has made sure that an instance fits the pool. wasmtime does both in one step and
/// its error does not say which of them failed, so the first is tried once more by itself.
fn compile(engine: &wasmtime::Engine, wasm: &[u8]) -> Result<wasmtime::Module, Rejection> {
    wasmtime::Module::from_binary(engine, wasm).map_err(|error| {
        match engine.precompile_module(wasm) {
            Ok(_) => cannot_load(&error),
            Err(error) if error.is::<wasmtime::OutOfMemory>() => cannot_load(&error),
            Err(error) => Rejection::Module(format!("the module does not compile: {error:#}")),
        }
    })
}

fn hash_program(wasm: &[u8]) -> blake3::Hash {
    let mut hasher = blake3::Hasher::new();
    let sections = wasmparser::Parser::new(0).parse_all(wasm).flatten();
    for (id, range) in sections.filter_map(|it| it.as_section()).filter(|(id, _)| *id != 0) {
        hasher.update(&[id]).update(&range.len().to_le_bytes()).update(&wasm[range]);
    }
    hasher.finalize()
}

fn has_section(wasm: &[u8], name: &str) -> bool {
    let mut parts = wasmparser::Parser::new(0).parse_all(wasm);
    parts.any(|it| matches!(it, Ok(wasmparser::Payload::CustomSection(it)) if it.name() == name))
}

fn not_instrumented(error: wasm_encoder::reencode::Error) -> Rejection {
    Rejection::Module(format!("the module cannot be instrumented: {error}"))
}

fn cannot_load(error: &wasmtime::Error) -> Rejection {
    HostFault(format!("compiled code cannot be loaded: {error:#}")).into()
}

impl fmt::Debug for Module {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Module({} {} {})", self.name(), self.version(), self.hash().short())
    }
}
