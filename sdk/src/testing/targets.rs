//! Warns of a target that nodes cannot know before it is used.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::sync::{LazyLock, Mutex, PoisonError};

/// The targets that are declared, or were reported. `None`: the program cannot read itself.
static KNOWN: LazyLock<Option<Mutex<BTreeSet<Vec<u8>>>>> =
    LazyLock::new(|| declared().ok().map(Mutex::new));

/// Nodes find the marks of constant targets in a module's file. The test program has the same.
fn declared() -> io::Result<BTreeSet<Vec<u8>>> {
    let program = BufReader::new(File::open(std::env::current_exe()?)?);
    let mut names = BTreeSet::new();
    for text in program.split(b'<') {
        if let Some(rest) = text?.strip_prefix(b"balsa.sends ") {
            names.insert(rest.iter().copied().take_while(|byte| *byte != b'>').collect());
        }
    }
    Ok(names)
}

/// Returns whether it has warned, which it does once for a target.
pub(super) fn warn_if_undeclared(target: &str) -> bool {
    let Some(known) = &*KNOWN else { return false };
    let is_new = known.lock().unwrap_or_else(PoisonError::into_inner).insert(target.into());
    if is_new {
        // The output of `eprintln` is shown only if the test fails.
        let _ = writeln!(
            io::stderr(),
            "warning: the target {target:?} is not a `const`, so nodes cannot check that \
             balsa.toml has it"
        );
    }
    is_new
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;

    use super::*;
    use crate::effects::Target;

    #[test]
    fn only_a_target_that_is_no_constant_is_reported() {
        const DECLARED: Target = Target::new("constant");
        let _ = [DECLARED.get("/"), Target::new(black_box("inline")).get("/")];
        assert_eq!(["constant", "inline", "inline"].map(warn_if_undeclared), [false, true, false]);
    }
}
