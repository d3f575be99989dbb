//! Whether modules have the callees and the targets that they declare.
//!
//! A callee that does not fit is an objection, since calls would be misread. One that is absent is
//! only reported, like an absent target: commands that need it are refused, and modules that call
//! each other must be able to start.

use balsa_engine::state_machine::View;
use balsa_engine::wasm::{MethodKind, Module, reads_only};
use prost_reflect::{MessageDescriptor, MethodDescriptor};

use super::messages::differences;
use super::{Change, Compatibility, Kind};

/// Compares the new version with its callees and its callers. What does not fit the active version
/// either was allowed before.
pub(super) fn compare(change: &Change<'_>, verdict: &mut Compatibility) {
    let Change { name, new, .. } = *change;
    if has_undeclared_calls(new) {
        verdict.unchecked.push("its calls of other modules, which it does not declare".into());
    }
    if new.sends() && new.needs().targets.is_empty() {
        verdict.unchecked.push("its targets, which it does not declare".into());
    }
    let Some(view) = change.view else { return };
    verdict.unchecked.extend(absent(view, new));
    let active = view.registry().get(name).map(|active| &active.module);
    if active.is_some_and(Module::shares_index) && !new.shares_index() {
        verdict.unchecked.extend(callers(view, new).into_iter().map(|caller| {
            format!("whether {caller} needs `shares_index`, which this version has dropped")
        }));
    }
    for other in view.registry().modules().filter(|other| other.name() != name) {
        if has_undeclared_calls(other) {
            let other = other.name();
            verdict.unchecked.push(format!("calls from {other}, which does not declare them"));
        }
        let between = |own| [misfits(own, other, None), misfits(other, own, active)].concat();
        let known = active.map(between).unwrap_or_default();
        for (method, text) in between(new).into_iter().filter(|it| !known.contains(it)) {
            verdict.object(Kind::Call, method, text);
        }
    }
}

/// What the active modules lack, in sentences without a full stop.
pub fn unmet_needs(view: &View) -> Vec<String> {
    let of = |caller| {
        let unfit = view.registry().modules().flat_map(move |callee| misfits(caller, callee, None));
        absent(view, caller).into_iter().chain(unfit.map(|(_, text)| text))
    };
    view.registry().modules().flat_map(of).collect()
}

/// The other active modules that declare a call of `callee`.
pub fn callers<'a>(view: &'a View, callee: &Module) -> Vec<&'a str> {
    let calls = |it: &&Module| it.needs().calls.keys().any(|path| callee.method(path).is_some());
    let names = view.registry().modules().filter(calls).map(Module::name);
    names.filter(|name| *name != callee.name()).collect()
}

fn has_undeclared_calls(module: &Module) -> bool {
    module.invokes() && module.needs().calls.is_empty()
}

/// The services and targets of `module` that the cluster does not have for it.
fn absent(view: &View, module: &Module) -> Vec<String> {
    let (name, mut found) = (module.name(), Vec::new());
    for (path, called) in &module.needs().calls {
        if !view.registry().modules().any(|callee| has_service(callee, called)) {
            found.push(format!("{name} calls {}, which no active module serves", &path[1..]));
        }
    }
    let declared = &module.needs().targets;
    for target in declared.union(&module.needs().undeclared_targets()) {
        let why = match view.target(target) {
            Some(known) if known.modules.iter().any(|it| it == name || it == "*") => {
                // Each check says so of a module that declares none.
                if declared.is_empty() || declared.contains(target) {
                    continue;
                }
                "which no check knows of: make it a `const`"
            }
            Some(_) => "whose `modules` in balsa.toml do not include it",
            None => "which is not in balsa.toml",
        };
        found.push(format!("{name} sends to target {target}, {why}"));
    }
    found
}

fn has_service(module: &Module, called: &MethodDescriptor) -> bool {
    let service = called.parent_service();
    module
        .methods()
        .iter()
        .any(|it| it.descriptor.parent_service().full_name() == service.full_name())
}

/// The method and a sentence for each way in which `callee` does not fit `caller`. It also answers
/// for the services of the version that it `replaces`.
fn misfits(caller: &Module, callee: &Module, replaces: Option<&Module>) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for (path, called) in &caller.needs().calls {
        if !replaces.into_iter().chain([callee]).any(|it| has_service(it, called)) {
            continue;
        }
        let ways = match callee.method(path) {
            None => vec!["lacks this method".into()],
            Some(method) if !method.is_unary() => vec!["serves it as a stream".into()],
            Some(method) if callee.lets_wait(method) => vec!["gives it the option `wait`".into()],
            Some(method) if reads_only(called) && method.kind == MethodKind::Command => {
                vec!["serves it as a command, not as a query".into()]
            }
            Some(method) => [
                message_misfits(&called.input(), &method.descriptor.input(), true),
                message_misfits(&called.output(), &method.descriptor.output(), false),
            ]
            .concat(),
        };
        let (caller, method, callee) = (caller.name(), &path[1..], callee.name());
        let say = |how| (method.to_owned(), format!("{caller} calls {method}, and {callee} {how}"));
        found.extend(ways.into_iter().map(say));
    }
    found.dedup();
    found
}

/// The callee may know more than the caller's `copy`, but no less: it would ignore a field of the
/// request, and the caller would take an absent field of the response for zero.
fn message_misfits(
    copy: &MessageDescriptor,
    served: &MessageDescriptor,
    is_request: bool,
) -> Vec<String> {
    let (there, back) = (differences(copy, served), differences(served, copy));
    let unknown = there.iter().filter_map(|it| Some((it, it.loss.as_ref()?, copy)));
    let reserved = back.iter().filter_map(|it| Some((it, it.reused.as_ref()?, served)));
    // An enum value that never comes in a response does no harm.
    let lacking = unknown.chain(reserved).filter(|(_, number, within)| {
        is_request || within.parent_pool().get_enum_by_name(&number.of).is_none()
    });
    let (what, sent) = if is_request { ("request", &there) } else { ("response", &back) };
    let misread = sent.iter().filter(|it| it.loss.is_none() && it.reused.is_none());
    let misread = misread.map(|it| format!("has another {what}: on its way, {}", it.text));
    lacking.map(|(it, ..)| format!("lacks {}", it.place)).chain(misread).collect()
}
