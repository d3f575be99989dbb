//! Migrations with names, each of which runs once on a state.
//!
//! They are recorded in a map of their own, because earlier SDKs drop the fields of the record that
//! they do not know. That in turn reveals a version that has served in the middle of a migration.

use prost::bytes::Bytes;

use super::Collections;
use super::activation::RECORD;
use super::building::WORK;
use super::copying::{self, Copyable, Listed};
use super::each_row::{EachRow, MapOf};
use crate::abi::{self, Migrated, Record};
use crate::context::Context;
use crate::key::Key;
use crate::map::Map;
use crate::private::{Backfill, Init};
use crate::service::{equal, with_frame};
use crate::status::Status;
use crate::value::Value;
use crate::version::Version;
use crate::{imports, local};

pub(crate) const MIGRATED: Map<String, Migrated> = Map::new(abi::MIGRATIONS);

const NAME_BYTES_MAX: usize = 100;

/// A conversion of stored data. The state records its name, so it runs once, whichever versions
/// come and go. In a new state, all migrations count as done.
///
/// ```
/// use balsa_sdk::collections::{Collections, Migration};
/// use balsa_sdk::{Context, Item, Status, collections};
///
/// const PRICE: Item<u64> = Item::new("price");
/// static COLLECTIONS: Collections =
///     collections![PRICE].migrations(&[Migration::new("cents", to_cents)]);
///
/// fn to_cents(ctx: &mut Context) -> Result<(), Status> {
///     PRICE.set(ctx, &(PRICE.get_or_default(ctx)? * 100))
/// }
/// ```
#[derive(Debug, Clone, Copy)]
pub struct Migration {
    pub(super) name: &'static str,
    pub(super) performed_by: &'static str,
    /// The copy that it makes an ordinary map. Otherwise empty.
    pub(super) switches_to: &'static str,
    action: Action,
    #[cfg(all(feature = "dynamic", target_arch = "wasm32"))]
    pub(crate) owner: usize,
}

#[derive(Debug, Clone, Copy)]
enum Action {
    Once(Init),
    /// With the import that asks for a step: nodes tell by it whether a module has steps.
    Steps(Step, fn(&[u8])),
    Retired,
    Abandoned,
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Own(Backfill),
    Row(EachRow),
}

/// How far an activation has got with the migrations that are new to the data.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    /// There are none.
    Unneeded,
    /// They wait for a step, and no migration has changed the data yet.
    Planned,
    Begun,
}

/// A version that takes over a state.
pub(super) struct Takeover<'a> {
    pub(super) version: &'a str,
    /// The version whose data the state has. `None`: it is new.
    pub(super) data: Option<Version>,
    /// The migrations that the previous version was running.
    pub(super) running: Vec<String>,
}

/// Through a trait, a module without migrations contains none of their code.
pub(super) trait Runner: Sync {
    /// Fails if a switch lacks its copy. `known` and `running` are what the previous version has
    /// recorded about its collections and migrations.
    fn expect_copies(
        &self,
        all: &[Migration],
        known: &[abi::Collection],
        running: &[String],
    ) -> Result<(), Status>;
    /// Records the migrations, and runs those before the first one with steps.
    fn begin(
        &self,
        all: &[Migration],
        new: &Takeover,
        record: &mut Record,
    ) -> Result<Progress, Status>;
    /// Runs the next step.
    fn step(&self, all: &[Migration], ctx: &mut Context) -> Result<(), Status>;
    /// Whether a step is left.
    fn is_running(&self, all: &[Migration], ctx: &Context) -> Result<bool, Status>;
}

impl Collections {
    /// Lists all [`Migration`]s that the module has ever had, the oldest first. When this version
    /// takes over a state, those that it has not recorded run in this order.
    pub const fn migrations(self, migrations: &'static [Migration]) -> Self {
        assert!(self.migrations.is_empty(), "list all migrations in one `.migrations(..)`");
        let mut rest = migrations;
        while let [migration, others @ ..] = rest {
            let mut later = others;
            while let [other, more @ ..] = later {
                let is_same = equal(migration.name.as_bytes(), other.name.as_bytes());
                assert!(!is_same, "two migrations have the same name");
                later = more;
            }
            rest = others;
        }
        copying::check_switches(self.copies, migrations);
        Self {
            migrations,
            runner: if migrations.is_empty() { None } else { Some(&InOrder) },
            ..self
        }
    }

    /// Runs the next step of the migrations.
    pub(crate) fn step_migrations(&self, ctx: &mut Context) -> Result<(), Status> {
        self.runner.map_or(Ok(()), |runner| runner.step(self.migrations, ctx))
    }

    pub(crate) const fn has_migrations(&self) -> bool {
        !self.migrations.is_empty()
    }
}

impl Migration {
    /// Runs `convert` in the activation. If it fails, the previous version and its data stay.
    ///
    /// If it has to wait for a migration [in steps](Self::in_steps), it runs as one more step.
    pub const fn new(name: &'static str, convert: fn(&mut Context) -> Result<(), Status>) -> Self {
        Self::named(name, Action::Once(convert))
    }

    /// Runs `convert` for each entry of a [`Map`] or an [`IndexedMap`](crate::IndexedMap), in the
    /// order of their keys, and with the limits of a command for each. It stores what it changes:
    ///
    /// ```
    /// use balsa_sdk::collections::{Collections, Migration};
    /// use balsa_sdk::{Context, Map, Status, collections};
    ///
    /// const PRICES: Map<String, u64> = Map::new("prices");
    /// static COLLECTIONS: Collections =
    ///     collections![PRICES].migrations(&[Migration::each_row("cents", &PRICES, to_cents)]);
    ///
    /// fn to_cents(ctx: &mut Context, name: String, euros: u64) -> Result<(), Status> {
    ///     PRICES.insert(ctx, &name, &(euros * 100))
    /// }
    /// ```
    ///
    /// Otherwise it is like a migration [in steps](Self::in_steps). It cannot write a later entry
    /// of the same map. Nodes convert many entries in one call, with the same log index, so keep
    /// nothing in statics from one entry to the next.
    pub const fn each_row<K: Key, V: Value>(
        name: &'static str,
        map: &'static impl MapOf<K, V>,
        convert: fn(&mut Context, K, V) -> Result<(), Status>,
    ) -> Self {
        Self::named(name, Action::Steps(Step::Row(EachRow::new(map, convert)), imports::backfill))
    }

    /// Runs `step` after the activation, first with an empty token and then with the one that it
    /// has returned, until that is empty. Meanwhile, calls of this module fail with UNAVAILABLE,
    /// which clients retry, and its timers wait.
    ///
    /// A step has the limits of a command. If it fails, its writes are undone, and it runs again
    /// later. A version that takes over before the end continues with the same token. Nodes refuse
    /// a version if a step fails in its rehearsal.
    ///
    /// If the token is that of a [page](crate::Entries::page), a version that takes over must read
    /// the same range in the same direction. Its step fails with INVALID_ARGUMENT if it would
    /// repeat or skip entries.
    pub const fn in_steps(
        name: &'static str,
        step: fn(&mut Context, Bytes) -> Result<Bytes, Status>,
    ) -> Self {
        Self::named(name, Action::Steps(Step::Own(step), imports::backfill))
    }

    /// Ends a [`MapCopy`](super::MapCopy): from this version on, the module itself writes to `map`.
    /// It converts nothing, so it causes no pause. There is no rollback after it.
    ///
    /// The version is rejected unless the active version copies to `map`, and has finished that.
    pub const fn switch_to<K: Key + 'static, V: Value + 'static>(
        name: &'static str,
        map: &'static impl Copyable<K, V>,
    ) -> Self {
        Self { switches_to: Listed::of(map).name, ..Self::new(name, |_| Ok(())) }
    }

    /// Stands for a migration whose code was removed. A state that still needs it is refused.
    pub const fn retired(name: &'static str) -> Self {
        Self::named(name, Action::Retired)
    }

    /// Stands for a migration in steps that is never to be finished. What its steps have written
    /// stays, for a later migration to deal with. A state in which it has finished is refused.
    pub const fn abandoned(name: &'static str) -> Self {
        Self::named(name, Action::Abandoned)
    }

    /// Says that the `migrate` or `backfill` of [`export!`](crate::export!) has made this
    /// conversion from `version` on. On the data of such a version, it is only recorded.
    pub const fn performed_by(self, version: &'static str) -> Self {
        assert!(
            version.is_empty() || self.switches_to.is_empty(),
            "no `migrate` performs a switch"
        );
        Self { performed_by: version, ..self }
    }

    const fn named(name: &'static str, action: Action) -> Self {
        let fits = !name.is_empty() && name.len() <= NAME_BYTES_MAX;
        assert!(fits, "a migration's name has 1 to 100 bytes");
        Self {
            name,
            performed_by: "",
            switches_to: "",
            action,
            #[cfg(all(feature = "dynamic", target_arch = "wasm32"))]
            owner: 0,
        }
    }

    fn refusal(&self, why: &str) -> Status {
        Status::failed_precondition(format!("migration `{}` {why}", self.name))
    }

    /// Whether a state that has not recorded it needs it.
    fn is_needed(&self, new: &Takeover, record: &Record) -> Result<bool, Status> {
        if self.performed_by.is_empty() {
            return Ok(new.data.is_some());
        }
        let Ok(since) = self.performed_by.parse::<Version>() else {
            return Err(self.refusal("needs a version such as 0.2.0 in `performed_by`"));
        };
        let Some(data) = &new.data else { return Ok(false) };
        if *data < since && since == Version::new(data.major(), data.minor(), data.patch()) {
            return Err(self.refusal(&format!(
                "may have been performed by {data}: give `performed_by` that pre-release if so, \
                 and otherwise a later one"
            )));
        }
        let unfinished = record.backfill.as_ref().map(|it| Version::read(&it.version));
        if !matches!(self.action, Action::Once(_)) && unfinished.is_some_and(|it| it >= since) {
            return Err(self.refusal("may be half done: let a version with its `backfill` finish"));
        }
        Ok(*data < since)
    }

    /// Why it cannot follow what the state has recorded about it.
    fn obstacle(&self, row: &Migrated, new: &Takeover) -> Option<&'static str> {
        let is_running = new.running.iter().any(|name| name == self.name);
        match self.action {
            Action::Abandoned if !row.is_pending => Some("has finished, and cannot be abandoned"),
            Action::Abandoned => None,
            _ if !row.is_pending => None,
            Action::Retired => {
                Some("is retired, but this state needs it: activate a version with its code first")
            }
            _ if !row.has_begun() => None,
            Action::Once(_) => Some("is half done, and must go on in steps"),
            Action::Steps(..) if row.map != self.map() => {
                Some("is half done, and must go on with the same kind of steps, on the same map")
            }
            Action::Steps(..) if is_running => None,
            Action::Steps(..) => Some(
                "is half done, and a version without it has served since: restore a backup, or \
                 list it as `Migration::abandoned`, and add one that repairs the data",
            ),
        }
    }

    pub(super) const fn is_of_each_row(&self) -> bool {
        matches!(self.action, Action::Steps(Step::Row(_), _))
    }

    /// The map of a migration of each row. Otherwise empty.
    fn map(&self) -> &'static str {
        if let Action::Steps(Step::Row(each), _) = self.action { each.map() } else { "" }
    }

    /// The token with which the host is asked for its next step.
    fn host_token(&self) -> &'static [u8] {
        if self.map().is_empty() { &[] } else { abi::SMALL_STEP }
    }

    /// Runs it, or its next step. Returns whether the data has only now begun to have its form.
    fn advance(&self, ctx: &mut Context, row: Migrated) -> Result<bool, Status> {
        let had_begun = row.has_begun();
        #[cfg(all(feature = "dynamic", target_arch = "wasm32"))]
        let _scope = crate::dynamic::Scope::of(self.owner);
        let ran = match self.action {
            Action::Once(convert) => with_frame(convert)(ctx).map(|()| Bytes::new()),
            Action::Steps(Step::Own(step), _) => {
                let kind = if row.is_inherited { local::Step::Inherited } else { local::Step::Own };
                local::STEP.set(Some(kind));
                with_frame(step)(ctx, row.token)
            }
            Action::Steps(Step::Row(each), _) => each.step(ctx, row.token),
            Action::Retired | Action::Abandoned => return Ok(false),
        };
        let place = format!("migration `{}`", self.name);
        let token = local::checked(ran).map_err(|error| error.at(&place))?;
        if !self.switches_to.is_empty() {
            WORK.remove(ctx, &copying::mark_of(self.switches_to));
        }
        let is_pending = !token.is_empty();
        let is_untouched = is_pending && !had_begun && !local::HAS_CHANGED.get();
        let row = Migrated { is_pending, token, is_untouched, is_inherited: false, ..row };
        MIGRATED.insert(ctx, self.name, &row)?;
        Ok(!had_begun && !is_untouched)
    }
}

struct InOrder;

impl Runner for InOrder {
    #[cold]
    fn expect_copies(
        &self,
        all: &[Migration],
        known: &[abi::Collection],
        running: &[String],
    ) -> Result<(), Status> {
        let ctx = &mut Context::new();
        for switch in all.iter().filter(|it| !it.switches_to.is_empty()) {
            let mark = copying::mark_of(switch.switches_to);
            let has_run = MIGRATED.get(ctx, switch.name)?.is_some_and(|row| !row.is_pending);
            let needs_copy = match has_run {
                // After a forced rollback, the map can be a copy again.
                true => WORK.remove(ctx, &mark),
                // The previous version may have waited for another migration, and served no call.
                false => !running.iter().any(|name| name == switch.name),
            };
            if needs_copy {
                let complete = copying::expect_complete(ctx, switch.switches_to, known);
                complete.map_err(|why| switch.refusal(&why))?;
            }
        }
        Ok(())
    }

    fn is_running(&self, all: &[Migration], ctx: &Context) -> Result<bool, Status> {
        Ok(next(all, ctx)?.is_some())
    }

    #[cold]
    fn begin(
        &self,
        all: &[Migration],
        new: &Takeover,
        record: &mut Record,
    ) -> Result<Progress, Status> {
        let (ctx, mut converts) = (&mut Context::new(), false);
        for migration in all {
            let is_abandoned = matches!(migration.action, Action::Abandoned);
            // One that was only planned may have been performed by a `migrate` since.
            let holds = |row: &Migrated| {
                row.has_begun()
                    || row.performed_by == migration.performed_by
                    || new.running.iter().any(|name| name == migration.name)
            };
            let mut row = match MIGRATED.get(ctx, migration.name)?.filter(holds) {
                Some(row) => row,
                None if is_abandoned => continue,
                None => Migrated {
                    is_pending: migration.is_needed(new, record)?,
                    performed_by: migration.performed_by.into(),
                    ..Migrated::default()
                },
            };
            if let Some(why) = migration.obstacle(&row, new) {
                return Err(migration.refusal(why));
            }
            // One that has changed nothing begins anew: another version may have served since.
            if row.version.is_empty() || !(row.has_begun() || is_abandoned) {
                row.token.clear();
                row.map = migration.map().into();
                row.version = new.version.into();
                converts |= row.is_pending;
                // That version's `migrate` must not convert a new state, should it ever take over.
                let is_later =
                    Version::read(&record.migrated_by) < Version::read(&row.performed_by);
                if is_later && !row.is_pending {
                    record.migrated_by.clone_from(&row.performed_by);
                }
                MIGRATED.insert(ctx, migration.name, &row)?;
            } else if row.is_pending && matches!(migration.action, Action::Steps(Step::Own(_), _)) {
                row.is_inherited = true;
                MIGRATED.insert(ctx, migration.name, &row)?;
            }
            if row.is_pending && !is_abandoned {
                record.migrating.push(migration.name.into());
            }
        }
        if let Some((first, _)) = next(all, ctx)? {
            expect_known_data(all, ctx, first, record)?;
        }
        let mut has_begun = false;
        while let Some((migration, row)) = next(all, ctx)? {
            if let Action::Steps(_, ask) = migration.action {
                has_begun |= row.has_begun();
                ask(migration.host_token());
                break;
            }
            has_begun |= migration.advance(ctx, row)?;
        }
        Ok(match (converts, has_begun) {
            (false, _) => Progress::Unneeded,
            (true, false) => Progress::Planned,
            (true, true) => Progress::Begun,
        })
    }

    #[cold]
    fn step(&self, all: &[Migration], ctx: &mut Context) -> Result<(), Status> {
        let Some((migration, row)) = next(all, ctx)? else { return Ok(()) };
        if migration.advance(ctx, row)? {
            note_conversion(ctx)?;
        }
        let ask = all.iter().find_map(|it| match it.action {
            Action::Steps(_, ask) => Some(ask),
            _ => None,
        });
        if let Some((ask, (migration, _))) = ask.zip(next(all, ctx)?) {
            ask(migration.host_token());
        }
        Ok(())
    }
}

/// Records that this version has converted data, which ends the way back.
fn note_conversion(ctx: &mut Context) -> Result<(), Status> {
    let mut record = RECORD.get_or_default(ctx)?;
    if record.unconverted_since == 0 {
        return Ok(());
    }
    record.migrated_index = std::mem::take(&mut record.unconverted_since);
    record.migrated_by.clone_from(&record.version);
    RECORD.set(ctx, &record)
}

/// The first migration that has something to do.
fn next<'a>(
    all: &'a [Migration],
    ctx: &Context,
) -> Result<Option<(&'a Migration, Migrated)>, Status> {
    for migration in
        all.iter().filter(|it| matches!(it.action, Action::Once(_) | Action::Steps(..)))
    {
        if let Some(row) = MIGRATED.get(ctx, migration.name)?.filter(|row| row.is_pending) {
            return Ok(Some((migration, row)));
        }
    }
    Ok(None)
}

/// Fails if `first` would run on data that its author has not foreseen. No override skips this,
/// since `balsa dev` overrides everything.
fn expect_known_data(
    all: &[Migration],
    ctx: &Context,
    first: &Migration,
    record: &Record,
) -> Result<(), Status> {
    if record.backfill.as_ref().is_some_and(|it| !it.is_abandoned) {
        return Err(first.refusal("cannot run before the active version's backfill has ended"));
    }
    for entry in MIGRATED.range(ctx, ..) {
        let (name, row) = entry?;
        if row.has_begun() && !all.iter().any(|it| it.name == name) {
            let stub = if row.is_pending { "abandoned" } else { "retired" };
            return Err(first.refusal(&format!(
                "might repeat `{name}`, which has run and is no longer listed: keep that name if \
                 they are the same, and otherwise list it as `Migration::{stub}`"
            )));
        }
    }
    Ok(())
}

#[cfg(not(target_arch = "wasm32"))]
impl abi::Successor<'_> {
    /// Why it cannot take over a state with this row of [`abi::MIGRATIONS`].
    pub fn lacks(&self, name: &str, row: &Migrated, record: Option<&Record>) -> Option<String> {
        let has = |names: &[String]| names.iter().any(|it| it == name);
        let listed = &self.declaration.migrations;
        let is_needed = if row.is_pending {
            row.has_begun() || record.is_some_and(|record| has(&record.migrating))
        } else if row.performed_by.is_empty() {
            !self.understands(&row.version)
        } else {
            let has_it_unnamed = listed.is_empty() && !self.precedes(&row.performed_by);
            !has_it_unnamed && !self.understands(&row.performed_by)
        };
        let state = if row.is_pending { "has not finished" } else { "has converted the data" };
        (is_needed && !has(listed))
            .then(|| format!("it lacks the migration `{}`, which {state}", name.escape_debug()))
    }
}
