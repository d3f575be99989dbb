//! The progress and the results of an import or an edit.

use balsa_tables::import::{Doubt, Imported, Observer};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use serde_json::json;

use super::error::Error;
use super::output::Terminal;
use super::progress::{Progress, Unit};

pub(crate) fn pair(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(name, value)| (name.into(), value.into())).ok_or("it has no =")
}

/// Reads the value of `--accept`.
pub(crate) fn doubt() -> impl TypedValueParser<Value = Doubt> {
    PossibleValuesParser::new(Doubt::ALL.map(Doubt::name)).try_map(|name: String| {
        Doubt::ALL.into_iter().find(|doubt| doubt.name() == name).ok_or("it is unknown")
    })
}

pub(crate) struct Report<'a> {
    terminal: &'a mut Terminal,
    progress: Option<Progress>,
    pub(crate) only_checks: bool,
    /// A closed output does not stop an import.
    pub(crate) unprinted: Option<Error>,
}

impl<'a> Report<'a> {
    pub(crate) fn on(terminal: &'a mut Terminal) -> Self {
        Self { terminal, progress: None, only_checks: false, unprinted: None }
    }
}

impl Observer for Report<'_> {
    fn checking(&mut self) {
        self.progress = Some(Progress::new("checked", Unit::Rows, None));
    }

    fn sending(&mut self, rows: u64) {
        // The old bar goes before the new one is drawn.
        self.progress = None;
        self.progress = Some(Progress::new("imported", Unit::Rows, Some(rows)));
    }

    fn advance(&mut self, rows: usize) {
        if let Some(progress) = &mut self.progress {
            progress.add(rows, self.terminal);
        }
    }

    fn note(&mut self, text: &str) {
        match &self.progress {
            Some(progress) => progress.above(|| self.terminal.note(text)),
            None => self.terminal.note(text),
        }
    }

    fn done(&mut self, file: &Imported) {
        self.progress = None;
        let Imported { table, rows, changed, unchanged, earlier, .. } = file;
        let text = match earlier {
            _ if self.only_checks => format!("{table}: {rows} checked"),
            0 => format!("{table}: {changed} changed, {unchanged} unchanged"),
            _ => {
                format!("{table}: {changed} changed, {unchanged} unchanged, {earlier} sent earlier")
            }
        };
        let printed = self.terminal.result(&json!(file), text).and_then(|()| self.terminal.flush());
        self.unprinted = self.unprinted.take().or(printed.err());
    }
}
