//! Edits of a module's settings, which apply to whichever code is active.
//!
//! Suppose that a file with new code and the new setting `fee` is rejected, and an operator later
//! sets `paused`. The active code must get `paused`, but not `fee`. So an edit is the set of names
//! whose values it has changed, and not the whole `config`.

use std::collections::{BTreeMap, BTreeSet};

use super::row::Edit;

/// A `config` has one line for each setting, in order of their names: the name, a tab, the value.
fn lines(config: &str) -> BTreeMap<&str, &str> {
    config
        .lines()
        .map(|line| (line.split_once('\t').map_or(line, |(name, _)| name), line))
        .collect()
}

/// The names of the settings that differ, or that only one side has.
pub(super) fn changed(old: &str, new: &str) -> BTreeSet<String> {
    let old = lines(old);
    let new = lines(new);
    let names = old.keys().chain(new.keys()).filter(|name| old.get(*name) != new.get(*name));
    names.map(|name| (*name).to_owned()).collect()
}

/// Adds an edit. If it corrects an edit that the active code has refused, the two become one.
pub(super) fn add(edits: &mut Vec<Edit>, mut names: BTreeSet<String>) {
    if names.is_empty() {
        return;
    }
    let overlaps = |edit: &mut Edit| edit.names.iter().any(|name| names.contains(name));
    let corrected: Vec<_> = edits.extract_if(.., overlaps).collect();
    names.extend(corrected.into_iter().flat_map(|edit| edit.names));
    edits.push(Edit { names: names.into_iter().collect(), refused_at: None });
}

/// Forgets the edits of these settings, because their new values came together with new code.
pub(super) fn forget(edits: &mut Vec<Edit>, names: &BTreeSet<String>) {
    for edit in edits.iter_mut().filter(|edit| edit.names.iter().any(|it| names.contains(it))) {
        edit.names.retain(|name| !names.contains(name));
        edit.refused_at = None;
    }
    edits.retain(|edit| !edit.names.is_empty());
}

/// The `active` settings, with the values that `entry` has for the names of `edit`.
pub(super) fn apply(edit: &Edit, active: &str, entry: &str) -> String {
    let is_edited = |name: &str| edit.names.iter().any(|edited| edited == name);
    let mut settings = lines(active);
    settings.retain(|name, _| !is_edited(name));
    settings.extend(lines(entry).into_iter().filter(|(name, _)| is_edited(name)));
    settings.into_values().collect::<Vec<_>>().join("\n")
}
