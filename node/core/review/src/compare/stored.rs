//! What of a module's data another version would lose or misread.
//!
//! Going forward, the declarations decide, since the author can still change them. Going back, the
//! code is given, so what it lacks only counts if the state has any of it.

use balsa_engine::inspect::rows::{Rows, prefix, retries_prefix};
use balsa_engine::wasm::{HostFault, Module};
use balsa_sdk::abi::{self, Collection, Concern, Finding, Record, Successor, title};

use super::census::census;
use super::messages::{self, Difference};
use super::{Change, Compatibility, Kind};

struct Comparison<'a> {
    change: &'a Change<'a>,
    old: &'a Module,
    successor: Successor<'a>,
    rows: Option<Rows<'a>>,
    /// Whether the new code was active before.
    returns: bool,
    verdict: &'a mut Compatibility,
}

pub(super) fn compare(
    change: &Change<'_>,
    old: &Module,
    verdict: &mut Compatibility,
) -> Result<(), HostFault> {
    let (new, from, to) = (change.new, old.version(), change.new.version());
    let rows = change.view.map(|view| Rows { view, module: change.name });
    let record = rows.map(Rows::record).transpose()?.flatten();
    if let Some(why) = converted(change, old, record.as_ref())? {
        verdict.object(Kind::Converted, from, why);
    }
    if change.view.is_some_and(|view| view.is_backfilling(change.name)) && !new.has_backfill() {
        let why = format!(
            "{from} is still converting its data, and {to} has no backfill; wait until the \
             conversion is done, or mend a step that fails (`balsa status`)"
        );
        verdict.object(Kind::Backfill, from, why);
    }
    let Some((before, declaration)) = old.declaration().zip(new.declaration()) else {
        if old.declaration().is_some() {
            verdict.object(Kind::Undeclared, to, "it declares no collections");
        }
        verdict.unchecked.push(format!(
            "without declared collections, only migrations could be checked: {to} must also \
             understand what commands of the other version have stored"
        ));
        return Ok(());
    };
    let (successor, returns) = (Successor { version: to, declaration }, change.returns()?);
    let mut comparison = Comparison { change, old, successor, rows, returns, verdict };
    for finding in successor.findings(from, before, record.as_ref()) {
        comparison.finding(finding)?;
    }
    for was in &before.collections {
        let is = declaration.collections.iter().find(|is| is.is_stored_like(was));
        if let Some(is) = is.filter(|is| is.decodes_directly(was)) {
            comparison.values(was, is)?;
            comparison.earlier_values(was, is)?;
        }
    }
    for is in declaration.collections.iter().filter(|is| !is.copy_of.is_empty()) {
        comparison.copy(is)?;
    }
    // The record also has schedules whose entries an earlier version has left.
    let known = before.collections.iter().chain(record.iter().flat_map(|it| &it.collections));
    for name in declaration.deleting.iter().filter(|name| !before.deleting.contains(name)) {
        comparison.deletion(name, known.clone().find(|it| it.name == *name && has_times(it)))?;
    }
    Ok(())
}

/// Why the new version may not understand a migration that no declaration tells of.
fn converted(
    change: &Change<'_>,
    old: &Module,
    record: Option<&Record>,
) -> Result<Option<String>, HostFault> {
    let (name, new, from, to) = (change.name, change.new, old.version(), change.new.version());
    let Some(row) = change.view.and_then(|view| view.registry().row(name)) else { return Ok(None) };
    let later = || "a later migrate has converted data".to_owned();
    if old.declaration().is_some() && new.declaration().is_some() {
        // It was active before other code with the same version converted data.
        let own = change.activations()?;
        let precedes = |record: &Record| {
            to == record.migrated_by
                && own.first().is_some_and(|first| *first < record.migrated_index)
                && !own.contains(&record.migrated_index)
        };
        return Ok(record.is_some_and(precedes).then(later));
    }
    // Nothing says that its `migrate` undoes that of a later version.
    if change.is_rollback && row.previous.as_ref().is_some_and(|kept| kept.converted) {
        return Ok(Some(format!(
            "{name} {from} has migrated the state, or begun to, and {to} may not understand it"
        )));
    }
    if !row.migrated || old.declaration().is_some() {
        return Ok(None);
    }
    if !new.has_migrate() {
        return Ok(Some(format!(
            "{name} {from} runs on a migrated state, and {to} has no migrate"
        )));
    }
    let successor = new.declaration().map(|declaration| Successor { version: to, declaration });
    Ok(successor.is_some_and(|it| it.precedes(from) && !it.understands(from)).then(later))
}

impl Comparison<'_> {
    fn goes_back(&self) -> bool {
        self.returns || self.successor.precedes(self.old.version())
    }

    fn finding(&mut self, finding: Finding<'_>) -> Result<(), HostFault> {
        let Finding { concern, name, mut text } = finding;
        let (kind, lost) = match concern {
            Concern::Converted => (Kind::Converted, None),
            Concern::Misread => (Kind::Misread, None),
            Concern::Undeclared(lost) => (Kind::Undeclared, Some(lost)),
            // `deletion` has it.
            Concern::Deleted(lost) if has_times(lost) && self.rows.is_some() => return Ok(()),
            Concern::Deleted(lost) => (Kind::Deleted, Some(lost)),
        };
        if let Some((lost, rows)) = lost.zip(self.rows) {
            let count = rows.count(lost)? + rows.retries(name)?;
            if count == 0 && self.goes_back() {
                self.rely_on_no_rows(kind, lost);
                return Ok(());
            }
            text += &match (kind, has_times(lost)) {
                _ if count == 0 => String::new(),
                (Kind::Deleted, _) => format!(", with {}", in_rows(count)),
                (_, true) => {
                    format!(": {} would wait for a version that has it", in_entries(count))
                }
                (_, false) => format!(": {} would stay, but not be updated", in_rows(count)),
            };
        }
        self.verdict.object(kind, name, text);
        Ok(())
    }

    /// Notes that a row in this collection would be an objection of this kind.
    fn rely_on_no_rows(&mut self, kind: Kind, of: &Collection) {
        if !self.change.allowed.covers(&kind.id(&of.name)) {
            self.verdict.depends_on_rows = true;
            self.verdict.empty.extend([prefix(of), retries_prefix(&of.name)].map(Into::into));
        }
    }

    /// Objects if deleting `name` drops timers. A schedule that has only retries can be unknown.
    fn deletion(&mut self, name: &str, schedule: Option<&Collection>) -> Result<(), HostFault> {
        if schedule.is_some_and(|it| it.job) {
            return Ok(());
        }
        let what = schedule.map_or_else(|| format!("schedule `{}`", name.escape_debug()), title);
        let Some(rows) = self.rows else {
            let note = format!("{what} is deleted, which a cluster refuses while it has entries");
            self.verdict.unchecked.extend(schedule.map(|_| note));
            return Ok(());
        };
        let retries = rows.retries(name)?;
        let count = retries + schedule.map_or(Ok(0), |it| rows.count(it))?;
        if count > 0 {
            let text = format!("{what} has {} ({retries} to be retried)", in_entries(count));
            self.verdict.object(Kind::Pending, name, text);
        } else if let Some(schedule) = schedule {
            self.rely_on_no_rows(Kind::Pending, schedule);
        }
        Ok(())
    }

    /// Notes if the SDK would refuse to begin this copy, as it does after a switch of keys. The
    /// activation finds that anyway, but other objections must not advise what cannot help.
    fn copy(&mut self, is: &Collection) -> Result<(), HostFault> {
        let Some(rows) = self.rows.filter(|_| self.goes_back()) else { return Ok(()) };
        let Collection { name, copy_of, .. } = is;

        let is_marked_as_copy = rows.work(&[name.as_str(), abi::COPY].concat())?.is_some();
        if !is_marked_as_copy && rows.count(is)? > 0 {
            self.verdict.dead_end = Some(format!(
                "no option or declaration helps: {} has rows of its own, which the copy of `{}` \
                 would delete. Go forward instead, and copy to a map with a new name; see \
                 docs/modules/changing-keys.md",
                title(is),
                copy_of.escape_debug()
            ));
        }
        Ok(())
    }

    /// Objects if `is` would decode values that are older than those of `was`, and whose type no
    /// declaration tells.
    fn earlier_values(&mut self, was: &Collection, is: &Collection) -> Result<(), HostFault> {
        let drops_upgrade = is.keeps_type && !was.keeps_type && !self.goes_back();
        let Some(rows) = self.rows.filter(|_| drops_upgrade) else { return Ok(()) };

        if rows.work(&was.name)?.is_some_and(|work| work.phase() == abi::Phase::Rewrite) {
            let text = format!(
                "{} still has values below version {}, which can have another type; keep \
                 `upgrade` until `balsa status` no longer shows their rewrite",
                title(was),
                was.version
            );
            self.verdict.object(Kind::Misread, &was.name, text);
        }
        Ok(())
    }

    fn values(&mut self, was: &Collection, is: &Collection) -> Result<(), HostFault> {
        use abi::Kind::{Item, Journal, Map, Versions};
        if !matches!(was.kind(), Item | Journal | Map | Versions) {
            return Ok(());
        }
        let what = title(was);
        let Some((before, after)) = self.old.value_type(was).zip(self.change.new.value_type(is))
        else {
            self.verdict.unchecked.push(format!("the values of {what} have no descriptor"));
            return Ok(());
        };
        let mut found = messages::differences(&before, &after);
        if self.successor.understands(self.old.version()) {
            found.retain(|it| it.loss.is_none());
        }
        // It has used those numbers before they were reserved.
        if self.goes_back() {
            found.retain(|it| it.reused.is_none());
        }
        let numbers: Vec<_> =
            found.iter().map(|it| it.loss.as_ref().or(it.reused.as_ref())).collect();
        let rows = self.rows.filter(|_| numbers.iter().any(Option::is_some));
        let census = rows.map(|rows| census(rows, was, &before, &numbers)).transpose()?;
        for (at, Difference { place, text, loss, reused }) in found.iter().enumerate() {
            let mut text = format!("{what}: {text}");
            if let Some(census) = census.as_ref().filter(|_| numbers[at].is_some()) {
                let (count, unreadable) = (census.having[at], census.unreadable);
                if count + unreadable == 0 && (reused.is_some() || self.goes_back()) {
                    self.verdict.depends_on_rows |= loss.is_some();
                    continue;
                }
                text += &format!("; it is in {count} of {}", in_rows(census.rows));
                if unreadable > 0 {
                    text += &format!(", and {unreadable} cannot be read");
                }
            }
            let kind = if loss.is_some() { Kind::Lost } else { Kind::Misread };
            self.verdict.object(kind, format!("{}/{place}", was.name), text);
        }
        Ok(())
    }
}

fn has_times(collection: &Collection) -> bool {
    matches!(collection.kind(), abi::Kind::Schedule | abi::Kind::Timer)
}

fn in_rows(count: u64) -> String {
    format!("{count} {}", if count == 1 { "row" } else { "rows" })
}

fn in_entries(count: u64) -> String {
    format!("{count} pending {}", if count == 1 { "entry" } else { "entries" })
}

/// What can be done about objections of these kinds.
pub(super) fn remedy(change: &Change<'_>, kinds: &[Kind]) -> String {
    let advice_for = |kind, advice| if kinds.contains(&kind) { advice } else { "" };
    let for_fields = advice_for(
        Kind::Lost,
        "; if a new field or enum value may be lost, reserve its number in the .proto file of \
         the older version, such as `reserved 3;`, and push that",
    );
    let for_values = advice_for(
        Kind::Misread,
        "; for values of a newer version, `.newest_version(..)`, Upgrade::NEWEST_VERSION, or \
         `newestVersion` in TypeScript",
    );

    if change.is_rollback {
        return format!(
            "push a version that understands the data, or restore a backup{for_fields}"
        );
    }
    let Some(declaration) = change.new.declaration() else {
        return match change.old.and_then(Module::declaration) {
            Some(_) => "give export! its collections".into(),
            None => "give export! what it lacks".into(),
        };
    };
    let from = change.old.map_or("", |old| old.version());
    if (Successor { version: change.new.version(), declaration }).precedes(from) {
        return format!(
            "go forward instead, or say what it can read: `.understands({from:?})` after \
             collections![..], or `understands: {from:?}` in defineModule{for_values}{for_fields}"
        );
    }
    "keep what is stored, give new fields new numbers, reserve removed ones, raise the version \
     of the values and convert their bytes (Upgrade::VERSION, or `value.versioned` with `upgrade` \
     in TypeScript), or copy a collection to a new one (`MapCopy`, or `copyTo` in TypeScript) and \
     name it in `deleting`; see docs/modules/migrations.md"
        .into()
}
