//! Engines of nodes that lack something.

use std::sync::Arc;

use wasmtime::Config;

use crate::wasm::Engine;

impl Engine {
    /// One whose native stack ends before the counter of `stack.rs` trips.
    pub(in crate::wasm) fn with_a_small_stack() -> Self {
        let small = |config: &mut Config| {
            config.max_wasm_stack(32 * 1024);
        };
        Self::configured(4, small).expect("this machine can run wasm")
    }

    /// One that compiles, and then cannot make the code executable: a node without the memory for
    /// it.
    pub(in crate::wasm) fn that_cannot_load() -> Self {
        struct Refusing;
        impl wasmtime::CustomCodeMemory for Refusing {
            fn required_alignment(&self) -> usize {
                1
            }

            fn publish_executable(&self, _: *const u8, _: usize) -> wasmtime::Result<()> {
                Err(wasmtime::Error::msg("no memory"))
            }

            fn unpublish_executable(&self, _: *const u8, _: usize) -> wasmtime::Result<()> {
                Ok(())
            }
        }
        let refusing = |config: &mut Config| {
            config.with_custom_code_memory(Some(Arc::new(Refusing)));
        };
        Self::configured(1, refusing).expect("this machine can run wasm")
    }
}
