//! Whether a module would take over a service whose rows belong to another module.
//!
//! Clients know services, but rows are stored under a module's name. So a renamed package would
//! answer the same clients from an empty state, and could for example sell a booked seat again.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use balsa_engine::state_machine::View;
use balsa_engine::storage::keys;
use balsa_engine::wasm::{HostFault, Inspection, Method, Module, on_a_deep_stack};
use balsa_protocol::command as pb;
use balsa_protocol::ids::ModuleHash;
use balsa_sdk::abi;

use super::{Allowed, Change, Compatibility, Kind};

/// The advice for the author of a renamed package.
pub const KEEP_THE_NAME: &str = "if the package was renamed, keep the module's rows: build it with \
    the old module's `name` under [package.metadata.balsa] in Cargo.toml, or under \"balsa\" in \
    package.json, and use that name in [[module]]";

/// The SDK writes these collections also in a module that no client has called.
const BOOKKEEPING: [&str; 3] = [abi::RECORD, abi::MIGRATIONS, abi::WORK];

/// Full names of services, such as `seats.v1.Seats`.
pub type Services = BTreeSet<String>;

/// The services that these methods belong to.
pub fn services(methods: &[Method]) -> Services {
    methods.iter().map(|method| method.descriptor.parent_service().full_name().into()).collect()
}

/// The services of a module's code, without compiling it. `None`: the code is not a module.
pub fn services_in(wasm: &[u8]) -> Result<Option<Services>, HostFault> {
    on_a_deep_stack(|| Inspection::of(wasm).ok().map(|module| services(&module.methods)))
}

/// The active modules that the leader stops in order to activate `new` under `name`. Each has a
/// service of `new`, and either is `removed` from the files or is named by an accepted id.
/// `allow_breaking` alone stops no module, since `balsa dev` and many scripts always pass it.
pub fn predecessors(
    view: &View,
    name: &str,
    new: &Module,
    removed: &BTreeSet<String>,
    allowed: &Allowed,
) -> Vec<String> {
    let mut rivals = rivals(view, name, new);
    rivals.retain(|old| removed.contains(old) || allowed.ids.contains(&Kind::Takeover.id(old)));
    rivals
}

/// The other active modules that have a service of `new`.
fn rivals(view: &View, name: &str, new: &Module) -> Vec<String> {
    let claimed = services(new.methods());
    view.registry()
        .iter()
        .filter(|(old, _)| *old != name)
        .filter(|(_, active)| !services(active.module.methods()).is_disjoint(&claimed))
        .map(|(old, _)| old.to_owned())
        .collect()
}

/// Objects to each other module, active or stopped, that has rows and one of the new services.
pub(super) fn compare(change: &Change<'_>, verdict: &mut Compatibility) -> Result<(), HostFault> {
    let Change { name, new, view: Some(view), .. } = *change else { return Ok(()) };
    let mut others = Vec::new();
    for row in view.registry().rows().filter(|row| row.name != name) {
        if row.serving() != pb::Serving::Dropping && has_rows(view, &row.name)? {
            others.push(row);
        }
    }
    if others.is_empty() {
        return Ok(());
    }

    // A later version, or a stopped module that returns, finds the rows that it has left.
    let own = view.registry().row(name).map(|row| services_of(view, row)).transpose()?;
    let gained = &services(new.methods()) - &own.flatten().unwrap_or_default();
    if gained.is_empty() {
        return Ok(());
    }

    for row in others {
        let old = &row.name;
        let Some(served) = services_of(view, row)? else {
            verdict.unchecked.push(format!("the services of {old}, whose code cannot be read"));
            continue;
        };
        let taken: Vec<_> = served.intersection(&gained).map(String::as_str).collect();
        if !taken.is_empty() {
            let taken = taken.join(", ");
            let text = format!("module {old} has the rows of {taken}, and {name} cannot read them");
            verdict.object(Kind::Takeover, old, text);
        }
    }
    Ok(())
}

/// What a module serves, or has served until it was stopped.
fn services_of(view: &View, row: &pb::ActiveModule) -> Result<Option<Services>, HostFault> {
    if let Some(active) = view.registry().get(&row.name) {
        return Ok(Some(services(active.module.methods())));
    }
    let Ok(hash) = ModuleHash::try_from(&row.hash[..]) else { return Ok(None) };
    view.wasm(hash)?.map_or(Ok(None), |wasm| services_in(&wasm))
}

/// Whether a module has rows that a successor would leave behind.
pub fn has_rows(view: &View, module: &str) -> Result<bool, HostFault> {
    let start = keys::state_prefix(module);
    let mut is_found = false;
    view.state().each(&start, keys::after_prefix(&start).as_deref(), |key, _| {
        is_found = !BOOKKEEPING.iter().any(|own| key[start.len()..].starts_with(own.as_bytes()));
        if is_found { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(is_found)
}
