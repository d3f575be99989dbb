//! Checks a module's bytes, and reads its metadata.
//!
//! Everything here depends on the bytes alone, so that every node comes to the same answer. The
//! first problem in the order of the bytes is reported, with its remedy. Imports and exports are
//! compared with the host's once the module is compiled ([`Module::load`](super::Module::load)).

use std::collections::BTreeSet;
use std::fmt;

use prost_reflect::DescriptorPool;
use wasmparser::{
    ElementItems, Encoding, FuncValidator, FuncValidatorAllocations, FunctionBody, OperatorsReader,
    Parser, Payload, ValidPayload, Validator, ValidatorResources,
};

use balsa_protocol::limits::{MEMORY_BYTES_MAX, MODULE_BYTES_MAX};

use super::compile_memory::{CompileCost, Estimate, function_names};
use super::engine::{FEATURES, TABLE_ELEMENTS_MAX};
use super::fuel::InstanceCost;
use super::metadata::{Metadata, SECTION};
use super::module::Method;
use super::outcome::HostFault;
use super::reuse::InitialMemory;
use super::services;
use super::stack::{self, FrameSize};

/// Bytes of a page of linear memory.
pub(super) const PAGE_BYTES: u64 = 64 * 1024;
/// Imports of one module; there are about thirty functions to import.
const IMPORTS_MAX: u64 = 1_000;
/// Globals of one module; compilers of C and Rust make a handful.
const GLOBALS_MAX: u64 = 5_000;
/// Bytes of a function's name.
const NAME_BYTES_MAX: u64 = 64 * 1024;
/// Exports, elements of segments and globals, each of which may stand for a function: half as many
/// again as a table has elements. Each instance has all three kinds in memory that no fuel pays
/// for, at most 32 bytes each: together less than the 1 MiB that the pool allows it.
const REFERENCES_MAX: u64 = 20_000;

/// Why a module is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// What is wrong with it, and what to do. The same on every node.
    #[error("{0}")]
    Module(String),
    /// It needs functions that the host lacks. The same on every node of one release.
    #[error("{0}")]
    Imports(MissingImports),
    /// This node failed; it says nothing about the module.
    #[error("this node could not check the module: {0}")]
    Host(#[from] HostFault),
}

impl Rejection {
    /// Whether another node, or this one later, may well take the module.
    pub fn is_of_this_node(&self) -> bool {
        matches!(self, Self::Host(_))
    }

    /// Adds advice for whoever deploys the module. The state machine stores the text of a
    /// rejection, so only a check outside of the log may call this.
    pub(super) fn with_advice(self) -> Self {
        match &self {
            Self::Imports(missing) if missing.may_be_of_a_newer_release() => Self::Module(format!(
                "{self}. If a newer SDK has built the module, first finish the upgrade of all \
                 nodes, and of this `balsa`"
            )),
            _ => self,
        }
    }
}

/// The imports of a module that the host does not offer, such as `env.open`. There is at least one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingImports(pub(super) BTreeSet<String>);

impl MissingImports {
    /// Whether all of them are in Balsa's own namespace, which grows from release to release.
    pub fn may_be_of_a_newer_release(&self) -> bool {
        self.0.iter().all(|name| name.starts_with("balsa_v1."))
    }
}

/// The history stores this text, so it must not change.
impl fmt::Display for MissingImports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> =
            self.0.iter().map(|name| format!("`{}`", name.replace('`', "'"))).collect();
        let (list, pronoun) = match names.split_last().expect("an import is missing") {
            (last, []) => (last.clone(), "it"),
            (last, others) => (format!("{} and {last}", others.join(", ")), "them"),
        };
        write!(
            f,
            "the module imports {list}, which the host does not offer; it may import from \
             `balsa_v1` and a part of `wasi_snapshot_preview1` (see sdk/ABI.md): remove what needs \
             {pronoun} (files, sockets, threads, sleeping)"
        )
    }
}

/// Refuses the module, with a sentence that says what to do.
pub(super) fn refuse<T>(why: impl Into<String>) -> Result<T, Rejection> {
    Err(Rejection::Module(why.into()))
}

impl From<wasmparser::Error> for Rejection {
    fn from(error: wasmparser::Error) -> Self {
        Self::Module(format!(
            "the module is not valid, or uses a feature of WebAssembly that is switched off: \
             {error}; build for wasm32-wasip1 without extra target features"
        ))
    }
}

/// A module as its bytes describe it.
#[derive(Debug)]
pub struct Inspection {
    /// Its name, its version, what built it.
    pub metadata: Metadata,
    /// What it serves, in the order of its method table.
    pub methods: Vec<Method>,
    /// Its protobuf types and services.
    pub descriptors: DescriptorPool,
    /// `namespace.name` of all imports, whether the host offers them or not.
    pub imports: Vec<String>,
    /// Names of all exports.
    pub exports: Vec<String>,
    /// What calls of its own functions cost the counter of `stack.rs`, in order.
    pub(super) frames: Vec<Option<i32>>,
    pub(super) compile_cost: CompileCost,
    pub(super) initial_memory: InitialMemory,
    pub(super) instance_fuel: u64,
}

impl Inspection {
    /// Reads `wasm`, without compiling or running anything.
    pub fn of(wasm: &[u8]) -> Result<Self, Rejection> {
        Self::with_services(wasm, services::check)
    }

    /// Reads `wasm` like [`Self::of`], with another way to read the metadata sections.
    pub(super) fn with_services(
        wasm: &[u8],
        read: impl FnOnce(&[&[u8]]) -> Result<(Metadata, Vec<Method>, DescriptorPool), Rejection>,
    ) -> Result<Self, Rejection> {
        check_form(wasm)?;
        let mut reader = Reader::default();
        let mut validator = Validator::new_with_features(FEATURES);
        let mut allocations = FuncValidatorAllocations::default();
        let mut parser = Parser::new(0);
        parser.set_features(FEATURES);
        for payload in parser.parse_all(wasm) {
            let payload = payload?;
            if let Payload::Version { encoding: Encoding::Component, .. } = payload {
                return refuse(
                    "this is a WebAssembly component; Balsa takes core modules: build a cdylib for \
                     the target wasm32-wasip1",
                );
            }
            if let ValidPayload::Func(function, body) = validator.payload(&payload)? {
                let index = function.index;
                let mut function = function.into_validator(allocations);
                reader.function(index, &mut function, &body)?;
                allocations = function.into_allocations();
            }
            reader.section(payload)?;
        }
        let instance_fuel = reader.instance_cost.fuel();
        let Reader { sections, imports, exports, frames, compile_cost, initial_memory, .. } =
            reader;
        let (metadata, methods, descriptors) = read(&sections)?;
        Ok(Self {
            metadata,
            methods,
            descriptors,
            imports,
            exports,
            frames,
            compile_cost,
            initial_memory,
            instance_fuel,
        })
    }
}

/// Refuses what need not be read.
pub(super) fn check_form(wasm: &[u8]) -> Result<(), Rejection> {
    if wasm.len() > MODULE_BYTES_MAX {
        return refuse(format!(
            "the module is {} bytes; at most {MODULE_BYTES_MAX} are taken: build with opt-level \
             \"s\", LTO and without debug information",
            wasm.len()
        ));
    }
    if !wasm.starts_with(b"\0asm") {
        return refuse(
            "this is not a WebAssembly binary (it does not begin with \\0asm): give the .wasm \
             file that `cargo build --target wasm32-wasip1` made",
        );
    }
    Ok(())
}

/// What was read so far.
#[derive(Default)]
struct Reader<'a> {
    imports: Vec<String>,
    exports: Vec<String>,
    /// Functions that tables, passive segments, globals and other modules may refer to, each as
    /// often as it is named.
    references: u64,
    /// Contents of the metadata sections.
    sections: Vec<&'a [u8]>,
    frames: Vec<Option<i32>>,
    compile_cost: CompileCost,
    initial_memory: InitialMemory,
    instance_cost: InstanceCost,
}

impl<'a> Reader<'a> {
    fn section(&mut self, payload: Payload<'a>) -> Result<(), Rejection> {
        let pointers = "use fewer function pointers";
        self.initial_memory.section(&payload)?;
        self.instance_cost.section(&payload)?;
        match payload {
            Payload::ImportSection(imports) => {
                for import in imports.into_imports() {
                    let import = import?;
                    self.imports.push(format!("{}.{}", import.module, import.name));
                }
                let count = self.imports.len() as u64;
                at_most(IMPORTS_MAX, "has", count, "imports", "import each function once")?;
            }
            Payload::TableSection(tables) => {
                at_most(1, "has", tables.count().into(), "tables", "use one table")?;
                for table in tables {
                    let (max, elements) = (TABLE_ELEMENTS_MAX as u64, table?.ty.initial);
                    at_most(max, "has a table of", elements, "elements", pointers)?;
                }
            }
            Payload::MemorySection(memories) => {
                for memory in memories {
                    let bytes = memory?.initial.saturating_mul(PAGE_BYTES);
                    let remedy = "make its static data smaller";
                    at_most(MEMORY_BYTES_MAX, "starts with", bytes, "bytes of memory", remedy)?;
                }
            }
            Payload::GlobalSection(globals) => {
                let count = globals.count().into();
                at_most(GLOBALS_MAX, "has", count, "globals", "keep what varies in memory")?;
                self.references += count;
            }
            Payload::ExportSection(exports) => {
                self.references += u64::from(exports.count());
                for export in exports {
                    let name = export?.name;
                    if name.starts_with(stack::EXPORT) {
                        return refuse(format!(
                            "the module exports `{name}`, but the host needs this name: rename it"
                        ));
                    }
                    self.exports.push(name.to_owned());
                }
            }
            Payload::ElementSection(segments) => {
                for segment in segments {
                    self.references += match segment?.items {
                        ElementItems::Functions(items) => u64::from(items.count()),
                        ElementItems::Expressions(_, items) => u64::from(items.count()),
                    };
                }
            }
            Payload::CustomSection(custom) if custom.name() == SECTION => {
                self.sections.push(custom.data())
            }
            Payload::CustomSection(custom) => {
                let lengths = function_names(&custom).map(|function| function.name.len() as u64);
                let longest = lengths.max().unwrap_or(0);
                let remedy = "shorten it, or strip names";
                at_most(NAME_BYTES_MAX, "has", longest, "bytes in a function's name", remedy)?;
            }
            _ => {}
        }
        let what = "exports and references to functions";
        at_most(REFERENCES_MAX, "has", self.references, what, pointers)
    }

    /// Validates a function's body and measures it on the way.
    fn function(
        &mut self,
        index: u32,
        validator: &mut FuncValidator<ValidatorResources>,
        body: &FunctionBody<'_>,
    ) -> Result<(), Rejection> {
        let mut reader = body.get_binary_reader();
        reader.set_features(FEATURES);
        let mut frame = FrameSize::new(validator, body)?;
        validator.read_locals(&mut reader)?;
        let mut estimate = (!self.compile_cost.is_too_high())
            .then(|| Estimate::new(validator.len_locals() as usize));
        let mut operators = OperatorsReader::new(reader);
        while !operators.eof() {
            let (operator, offset) = operators.read_with_offset()?;
            validator.op(offset, &operator)?;
            frame.instruction(&operator, validator);
            self.initial_memory.instruction(&operator);
            if let Some(estimate) = &mut estimate {
                estimate.instruction(&operator, validator);
            }
        }
        operators.finish()?;
        self.frames.push(frame.cost(validator));
        if let Some(estimate) = estimate {
            self.compile_cost.add(index, estimate.bytes());
        }
        Ok(())
    }
}

fn at_most(max: u64, has: &str, count: u64, unit: &str, remedy: &str) -> Result<(), Rejection> {
    if count <= max {
        return Ok(());
    }
    refuse(format!("the module {has} {count} {unit}; at most {max} are served: {remedy}"))
}
