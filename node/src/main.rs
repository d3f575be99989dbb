//! The `balsa` binary: the command line.
//!
//! [`cli`] has the commands, and [`common`] what they share. `docs/internals/architecture.md` is the
//! tour of the crates below.

mod cli;
mod common;
mod memory;

/// Looks up host names only in /etc/hosts and DNS, which a static glibc has built in. Otherwise it
/// loads the libraries that /etc/nsswitch.conf names, such as systemd's, and crashes in them.
#[cfg(all(target_os = "linux", target_env = "gnu", target_feature = "crt-static"))]
#[allow(unsafe_code, reason = "no crate has this function of <nss.h>")]
fn use_built_in_resolvers() {
    use std::ffi::{c_char, c_int};
    unsafe extern "C" {
        fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
    }
    // SAFETY: both are C strings, and there is no other thread yet.
    unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
}

fn main() -> std::process::ExitCode {
    memory::use_small_pages();
    #[cfg(all(target_os = "linux", target_env = "gnu", target_feature = "crt-static"))]
    use_built_in_resolvers();
    cli::main()
}
