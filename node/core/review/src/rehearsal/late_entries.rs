//! Whether an [unchanged](super::unchanged) index or copy stays so until the activation.

use balsa_engine::state_machine::{Fork, View, WrittenKeys};
use balsa_engine::storage::keys;
use balsa_engine::wasm::{HostFault, Module};

use super::comparison::{Functions, Likeness, PAGE_BYTES, PAGE_ROWS};
use super::indexes::derived;
use super::{Rehearsed, Unfinished, stored_prefix};
use crate::{Review, Stage, Watcher};

/// The entries that clients write between the copy and the activation. The active version derives
/// their rows, so a collection stays unchanged only if the candidate would derive the same ones.
#[derive(Debug)]
pub(super) struct LateEntries {
    written: WrittenKeys,
    kept: Vec<Functions>,
}

impl LateEntries {
    pub(super) fn new(
        candidate: &Module,
        copy: &Rehearsed,
        written: WrittenKeys,
        review: &Review,
    ) -> Self {
        let active = copy.predecessor.as_ref().map(|before| &before.module);
        let active = active.filter(|active| !candidate.has_program_of(active));
        let kept = derived(candidate).filter(|it| review.kept_work.contains(&it.name));
        let functions = |of| Some(Functions::new(of, active?, candidate, &copy.fork));
        Self { written, kept: kept.filter_map(functions).collect() }
    }

    pub(super) fn is_over(&self) -> bool {
        self.kept.is_empty()
    }

    /// Compares the entries that were written since the last call.
    pub(super) fn check(&mut self, fork: &mut Fork, review: &mut Review, watcher: &Watcher) {
        if self.is_over() {
            return;
        }
        let late = self.written.take();

        self.kept.retain_mut(|functions| {
            let compared = late.as_ref().and_then(|(written, real)| {
                compare_late(functions, fork, written, real, watcher).ok()
            });
            if compared == Some(Likeness::Same) {
                return true;
            }

            let name = &functions.collection.name;
            review.kept_work.retain(|kept| kept != name);
            if matches!(compared, Some(Likeness::Different { .. })) {
                review.outdated_builds.push(name.clone());
            }
            false
        });
    }
}

fn compare_late(
    functions: &mut Functions,
    fork: &mut Fork,
    written: &[Vec<u8>],
    real: &View,
    watcher: &Watcher,
) -> Result<Likeness, Unfinished> {
    let state_len = keys::state_prefix(fork.name()).len();
    let source = stored_prefix(fork.name(), functions.collection.source());
    let mut late = written.iter().filter(|key| key.starts_with(&source)).peekable();

    while late.peek().is_some() {
        watcher(Stage::LateRows, fork.is_on_disk()).map_err(Unfinished)?;
        let mut page = Vec::new();
        let mut bytes = 0;
        while page.len() < PAGE_ROWS
            && bytes < PAGE_BYTES
            && let Some(key) = late.next()
        {
            // The active version has deleted the rows of a deleted entry.
            let Some(value) = real.state().get(key).map_err(HostFault::from)? else { continue };
            bytes += key.len() + value.len();
            page.push((key[state_len..].to_vec(), value));
        }

        match functions.compare(fork, &page)? {
            Likeness::Same => {}
            other => return Ok(other),
        }
    }
    Ok(Likeness::Same)
}
