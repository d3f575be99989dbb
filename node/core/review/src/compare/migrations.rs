//! Whether data is converted exactly once: migrations that a version lacks, and a `migrate` that
//! may have run before.

use balsa_engine::inspect::rows::Rows;
use balsa_engine::storage::keys;
use balsa_engine::wasm::{HostFault, Module};
use balsa_protocol::command as pb;
use balsa_sdk::abi::{self, Migrated, Successor};
use balsa_sdk::{Key, Map, Version};
use prost::Message;

use super::{Change, Compatibility, Kind};

/// Migrations that a refusal names. A module can have stored any number.
const LACKING_MAX: usize = 100;

pub(super) fn compare(
    change: &Change<'_>,
    old: &Module,
    verdict: &mut Compatibility,
) -> Result<(), HostFault> {
    let Some(declaration) = change.new.declaration() else { return Ok(()) };
    let (from, new) = (old.version(), Successor { version: change.new.version(), declaration });
    let before = old.declaration().map_or(&[][..], |it| &it.migrations);
    let Some(view) = change.view else {
        let row = Migrated { version: from.into(), ..Migrated::default() };
        for name in before {
            if let Some(why) = new.lacks(name, &row, None) {
                verdict.object(Kind::Converted, name, why);
            }
        }
        return Ok(());
    };
    let has_other_steps = change.new.has_backfill() && !declaration.migrations.is_empty();
    if view.is_backfilling(change.name) && before.is_empty() && has_other_steps {
        let why = format!("migrations cannot continue the backfill of {from}; wait for its end");
        verdict.object(Kind::Backfill, from, why);
    }
    let (rows, mut lacking) = (Rows { view, module: change.name }, 0);
    let record = rows.record()?;
    let unnamed = match record.as_ref().filter(|_| old.declaration().is_some()) {
        Some(record) => record.last_unnamed(),
        None if view.registry().row(change.name).is_some_and(|row| row.migrated) => from,
        None => "",
    };
    let mut suspects = may_repeat(declaration, unnamed);
    // Whether each migration of the last version that is said to have converted data has begun.
    let mut have_begun = Vec::new();
    let converter = record.as_ref().map_or("", |record| &record.migrated_by);
    rows.each(&[abi::MIGRATIONS.as_bytes(), &[1]].concat(), |mut key, value| {
        let Some((name, row)) = String::read(&mut key).zip(Migrated::decode(value).ok()) else {
            return;
        };
        if row.version == converter {
            have_begun.push(row.has_begun());
        }
        // The question is put once, to the first version with migrations after that `migrate`.
        let is_settled = Version::read(&row.version) > Version::read(unnamed);
        suspects.retain(|it| !is_settled && **it != name);
        if lacking < LACKING_MAX
            && let Some(why) = new.lacks(&name, &row, record.as_ref())
        {
            verdict.object(Kind::Converted, name, why);
            lacking += 1;
        }
    })?;
    // It was rolled back in time, but an earlier SDK had recorded the conversion already.
    let was_only_planned = !have_begun.is_empty() && !have_begun.contains(&true);
    if was_only_planned && ![from, unnamed].contains(&converter) {
        verdict.objections.retain(|it| it.kind != Kind::Converted || it.place != converter);
    }
    for name in suspects {
        let why = format!(
            "migration `{}` would run on data that the `migrate` of {} may have converted",
            name.escape_debug(),
            unnamed.escape_debug()
        );
        verdict.object(Kind::Repeated, name, why);
    }
    Ok(())
}

/// The migrations that could be the `migrate` of the version `unnamed`, and do not say so. Those
/// that are listed after its own are newer.
fn may_repeat<'a>(declaration: &'a abi::Declaration, unnamed: &str) -> Vec<&'a String> {
    if unnamed.is_empty() {
        return Vec::new();
    }
    let all = declaration.migrations.iter().zip(&declaration.performed_by);
    all.take_while(|(_, since)| since.is_empty() || Version::read(since) < Version::read(unnamed))
        .filter_map(|(name, since)| since.is_empty().then_some(name))
        .collect()
}

/// Lets a change go back while no step of the active version's migrations has changed data.
pub(super) fn excuse_untouched(
    change: &Change<'_>,
    old: &Module,
    verdict: &mut Compatibility,
) -> Result<(), HostFault> {
    let Some((view, declaration)) = change.view.zip(change.new.declaration()) else {
        return Ok(());
    };
    let previous = view.registry().row(change.name).and_then(|row| row.previous.as_ref());
    let is_previous = previous.is_some_and(|it| it.hash == change.new.hash().0[..]);
    let is_earlier = Version::read(change.new.version()) < Version::read(old.version());
    // The host would begin that one anew.
    let has_unnamed_backfill = change.new.has_backfill() && declaration.migrations.is_empty();
    if !(is_previous || is_earlier) || has_unnamed_backfill {
        return Ok(());
    }
    let record = Rows { view, module: change.name }.record()?;
    let Some(record) = record.filter(|_| old.declaration().is_some()) else { return Ok(()) };
    // They run in their order.
    let Some(first) = record.migrating.first() else { return Ok(()) };
    let key = Map::<String, Migrated>::new(abi::MIGRATIONS).stored_key(first);
    let value = view.state().get(&keys::Key::State { module: change.name, key: &key }.encode())?;
    let is_untouched = |row: &[u8]| Migrated::decode(row).is_ok_and(|it| !it.has_begun());
    let Some(value) = value.filter(|row| is_untouched(row)) else { return Ok(()) };
    verdict.rows.push(pb::CheckedRow { key: key.into(), value: value.to_vec().into() });
    // Earlier SDKs record a conversion before its first step.
    let is_premature =
        is_previous && record.unconverted_since == 0 && record.last_unnamed() != old.version();
    verdict.objections.retain(|it| match it.kind {
        Kind::Backfill => false,
        Kind::Converted if it.place == old.version() => !is_premature,
        Kind::Converted => !record.migrating.contains(&it.place),
        _ => true,
    });
    Ok(())
}
