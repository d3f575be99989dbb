//! What an author should know about an activation, although it is no reason to refuse it.

use balsa_engine::command::Outcome;
use balsa_engine::inspect::rows::{Rows, record_key};
use balsa_engine::state_machine::{ActiveModule, View};
use balsa_engine::storage::Txn;
use balsa_engine::storage::keys::Key;
use balsa_engine::wasm::{Call, HostFault, Module};
use balsa_protocol::command as pb;
use balsa_sdk::Version;
use balsa_sdk::abi::Record;
use prost::Message;

use super::{Change, Compatibility, Kind, stored};

const REMEDY: &str = "a Migration runs once: see docs/reference/low-level.md";

const KEYS_BY_POSITION: &str = "this module was installed by an earlier release, so if a timer or \
    a handler sends several effects, a restore can give them new keys, and they then await an \
    operator's approval; name each key with `.key(..)`: see docs/modules/effects.md, Naming the \
    key";

/// Before an activation: a warning if the `migrate` of `new` may convert data twice. It runs that
/// function on a copy of the state, so it blocks.
pub fn foresee_repetition(view: &View, new: &Module) -> Result<Option<String>, HostFault> {
    let old = view.registry().row(new.name()).filter(|old| old.hash != new.hash().0[..]);
    let Some(old) = old else { return Ok(None) };
    let version = new.version();
    let mut txn = Txn::new(view.state().clone());
    let mut writes_after = |from: &str, index: u64| {
        let context = view.context(index, view.progress().digest().0);
        let mut call = Call::transition(Some(from), context, &view.limits_for(new));
        call.config.clone_from(&old.config);
        call.situation.alarm_ms = Some(u64::MAX);
        let mut ran = new.call(call, txn.lend(new.name()))?;
        txn.take_back(&mut *ran.state);
        let record = txn.get(&Key::State { module: new.name(), key: &record_key() }.encode())?;
        let record = record.and_then(|row| Record::decode(&*row).ok());
        let record = record.filter(|_| new.declaration().is_some());
        let is_ok = matches!(ran.outcome, Outcome::Ok(_));
        Ok::<_, HostFault>(is_ok && has_written(record.as_ref(), index, ran.written.count))
    };
    if !writes_after(&old.version, view.index() + 1)? {
        return Ok(None);
    }
    if is_same_release(&old.version, version) {
        return Ok(Some(repetition("would write", version, &old.version)));
    }
    Ok(writes_after(version, view.index() + 2)?.then(|| {
        format!(
            "`migrate` also writes after its own version, {version}, so each further build may \
             convert the same data again; {REMEDY}"
        )
    }))
}

/// Adds the warnings about an activation to its row. `view` is the state after it.
pub fn add_warnings(view: &View, row: &mut pb::Activation) -> Result<(), HostFault> {
    let Some(pb::activation::Outcome::Activated(done)) = &mut row.outcome else { return Ok(()) };
    if done.from_hash == row.hash {
        return Ok(());
    }
    let rows = Rows { view, module: &row.name };
    let declaration = view.registry().get(&row.name).and_then(|it| it.module.declaration());
    let record = rows.record()?.filter(|_| declaration.is_some());
    let is_rebuild =
        !done.from_hash.is_empty() && is_same_release(&done.from_version, &row.version);
    if is_rebuild && has_written(record.as_ref(), row.index, done.writes) {
        add_warning(done, repetition("has written", &row.version, &done.from_version));
    }
    if view.registry().get(&row.name).is_some_and(has_keys_by_position) {
        add_warning(done, KEYS_BY_POSITION.into());
    }
    let recurring = record.iter().flat_map(|record| &record.new_recurring);
    for timer in recurring.filter_map(|name| declaration?.get(name)) {
        if rows.count(timer)? + rows.retries(&timer.name)? == 0 {
            let name = timer.name.escape_debug();
            let why = "so it does not run until a command sets it; `init` runs only in a new state, \
                       but a job starts by itself";
            add_warning(done, format!("the new recurring timer `{name}` is not set, {why}"));
        }
    }
    Ok(())
}

/// Adds a warning for each field that commands have stored between the check of `change` and its
/// activation, and that the new version does not know. Its view is the state after the activation.
pub fn add_late_losses(change: &Change<'_>, row: &mut pb::Activation) -> Result<(), HostFault> {
    let Some(pb::activation::Outcome::Activated(done)) = &mut row.outcome else { return Ok(()) };
    let Some(old) = change.old else { return Ok(()) };
    let mut verdict = Compatibility::default();
    stored::compare(change, old, &mut verdict)?;
    for lost in verdict.standing(change.allowed).filter(|it| it.kind == Kind::Lost) {
        let remedy = format!("activate {} again before those rows are written", old.version());
        add_warning(
            done,
            format!("commands have written since the check: {}; {remedy}", lost.text),
        );
    }
    Ok(())
}

fn has_keys_by_position(active: &ActiveModule) -> bool {
    !active.counts_equal_effects && active.module.sends()
}

/// Adds a warning after those that an activation has.
pub fn add_warning(done: &mut pb::Activated, warning: String) {
    let all: Vec<_> = done.warning.take().into_iter().chain([warning]).collect();
    done.warning = Some(all.join("\nwarning: "));
}

fn repetition(writes: &str, version: &str, from: &str) -> String {
    format!(
        "`migrate` {writes} without a new version number ({version} after {from}), so it may \
         convert the same data twice; {REMEDY}"
    )
}

/// A pre-release has the number of its release.
fn is_same_release(one: &str, other: &str) -> bool {
    let release = |text: &str| match text.parse::<Version>() {
        Ok(it) => Version::new(it.major(), it.minor(), it.patch()),
        Err(_) => Version::read(text),
    };
    release(one) == release(other)
}

/// Whether the module's own `migrate` has made any of the `writes` of the activation at `index`.
fn has_written(record: Option<&Record>, index: u64, writes: u64) -> bool {
    let Some(record) = record else { return writes > 0 };
    // An SDK that does not say writes its record, and a row for each deletion.
    let sdk_writes = 1 + record.deleting.len() as u64;
    record.migrate_wrote.unwrap_or(record.migrated_index == index && writes > sdk_writes)
}
