//! Whether a new version can take the answers to effects in flight: it needs their handlers, and
//! must read their tags and answers as they were meant.

use std::collections::{BTreeMap, BTreeSet};

use balsa_engine::state_machine::View;
use balsa_engine::wasm::{HostFault, Module};
use balsa_protocol::command::{Effect, EffectState};
use balsa_sdk::abi::Collection;
use prost_reflect::MessageDescriptor;

use super::{Change, Compatibility, Kind, messages};

/// A module without a list can use any number of names.
const NAMES_MAX: usize = 16;

/// What is wrong with a handler in the new version.
enum Problem {
    Lost,
    Misread(String),
    Unchecked(&'static str),
}

/// If a handler may have a problem, this reads all effects.
pub(super) fn compare(
    change: &Change<'_>,
    old: &Module,
    verdict: &mut Compatibility,
) -> Result<(), HostFault> {
    let problem = |handler: &str| {
        let problem = problem(old, change.new, handler)?;
        let kind = if matches!(problem, Problem::Lost) { Kind::Handler } else { Kind::Tag };
        (!change.allowed.covers(&kind.id(handler))).then_some(problem)
    };
    let listed = old.handlers();
    // An even earlier version can have left effects for a handler that returns.
    let returning = change.new.handlers().filter(|_| change.view.is_some());
    let names = BTreeSet::from_iter(listed.iter().chain(&returning).flatten());
    let mut problems: BTreeMap<_, _> =
        names.into_iter().filter_map(|name| Some(((*name).to_owned(), problem(name)?))).collect();
    let certain = problems.iter().filter(|(_, it)| !matches!(it, Problem::Unchecked(_)));
    verdict.unfit_handlers.extend(certain.map(|(name, _)| name.clone()));
    verdict.depends_on_rows |= !verdict.unfit_handlers.is_empty();
    if let Some(view) = change.view.filter(|_| listed.is_none() || !problems.is_empty()) {
        let mut awaited = BTreeSet::new();
        each_effect(view, change.name, |row| {
            if listed.is_none() && problems.len() < NAMES_MAX {
                problems.extend(problem(&row.handler).map(|it| (row.handler.clone(), it)));
            }
            match problems.get(&row.handler) {
                // Without its handler, a retry only fails again.
                Some(Problem::Lost) if row.state() == EffectState::Failed => {}
                Some(_) => awaited.extend([row.handler]),
                None => {}
            }
        })?;
        problems.retain(|name, _| awaited.contains(name));
    }
    for (name, problem) in problems {
        let would = format!("a cluster would refuse it while effects wait for handler {name}");
        match (problem, change.view) {
            (Problem::Lost, Some(_)) => verdict.object(Kind::Handler, &name, &name),
            (Problem::Lost, None) => verdict.unchecked.push(would),
            (Problem::Misread(how), Some(_)) => {
                verdict.object(Kind::Tag, &name, format!("{name}: {how}"))
            }
            (Problem::Misread(how), None) => verdict.unchecked.push(format!("{would}: {how}")),
            (Problem::Unchecked(why), _) => {
                verdict.unchecked.push(format!("the tags for handler {name}, since {why}"))
            }
        }
    }
    Ok(())
}

fn problem(old: &Module, new: &Module, handler: &str) -> Option<Problem> {
    if new.handlers().is_some_and(|kept| !kept.contains(&handler)) {
        return Some(Problem::Lost);
    }
    let tags = [old, new].map(|it| it.needs().tags.iter().find(|tag| tag.name == handler));
    let [Some(was), Some(is)] = tags else {
        return Some(Problem::Unchecked("one of the versions does not declare their type"));
    };
    // The target decides what its message means, so a corrected copy of it is welcome.
    let answers = [old, new].map(|it| it.needs().answers.iter().find(|it| it.name == handler));
    let [before, after] = answers.map(|it| it.map_or("an HTTP response", type_of));
    if before != after {
        return Some(Problem::Misread(format!("its answer was {before} and is {after}")));
    }
    let version = was.version;
    let newest = is.newest.max(is.version);
    if version > newest {
        let how = format!("its tag had version {version}, and this module reads up to {newest}");
        return Some(Problem::Misread(how));
    }
    if !is.decodes_directly(was) {
        return None;
    }
    let fields = |of: &MessageDescriptor| -> BTreeSet<_> {
        of.fields().map(|field| (field.number(), field.name().to_owned())).collect()
    };
    match old.value_type(was).zip(new.value_type(is)) {
        // With another name and other fields, it is another type, even if the bytes decode.
        Some((before, after)) if was.value == is.value || fields(&before) == fields(&after) => {
            let found: Vec<_> =
                messages::differences(&before, &after).into_iter().map(|it| it.text).collect();
            (!found.is_empty()).then(|| Problem::Misread(found.join("; ")))
        }
        None if was.value == is.value => Some(Problem::Unchecked("their type has no descriptor")),
        _ => Some(Problem::Misread(format!("its tag was {} and is {}", type_of(was), type_of(is)))),
    }
}

fn type_of(tag: &Collection) -> &str {
    if tag.value.is_empty() { "a type without a descriptor" } else { &tag.value }
}

/// Visits the effects whose answers a handler of `module` has yet to take.
fn each_effect(view: &View, module: &str, mut visit: impl FnMut(Effect)) -> Result<(), HostFault> {
    for outbox in view.outboxes() {
        for state in [EffectState::Waiting, EffectState::Held, EffectState::Failed] {
            let mut after = Some(0);
            while let Some(number) = after {
                let rows = view.effects(outbox.target(), state, number, usize::MAX)?;
                after = rows.last().map(|row| row.number);
                let is_own = |row: &Effect| row.module == module && !row.handler.is_empty();
                rows.into_iter().filter(is_own).for_each(&mut visit);
            }
        }
    }
    Ok(())
}
