//! What the checks and dry runs of a module warn of.

use balsa_engine::inspect::key_names::KeyNames;
use balsa_engine::wasm::{MethodKind, Module};
use balsa_server::api::{RestPaths, problems_of_options};

/// What the author may not have meant: commands that sound like queries, and REST rules and
/// options that cannot work.
pub(super) fn warnings(module: &Module) -> Vec<String> {
    let commands = module.methods().iter().filter(|method| method.kind == MethodKind::Command);
    let suspects = commands.filter(|method| {
        let name = method.path.rsplit('/').next().unwrap_or_default();
        name.starts_with("Get") || name.starts_with("List")
    });
    let warn = |path: &str| {
        let path = path.trim_start_matches('/');
        format!(
            "{path} is a command; if it only reads, add to its rpc in the .proto: \
             option idempotency_level = NO_SIDE_EFFECTS;"
        )
    };
    let problems = RestPaths::of(module).problems.into_iter().chain(problems_of_options(module));
    let problems =
        problems.chain(KeyNames::new(module.declaration(), module.descriptors()).problems);
    suspects.map(|method| warn(&method.path)).chain(problems).collect()
}
