//! The image of a module's data, which is mapped into each new instance.
//!
//! wasmtime keeps it in a file from `memfd_create`. On a kernel without that call, it silently
//! copies the data instead, in time that no fuel pays for. But if the compiled code comes from a
//! file, it maps the image from there. So on such a host, the code takes a detour through a file.
//!
//! The size of the kernel's pages does not matter. wasmtime pads the image to the largest page of
//! the platform, which is at most that of WebAssembly, and decides whether to map before it pads.

use std::fmt::Write as _;
use std::io::Write as _;
use std::path::Path;

use wasmtime::Module;

use super::outcome::HostFault;
use crate::platform;

/// Returns `module` with its image, which lasts as long as it does. So no later shortage, such as
/// of file descriptors, changes what an instance costs.
pub(super) fn ensure(module: Module) -> Result<Module, HostFault> {
    let in_memory = || {
        platform::current().check_memfd()?;
        module.initialize_copy_on_write_image()
    };
    let mut why = match in_memory() {
        Ok(()) => return Ok(module),
        Err(error) => format!("memfd_create: {error:#}"),
    };
    // The first is in memory, but often mounted with `noexec`.
    for dir in [Path::new("/dev/shm"), &std::env::temp_dir()] {
        match through_file(&module, dir) {
            Ok(module) => return Ok(module),
            Err(error) => write!(why, "; {}: {error:#}", dir.display()).expect("it is a String"),
        }
    }
    Err(HostFault(format!(
        "a module's data cannot be mapped ({why}); allow the system call memfd_create, or set \
         TMPDIR to a writable directory that is not mounted with noexec"
    )))
}

/// The same module, loaded from a file without a name in `dir`.
fn through_file(module: &Module, dir: &Path) -> wasmtime::Result<Module> {
    let mut file = tempfile::tempfile_in(dir)?;
    file.write_all(&module.serialize()?)?;
    // SAFETY: the file has what this engine has just loaded, and it stays so: it has no name, and
    // wasmtime gets its only descriptor.
    #[allow(unsafe_code, reason = "wasmtime has no safe way to map compiled code from a file")]
    let module = unsafe { Module::deserialize_open_file(module.engine(), file) }?;
    module.initialize_copy_on_write_image()?;
    Ok(module)
}
