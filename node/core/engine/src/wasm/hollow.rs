//! A module without the code of its functions, for an engine that only checks modules.
//!
//! Nearly all the time of a load goes into machine code. But whether a module loads is decided by
//! its validation, the estimate of its compilation (`compile_memory.rs`), its imports, exports and
//! data, and its start. If the start runs no function, none of these needs that machine code.

use wasm_encoder::{CodeSection, Function, RawSection};
use wasmparser::{Parser, Payload};

use super::fuel;

/// `wasm`, which is instrumented, with functions that only trap. `None` if its real code is needed:
/// to start it, or for the compiler's error.
pub(super) fn of(engine: &wasmtime::Engine, wasm: &[u8]) -> Option<Vec<u8>> {
    wasmtime::Module::validate(engine, wasm).ok()?;

    let mut module = wasm_encoder::Module::new();
    for payload in Parser::new(0).parse_all(wasm) {
        let payload = payload.ok()?;
        if runs_at_start(&payload) {
            return None;
        }
        if let Payload::CodeSectionStart { count, .. } = payload {
            module.section(&traps(count));
        } else if let Some((id, range)) = payload.as_section() {
            module.section(&RawSection { id, data: &wasm[range] });
        }
    }
    Some(module.finish())
}

fn runs_at_start(payload: &Payload<'_>) -> bool {
    let Payload::ExportSection(exports) = payload else { return false };
    let mut exports = exports.clone().into_iter().flatten();
    exports.any(|export| [fuel::START, "_initialize"].contains(&export.name))
}

fn traps(count: u32) -> CodeSection {
    let mut trap = Function::new([]);
    trap.instructions().unreachable().end();

    let mut code = CodeSection::new();
    for _ in 0..count {
        code.function(&trap);
    }
    code
}
