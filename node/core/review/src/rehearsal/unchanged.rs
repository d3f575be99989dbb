//! Finds the indexes and copies that a version leaves alone, so that its activation begins no work
//! for them.
//!
//! | the active version has | it is unchanged if the candidate has |
//! |---|---|
//! | anything | the same program, so no row is read |
//! | a complete index | exactly the stored rows of that index, for the entries of its map |
//! | a copy, a build or a check | the same rows as the active version, for each entry |
//!
//! Whatever this cannot prove, the module checks or builds after its activation.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use balsa_engine::fail_point::FailPoint;
use balsa_engine::state_machine::{Backlog, MapEntry, View};
use balsa_engine::storage::{ReadView, Txn};
use balsa_engine::wasm::{HostFault, Module};
use balsa_sdk::abi::{Collection, Phase, Work};

use super::comparison::{Function, Functions, Likeness, Pages, RowHasher, RowSet};
use super::indexes::derived;
use super::{Rehearsal, Unfinished, declared};
use crate::Urgency;

/// How long a hotfix or a rollback waits for comparisons that only save work after the activation.
const URGENT_TIME: Duration = Duration::from_secs(2);
/// Pages that are read from one view of the state. An old view keeps the file from reusing space.
const PAGES_OF_A_VIEW: u64 = 256;

/// The active version, as it was when the copy was made.
pub(super) struct Predecessor {
    pub(super) module: Module,
    /// Of each of its indexes and copies.
    backlogs: BTreeMap<String, Backlog>,
    /// The end of [`URGENT_TIME`], once that has begun.
    deadline: Option<Instant>,
}

impl Predecessor {
    /// `None` if no version serves, or if the cluster's apply version cannot keep work.
    pub(super) fn of(start: &View, name: &str) -> Result<Option<Self>, HostFault> {
        let active = start.registry().get(name).filter(|_| start.can_keep_work());
        let Some(active) = active else { return Ok(None) };

        let rows = Txn::new(start.state().clone());
        let backlog = |it: &Collection| Ok((it.name.clone(), Backlog::of(&rows, name, &it.name)?));
        let backlogs = derived(&active.module).map(backlog).collect::<Result<_, HostFault>>()?;
        Ok(Some(Self { module: active.module.clone(), backlogs, deadline: None }))
    }
}

/// Which state a comparison reads.
#[derive(Clone, Copy)]
enum Side {
    Copy,
    /// It goes on changing. `late_entries` compares the entries that change.
    Real,
}

/// A pass over one collection.
struct Pass {
    side: Side,
    pages: Pages,
    pages_read: u64,
    state: Option<ReadView>,
    deadline: Option<Instant>,
}

impl Rehearsal<'_> {
    /// Compares the collection on which the activation has `planned` the work `name`. If it is
    /// unchanged, the copy gets the work that the real state will have.
    pub(super) fn keep_if_unchanged(
        &mut self,
        name: &str,
        collection: &str,
        planned: &Work,
    ) -> Result<(), HostFault> {
        let candidate = &self.candidate.module;
        let Some(new) = derived(candidate).find(|it| it.name == collection) else { return Ok(()) };
        let Some(before) = &mut self.copy.predecessor else { return Ok(()) };
        let Some(backlog) = before.backlogs.get(collection).cloned() else { return Ok(()) };
        if self.copy.migrated_maps.contains(new.source()) || FailPoint::UncomparedIndex.is_on() {
            return Ok(());
        }

        // The result for these indexes decides whether they may serve, so it is worth waiting for.
        let is_needed = planned.is_check && (new.unique || planned.follows_conversion);
        let deadline = (self.candidate.urgency != Urgency::Normal && !is_needed)
            .then(|| *before.deadline.get_or_insert_with(|| Instant::now() + URGENT_TIME));
        let active = before.module.clone();
        let is_complete = planned.is_check && backlog == Backlog::Nothing;
        let can_go_on = (planned.is_check || planned.is_inherited || !new.copy_of.is_empty())
            && is_declared_alike(new, &active, candidate);

        let compared = if can_go_on && candidate.has_program_of(&active) {
            Ok(Likeness::Same)
        } else if is_complete {
            self.compare_with_index(new, deadline)
        } else if can_go_on {
            self.compare_with_active(new, &active, deadline)
        } else {
            return Ok(());
        };

        match compared.unwrap_or(Likeness::Unknown) {
            Likeness::Same => self.keep(name, new, backlog)?,
            Likeness::Different { lacks_row } => {
                if lacks_row && new.unique {
                    self.review.note_changed(collection);
                }
                if planned.is_inherited {
                    self.review.outdated_builds.push(collection.into());
                    self.copy.fork.restart_build(collection)?;
                }
            }
            Likeness::Unknown => {}
        }
        Ok(())
    }

    fn keep(&mut self, name: &str, of: &Collection, backlog: Backlog) -> Result<(), HostFault> {
        self.review.kept_work.push(of.name.clone());
        if backlog != Backlog::Nothing || !of.copy_of.is_empty() {
            return self.copy.fork.keep_work(of, backlog);
        }

        // Without a check, the module would compare the index once more before each invariant.
        let check = Work { phase: Phase::Verify.into(), is_check: true, ..Work::default() };
        self.copy.fork.suspend_work(name, check)
    }

    fn compare_with_index(
        &mut self,
        index: &Collection,
        deadline: Option<Instant>,
    ) -> Result<Likeness, Unfinished> {
        let hasher = RowHasher::of(&self.copy.fork);
        let mut stored = RowSet::new();
        let mut rows = self.pass(Side::Copy, &index.name, deadline);
        while let Some(page) = self.next_page(&mut rows, index)? {
            hasher.hash(page).into_iter().for_each(|row| stored.add(row));
        }
        drop(rows);

        let mut function = Function::new(&self.candidate.module, index, hasher);
        let mut entries = self.pass(Side::Copy, &index.map, deadline);
        while let Some(page) = self.next_page(&mut entries, index)? {
            let Some(rows) = function.apply(&mut self.copy.fork, &page)? else {
                return Ok(Likeness::Unknown);
            };
            if !rows.into_iter().all(|row| stored.remove(row)) {
                return Ok(Likeness::Different { lacks_row: true });
            }
        }
        Ok(if stored.is_empty() {
            Likeness::Same
        } else {
            Likeness::Different { lacks_row: false }
        })
    }

    /// The real work goes on meanwhile, so only the two functions can be compared.
    fn compare_with_active(
        &mut self,
        of: &Collection,
        active: &Module,
        deadline: Option<Instant>,
    ) -> Result<Likeness, Unfinished> {
        let mut functions = Functions::new(of, active, &self.candidate.module, &self.copy.fork);
        let mut entries = self.pass(Side::Real, of.source(), deadline);
        while let Some(page) = self.next_page(&mut entries, of)? {
            match functions.compare(&mut self.copy.fork, &page)? {
                Likeness::Same => {}
                other => return Ok(other),
            }
        }
        Ok(Likeness::Same)
    }

    fn pass(&self, side: Side, collection: &str, deadline: Option<Instant>) -> Pass {
        let pages = Pages::of(self.candidate.name(), collection);
        Pass { side, pages, pages_read: 0, state: None, deadline }
    }

    fn next_page(
        &mut self,
        pass: &mut Pass,
        of: &Collection,
    ) -> Result<Option<Vec<MapEntry>>, Unfinished> {
        if !pass.pages.has_more() {
            return Ok(None);
        }
        if pass.deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            return Err(Unfinished("the version is urgent".into()));
        }
        self.prepare(self.stage_of_work(&of.name, pass.pages.rows_read))?;

        pass.state.take_if(|_| pass.pages_read.is_multiple_of(PAGES_OF_A_VIEW));
        let state = match pass.state.take() {
            Some(state) => state,
            None => self.state_of(pass.side)?,
        };
        let page = pass.pages.read(pass.state.insert(state))?;
        pass.pages_read += 1;
        self.review.figures.compared_rows += page.len() as u64;
        Ok(Some(page))
    }

    /// Reading it leaves the clients' rows in the cache.
    fn state_of(&self, side: Side) -> Result<ReadView, HostFault> {
        let fork = &self.copy.fork;
        Ok(match side {
            Side::Copy if fork.is_on_disk() => fork.view().state().clone(),
            Side::Copy => fork.view().state().for_full_scan()?,
            Side::Real => self.real.view().state().for_full_scan()?,
        })
    }
}

/// Whether both versions declare a collection, its source and its own indexes in the same way.
fn is_declared_alike(of: &Collection, active: &Module, candidate: &Module) -> bool {
    let related = |module| {
        let is_related =
            |it: &&Collection| it.name == of.name || it.name == of.source() || it.map == of.name;
        declared(module).filter(is_related).map(|it| ((&it.name, it.kind), it)).collect()
    };
    let [old, new]: [BTreeMap<_, _>; 2] = [active, candidate].map(related);
    old == new
}
