//! Bounds recursion by counting, so that a call overflows at the same depth on every machine.
//!
//! wasmtime's own bound, `max_wasm_stack`, counts native bytes: how deep a guest gets depends on
//! how the compiler for this CPU laid out its frames. A command that recurses to just that depth
//! would succeed on one replica and trap on another. So before compilation a module is rewritten to
//! keep account itself, in a global that its own code can't name:
//!
//! ```text
//! func f (params) (results)            func f (params) (results)
//!   body                                 if left < cost(f): left = SPENT; unreachable
//! end                         ─▶         left -= cost(f)
//!                                        block (results)
//!                                          body, `return` is a branch to the end of the block
//!                                        end
//!                                        left += cost(f)
//!                                      end
//! ```
//!
//! A branch to the function's own label becomes a branch to that block without being touched, since
//! the block takes the very place that the function's label had. Tail calls would leave without
//! giving back; they are switched off.
//!
//! `cost(f)` is a deterministic guess at the native frame, in slots of 8 bytes: its parameters and
//! locals, the most operands it ever holds, one for every eight instructions (a compiler may keep a
//! value that it hoisted out of a loop or found twice), and a constant for what every frame has. A
//! function that calls nothing is not counted if it is small, since only one of them can be on the
//! stack at a time.
//!
//! # The native stack
//!
//! The guess may be far too low, and the counter must trip first all the same. A value that the
//! compiler keeps across a call takes 16 bytes at most. It is a local or an operand, which costs 8
//! bytes, or an instruction of its own made it, which costs 1. So frames are at most 16 times as
//! large as their cost, and the stack has that much for the largest [`budget`]
//! ([`thread`](super::thread)). The worst that we could make is 4 times (a test looks for worse).
//! That is why a call is never run again on a larger stack.
//!
//! If the bound were reached all the same, it would be a trap like any other: the same on all nodes
//! that have the same processor and release, and a node of another kind would be found by its
//! digest. As a fault of the host it would stop every node, at each start again.

use std::convert::Infallible;

use wasm_encoder::reencode::{self, Reencode};
use wasm_encoder::{
    BlockType, CodeSection, ConstExpr, ExportKind, ExportSection, Function, FunctionSection,
    GlobalSection, GlobalType, Instruction, NameMap, NameSection, SectionId, TypeSection, ValType,
};
use wasmparser::{
    CustomSectionReader, ExportSectionReader, FuncValidator, FunctionBody, FunctionSectionReader,
    GlobalSectionReader, Naming, Operator, TypeSectionReader, ValidatorResources,
};
use wasmtime::{AsContextMut, Caller, Global, Instance};

use super::call::{Call, DETAIL_BYTES_MAX};
use super::compile_memory::function_names;
use super::engine::FEATURES;
use super::metadata::Limits;
use super::run::Run;

/// The usual budget, in slots of 8 bytes: half a megabyte, or some 2 000 frames of small
/// functions. Guests compiled by Rust also have a stack in linear memory (64 KiB by our build
/// script) and often run out of that first.
pub(super) const SLOTS: u32 = 64 * 1024;
/// The most that a module can declare: 8 MiB.
pub(super) const SLOTS_MAX: u32 = 1024 * 1024;
/// The most native stack that a slot can stand for.
pub(super) const SLOT_BYTES_MAX: usize = 16 * 8;
/// What the global holds once the budget has been overrun. It can't get there by counting.
pub(super) const SPENT: i32 = -1;
/// The global's export. A module may have none whose name begins like this.
pub(super) const EXPORT: &str = "balsa:stack";
/// Globals that are exported for `reuse.rs`. Compilers of C and Rust make one besides the counter.
const GLOBALS_MAX: usize = 16;

/// Return address, frame pointer, callee-saved registers, outgoing arguments.
const FRAME_SLOTS: u32 = 24;
/// Instructions per slot of values that the compiler alone keeps.
const INSTRUCTIONS_PER_SLOT: u32 = 8;
/// A leaf function up to this cost is free.
const LEAF_SLOTS_MAX: u32 = 512;

/// The slots that a module with these limits asks for.
pub(super) fn declared(limits: Option<&Limits>) -> u32 {
    limits.map_or(0, |limits| limits.stack_bytes / 8).clamp(SLOTS.into(), SLOTS_MAX.into()) as u32
}

/// The slots that it gets for `call`. Modules that call each other are on one thread, so they share
/// the maximum.
pub(super) fn budget(limits: Option<&Limits>, call: &Call) -> u32 {
    if !call.context.has_own_stack {
        return SLOTS;
    }
    declared(limits).min(SLOTS_MAX.saturating_sub(call.callers_slots())).max(SLOTS)
}

/// How much of that maximum a running module and its callers use.
pub(super) fn in_use(caller: &mut Caller<'_, Run>) -> u32 {
    let Run { call, instance, .. } = caller.data();
    let (budget, above) = (call.stack_slots, call.callers_slots());
    let Some((instance, _)) = instance.filter(|_| budget > SLOTS) else { return above };
    let left = counter(&mut *caller, instance).get(caller).unwrap_i32();
    above + budget.saturating_sub(left.cast_unsigned())
}

/// The global with the slots that are left.
pub(super) fn counter(store: impl AsContextMut, instance: Instance) -> Global {
    instance.get_global(store, EXPORT).expect("added by `instrument`")
}

/// Whether the module's own stack has overflowed. Linkers put that stack at the start of memory,
/// and its pointer into the first global.
pub(super) fn is_below_memory(mut store: impl AsContextMut, instance: Instance) -> bool {
    let pointer = globals().next().and_then(|name| instance.get_global(&mut store, &name));
    pointer.and_then(|pointer| pointer.get(&mut store).i32()).is_some_and(i32::is_negative)
}

/// Exports of all globals that can change, with the counter. A module with too many has none of
/// them.
pub(super) fn globals() -> impl Iterator<Item = String> {
    (0..).map(|number| format!("{EXPORT}:{number}"))
}

/// Measures a function's frame while its body is validated.
pub(super) struct FrameSize {
    instructions: u32,
    operands_max: u32,
    calls: bool,
    vectors: bool,
}

impl FrameSize {
    /// For a function whose parameters `validator` knows, and its locals not yet.
    pub(super) fn new(
        validator: &FuncValidator<ValidatorResources>,
        body: &FunctionBody<'_>,
    ) -> wasmparser::Result<Self> {
        // Not each local by itself: a few bytes declare 50 000.
        let params = validator.len_locals();
        let mut vectors =
            (0..params).any(|at| validator.get_local_type(at) == Some(wasmparser::ValType::V128));
        for locals in body.get_locals_reader()? {
            let (count, ty) = locals?;
            vectors |= count > 0 && ty == wasmparser::ValType::V128;
        }
        Ok(Self { instructions: 0, operands_max: 0, calls: false, vectors })
    }

    pub(super) fn instruction(
        &mut self,
        operator: &Operator<'_>,
        validator: &FuncValidator<ValidatorResources>,
    ) {
        self.instructions = self.instructions.saturating_add(1);
        self.operands_max = self.operands_max.max(validator.operand_stack_height());
        self.calls |= matches!(operator, Operator::Call { .. } | Operator::CallIndirect { .. });
        self.vectors |= validator.get_operand_type(0) == Some(Some(wasmparser::ValType::V128));
    }

    /// What the counter is charged for a call; `None` if the function is not counted.
    pub(super) fn cost(&self, validator: &FuncValidator<ValidatorResources>) -> Option<i32> {
        let locals = validator.len_locals();
        let values = locals + self.operands_max + self.instructions / INSTRUCTIONS_PER_SLOT;
        let slots =
            values.saturating_mul(if self.vectors { 2 } else { 1 }).saturating_add(FRAME_SLOTS);
        let is_free = !self.calls && slots <= LEAF_SLOTS_MAX;
        (!is_free).then(|| i32::try_from(slots).unwrap_or(i32::MAX))
    }
}

/// Rewrites `wasm`, which is valid, so that it counts. `frames` has the cost of each function.
pub(super) fn instrument(wasm: &[u8], frames: &[Option<i32>]) -> Result<Vec<u8>, reencode::Error> {
    let mut module = wasm_encoder::Module::new();
    let mut parser = wasmparser::Parser::new(0);
    parser.set_features(FEATURES);
    Instrument::new(frames).parse_core_module(&mut module, parser, wasm)?;
    Ok(module.finish())
}

/// Walks a module section by section. Only ever appends to an index space, so that nothing needs
/// renumbering.
struct Instrument<'a> {
    frames: &'a [Option<i32>],
    /// Type of the block around a function's body, for every function type.
    results: Vec<BlockType>,
    /// Types of the module's own functions, in order.
    functions: Vec<u32>,
    /// Functions rewritten so far.
    rewritten: usize,
    /// Index of the global, once its section was written.
    left: Option<u32>,
    /// Globals that can change.
    mutable: Vec<u32>,
}

impl<'a> Instrument<'a> {
    fn new(frames: &'a [Option<i32>]) -> Self {
        Self {
            frames,
            results: Vec::new(),
            functions: Vec::new(),
            rewritten: 0,
            left: None,
            mutable: Vec::new(),
        }
    }

    fn add_global(&mut self, globals: &mut GlobalSection) {
        self.left = Some(globals.len());
        self.mutable.push(globals.len());
        let ty = GlobalType { val_type: ValType::I32, mutable: true, shared: false };
        globals.global(ty, &ConstExpr::i32_const(SLOTS as i32));
    }

    fn left(&self) -> u32 {
        self.left.expect("the sections of globals precede exports and code")
    }

    fn enter(&self, function: &mut Function, cost: i32) {
        let left = self.left();
        function
            .instruction(&Instruction::GlobalGet(left))
            .instruction(&Instruction::I32Const(cost))
            .instruction(&Instruction::I32LtU)
            .instruction(&Instruction::If(BlockType::Empty))
            .instruction(&Instruction::I32Const(SPENT))
            .instruction(&Instruction::GlobalSet(left))
            .instruction(&Instruction::Unreachable)
            .instruction(&Instruction::End)
            .instruction(&Instruction::GlobalGet(left))
            .instruction(&Instruction::I32Const(cost))
            .instruction(&Instruction::I32Sub)
            .instruction(&Instruction::GlobalSet(left));
    }

    fn leave(&self, function: &mut Function, cost: i32) {
        let left = self.left();
        function
            .instruction(&Instruction::GlobalGet(left))
            .instruction(&Instruction::I32Const(cost))
            .instruction(&Instruction::I32Add)
            .instruction(&Instruction::GlobalSet(left))
            .instruction(&Instruction::End);
    }

    /// The body inside its block. The body's own last `end` closes the block.
    fn body(
        &mut self,
        function: &mut Function,
        body: &FunctionBody<'_>,
    ) -> Result<(), reencode::Error> {
        let mut reader = body.get_operators_reader()?;
        let mut open_blocks = 0_u32;
        while !reader.eof() {
            let operator = reader.read()?;
            match operator {
                Operator::Block { .. } | Operator::Loop { .. } | Operator::If { .. } => {
                    open_blocks += 1
                }
                Operator::End => open_blocks = open_blocks.saturating_sub(1),
                Operator::Return => {
                    function.instruction(&Instruction::Br(open_blocks));
                    continue;
                }
                _ => {}
            }
            function.instruction(&self.instruction(operator)?);
        }
        Ok(())
    }
}

impl Reencode for Instrument<'_> {
    type Error = Infallible;

    fn parse_type_section(
        &mut self,
        types: &mut TypeSection,
        section: TypeSectionReader<'_>,
    ) -> Result<(), reencode::Error> {
        reencode::utils::parse_type_section(self, types, section.clone())?;
        for (at, ty) in (0_u32..).zip(section.into_iter_err_on_gc_types()) {
            let ty = ty?;
            let results: Vec<ValType> =
                ty.results().iter().map(|ty| self.val_type(*ty)).collect::<Result<_, _>>()?;
            self.results.push(match results[..] {
                [] => BlockType::Empty,
                [result] => BlockType::Result(result),
                _ if ty.params().is_empty() => BlockType::FunctionType(at),
                _ => {
                    types.ty().function([], results);
                    BlockType::FunctionType(types.len() - 1)
                }
            });
        }
        Ok(())
    }

    fn parse_function_section(
        &mut self,
        functions: &mut FunctionSection,
        section: FunctionSectionReader<'_>,
    ) -> Result<(), reencode::Error> {
        self.functions = section.clone().into_iter().collect::<wasmparser::Result<_>>()?;
        reencode::utils::parse_function_section(self, functions, section)
    }

    fn parse_global_section(
        &mut self,
        globals: &mut GlobalSection,
        section: GlobalSectionReader<'_>,
    ) -> Result<(), reencode::Error> {
        for (at, global) in (0..).zip(section.clone()) {
            if global?.ty.mutable {
                self.mutable.push(at);
            }
        }
        reencode::utils::parse_global_section(self, globals, section)?;
        self.add_global(globals);
        Ok(())
    }

    /// A module without globals gets the section where it belongs: right before the first section
    /// that comes after it.
    fn intersperse_section_hook(
        &mut self,
        module: &mut wasm_encoder::Module,
        _after: Option<SectionId>,
        before: Option<SectionId>,
    ) -> Result<(), reencode::Error> {
        use SectionId::{Function, Global, Import, Memory, Table, Type};
        if self.left.is_none()
            && !matches!(before, Some(Type | Import | Function | Table | Memory | Global))
        {
            let mut globals = GlobalSection::new();
            self.add_global(&mut globals);
            module.section(&globals);
        }
        Ok(())
    }

    fn parse_export_section(
        &mut self,
        exports: &mut ExportSection,
        section: ExportSectionReader<'_>,
    ) -> Result<(), reencode::Error> {
        reencode::utils::parse_export_section(self, exports, section)?;
        exports.export(EXPORT, ExportKind::Global, self.left());
        if self.mutable.len() <= GLOBALS_MAX {
            for (name, global) in globals().zip(&self.mutable) {
                exports.export(&name, ExportKind::Global, *global);
            }
        }
        Ok(())
    }

    fn parse_function_body(
        &mut self,
        code: &mut CodeSection,
        body: FunctionBody<'_>,
    ) -> Result<(), reencode::Error> {
        let at = self.rewritten;
        self.rewritten += 1;
        let Some(cost) = self.frames[at] else {
            code.raw(body.as_bytes());
            return Ok(());
        };
        let mut function = self.new_function_with_parsed_locals(&body)?;
        self.enter(&mut function, cost);
        function.instruction(&Instruction::Block(self.results[self.functions[at] as usize]));
        self.body(&mut function, &body)?;
        self.leave(&mut function, cost);
        code.function(&function);
        Ok(())
    }

    /// Names stay, for backtraces, and byte by byte, since a malformed name section is no error.
    /// Other custom sections are of no use to the compiler.
    fn parse_custom_section(
        &mut self,
        module: &mut wasm_encoder::Module,
        section: CustomSectionReader<'_>,
    ) -> Result<(), reencode::Error> {
        if function_names(&section).any(|it| it.name.len() > DETAIL_BYTES_MAX) {
            module.section(&cut_names(&section));
        } else if section.name() == "name" {
            module.section(&wasm_encoder::RawSection {
                id: SectionId::Custom.into(),
                data: &raw_custom(&section),
            });
        }
        Ok(())
    }
}

/// A trap copies the name of each of its frames, and shows no more of a name than this.
fn cut_names(section: &CustomSectionReader<'_>) -> NameSection {
    let (mut cut, mut names) = (NameSection::new(), NameMap::new());
    for Naming { index, name } in function_names(section) {
        names.append(index, &name[..name.floor_char_boundary(DETAIL_BYTES_MAX)]);
    }
    cut.functions(&names);
    cut
}

/// The payload of a custom section: the length of its name, its name, its data.
fn raw_custom(section: &CustomSectionReader<'_>) -> Vec<u8> {
    let name = section.name().as_bytes();
    let length = u8::try_from(name.len()).expect("`name` is four bytes");
    [&[length], name, section.data()].concat()
}
