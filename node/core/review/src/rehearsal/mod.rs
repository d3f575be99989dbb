//! Activates the candidate on a copy of the state, and finishes its migrations and background work.
//!
//! The copy is a [`Fork`] of the real state machine, so it has all of its rules.
//!
//! | file | |
//! |---|---|
//! | `migrations` | the activation, and the steps during which the module answers no calls |
//! | `pause` | how long those steps take |
//! | `work` | conversions, copies and indexes, on every row |
//! | `indexes` | which indexes are compared with their maps |
//! | `unchanged`, `comparison` | which indexes and copies need no work, and how that is proved |
//! | `conversions` | which work a rollback cannot undo |
//! | `late_rows`, `late_entries` | the rows written between the copy and the activation |
//! | `timers` | new timers that would start in only some clusters |

mod comparison;
mod conversions;
mod indexes;
mod late_entries;
mod late_rows;
mod migrations;
mod pause;
mod timers;
mod unchanged;
mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_engine::command::Reply;
use balsa_engine::state_machine::{Fate, Fork, Reader, View};
use balsa_engine::storage::keys;
use balsa_engine::wasm::{HostFault, Module};
use balsa_protocol::command as pb;
use balsa_sdk::abi::Collection;

pub(crate) use self::conversions::adds_steps;
pub use self::indexes::compares_indexes;
use self::indexes::converted_maps;
pub(crate) use self::late_rows::LateKeys;
pub use self::late_rows::LateRows;
use self::unchanged::Predecessor;
use crate::replay::is_about_versions;
use crate::{Bounds, Candidate, Review, Stage, Urgency};

/// What an activation and its work have done on the copy.
#[derive(Debug, Clone, Default)]
pub struct Figures {
    /// By `init` or `migrate`, and by `configure`.
    pub activated: pb::Activated,
    /// The activation, and each entry after it.
    pub entries: u64,
    pub longest: Duration,
    pub total: Duration,
    /// The rows that were read to find the indexes and copies that need no work.
    pub compared_rows: u64,
    /// How many effects were asked for, by target. None is sent.
    pub effects: BTreeMap<String, usize>,
}

/// A copy on which the candidate serves.
pub(crate) struct Rehearsed {
    pub(crate) fork: Fork,
    /// The real state that was copied, unless the copy has moved to a file.
    pub(crate) start: Option<Arc<View>>,
    /// Whether the candidate has changed data, and not only the rows about its versions.
    pub(crate) has_changed_rows: bool,
    /// Whether the version is rejected already, for the pause of its migrations.
    pub(crate) has_objection: bool,
    /// The maps whose values get a new version.
    converted: Vec<Collection>,
    /// The names of those maps and of their indexes. Empty in a rollback.
    conversions: BTreeSet<String>,
    /// The maps that the migrations have written to.
    migrated_maps: BTreeSet<String>,
    /// The indexes that lack keys on the copy, or have duplicates.
    incomplete_indexes: BTreeSet<String>,
    predecessor: Option<Predecessor>,
}

/// A rehearsal under way.
pub(crate) struct Rehearsal<'a> {
    copy: Rehearsed,
    candidate: &'a Candidate,
    real: &'a Reader,
    bounds: &'a Bounds,
    review: &'a mut Review,
}

/// Why a step of the review has ended early. That is no fault of the version.
pub(crate) struct Unfinished(pub(crate) String);

impl From<HostFault> for Unfinished {
    fn from(fault: HostFault) -> Self {
        tracing::warn!("a review cannot go on: {fault}");
        Self("the node could not read or run the copy; its log says why".into())
    }
}

impl<'a> Rehearsal<'a> {
    /// `None` if the candidate does not serve on the copy. `review` then says why.
    pub(crate) fn run(
        candidate: &'a Candidate,
        real: &'a Reader,
        start: Arc<View>,
        bounds: &'a Bounds,
        review: &'a mut Review,
    ) -> Option<Rehearsed> {
        review.score.from_index = start.index();
        review.score.to_index = start.index();
        Self::try_run(candidate, real, start, bounds, review).unwrap_or_else(|Unfinished(why)| {
            review.leave_untried(format!("migrations, which were not rehearsed to the end: {why}"));
            None
        })
    }

    fn try_run(
        candidate: &Candidate,
        real: &Reader,
        start: Arc<View>,
        bounds: &Bounds,
        review: &mut Review,
    ) -> Result<Option<Rehearsed>, Unfinished> {
        let module = &candidate.module;
        let fork = |files| Fork::of(&start, module, candidate.urgency != Urgency::Normal, files);
        let new_timers = timers::added(&start, module);
        let set_by_init = match new_timers.is_empty() {
            true => Vec::new(),
            false => timers::set_by_init(fork(None)?, &candidate.activate, &new_timers)?,
        };

        let mut fork = fork(bounds.files.clone())?;
        fork.keeps_index = true;
        fork.show_logs(bounds.shows_logs);
        let copy = Rehearsed {
            fork,
            converted: converted_maps(&start, module).cloned().collect(),
            predecessor: Predecessor::of(&start, module.name())?,
            start: Some(start),
            has_changed_rows: false,
            has_objection: false,
            conversions: BTreeSet::new(),
            migrated_maps: BTreeSet::new(),
            incomplete_indexes: BTreeSet::new(),
        };
        let mut rehearsal = Rehearsal { copy, candidate, real, bounds, review };
        if !rehearsal.migrate()? {
            return Ok(None);
        }
        if !rehearsal.copy.has_objection {
            rehearsal.note_conversions()?;
            rehearsal.finish_work()?;
        }

        // The calls need memory of their own. Without room on the disk, the rows stay in memory.
        let _ = rehearsal.make_room();

        let Rehearsal { copy, review, .. } = rehearsal;
        copy.fork.show_logs(false);
        let warnings =
            timers::warnings(&copy.fork.view(), module.name(), &new_timers, &set_by_init);
        review.warnings.extend(warnings?);
        Ok(Some(copy))
    }

    /// Before each entry: reports it, and moves the rows to a file when it is time.
    fn prepare(&mut self, stage: Stage<'_>) -> Result<(), Unfinished> {
        self.make_room()?;
        (self.bounds.watcher)(stage, self.copy.fork.is_on_disk()).map_err(Unfinished)
    }

    fn make_room(&mut self) -> Result<(), Unfinished> {
        let Rehearsed { fork, start, .. } = &mut self.copy;
        let watcher = &self.bounds.watcher;
        fork.make_room(|write| watcher(Stage::Copying(write), true).map_err(Unfinished))?;
        // Otherwise the state's file could reuse no page until the end.
        start.take_if(|_| fork.is_on_disk());
        Ok(())
    }

    /// Applies one entry to the copy, and counts what the entry has done. Also returns its time.
    fn apply(
        &mut self,
        entry: impl FnOnce(&mut Fork) -> Result<Reply, HostFault>,
    ) -> Result<(Reply, Duration), HostFault> {
        let begun = Instant::now();
        let reply = entry(&mut self.copy.fork)?;
        let took = begun.elapsed();

        let figures = &mut self.review.figures;
        figures.entries += 1;
        figures.longest = figures.longest.max(took);
        figures.total += took;
        figures.count_effects(&reply);

        let state = keys::state_prefix(self.candidate.name());
        let is_data = |key: &Vec<u8>| key.starts_with(&state) && !is_about_versions(key);
        self.copy.has_changed_rows |= self.copy.fork.written.iter().any(is_data);
        Ok((reply, took))
    }
}

impl Figures {
    pub(crate) fn count_effects(&mut self, reply: &Reply) {
        for event in reply.effects.iter().filter(|event| event.fate == Fate::Asked) {
            *self.effects.entry(event.effect.target.clone()).or_default() += 1;
        }
    }
}

pub(crate) fn declared(module: &Module) -> impl Iterator<Item = &Collection> {
    module.declaration().into_iter().flat_map(|declaration| &declaration.collections)
}

/// How the stored keys of a map or an index begin.
fn stored_prefix(module: &str, collection: &str) -> Vec<u8> {
    [&keys::state_prefix(module), collection.as_bytes(), &[1]].concat()
}
