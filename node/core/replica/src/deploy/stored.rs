//! Reads the row of a module from the state.
//!
//! Releases up to 0.6.0 stored only the last decision about a module's file. Such a row is
//! converted whenever it is read, until the leader stores a [`Deployment`] in its place.

use std::collections::BTreeSet;

use balsa_engine::state_machine::View;
use balsa_engine::wasm::{HostFault, embedded};
use balsa_protocol::admin::ModuleSpec;
use balsa_protocol::command::activation::Outcome;
use balsa_protocol::command::{Activation, ActiveModule, Decided, Source};
use bytes::Bytes;
use prost::Message;

use super::row::{Deployment, Download, Kind, Request, Verdict};
use crate::desired::spec_hash;

/// The first apply version in which the log has requests.
pub(crate) const REQUESTS_APPLY_VERSION: u32 = 15;

const HASH_BYTES: usize = 32;
/// In the old form, pairs of hashes follow the hash of the entry. The first of a pair is the
/// SHA-256 of a file at a URL, or a tag that consists of one of these bytes. The second is a hash
/// of code.
const TAG_OF_FILE: u8 = 0;
const TAG_OF_OVERRULED: u8 = 2;

/// The row of the module `name`, which is empty if nothing was ever asked of that module.
pub(crate) fn load(view: &View, name: &str) -> Result<Deployment, HostFault> {
    let decided = view.decision(name)?;
    if !decided.deployment.is_empty() {
        let damaged = |error| HostFault(format!("the deployment of {name} is damaged: {error}"));
        return Ok(Deployment::decode(decided.deployment).map_err(damaged)?.stamp(decided.index));
    }

    let history = if decided.spec_hash.is_empty() { Vec::new() } else { view.history(Some(name))? };
    Ok(convert(name, &decided, view.registry().row(name), &history, last_restore(view)))
}

/// The modules that have a row, or a state.
pub(crate) fn names(view: &View) -> Result<BTreeSet<String>, HostFault> {
    let with_state = view.registry().rows().map(|row| row.name.clone());
    Ok(view.decisions()?.into_keys().chain(with_state).collect())
}

/// For [`Facts::restore`](super::Facts::restore).
pub(crate) fn last_restore(view: &View) -> u64 {
    view.gaps().last().map_or(0, |gap| gap.end)
}

/// The old form of a decision about the file of `spec`, which has the code with this hash.
pub(crate) fn old_decision(spec: &ModuleSpec, code: &[u8]) -> Bytes {
    let download = if spec.sha256.is_empty() { Vec::new() } else { [&spec.sha256, code].concat() };
    [&spec.spec_hash[..], &download, &[TAG_OF_FILE; HASH_BYTES], code].concat().into()
}

pub(super) fn convert(
    name: &str,
    decided: &Decided,
    module: Option<&ActiveModule>,
    history: &[Activation],
    restore: u64,
) -> Deployment {
    // If a leader has changed the module since the restore, that leader has read the files.
    let is_untouched = module.is_some_and(|it| it.generation.max(decided.index) < restore);
    let mut row = Deployment { restore: if is_untouched { 0 } else { restore }, ..<_>::default() };
    let Some((entry_hash, pairs)) = decided.spec_hash.split_at_checked(HASH_BYTES) else {
        return row;
    };

    let pairs = pairs.chunks_exact(2 * HASH_BYTES).map(|pair| pair.split_at(HASH_BYTES));
    let is_tag =
        |first: &[u8]| (TAG_OF_FILE..=TAG_OF_OVERRULED).any(|it| first == [it; HASH_BYTES]);
    let (tags, downloads): (Vec<_>, Vec<_>) = pairs.partition(|(first, _)| is_tag(first));
    let tagged = |tag: u8| tags.iter().find(|(first, _)| first[0] == tag).map(|(_, code)| *code);
    let download = |(sha256, code): (&[u8], &[u8])| Download {
        sha256: Bytes::copy_from_slice(sha256),
        code: Bytes::copy_from_slice(code),
    };
    row.downloads = downloads.into_iter().map(download).collect();

    let active = module.cloned().unwrap_or_default();
    let code = tagged(TAG_OF_FILE).map(Bytes::copy_from_slice);
    let code = code.or_else(|| code_in_history(decided, history)).unwrap_or(active.hash.clone());
    let verdict = Some(Verdict { is_accepted: !decided.refused, index: decided.index });
    let file = Request::of(Kind::File, code.clone(), "the files");
    row.requests.push(Request { index: decided.index, verdict, ..file });

    // A refusal of the active code is one of new settings for an operator's version.
    let refusal = history.iter().find(|it| it.index == decided.index).filter(|_| decided.refused);
    let is_replaced = module.is_some()
        && active.hash != code
        && (!decided.refused
            || active.generation > decided.index
            || tagged(TAG_OF_OVERRULED).is_some()
            || refusal.is_some_and(|it| it.hash == active.hash));
    if is_replaced {
        row.requests.push(Request::of(Kind::Push, active.hash.clone(), "").accepted());
    }

    let mut entry = guess_entry(name, entry_hash, code, &active);
    if !is_replaced && refusal.is_some_and(is_by_comparison) {
        // This release may accept what an older leader could not load, so the entry counts as
        // edited.
        entry.spec_hash.clear();
    }
    row.entry = Some(entry);
    row.is_converted = true;
    row.stamp(active.generation.max(decided.index))
}

/// The code of the file, according to the history. A decision leaves no row there if its code was
/// active already.
fn code_in_history(decided: &Decided, history: &[Activation]) -> Option<Bytes> {
    let mut until_decision = history.iter().rev().filter(|row| row.index <= decided.index);
    let row = until_decision.find(|row| match row.outcome {
        Some(Outcome::Activated(_)) => row.index < decided.index || row.source() != Source::Push,
        _ => row.index == decided.index,
    })?;
    Some(row.hash.clone())
}

fn guess_entry(name: &str, entry_hash: &[u8], code: Bytes, active: &ActiveModule) -> ModuleSpec {
    let named = ModuleSpec { name: name.into(), ..ModuleSpec::default() };
    let is_built_in = name == embedded::NAME && spec_hash(&named) == entry_hash;
    let previous = active.previous.as_ref().filter(|previous| previous.hash == code);
    ModuleSpec {
        spec_hash: Bytes::copy_from_slice(entry_hash),
        config: previous.map_or(&active.config, |previous| &previous.config).clone(),
        limits: active.limits,
        hash: if is_built_in { Bytes::new() } else { code },
        ..named
    }
}

/// Whether a leader has refused a version without running it.
fn is_by_comparison(row: &Activation) -> bool {
    let Some(Outcome::Refused(refused)) = &row.outcome else { return false };
    (!refused.reason.is_empty() || row.version.is_empty())
        && !balsa_review::is_by_rehearsal(refused)
}
