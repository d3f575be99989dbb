//! What a dry run has found, as text and as JSON.

use balsa_engine::inspect::row_json::RowDecoder;
use balsa_engine::state_machine::Registry;
use balsa_engine::wasm::Module;
use balsa_history::{ChangedRows, Differences, InvariantCheck};
use balsa_protocol::command::Activated;
use balsa_protocol::ids::short;
use balsa_protocol::limits::Replicated;
use balsa_review::Figures;
use serde_json::{Value, json};

use super::differences;
use crate::cli::module::rehearsal::{ms, print_rows};
use crate::cli::module::verdict::Reviewed;
use crate::cli::module::warnings::warnings;
use crate::common::output::{BAD, WARNING};
use crate::common::{Error, Terminal, describe};

/// Characters of a decoded row that are shown.
const ROW_SHOWN: usize = 160;

pub(super) struct Report {
    /// Where the state is from, in words.
    pub(super) origin: String,
    /// These three are of the state before the change. A view would keep all its pages.
    pub(super) index: u64,
    pub(super) registry: Registry,
    pub(super) limits: Replicated,
    pub(super) reviewed: Reviewed,
    /// Why the review rejects the version, or why the replay cannot begin.
    pub(super) failure: Option<String>,
    pub(super) figures: Figures,
    pub(super) rows_changed: usize,
    pub(super) first_rows: ChangedRows,
    /// Of the invariant and the indexes, after the activation.
    pub(super) check: Option<InvariantCheck>,
    /// Otherwise, a check only compares indexes.
    pub(super) has_invariant: bool,
    pub(super) differences: Option<Differences>,
    /// The check after the commands of an archive.
    pub(super) last_check: Option<InvariantCheck>,
}

impl Report {
    /// Whether code of the module ran, in `init`, `migrate`, `configure` or a later step.
    fn has_run_code(&self) -> bool {
        let Figures { activated, entries, effects, .. } = &self.figures;
        activated.fuel > 0 || activated.configured.is_some() || *entries > 1 || !effects.is_empty()
    }

    /// The worst result of the checks, unless they hold.
    pub(super) fn doubt(&self) -> Option<&'static str> {
        let mut checks = self.check.iter().chain(&self.last_check);
        if checks.clone().any(InvariantCheck::is_broken) {
            return Some("an invariant is broken");
        }
        checks.any(|it| *it != InvariantCheck::Holds).then_some("the state was not checked")
    }

    pub(super) fn to_json(&self, module: &Module, ok: bool) -> Value {
        let ran = &self.figures;
        let before = self.registry.row(module.name());
        let figures = self.has_run_code().then(|| {
            json!({
                "fuel": ran.activated.fuel, "writes": ran.activated.writes,
                "bytes": ran.activated.bytes, "rows": self.rows_changed, "steps": ran.entries,
                "longest_ms": ms(ran.longest), "ms": ms(ran.total), "effects": ran.effects,
            })
        });
        let mut json = json!({
            "ok": ok, "index": self.index, "name": module.name(),
            "version": module.version(), "from_version": before.map(|row| &row.version),
            "failure": self.failure, "ran": figures,
        });

        if let Some(warning) = self.reviewed.warning() {
            json["warning"] = json!(warning);
        }
        if let Some(check) = &self.check {
            json["check"] = check.to_json();
            json["has_invariant"] = self.has_invariant.into();
        }
        if module.checks_effects() {
            json["effects_unchecked"] = true.into();
        }
        if let Some(found) = &self.differences {
            json["replay"] = differences::to_json(found);
        }
        if let Some(check) = &self.last_check {
            json["replay"]["check"] = check.to_json();
        }
        self.reviewed.add_to(json)
    }

    pub(super) fn print(
        &self,
        module: &Module,
        ok: bool,
        terminal: &mut Terminal,
    ) -> Result<(), Error> {
        terminal.line(format!("{}, after index {}", self.origin, self.index))?;
        let (name, version, hash) = (module.name(), module.version(), module.hash().short());
        let place = self.registry.row(name).map_or_else(String::new, |row| {
            format!(", in place of {} {}", row.version, short(&row.hash))
        });
        terminal.line(format!("{name} {version} {hash}{place}"))?;
        if self.has_run_code() {
            self.print_figures(module, terminal)?;
            self.print_first_rows(module, terminal)?;
        }

        self.print_check("check", self.check.as_ref(), ok, terminal)?;
        if let Some(failure) = &self.failure {
            terminal.styled(BAD, failure)?;
        }
        if let Some(found) = &self.differences {
            differences::print(found, terminal)?;
        }
        self.print_check("check after the replay", self.last_check.as_ref(), ok, terminal)?;

        self.reviewed.warning().iter().try_for_each(|warning| terminal.warn(warning))?;
        warnings(module).iter().try_for_each(|warning| terminal.warn(warning))?;
        if module.checks_effects() {
            terminal.warn(balsa_host::EFFECTS_UNCHECKED)?;
        }
        terminal.flush()?;
        self.reviewed.print_notes(terminal);

        match self.doubt().filter(|_| ok) {
            Some(doubt) => terminal.styled(WARNING, format!("OK, but {doubt}")),
            None => terminal.verdict(ok),
        }
    }

    fn print_check(
        &self,
        name: &str,
        check: Option<&InvariantCheck>,
        ok: bool,
        terminal: &mut Terminal,
    ) -> Result<(), Error> {
        match check {
            Some(InvariantCheck::Holds) if !self.has_invariant => {
                terminal.line(format!("{name}: indexes agree; the module has no invariant"))
            }
            Some(check) if *check == InvariantCheck::Holds || !ok => {
                terminal.line(format!("{name}: {check}"))
            }
            Some(check) => terminal.warn(format!("{name}: {check}")),
            None => Ok(()),
        }
    }

    fn print_figures(&self, module: &Module, terminal: &mut Terminal) -> Result<(), Error> {
        let migrated = self.registry.row(module.name()).is_some();
        let (Activated { fuel, writes, bytes, .. }, limits) =
            (&self.figures.activated, &self.limits);
        terminal.line(format!(
            "{}:\n  writes  {writes} of {}\n  bytes   {bytes} of {}\n  fuel    {fuel} of {}\n  \
             steps   {}\n  time    {:.1} ms here; {} wait for {:.1} ms at most",
            if migrated { "migrate" } else { "init" },
            limits.migrate_writes,
            limits.migrate_bytes,
            limits.migrate_fuel,
            self.figures.entries,
            ms(self.figures.total),
            // The module's own calls wait for all steps.
            if self.figures.entries == 0 { "all commands" } else { "commands of other modules" },
            ms(self.figures.longest),
        ))?;
        if let Some(it) = self.figures.activated.configured {
            let (writes, bytes, fuel) = (it.writes, it.bytes, it.fuel);
            terminal.line(format!("configure: {writes} writes, {bytes} bytes, {fuel} fuel"))?;
        }
        for (target, count) in &self.figures.effects {
            terminal.line(format!("effects for {target}: {count}, not sent"))?;
        }
        Ok(())
    }

    fn print_first_rows(&self, module: &Module, terminal: &mut Terminal) -> Result<(), Error> {
        terminal.line(format!("rows changed: {}", self.rows_changed))?;
        let Some(new) = RowDecoder::new(module) else {
            return print_rows(&self.first_rows, terminal);
        };
        let old = self.registry.get(module.name()).and_then(|old| RowDecoder::new(&old.module));
        for (key, (before, after)) in &self.first_rows {
            let sides = [('-', old.as_ref().unwrap_or(&new), before), ('+', &new, after)];
            for (sign, decoder, value) in sides {
                let Some(value) = value else { continue };
                let row =
                    describe::row(&decoder.decode(key.clone().into(), value.clone().into(), None));
                let end = row.char_indices().nth(ROW_SHOWN).map_or(row.len(), |(end, _)| end);
                let more = if end < row.len() { "..." } else { "" };
                terminal.line(format!("  {sign} {}{more}", &row[..end]))?;
            }
        }
        Ok(())
    }
}
