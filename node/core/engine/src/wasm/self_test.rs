//! Checks that this host runs modules as all others do, before it applies an entry.
//!
//! The reset of an instance rests on the kernel: on mapped files, `madvise`, the count of
//! page faults and `/proc/self/pagemap`. A sandbox may only pretend to have those. So a small
//! module runs several times, and changes its instance. Each run must find one that is like new,
//! and use the same fuel as everywhere.

use balsa_protocol::limits::Replicated;
use wasm_encoder::{
    BlockType, CodeSection, ConstExpr, DataSection, ExportKind, ExportSection, Function,
    FunctionSection, GlobalSection, GlobalType, MemArg, MemorySection, MemoryType, TypeSection,
    ValType,
};

use super::call::Call;
use super::check::Rejection;
use super::engine::Engine;
use super::module::Module;
use super::outcome::HostFault;
use super::thread::on_a_deep_stack;
use crate::command::Outcome;

/// Pages by which each run grows the memory, and its fuel. Without growth, `reuse.rs` resets the
/// instance. After growth, wasmtime clears its slot: with 2 MiB, partly by `madvise`.
const RUNS: [(usize, u64); 6] = [
    (0, SMALL_FUEL),
    (0, SMALL_FUEL),
    (0, SMALL_FUEL),
    (31, LARGE_FUEL),
    (31, LARGE_FUEL),
    (0, SMALL_FUEL),
];
/// As in every release. Other numbers would change the outcomes of entries.
const SMALL_FUEL: u64 = 536;
const LARGE_FUEL: u64 = 16_873;

/// The smallest page of any kernel.
const STEP_BYTES: i32 = 4096;
/// The module's only data, at [`STEP_BYTES`].
const DATA: i32 = 0x0ba1_5a00;

/// Fails if a run differs from what is expected.
pub(super) fn run(engine: &Engine) -> Result<(), HostFault> {
    let checked = on_a_deep_stack(|| {
        let module = Module::load_bare(engine, &wasm()).map_err(|why| match why {
            Rejection::Host(fault) => fault,
            why => HostFault(why.to_string()),
        })?;
        RUNS.into_iter().try_for_each(|(pages, fuel)| check(&module, pages, fuel))
    });
    engine.shared.commands.clear();
    checked?.map_err(|why| HostFault(format!("this host cannot run modules as others do: {why}")))
}

fn check(module: &Module, pages: usize, fuel: u64) -> Result<(), HostFault> {
    // `balsa_migrate` gets the length of its input.
    let call =
        Call::transition(Some(&"+".repeat(pages)), Call::none().context, &Replicated::default());
    let result = module.call(call, Box::new(()))?;
    let used = result.fuel_used;
    Err(HostFault(match result.outcome {
        Outcome::Ok(_) if used == fuel => return Ok(()),
        Outcome::Ok(_) => format!("a test module used {used} fuel instead of {fuel}"),
        Outcome::Trap(class) => format!("in a test, {class}"),
        _ => {
            "a test module found what an earlier call had written; the likely cause is a kernel or \
              sandbox that only pretends to have madvise or /proc/self/pagemap"
                .into()
        }
    }))
}

/// A module with one page of memory, [`DATA`], a global, and [`probe`] as its `balsa_migrate`.
fn wasm() -> Vec<u8> {
    let (mut types, mut functions) = (TypeSection::new(), FunctionSection::new());
    let (mut exports, mut code) = (ExportSection::new(), CodeSection::new());
    let mut unused = Function::new([]);
    unused.instructions().unreachable().end();
    let exported = [
        ("balsa_abi_1", 0, 0, &unused),
        ("balsa_call", 2, 1, &unused),
        ("balsa_migrate", 1, 1, &probe()),
    ];
    for (index, (name, params, results, body)) in (0..).zip(exported) {
        types.ty().function(vec![ValType::I32; params], vec![ValType::I32; results]);
        functions.function(index);
        exports.export(name, ExportKind::Func, index);
        code.function(body);
    }
    let memory = MemoryType {
        minimum: 1,
        maximum: None,
        memory64: false,
        shared: false,
        page_size_log2: None,
    };
    let global = GlobalType { val_type: ValType::I32, mutable: true, shared: false };
    let mut module = wasm_encoder::Module::new();
    module
        .section(&types)
        .section(&functions)
        .section(MemorySection::new().memory(memory))
        .section(GlobalSection::new().global(global, &ConstExpr::i32_const(0)))
        .section(exports.export("memory", ExportKind::Memory, 0))
        .section(&code)
        .section(DataSection::new().active(
            0,
            &ConstExpr::i32_const(STEP_BYTES),
            DATA.to_le_bytes(),
        ));
    module.finish()
}

/// Grows the memory by its parameter. Adds up the global and a word of each page, and sets them to
/// one. Returns 1 unless the sum is [`DATA`].
fn probe() -> Function {
    let (pages, at, sum) = (0, 1, 2);
    let word = MemArg { offset: 0, align: 2, memory_index: 0 };
    let mut function = Function::new([(2, ValType::I32)]);
    let mut code = function.instructions();
    code.local_get(pages).memory_grow(0).drop();
    code.global_get(0).local_set(sum).i32_const(1).global_set(0);
    code.loop_(BlockType::Empty);
    code.local_get(at).i32_load(word).local_get(sum).i32_add().local_set(sum);
    code.local_get(at).i32_const(1).i32_store(word);
    code.local_get(at).i32_const(STEP_BYTES).i32_add().local_tee(at);
    code.memory_size(0).i32_const(16).i32_shl().i32_lt_u().br_if(0).end();
    code.local_get(sum).i32_const(DATA).i32_ne().end();
    function
}
