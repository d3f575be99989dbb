//! Whether a version would misread what a rolled back one has left in the rows.
//!
//! The active version does not describe those fields and collections, but the code that the state
//! keeps for a rollback does.

use balsa_engine::inspect::rows::Rows;
use balsa_engine::wasm::{HostFault, Inspection, Module, value_type};
use balsa_protocol::ids::ModuleHash;
use balsa_sdk::abi::{self, Collection, Declaration, title};
use prost_reflect::{DescriptorPool, MessageDescriptor};

use super::census::census;
use super::messages::{Difference, Number, differences};
use super::{Change, Compatibility, Kind};

pub(super) fn compare(
    change: &Change<'_>,
    old: &Module,
    verdict: &mut Compatibility,
) -> Result<(), HostFault> {
    use abi::Kind::{Item, Journal, Map, Versions};
    let (Some(view), Some(active), Some(declared)) =
        (change.view, old.declaration(), change.new.declaration())
    else {
        return Ok(());
    };
    let previous = view.registry().row(change.name).and_then(|row| row.previous.as_ref());
    let hash = previous.and_then(|it| ModuleHash::try_from(&it.hash[..]).ok());
    if hash == Some(change.new.hash()) {
        return Ok(());
    }
    let wasm = hash.map(|hash| view.wasm(hash)).transpose()?.flatten();
    let kept = wasm.and_then(|wasm| Inspection::of(&wasm).ok());
    let rows = Rows { view, module: change.name };
    let has_values = |it: &&Collection| matches!(it.kind(), Item | Journal | Map | Versions);
    for is in declared.collections.iter().filter(has_values) {
        let is_known = active.collections.iter().any(|it| it.is_stored_like(is));
        if !is_known && rows.count(is)? == 0 {
            continue;
        }
        let left = kept.as_ref().and_then(|kept| {
            let declaration = kept.metadata.declared()?.ok()?;
            Some((&kept.metadata.version, value_type(&kept.descriptors, same(&declaration, is)?)?))
        });
        let what = title(is);
        let Some(((version, left), after)) = left.zip(change.new.value_type(is)) else {
            if !is_known {
                verdict.unchecked.push(format!("the rows that {what} has from an earlier version"));
            }
            continue;
        };
        let found = match same(active, is).and_then(|it| old.value_type(it)) {
            Some(known) => unknown_fields(rows, is, [&left, &known, &after])?,
            None if is_known => continue,
            None => misread(&left, &after),
        };
        for (place, text) in found {
            let place = format!("{}/{place}", is.name);
            if !verdict.objections.iter().any(|it| it.kind == Kind::Misread && it.place == place) {
                verdict.object(
                    Kind::Misread,
                    place,
                    format!("{what} has rows of {version}: {text}"),
                );
            }
        }
    }
    Ok(())
}

/// The collection whose values `is` would decode as its own type.
fn same<'a>(declaration: &'a Declaration, is: &Collection) -> Option<&'a Collection> {
    declaration.collections.iter().find(|it| it.is_stored_like(is) && is.decodes_directly(it))
}

/// The place and the text of each change of meaning.
fn misread(was: &MessageDescriptor, is: &MessageDescriptor) -> Vec<(String, String)> {
    let found = differences(was, is).into_iter();
    let found = found.filter(|it| it.loss.is_none() && it.reused.is_none());
    found.map(|it| (it.place, it.text)).collect()
}

/// How `after` would misread what rows have of `left`, and `known` lacks.
fn unknown_fields(
    rows: Rows<'_>,
    collection: &Collection,
    [left, known, after]: [&MessageDescriptor; 3],
) -> Result<Vec<(String, String)>, HostFault> {
    let (lost, accepted): (Vec<_>, Vec<_>) =
        differences(left, known).into_iter().partition(|it| it.loss.is_some());
    // Its author has taken the next free number, so this is no rename.
    let taken = |it: &Difference| {
        let (place, number) = (&it.place, it.loss.as_ref()?);
        let name = name_of(after.parent_pool(), number)?;
        (name != name_of(left.parent_pool(), number)?)
            .then(|| (place.clone(), format!("{place} would be read as `{name}`")))
    };
    let mut found = misread(left, after);
    found.retain(|(place, _)| accepted.iter().all(|it| it.place != *place));
    found.extend(lost.iter().filter_map(taken));
    if lost.is_empty() || found.is_empty() {
        return Ok(Vec::new());
    }
    let numbers: Vec<_> = lost.iter().map(|it| it.loss.as_ref()).collect();
    let having = census(rows, collection, left, &numbers)?.having;
    found.retain(|(place, _)| match lost.iter().position(|it| it.place == *place) {
        Some(at) => having[at] > 0,
        // It can be nested in any of them.
        None => having.iter().any(|count| *count > 0),
    });
    Ok(found)
}

fn name_of(pool: &DescriptorPool, Number { of, number }: &Number) -> Option<String> {
    Some(match pool.get_message_by_name(of) {
        Some(message) => message.get_field(u32::try_from(*number).ok()?)?.name().into(),
        None => pool.get_enum_by_name(of)?.get_value(i32::try_from(*number).ok()?)?.name().into(),
    })
}
