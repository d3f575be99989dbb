//! Estimates how much memory and time a module takes to compile, and refuses one that takes too
//! much.
//!
//! The compiler needs up to 50 KiB for a single instruction, so a function of a few kilobytes can
//! take gigabytes, on every voter at the same time. Nothing in the compiler bounds that, so the
//! estimate does. It depends on the module alone, and was fitted to measurements: the worst
//! function that we found takes about twice as much memory. What matters:
//!
//! - instructions, most of all those that branch or call the host's runtime;
//! - values that several branches bring to one place. The compiler looks for each local that is
//!   read at all places, since it was last used, where branches meet. In loops that is repeated;
//! - for the module as a whole: a 24th of each function's memory, and 6 KiB more, is held until the
//!   last one is compiled. Functions are compiled one after the other: wasmtime's
//!   `parallel-compilation` is off.
//!
//! Time follows from the same estimate. Most code takes 3 ms for each MiB, but the compiler has
//! steps whose time grows with the square of a function: for many values that are needed at the
//! same time, or many branches to the same places. The worst that we found takes 4 ms for each
//! MiB². So the sum of the squares bounds the time of a module.
//!
//! The largest functions that we found in practice take 30 MiB (a parser of SQL), those of our
//! modules 20.
//!
//! Only a new module is held to it. One that the log made active must load, whatever an older
//! release let through.

use wasmparser::{
    BlockType, CustomSectionReader, FuncValidator, KnownCustom, Name, Naming, Operator, Parser,
    Payload, ValType, ValidatorResources, WasmModuleResources,
};

use super::check::{Rejection, refuse};

const KIB: u64 = 1024;
const MIB: u64 = 1024 * KIB;
/// Estimate for one function, at most.
const FUNCTION_BYTES_MAX: u64 = 128 * MIB;
/// Estimate for all of a module, at most.
const MODULE_BYTES_MAX: u64 = 256 * MIB;
/// Worst time for all of a module, at most: that of two functions of the largest size.
const MODULE_SECONDS_MAX: u64 = 128;
/// MiB² that take a second, at worst.
const SQUARES_PER_SECOND: u64 = 256;
/// What is kept of each function.
const KEPT_BYTES: u64 = 6 * KIB;
/// And this part of what it took.
const KEPT_PART: u64 = 24;
/// For a local that is declared. It takes no memory worth mention, but time.
const LOCAL_BYTES: u64 = 32;
/// Letters of a function's name in an error: names of generic functions are long.
const NAME_CHARS_MAX: usize = 200;

/// What the functions of a module take to compile, as far as they were read.
#[derive(Debug, Default)]
pub(super) struct CompileCost {
    kept_bytes: u64,
    /// Of the largest function, with its index.
    largest: (u64, u32),
    /// Sum of the squares, KiB².
    squares: u64,
}

impl CompileCost {
    pub(super) fn add(&mut self, index: u32, bytes: u64) {
        self.kept_bytes += KEPT_BYTES + bytes / KEPT_PART;
        self.largest = self.largest.max((bytes, index));
        self.squares = self.squares.saturating_add((bytes / KIB).saturating_pow(2));
    }

    /// Whether it takes too much memory, whatever else comes.
    pub(super) fn is_too_high(&self) -> bool {
        self.largest.0 > FUNCTION_BYTES_MAX || self.kept_bytes + self.largest.0 > MODULE_BYTES_MAX
    }

    /// Refuses the module `wasm` if it takes too much memory or time.
    pub(super) fn check(&self, wasm: &[u8]) -> Result<(), Rejection> {
        let (bytes, index) = self.largest;
        let seconds = (self.squares >> 20).div_ceil(SQUARES_PER_SECOND);
        if bytes > FUNCTION_BYTES_MAX {
            return refuse(format!(
                "the function {} is too large to compile: it would take more than {} MiB of \
                 memory; build with opt-level \"s\", or split it",
                name(wasm, index),
                FUNCTION_BYTES_MAX / MIB
            ));
        }
        if self.is_too_high() {
            return refuse(format!(
                "the module would take more than {} MiB of memory to compile: build with \
                 opt-level \"s\" and LTO, or with fewer dependencies",
                MODULE_BYTES_MAX / MIB
            ));
        }
        if seconds > MODULE_SECONDS_MAX {
            return refuse(format!(
                "the module may take {seconds} s to compile; at most {MODULE_SECONDS_MAX} s are \
                 allowed: split its largest functions, above all {}, or build with opt-level \"s\"",
                name(wasm, index)
            ));
        }
        Ok(())
    }
}

/// The name of a function, or its number.
fn name(wasm: &[u8], index: u32) -> String {
    let sections = Parser::new(0).parse_all(wasm).filter_map(|payload| match payload.ok()? {
        Payload::CustomSection(custom) => Some(custom),
        _ => None,
    });
    let mut functions = sections.flat_map(|custom| function_names(&custom));
    let named = functions.find(|function| function.index == index);
    let name = named.map(|function| function.name.chars().take(NAME_CHARS_MAX).collect());
    name.unwrap_or_else(|| format!("number {index}"))
}

/// The names of functions in a custom section, without those that cannot be read.
pub(super) fn function_names<'a>(
    section: &CustomSectionReader<'a>,
) -> impl Iterator<Item = Naming<'a>> + use<'a> {
    let names = match section.as_known() {
        KnownCustom::Name(names) => Some(names),
        _ => None,
    };
    let functions = names.into_iter().flatten().filter_map(|names| match names.ok()? {
        Name::Function(functions) => Some(functions),
        _ => None,
    });
    functions.flatten().filter_map(Result::ok)
}

/// Bytes that the compiler takes for a function, as far as it was read.
pub(super) struct Estimate {
    bytes: u64,
    /// Places so far where branches meet: the heads of loops, and the ends of all blocks.
    joins: u32,
    /// For each local, how many there were when it was last used.
    seen: Vec<u32>,
    /// For each open block, how many there were at its begin if it is a loop.
    open: Vec<Option<u32>>,
    /// Blocks with results.
    results: u64,
    /// Blocks of the compiler, which are more: a branch that may not be taken ends one, too.
    blocks: u64,
    /// For each local, how many of them there were when it was last used.
    known: Vec<u64>,
}

impl Estimate {
    pub(super) fn new(locals: usize) -> Self {
        Self {
            bytes: LOCAL_BYTES * locals as u64,
            joins: 0,
            seen: vec![0; locals],
            open: vec![None],
            results: 0,
            blocks: 0,
            known: vec![0; locals],
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn instruction(
        &mut self,
        operator: &Operator<'_>,
        validator: &FuncValidator<ValidatorResources>,
    ) {
        if self.bytes > FUNCTION_BYTES_MAX {
            return;
        }
        self.bytes += cost(operator, validator) + u64::from(validator.operand_stack_height());
        self.blocks += blocks(operator);
        match *operator {
            Operator::LocalGet { local_index } => {
                self.hold(local_index as usize);
                self.read(local_index as usize, 1);
            }
            Operator::LocalSet { local_index } | Operator::LocalTee { local_index } => {
                self.hold(local_index as usize);
                self.seen[local_index as usize] = self.joins;
            }
            Operator::Block { blockty } | Operator::If { blockty } => {
                self.begin(blockty, None, validator)
            }
            Operator::Loop { blockty } => self.begin(blockty, Some(self.joins), validator),
            Operator::End => self.end(),
            _ => {}
        }
    }

    /// For each local, the compiler has a list of all blocks up to the last that uses it.
    fn hold(&mut self, local: usize) {
        self.bytes += 4 * (self.blocks - self.known[local]);
        self.known[local] = self.blocks;
    }

    /// Where branches meet, a local that is read later may have several values.
    fn read(&mut self, local: usize, times: u64) {
        self.bytes += 256 * times * u64::from(self.joins - self.seen[local]);
        self.seen[local] = self.joins;
    }

    fn begin(
        &mut self,
        ty: BlockType,
        is_loop: Option<u32>,
        validator: &FuncValidator<ValidatorResources>,
    ) {
        let values = match ty {
            BlockType::Empty => 0,
            BlockType::Type(_) => 1,
            BlockType::FuncType(ty) => values(validator, Some(ty)),
        };
        self.bytes += 1536 * values;
        if values > 0 {
            // The n-th block with results takes 12 bytes for each one before it.
            self.bytes += 12 * self.results;
            self.results += 1;
        }
        self.joins += u32::from(is_loop.is_some());
        self.open.push(is_loop);
    }

    fn end(&mut self) {
        self.joins += 1;
        let Some(begin) = self.open.pop().flatten() else { return };
        let depth = 1 + self.open.iter().flatten().count() as u64;
        for local in 0..self.seen.len() {
            if self.seen[local] > begin {
                self.read(local, depth);
            }
        }
        // What the loop above takes is bounded with the rest.
        self.bytes += 16 * self.seen.len() as u64;
    }
}

/// Bytes for an instruction by itself.
fn cost(operator: &Operator<'_>, validator: &FuncValidator<ValidatorResources>) -> u64 {
    use Operator as Op;
    let returned = |ty| values(validator, ty) * KIB;
    match operator {
        Op::LocalGet { .. } | Op::LocalSet { .. } | Op::LocalTee { .. } => KIB / 2,
        Op::Block { .. } | Op::If { .. } | Op::Br { .. } | Op::BrIf { .. } => 6 * KIB,
        Op::BrTable { targets } => (6 + u64::from(targets.len())) * KIB,
        Op::Loop { .. } => 12 * KIB,
        Op::Call { function_index } => {
            4 * KIB + returned(validator.resources().type_index_of_function(*function_index))
        }
        Op::CallIndirect { type_index, .. } => 20 * KIB + returned(Some(*type_index)),
        Op::MemoryGrow { .. }
        | Op::MemoryCopy { .. }
        | Op::MemoryFill { .. }
        | Op::MemoryInit { .. } => 20 * KIB,
        Op::DataDrop { .. } | Op::ElemDrop { .. } | Op::TableGet { .. } | Op::TableSet { .. } => {
            20 * KIB
        }
        Op::TableGrow { .. }
        | Op::TableFill { .. }
        | Op::TableCopy { .. }
        | Op::TableInit { .. } => 50 * KIB,
        Op::RefFunc { .. } | Op::GlobalSet { .. } => 4 * KIB,
        // Not-a-numbers are made canonical.
        _ if matches!(
            validator.get_operand_type(0),
            Some(Some(ValType::F32 | ValType::F64 | ValType::V128))
        ) =>
        {
            4 * KIB
        }
        _ => KIB / 2,
    }
}

/// Blocks that the compiler makes of an instruction.
fn blocks(operator: &Operator<'_>) -> u64 {
    match operator {
        Operator::Block { .. } | Operator::BrIf { .. } => 1,
        Operator::Loop { .. } => 2,
        Operator::If { .. } => 3,
        Operator::BrTable { targets } => 1 + u64::from(targets.len()),
        _ => 0,
    }
}

/// Parameters and results of a function type.
fn values(validator: &FuncValidator<ValidatorResources>, ty: Option<u32>) -> u64 {
    let ty = ty.and_then(|ty| validator.resources().sub_type_at(ty));
    ty.map_or(0, |ty| (ty.unwrap_func().params().len() + ty.unwrap_func().results().len()) as u64)
}
