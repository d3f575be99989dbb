//! Tells a new file from new settings, which must not undo a push or a rollback.
//!
//! A module's *settled* code is that of its file in the last entry that was accepted. While the
//! file has this code, a change of the entry applies to whichever code is active.
//!
//! A file is *overruled* if an operator has pushed while the file's code was under review, or has
//! pushed or rolled back after its rejection. While the file has this code, each change of the entry
//! is refused.

use balsa_protocol::admin::ModuleSpec;
use balsa_protocol::command::activation::Outcome;
use balsa_protocol::command::{Activation, ActiveModule, Decided, Source};
use balsa_protocol::ids::ModuleHash;

use crate::desired::{spec_hash, urls};

/// In a decision, these stand in place of a file's SHA-256, before the code that is then settled.
const IF_ACCEPTED: [u8; 32] = [0; 32];
const IF_REFUSED: [u8; 32] = [1; 32];
/// The same before the code of a file that is overruled.
const OVERRULED: [u8; 32] = [2; 32];

/// What to append to the decision about a file with the code `file`.
pub(super) fn record(file: ModuleHash, settled: Option<ModuleHash>) -> Vec<u8> {
    let if_refused = settled.into_iter().flat_map(|code| [IF_REFUSED, code.0]);
    [IF_ACCEPTED, file.0].into_iter().chain(if_refused).flatten().collect()
}

/// What to append further to the refusal of a file that is overruled.
pub(super) fn record_overruled(file: ModuleHash) -> Vec<u8> {
    [OVERRULED, file.0].concat()
}

/// The files at URLs that a decision has recorded.
pub(super) fn downloads(last: &Decided) -> impl Iterator<Item = (&[u8], ModuleHash)> {
    urls::fetched(last)
        .filter(|(file, _)| ![IF_ACCEPTED, IF_REFUSED, OVERRULED].iter().any(|tag| tag == file))
}

/// Whether the file that `last` has decided is overruled. `row` is that of its module.
pub(super) fn has_overruled(last: &Decided, row: &ActiveModule) -> bool {
    let is_recorded = urls::fetched(last).any(|(tag, _)| tag == OVERRULED);
    last.refused && (is_recorded || row.generation > last.index)
}

/// What is known of a module's earlier changes.
pub(super) struct Past {
    pub(super) row: ActiveModule,
    pub(super) last: Option<Decided>,
    pub(super) history: Vec<Activation>,
}

impl Past {
    /// The settled code. `spec` is the new entry, and `file` the code in its file.
    pub(super) fn settled(&self, spec: &ModuleSpec, file: ModuleHash) -> Option<ModuleHash> {
        let Some(last) = &self.last else { return self.newest(is_of_file) };
        let recorded = |tag: [u8; 32]| urls::fetched(last).find(|it| it.0 == tag).map(|it| it.1);
        if last.spec_hash.is_empty() {
            None
        } else if recorded(IF_ACCEPTED).is_some() {
            recorded(if last.refused { IF_REFUSED } else { IF_ACCEPTED })
        } else if !last.refused && self.had_same_file(spec, last) {
            Some(file)
        } else if last.refused || self.history.iter().any(|row| row.index == last.index) {
            self.newest(is_of_file)
        } else {
            // A decision leaves no row if its code was active already.
            self.newest(|row| row.index < last.index)
        }
    }

    /// Whether the file with this code is overruled.
    pub(super) fn is_overruled(&self, file: ModuleHash) -> bool {
        let Some(last) = self.last.as_ref().filter(|last| last.refused) else { return false };
        let has = |tag: [u8; 32]| urls::fetched(last).any(|pair| pair == (&tag[..], file));
        has(OVERRULED) || has(IF_ACCEPTED) && self.row.generation > last.index
    }

    /// Whether `last` was about `spec` with the settings that the module has, or had before a
    /// rollback. Unlike the history, this holds after any number of pushes.
    fn had_same_file(&self, spec: &ModuleSpec, last: &Decided) -> bool {
        let ActiveModule { config, limits, previous, .. } = &self.row;
        let configs = previous.iter().map(|it| &it.config).chain([config]);
        configs.flat_map(|it| [(it, false), (it, true)]).any(|(config, allow_breaking)| {
            let (config, limits) = (config.clone(), *limits);
            let old = ModuleSpec { config, limits, allow_breaking, ..spec.clone() };
            last.spec_hash.starts_with(&spec_hash(&old))
        })
    }

    /// The code of the newest such activation since the module was last stopped.
    fn newest(&self, is_such: impl Fn(&Activation) -> bool) -> Option<ModuleHash> {
        let rows = self.history.iter().rev();
        let row = rows
            .filter(|row| !matches!(row.outcome, Some(Outcome::Refused(_))))
            .take_while(|row| matches!(row.outcome, Some(Outcome::Activated(_))))
            .find(|row| is_such(row))?;
        ModuleHash::try_from(&row.hash[..]).ok()
    }
}

/// Whether the row's code was that of the module's file.
pub(super) fn is_of_file(row: &Activation) -> bool {
    row.source() != Source::Push
}
