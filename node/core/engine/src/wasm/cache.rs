//! Compiled code on disk, so that a restart need not compile again.
//!
//! It replaces only the compiler's work: a module is still checked, instrumented, given its image
//! (`image.rs`) and started once. A file that is missing or damaged means compiling again, so
//! nothing is synced, and no error leaves this file. docs/internals/formats.md has the format.

use std::fs::{self, File};
use std::hash::{Hash, Hasher};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use rustix::fs::{Timespec, Timestamps, UTIME_NOW, futimens};
use wasmtime::{Engine, Module};

use crate::platform;
use crate::storage::Files;

/// Smaller modules compile in a few milliseconds.
pub(super) const WASM_BYTES_MIN: usize = 16 * 1024;

/// Identifies the running binary, even if an upgrade has replaced its file. Without it, nothing is
/// kept.
static PROGRAM: LazyLock<Option<blake3::Hash>> = LazyLock::new(|| {
    let file = File::open(platform::current().proc_path("self/exe")?).ok()?;
    let mut hasher = Blake3::default();
    if cfg!(debug_assertions) {
        // Ten times as large, and started by hundreds of tests.
        let metadata = file.metadata().ok()?;
        (metadata.len(), metadata.modified().ok()?).hash(&mut hasher);
    } else {
        hasher.0.update_reader(file).ok()?;
    }
    Some(hasher.0.finalize())
});

/// A directory with compiled code. Processes can share one.
#[derive(Debug, Clone)]
pub struct Cache {
    /// Whoever can write there can run code in this process.
    pub dir: PathBuf,
    /// The limit of all files together.
    pub bytes: u64,
    /// No file is added that would leave less on the disk.
    pub free_bytes: u64,
}

impl Cache {
    /// The one that tests share: `$BALSA_TEST_COMPILED`, in debug builds only.
    #[allow(clippy::disallowed_methods, reason = "a cache changes no result")]
    pub fn of_tests() -> Option<Self> {
        let dir = std::env::var_os("BALSA_TEST_COMPILED")?;
        let is_used = cfg!(debug_assertions) && !dir.is_empty();
        is_used.then(|| Self { dir: dir.into(), bytes: 256 << 20, free_bytes: 0 })
    }

    /// Deletes all files if the disk has less than `free_bytes`.
    pub(super) fn give_way(&self) {
        if !self.has_room(0) {
            let _ = self.shrink_to(0);
        }
    }

    /// The code of `wasm`, which is instrumented: from its file, or else from `compile`.
    pub(super) fn get_or<E>(
        &self,
        engine: &Engine,
        wasm: &[u8],
        compile: impl FnOnce() -> Result<Module, E>,
    ) -> Result<Module, E> {
        let Some(program) = (wasm.len() >= WASM_BYTES_MIN).then(|| *PROGRAM).flatten() else {
            return compile();
        };
        let key = key(&program, engine, wasm);
        let path = self.dir.join(key.to_hex().as_str());
        if let Ok(file) = File::open(&path) {
            match self.read(&file, &key, engine) {
                Ok(module) => return Ok(module),
                Err(error) => tracing::warn!("{} is compiled again: {error:#}", path.display()),
            }
        }
        let module = compile()?;
        if let Err(error) = self.write(&path, &key, &module) {
            tracing::info!("compiled code is not kept in {}: {error:#}", self.dir.display());
        }
        Ok(module)
    }

    fn read(&self, file: &File, key: &blake3::Hash, engine: &Engine) -> wasmtime::Result<Module> {
        let mut bytes = Vec::new();
        bytes.try_reserve_exact(file.metadata()?.len().min(self.bytes) as usize)?;
        file.take(self.bytes).read_to_end(&mut bytes)?;
        let code = match bytes.split_first_chunk::<{ blake3::OUT_LEN }>() {
            Some((sum, code)) if blake3::keyed_hash(key.as_bytes(), code) == *sum => code,
            _ => wasmtime::bail!("the file does not match its checksum"),
        };
        let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
        let _ = futimens(file, &Timestamps { last_access: now, last_modification: now });
        // SAFETY: by the checksum, these bytes are what this binary has serialized for this key.
        // They are a copy, so later changes of the file do not reach them.
        #[allow(unsafe_code, reason = "wasmtime cannot verify compiled code")]
        unsafe {
            Module::deserialize(engine, code)
        }
    }

    fn write(&self, path: &Path, key: &blake3::Hash, module: &Module) -> wasmtime::Result<()> {
        let image = module.image_range();
        let bytes = (blake3::OUT_LEN + image.end.addr() - image.start.addr()) as u64;
        wasmtime::ensure!(bytes <= self.bytes, "it has more than {} bytes", self.bytes);
        fs::create_dir_all(&self.dir)?;
        wasmtime::ensure!(self.has_room(bytes), "the disk has little room");
        self.shrink_to(self.bytes - bytes)?;
        let (code, mut draft) = (module.serialize()?, tempfile::NamedTempFile::new_in(&self.dir)?);
        draft.write_all(blake3::keyed_hash(key.as_bytes(), &code).as_bytes())?;
        draft.write_all(&code)?;
        draft.persist(path)?;
        // Another thread may have added a file meanwhile.
        Ok(self.shrink_to(self.bytes)?)
    }

    fn has_room(&self, bytes: u64) -> bool {
        let needed = self.free_bytes.saturating_add(bytes);
        Files.capacity(&self.dir).is_none_or(|disk| disk.available >= needed)
    }

    /// Deletes the least recently used files. So go those of other binaries, and lost drafts.
    fn shrink_to(&self, bytes: u64) -> io::Result<()> {
        let describe = |entry: fs::DirEntry| {
            let metadata = entry.metadata().ok().filter(fs::Metadata::is_file)?;
            Some((metadata.modified().ok()?, metadata.len(), entry.path()))
        };
        let mut files: Vec<_> = fs::read_dir(&self.dir)?.flatten().filter_map(describe).collect();
        files.sort();
        let mut total = 0u64;
        for (_, len, path) in files.iter().rev() {
            total = total.saturating_add(*len);
            if total > bytes
                && let Err(error) = fs::remove_file(path)
                && error.kind() != io::ErrorKind::NotFound
            {
                return Err(error);
            }
        }
        Ok(())
    }
}

/// All that compiled code depends on. wasmtime's part has the features of the processor, and the
/// engine's settings with the costs in fuel. Limits apply only when the code runs.
pub(super) fn key(program: &blake3::Hash, engine: &Engine, wasm: &[u8]) -> blake3::Hash {
    let mut hasher = Blake3::default();
    (program.as_bytes(), wasm, engine.precompile_compatibility_hash()).hash(&mut hasher);
    hasher.0.finalize()
}

/// Takes what only implements [`Hash`].
#[derive(Default)]
struct Blake3(blake3::Hasher);

impl Hasher for Blake3 {
    fn write(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    fn finish(&self) -> u64 {
        u64::from_le_bytes(*self.0.finalize().as_bytes().first_chunk().expect("it has 32 bytes"))
    }
}
