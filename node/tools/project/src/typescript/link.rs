//! Makes a module of the runtime and the memory that it has after the author's top-level code.
//!
//! Nodes read meaning into imports and exports, so those that the module does not need are removed.
//! Such an import becomes a function that traps, ahead of the runtime's own, which so keep their
//! numbers. A function that nothing calls any more becomes a trap too, to save bytes.

use std::convert::Infallible;

use wasm_encoder::reencode::{Error, Reencode};
use wasm_encoder::{
    CodeSection, ConstExpr, CustomSection, DataSection, ElementSection, ExportSection, Function,
    FunctionSection, ImportSection, MemorySection, MemoryType, Module, NameMap, NameSection,
    RawSection,
};
use wasmparser::{
    BinaryReader, CodeSectionReader, ImportSectionReader, Operator, Parser, Payload, TypeRef,
};

use super::reachable;

const PAGE_BYTES: usize = 64 * 1024;
/// Blocks of zeros are left out of the data.
const BLOCK_BYTES: usize = 1024;
/// The name of every function: nodes leave such names out of backtraces.
const HIDDEN: &str = "__";

/// What the runtime has made of a project.
pub(super) struct Snapshot<'a> {
    pub(super) memory: &'a [u8],
    /// The section `balsa.module`.
    pub(super) metadata: &'a [u8],
    /// Lines: `import NAME` and `export NAME` to remove, `section NAME` to add.
    pub(super) edits: &'a str,
    /// The texts that declare callees and targets.
    pub(super) marks: &'a [u8],
    /// What a test host needs to name the functions in a profile.
    pub(super) frames: &'a [u8],
    /// The literals of the author's code, for the search for bugs.
    pub(super) constants: &'a [u8],
}

impl Snapshot<'_> {
    fn listed(&self, kind: &'static str) -> impl Iterator<Item = &str> {
        self.edits.lines().filter_map(move |line| line.strip_prefix(kind)?.strip_prefix(' '))
    }

    fn keeps_export(&self, name: &str) -> bool {
        !name.starts_with("build_") && !self.listed("export").any(|it| it == name)
    }
}

/// What becomes of the imports.
#[derive(Default)]
struct Imports {
    /// The new number of each.
    numbers: Vec<u32>,
    /// The types of the removed ones.
    removed: Vec<u32>,
}

impl Reencode for Imports {
    type Error = Infallible;

    fn function_index(&mut self, function: u32) -> Result<u32, Error> {
        Ok(self.numbers.get(function as usize).copied().unwrap_or(function))
    }
}

impl Imports {
    fn select(
        &mut self,
        all: ImportSectionReader<'_>,
        snapshot: &Snapshot<'_>,
    ) -> Result<ImportSection, Error> {
        let (mut kept, mut places) = (ImportSection::new(), Vec::new());
        for import in all.into_imports() {
            let import = import?;
            match import.ty {
                TypeRef::Func(ty) if snapshot.listed("import").any(|it| it == import.name) => {
                    places.push((true, self.removed.len() as u32));
                    self.removed.push(ty);
                }
                _ => {
                    places.push((false, kept.len()));
                    self.parse_import(&mut kept, import)?;
                }
            }
        }
        let number = |(is_removed, at)| if is_removed { kept.len() + at } else { at };
        self.numbers = places.into_iter().map(number).collect();
        Ok(kept)
    }

    fn code(&mut self, section: &[u8], are_used: &[bool]) -> Result<CodeSection, Error> {
        let (mut code, mut trap) = (CodeSection::new(), Function::new([]));
        trap.instructions().unreachable().end();
        for _ in &self.removed {
            code.function(&trap);
        }
        let bodies = CodeSectionReader::new(BinaryReader::new(section, 0))?;
        for (body, &is_used) in bodies.into_iter().zip(are_used) {
            if is_used {
                self.parse_function_body(&mut code, body?)?;
            } else {
                code.function(&trap);
            }
        }
        Ok(code)
    }
}

pub(super) fn module(runtime: &[u8], snapshot: &Snapshot<'_>) -> Result<Vec<u8>, Error> {
    let (mut module, mut imports) = (Module::new(), Imports::default());
    let (mut stack_bytes, mut functions) = (0, 0);
    let are_used = reachable::functions(runtime, |name| snapshot.keeps_export(name))?;
    for payload in Parser::new(0).parse_all(runtime) {
        let payload = payload?;
        let Some((id, range)) = payload.as_section() else { continue };
        let raw = RawSection { id, data: runtime.get(range).ok_or(Error::InvalidCodeSectionSize)? };
        match payload {
            Payload::ImportSection(all) => module.section(&imports.select(all, snapshot)?),
            Payload::FunctionSection(own) => {
                functions = imports.numbers.len() as u32 + own.count();
                let mut section = FunctionSection::new();
                for ty in &imports.removed {
                    section.function(*ty);
                }
                imports.parse_function_section(&mut section, own)?;
                module.section(&section)
            }
            Payload::MemorySection(_) => module.section(MemorySection::new().memory(MemoryType {
                minimum: (snapshot.memory.len() / PAGE_BYTES) as u64,
                maximum: None,
                memory64: false,
                shared: false,
                page_size_log2: None,
            })),
            // The first is the stack pointer, and the stack is at the start of memory.
            Payload::GlobalSection(globals) => {
                if let Some(first) = globals.into_iter().next()
                    && let Operator::I32Const { value } =
                        first?.init_expr.get_operators_reader().read()?
                {
                    stack_bytes = value as usize;
                }
                module.section(&raw)
            }
            Payload::ExportSection(all) => {
                let mut kept = ExportSection::new();
                for export in all {
                    let export = export?;
                    if snapshot.keeps_export(export.name) {
                        imports.parse_export(&mut kept, export)?;
                    }
                }
                module.section(&kept)
            }
            Payload::ElementSection(elements) => {
                let mut section = ElementSection::new();
                imports.parse_element_section(&mut section, elements)?;
                module.section(&section)
            }
            Payload::CodeSectionStart { .. } => module.section(&imports.code(raw.data, &are_used)?),
            Payload::DataCountSection { .. } | Payload::DataSection(_) => continue,
            Payload::CustomSection(_) => continue,
            _ => module.section(&raw),
        };
    }
    module.section(&data(snapshot.memory, stack_bytes)).section(&hidden_names(functions));
    let flags = snapshot.listed("section").map(|name| (name, &[0][..]));
    let texts = [("balsa.module", snapshot.metadata), ("balsa.marks", snapshot.marks)];
    let for_tools = [("balsa.frames", snapshot.frames), ("balsa.constants", snapshot.constants)];
    for (name, data) in flags.chain(texts).chain(for_tools) {
        module.section(&CustomSection { name: name.into(), data: data.into() });
    }
    Ok(module.finish())
}

/// The memory from `start` on.
fn data(memory: &[u8], mut start: usize) -> DataSection {
    let blocks: Vec<_> = memory.get(start..).unwrap_or_default().chunks(BLOCK_BYTES).collect();
    let is_zero = |block: &[u8]| block == [0; BLOCK_BYTES];
    let mut section = DataSection::new();
    for run in blocks.chunk_by(|one, next| is_zero(one) == is_zero(next)) {
        if !is_zero(run[0]) {
            section.active(0, &ConstExpr::i32_const(start as i32), run.concat());
        }
        start += run.len() * BLOCK_BYTES;
    }
    section
}

/// The interpreter's frames tell an author nothing.
fn hidden_names(functions: u32) -> NameSection {
    let (mut section, mut names) = (NameSection::new(), NameMap::new());
    (0..functions).for_each(|function| names.append(function, HIDDEN));
    section.functions(&names);
    section
}
