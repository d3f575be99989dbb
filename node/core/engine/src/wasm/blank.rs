//! One compilation for modules that differ only in their data.
//!
//! In an interpreter with a snapshot of its memory, the program is data. So the cache gets such a
//! module with a placeholder for its whole memory. wasmtime copies that into its output as the
//! image, and there the real memory replaces it.

use wasm_encoder::{ConstExpr, DataSection, RawSection};
use wasmparser::{Parser, Payload};
use wasmtime::Module;

/// A module with a placeholder for its data.
pub(super) struct Blank<'a> {
    wasm: Vec<u8>,
    placeholder: Vec<u8>,
    memory: &'a [u8],
}

impl<'a> Blank<'a> {
    /// For `wasm`, whose instances begin with `memory`. `None` if its code can name segments.
    pub(super) fn of(wasm: &[u8], memory: &'a [u8]) -> Option<Self> {
        let (mut sections, mut hasher) = (Vec::new(), blake3::Hasher::new());
        for payload in Parser::new(0).parse_all(wasm) {
            match payload.ok()? {
                Payload::DataCountSection { .. } => return None,
                Payload::DataSection(_) => sections.push(None),
                other => {
                    let Some((id, range)) = other.as_section() else { continue };
                    let data = &wasm[range];
                    hasher.update(data);
                    sections.push(Some(RawSection { id, data }));
                }
            }
        }
        // A hash of all else, so nothing else can contain it. wasmtime would trim zeros.
        let mut placeholder = vec![u8::MAX; memory.len()];
        let hash = hasher.finalize().to_hex();
        placeholder.get_mut(..hash.len())?.copy_from_slice(hash.as_bytes());
        let (mut module, mut data) = (wasm_encoder::Module::new(), DataSection::new());
        data.active(0, &ConstExpr::i32_const(0), placeholder.iter().copied());
        for section in sections {
            match section {
                Some(section) => module.section(&section),
                None => module.section(&data),
            };
        }
        Some(Self { wasm: module.finish(), placeholder, memory })
    }

    pub(super) fn wasm(&self) -> &[u8] {
        &self.wasm
    }

    /// Gives the real memory to what was `compiled` of [`Self::wasm`].
    pub(super) fn fill(&self, compiled: &Module) -> wasmtime::Result<Module> {
        let mut code = compiled.serialize()?;
        // An image begins at a page, and no system has smaller ones.
        let mut pages = (0..code.len()).step_by(4096);
        let Some(at) = pages.find(|at| code[*at..].starts_with(&self.placeholder)) else {
            wasmtime::bail!("it has no image of the memory");
        };
        code[at..][..self.memory.len()].copy_from_slice(self.memory);
        // SAFETY: this engine has just serialized it. Only the guest's initial memory differs, of
        // which neither wasmtime nor the code assumes anything: the guest can overwrite all of it.
        #[allow(unsafe_code, reason = "wasmtime has no safe way to replace an image")]
        unsafe {
            Module::deserialize(compiled.engine(), code)
        }
    }
}
