//! The invariant of one version of a module, on states that other versions have written.

use balsa_engine::state_machine::View;
use balsa_engine::wasm::{HostFault, Module};
use balsa_review::invariant;
pub use balsa_review::invariant::InvariantCheck;

/// Runs the check of `rule` on the rows of the module with its name. A failure has the same words
/// as in tests of modules.
pub fn judge(rule: &Module, view: &View) -> Result<InvariantCheck, HostFault> {
    invariant::judge(rule, view, balsa_host::why)
}
