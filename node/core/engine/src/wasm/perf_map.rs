//! Names the compiled functions of a module for Linux's `perf`.
//!
//! That code is in no file, so `perf` reads its names from a map: a line for each function, with
//! its address and its length in hex, and then its name. The map is made on request, from the code
//! that is loaded. wasmtime's own map would need a restart and a writable `/tmp`.

use std::fmt::{self, Write};

use super::module::Module;

/// Longer names are cut, because a short symbol of Rust can stand for a name of a megabyte.
pub(super) const NAME_BYTES_MAX: usize = 256;

impl Module {
    /// Its lines for `/tmp/perf-PID.map`. They have addresses of this process, which would help an
    /// attacker, so only the node's own user may see them.
    pub fn perf_map(&self) -> String {
        let code = self.compiled.instance.module();
        let mut map = String::new();
        let mut add = |offset: usize, len: usize, function: fmt::Arguments<'_>| {
            let mut name = Printable(String::new());
            // Fails if the name is too long.
            let _ = write!(name, "{}: {function}", self.name());
            let address = code.text().as_ptr().addr() + offset;
            writeln!(map, "{address:x} {len:x} {}", name.0).expect("it is a String");
        };

        let mut end = 0;
        for function in code.functions() {
            let (offset, len) = (function.offset, function.len);
            match function.name.as_deref().map(rustc_demangle::demangle) {
                Some(name) => add(offset, len, format_args!("{name:#}")),
                None => add(offset, len, format_args!("function {}", function.index.as_u32())),
            }
            end = end.max(offset + len);
        }
        // After the functions, wasmtime puts the code through which they and the host call each
        // other.
        add(end, code.text().len() - end, format_args!("trampolines"));
        map
    }
}

/// At most [`NAME_BYTES_MAX`] of printable ASCII. A module's author chooses its names, and must not
/// add lines to the map, or control the operator's terminal.
struct Printable(String);

impl Write for Printable {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for letter in text.chars() {
            if self.0.len() == NAME_BYTES_MAX {
                return Err(fmt::Error);
            }
            self.0.push(if matches!(letter, ' '..='~') { letter } else { '?' });
        }
        Ok(())
    }
}
