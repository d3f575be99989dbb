//! The exports of a module with a declaration, and what it does when it takes over a state.

#![allow(missing_docs)]

use prost::bytes::Bytes;

use super::migration::{Progress, Takeover};
use super::{
    Code, Collection, Collections, building, end_backfill, resume_backfill, seed, tasks, timer,
};
use crate::abi::{self, Kind, Phase, Record, Work};
use crate::context::Context;
use crate::item::Item;
use crate::local::{self, Guard, Migration};
use crate::private::{Backfill, Init, Invariant, Migrate};
use crate::service::with_frame;
use crate::status::Status;
use crate::version::Version;
use crate::{alarm, imports};

pub(crate) const RECORD: Item<Record> = Item::new(abi::RECORD);

/// The arguments of `export!`.
#[derive(Debug, Clone, Copy)]
pub struct Module {
    exported: Exported<'static>,
    init: Option<Init>,
    migrate: Option<Migrate>,
    invariant: Option<Invariant>,
    backfill: Option<Backfill>,
    configure: Option<Init>,
    resume_backfill: fn(&mut Context),
    /// Runs a step of `backfill`, or of the migrations.
    step: fn(&Self, &mut Context, Bytes) -> Result<(), Status>,
}

/// Those that the test host has, too.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Exported<'a> {
    pub(crate) collections: &'static Collections,
    pub(crate) version: &'a str,
    pub(crate) alarm: Option<Init>,
}

impl Module {
    pub const fn new(collections: &'static Collections, version: &'static str) -> Self {
        let exported = Exported { collections, version, alarm: None };
        Self {
            exported,
            init: None,
            migrate: None,
            invariant: None,
            backfill: None,
            configure: None,
            resume_backfill: |_| (),
            step: |module, ctx, input| {
                super::each_row::note_batch(&input);
                module.exported.collections.step_migrations(ctx)
            },
        }
    }

    pub const fn init(self, init: Init) -> Self {
        Self { init: Some(init), ..self }
    }

    pub const fn migrate(self, migrate: Migrate) -> Self {
        Self { migrate: Some(migrate), ..self }
    }

    pub const fn invariant(self, invariant: Invariant) -> Self {
        Self { invariant: Some(invariant), ..self }
    }

    pub const fn alarm(self, alarm: Init) -> Self {
        Self { exported: Exported { alarm: Some(alarm), ..self.exported }, ..self }
    }

    pub const fn backfill(self, backfill: Backfill) -> Self {
        assert!(
            !self.exported.collections.has_migrations(),
            "with `.migrations(..)`, make `backfill` a `Migration::in_steps(..).performed_by(..)`"
        );
        Self { backfill: Some(backfill), resume_backfill, step: Self::continue_backfill, ..self }
    }

    pub const fn configure(self, configure: Init) -> Self {
        Self { configure: Some(configure), ..self }
    }

    /// That is a part of the section, and no function.
    pub const fn limits(self, _: crate::Limits) -> Self {
        self
    }

    /// That is a part of the section, and no function.
    pub const fn metadata<T: Copy>(self, _: T) -> Self {
        self
    }

    /// That is a part of the section, and no function.
    pub const fn shares_index(self, _: bool) -> Self {
        self
    }

    /// Those have an export of their own.
    pub const fn handlers(self, _: crate::effects::private::Handlers) -> Self {
        self
    }

    /// That has an export of its own.
    pub const fn editable(self, (): ()) -> Self {
        self
    }

    /// That has an export of its own.
    pub const fn effects_invariant(self, _: crate::private::EffectsInvariant) -> Self {
        self
    }

    /// Begins any call.
    pub fn enter(&self) {
        local::DECLARED.set(Some(self.exported.collections));
        self.exported.collections.guard_copies(Guard::Call);
    }

    pub fn run_init(&self, ctx: &mut Context) -> Result<(), Status> {
        self.exported.activate(ctx, None, &mut |ctx, _| {
            self.init.map_or(Ok(()), |init| with_frame(init)(ctx))?;
            // New data has the form to which `migrate` converts that of earlier versions.
            local::MIGRATION.set(self.migrate.map(|_| Migration::Converted));
            Ok(())
        })
    }

    pub fn run_migrate(&self, ctx: &mut Context, from: Version) -> Result<(), Status> {
        local::BACKFILL
            .set(self.backfill.map_or(local::Backfill::Absent, |_| local::Backfill::Idle));
        self.exported.activate(ctx, Some(from.text()), &mut |ctx, from| {
            self.migrate.map_or(Ok(()), |migrate| with_frame(migrate)(ctx, from))
        })?;
        (self.resume_backfill)(ctx);
        Ok(())
    }

    pub fn run_step(&self, ctx: &mut Context, token: Bytes) -> Result<(), Status> {
        self.enter();
        local::IS_MIGRATING.set(true);
        (self.step)(self, ctx, token)
    }

    /// Runs one step of the backfill, and returns the token of the next.
    pub fn run_backfill(&self, ctx: &mut Context, token: Bytes) -> Result<Bytes, Status> {
        self.enter();
        let next = with_frame(self.backfill.expect("only called with one"))(ctx, token)?;
        if next.is_empty() {
            end_backfill(ctx)?;
        }
        Ok(next)
    }

    fn continue_backfill(&self, ctx: &mut Context, token: Bytes) -> Result<(), Status> {
        let next = self.run_backfill(ctx, token)?;
        if !next.is_empty() {
            imports::backfill(&next);
        }
        Ok(())
    }

    pub fn run_configure(&self, ctx: &mut Context) -> Result<(), Status> {
        self.enter();
        with_frame(self.configure.expect("only exported with one"))(ctx)
    }

    pub fn run_check(&self, ctx: &Context) -> Result<(), Status> {
        self.enter();
        self.exported.collections.audit(ctx, self.invariant)
    }

    /// Runs an invariant, unless an index is being built.
    pub fn run_if_built(
        &self,
        view: &crate::View,
        invariant: impl FnOnce() -> Result<(), Status>,
    ) -> Result<(), Status> {
        self.enter();
        let collections = self.exported.collections;
        if collections.is_built(view)? { collections.run_invariant(invariant) } else { Ok(()) }
    }

    pub fn run_alarm(&self, ctx: &mut Context) -> Result<(), Status> {
        self.enter();
        self.exported.run_task(ctx)
    }

    pub fn run_alarm_failed(&self, ctx: &mut Context, why: &str) -> Result<(), Status> {
        self.enter();
        self.exported.set_task_aside(ctx, why)
    }
}

impl Exported<'_> {
    pub(crate) fn run_task(&self, ctx: &mut Context) -> Result<(), Status> {
        tasks::run(self.collections, ctx, self.alarm)
    }

    pub(crate) fn set_task_aside(&self, ctx: &mut Context, why: &str) -> Result<(), Status> {
        tasks::set_aside(self.collections, ctx, why)
    }

    /// Takes over the state of the version `from`, or a new one. `own` is the module's `migrate` or
    /// `init`. Work is planned before that runs, so that it cannot read an incomplete index.
    #[cold]
    pub(crate) fn activate(
        &self,
        ctx: &mut Context,
        from: Option<&str>,
        own: &mut dyn FnMut(&mut Context, Version) -> Result<(), Status>,
    ) -> Result<(), Status> {
        let collections = self.collections;
        local::DECLARED.set(Some(collections));
        local::IS_MIGRATING.set(true);
        local::GUARD.set(Guard::Off);
        let mut record = RECORD.get_or_default(ctx)?;
        // Otherwise, a module without a declaration has run since, and may have written anything.
        let is_current = from == Some(&*record.version) && !imports::situation().follows_undeclared;
        if let Some(from) = from.filter(|_| !is_current) {
            self.adopt(ctx, from, &mut record)?;
        }
        // The data of a version that was to be copied first may be needed again.
        for name in std::mem::take(&mut record.deleting) {
            let work = building::WORK.get(ctx, &name)?;
            if work.is_some_and(|work| work.phase() == Phase::Delete && work.rows == 0) {
                building::WORK.remove(ctx, &name);
            }
        }
        let stored = std::mem::take(&mut record.collections);
        let mut declared: Vec<_> = collections.listed.iter().map(Collection::declaration).collect();
        let known = if is_current { &stored[..] } else { &[] };
        collections.expect_no_stray_copy(ctx, known)?;
        if let Some(runner) = collections.runner.filter(|_| from.is_some()) {
            let running = if is_current { &record.migrating[..] } else { &[] };
            runner.expect_copies(collections.migrations, known, running)?;
        }
        for (collection, new) in collections.listed.iter().zip(&declared) {
            plan(ctx, collection, continuity(new, &declared, known))?;
        }
        for (collection, new) in collections.listed.iter().zip(&mut declared) {
            let old = stored.iter().find(|old| old.is_stored_like(new));
            let old = old.filter(|_| building::has_rows(ctx, collection.range()));
            new.newest = old.map_or(0, |old| old.newest).max(new.version);
        }
        if let Some(copier) = collections.copier {
            copier.begin(collections, ctx, &mut declared)?;
        }
        let is_new = |(map, new): &(&Collection, &abi::Collection)| {
            matches!(new.kind(), Kind::Map | Kind::Versions)
                && !stored.iter().any(|old| old.is_stored_like(new))
                // The record lacks the maps of a version without a declaration.
                && !building::has_rows(ctx, map.range())
        };
        let added = collections.listed.iter().zip(&declared).filter(is_new);
        let added: Vec<&Collection> = added.map(|(collection, _)| collection).collect();
        let recurring = collections.listed.iter().filter(|it| it.recurs).map(|it| it.name);
        let recurring = recurring.filter(|name| !stored.iter().any(|old| old.name == *name));
        record.new_recurring = recurring.map(String::from).collect();
        if collections.listed.iter().any(|it| matches!(it.code, Code::Handler(_)))
            || self.alarm.is_some()
        {
            seed::draw_common(&mut record);
        }
        let is_lost = |old: &abi::Collection| !declared.iter().any(|new| new.is_stored_like(old));
        for lost in stored.into_iter().filter(is_lost) {
            if matches!(lost.kind(), Kind::Index | Kind::Feed) {
                building::begin(ctx, &lost.name, Phase::Delete)?;
            } else if lost.job {
                timer::cancel(ctx, &lost.name)?;
            } else if building::is_stored(collections, ctx, &lost.name) {
                // A later version must not read them as something else.
                let copy_of = String::new();
                record.collections.push(abi::Collection { keyed: false, copy_of, ..lost });
            }
        }
        record.collections.append(&mut declared);

        // After going back, the data is still that of the later version.
        let [previous, converted] =
            [from.unwrap_or_default(), &record.migrated_by].map(Version::read);
        let data = previous.max(converted);
        // Going forward, a `migrate` that finds nothing to convert still gives new data another
        // meaning. Going back, only a change can have restored the earlier one.
        let goes_back = Version::read(self.version) < data;
        let counts = if goes_back { Migration::Converted } else { Migration::Inspected };
        local::MIGRATION.set(Some(Migration::Idle));
        collections.guard_copies(Guard::Call);
        own(ctx, data.clone())?;
        let done = local::MIGRATION.take();
        let has_converted = done >= Some(counts);
        record.unnamed_by = if has_converted { self.version } else { record.last_unnamed() }.into();
        record.migrate_wrote = Some(from.is_some() && done == Some(Migration::Converted));
        let running = std::mem::take(&mut record.migrating);
        let migrates = collections.runner.map_or(Ok(Progress::Unneeded), |runner| {
            let running = if is_current { running } else { Vec::new() };
            let new = Takeover { version: self.version, data: from.map(|_| data), running };
            runner.begin(collections.migrations, &new, &mut record)
        })?;
        self.plan_backfill(ctx, &mut record, &added)?;
        let deletes = self.plan_deletions(ctx, &mut record, &added)?;
        let converts = (migrates != Progress::Unneeded || deletes) && !goes_back;
        record.unconverted_since = 0;
        // Deletions wait for the migrations.
        if has_converted || converts && migrates != Progress::Planned {
            (record.migrated_by, record.migrated_index) = (self.version.to_owned(), ctx.index());
        } else if converts {
            record.unconverted_since = ctx.index();
        }
        for item in collections.listed.iter().filter(|it| it.kind == Kind::Item) {
            building::rewrite(item, &ctx.scan(&item.range()))?;
        }
        record.version = self.version.to_owned();
        RECORD.set(ctx, &record)?;
        tasks::arm(collections, ctx)
    }

    /// Plans the work for `deleting`. Returns whether any of it is new.
    #[cold]
    fn plan_deletions(
        &self,
        ctx: &mut Context,
        record: &mut Record,
        added: &[&Collection],
    ) -> Result<bool, Status> {
        let mut is_new = false;
        for name in self.collections.deleting {
            if building::is_stored(self.collections, ctx, name) {
                // One that has begun is not begun again, which would look as if it had not.
                if building::WORK.get(ctx, *name)?.is_none_or(|it| it.phase() != Phase::Delete) {
                    expect_copy(ctx, name, added)?;
                    building::begin(ctx, name, Phase::Delete)?;
                    is_new = true;
                }
                record.deleting.push((*name).to_owned());
            }
        }
        Ok(is_new)
    }

    /// Takes over from a version without a declaration, and keeps the alarm that it has set.
    #[cold]
    fn adopt(&self, ctx: &mut Context, from: &str, record: &mut Record) -> Result<(), Status> {
        // It may have converted the data. Behind one that is not understood, numbers begin anew.
        let known = Version::read(self.version).max(Version::read(self.collections.understands));
        let converted = if Version::read(from) > known { self.version } else { from };
        if Version::read(converted) >= Version::read(&record.migrated_by) {
            (record.migrated_by, record.migrated_index) = (converted.to_owned(), 0);
            record.unnamed_by = converted.to_owned();
        }
        if let Some(unfinished) = &mut record.backfill {
            unfinished.is_abandoned = true;
        }
        let is_heir =
            |it: &&Collection| matches!(it.code, Code::Handler(it) if it.replaces_alarm());
        let heir = self.collections.listed.iter().find(is_heir).map(|timer| timer.name);
        let Some(heir) = heir.or(self.alarm.map(|_| abi::ALARM)) else { return Ok(()) };
        let time_ms = imports::situation().alarm_ms.ok_or_else(|| {
            Status::failed_precondition("collections need apply version 4: upgrade all nodes")
        })?;
        match time_ms {
            alarm::NEVER => timer::cancel(ctx, heir).map(drop),
            _ => timer::set(ctx, heir, time_ms, 0),
        }
    }
}

/// Fails if `deleted` was evidently to be copied to one of `added`, by a backfill that never runs.
#[cold]
fn expect_copy(ctx: &Context, deleted: &str, added: &[&Collection]) -> Result<(), Status> {
    match added.iter().find(|it| !building::has_rows(ctx, it.range())) {
        Some(empty) if local::BACKFILL.get() == local::Backfill::Idle => {
            Err(Status::failed_precondition(format!(
                "`{deleted}` would be deleted and `{}` stay empty, because migrate has not called \
             start_backfill",
                empty.name
            )))
        }
        _ => Ok(()),
    }
}

/// How a collection continues the one that the previous version has left.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Continuity {
    Unchanged,
    /// It is derived from a map, and only the version of that map's values has changed, not their
    /// type.
    MapConverted,
    /// It is new, or has changed.
    Broken,
}

/// Compares a collection, and the map that it is derived from, with what `known` has of them.
#[cold]
fn continuity(
    new: &abi::Collection,
    declared: &[abi::Collection],
    known: &[abi::Collection],
) -> Continuity {
    let known_version = |new: &abi::Collection| {
        let is_same = |old: &&abi::Collection| {
            (&old.name, old.kind, &old.key, &old.map, old.unique, old.keyed)
                == (&new.name, new.kind, &new.key, &new.map, new.unique, new.keyed)
        };
        known.iter().find(is_same).map(|old| old.version)
    };
    if known_version(new) != Some(new.version) {
        return Continuity::Broken;
    }

    let map = declared.iter().find(|it| it.name == new.map && it.kind() != Kind::Item);
    let Some(map) = map else { return Continuity::Unchanged };
    match known_version(map) {
        Some(version) if version == map.version => Continuity::Unchanged,
        Some(_) if map.keeps_type => Continuity::MapConverted,
        _ => Continuity::Broken,
    }
}

/// Begins the work that a collection needs. The previous version's work goes on if the collection
/// is unchanged.
#[cold]
fn plan(ctx: &mut Context, collection: &Collection, continuity: Continuity) -> Result<(), Status> {
    let name = collection.name;
    if collection.kind == Kind::Item {
        return Ok(());
    }
    let mut work = building::WORK.take(ctx, name)?;
    let report = work.take_if(|work| work.is_check);
    let unfinished = work.as_ref().map(Work::phase);
    let is_unchanged = continuity == Continuity::Unchanged;
    let is_done = is_unchanged && unfinished.is_none();
    let needs_rewrite = collection.is_rewritten() && !is_done;

    // Neither depends on a function of the module: a rewritten value has the version for good.
    let is_resumable = match collection.code {
        Code::Handler(_) => collection.keyed,
        _ => unfinished == Some(Phase::Rewrite),
    };
    match collection.code {
        Code::Index(index, upkeep) => {
            (upkeep.plan)(ctx, collection, index, continuity, work.or(report))
        }
        // Clients have missed changes, or hold values of another version: their cursors end here.
        Code::Feed { .. } if !is_done => Item::new(name).set(ctx, &ctx.index()),
        _ if unfinished == Some(Phase::Delete) => Err(Status::failed_precondition(format!(
            "the rows of an earlier `{name}` are still being deleted; try again when that is done"
        ))),
        Code::Handler(job) if collection.job => job.activate(ctx),
        _ if let Some(work) = work.filter(|_| is_unchanged && is_resumable) => {
            building::go_on(ctx, name, work)
        }
        Code::Handler(timers) if !is_done => timers.index(ctx, None),
        _ if needs_rewrite && building::has_rows(ctx, collection.range()) => {
            building::begin(ctx, name, Phase::Rewrite)
        }
        _ => Ok(()),
    }
}
