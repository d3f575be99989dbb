//! Which indexes a review compares with their maps.

use balsa_engine::state_machine::View;
use balsa_engine::wasm::Module;
use balsa_sdk::abi::{self, Collection};

use super::declared;

/// Whether a review of this module can find [changed](crate::Review::changed_indexes) or
/// [unchanged indexes](crate::Review::unchanged_indexes).
pub fn compares_indexes(view: &View, module: &Module) -> bool {
    compared_indexes(view, module).next().is_some()
}

/// The indexes that are unique, or whose map gets values of a new version.
pub(super) fn compared_indexes<'a>(
    view: &View,
    module: &'a Module,
) -> impl Iterator<Item = &'a Collection> {
    let converted: Vec<_> = converted_maps(view, module).collect();
    let is_converted =
        move |name: &str| converted.iter().any(|map| map.name == name && map.keeps_type);
    indexes(module).filter(move |index| index.unique || is_converted(&index.map))
}

/// The maps of `module` whose values have another version in the active module.
pub(super) fn converted_maps<'a>(
    view: &View,
    module: &'a Module,
) -> impl Iterator<Item = &'a Collection> {
    let active = view.registry().get(module.name());
    let maps = |module| declared(module).filter(|map| map.kind() == abi::Kind::Map);
    declared(module).filter(move |new| {
        let mut old = active.into_iter().flat_map(|active| maps(&active.module));
        new.kind() == abi::Kind::Map
            && old.any(|old| old.name == new.name && old.version != new.version)
    })
}

/// The indexes and copies, whose rows a function of the module derives from those of a map.
pub(super) fn derived(module: &Module) -> impl Iterator<Item = &Collection> {
    declared(module).filter(|it| it.kind() == abi::Kind::Index || !it.copy_of.is_empty())
}

pub(super) fn indexes(module: &Module) -> impl Iterator<Item = &Collection> {
    declared(module).filter(|collection| collection.kind() == abi::Kind::Index)
}
