//! Reads and encodes all rows of a file, before any is sent.

use std::io::{Read, Seek};

use super::cells::Cells;
use super::doubts::Doubts;
use super::encoder::{Encoder, is_value};
use super::reader::Reader;
use super::shape::Shape;
use super::spool::Spool;
use super::survey::{self, Survey};
use super::{Error, Flaw, Imported, Observer, Style, counters};
use crate::{Filter, Layout, Row, Source, Table, Type};

/// Between two reports of progress.
const ROWS_PER_STEP: usize = 1024;
/// The first rows, from which the style of a file is guessed.
pub(super) const SAMPLE_ROWS: u64 = 1024;
/// Bad rows that one run names.
const FLAWS_MAX: usize = 20;

pub(super) struct Check<'a> {
    pub(super) name: String,
    pub(super) table: &'a Table,
    pub(super) style: Style,
    pub(super) filter: Option<Filter>,
    /// The columns that may have ids.
    pub(super) ids: Vec<usize>,
    /// On the clock of the table's timers.
    pub(super) now_ms: u64,
}

pub(super) struct Checked<'a> {
    pub(super) name: String,
    pub(super) table: &'a Table,
    pub(super) spool: Spool,
    /// Also those that the filter has left out.
    pub(super) rows_read: u64,
    /// For each column with ids.
    pub(super) highest: Vec<Option<i128>>,
    pub(super) overdue: u64,
    /// The columns of the value that any row lacks.
    pub(super) missing: Vec<String>,
    /// Those with an unset cell, which their field cannot tell from its default.
    pub(super) defaulted: Vec<String>,
    /// How the file was read, for the operator.
    pub(super) reading: String,
    /// It has not even a header.
    pub(super) is_empty: bool,
}

impl Checked<'_> {
    pub(super) fn summary(&self) -> Imported {
        Imported { table: self.table.name.clone(), rows: self.spool.count, ..Imported::default() }
    }
}

/// Buffers for one row.
#[derive(Default)]
struct Encoded {
    key: Vec<u8>,
    value: Vec<u8>,
    row: Row,
}

/// Shows each row of a file once, even if the file is read twice.
struct Progress<'a> {
    observer: &'a mut dyn Observer,
    rows_shown: u64,
}

impl Progress<'_> {
    fn reach(&mut self, rows_read: u64) {
        if rows_read == self.rows_shown + ROWS_PER_STEP as u64 {
            self.rows_shown = rows_read;
            self.observer.advance(ROWS_PER_STEP);
        }
    }
}

impl<'a> Check<'a> {
    /// Decides how the file is written, and reads its rows in that way. That takes one pass if the
    /// first rows suggest what all rows confirm.
    pub(super) fn run(
        mut self,
        mut input: impl Read + Seek,
        observer: &mut dyn Observer,
    ) -> Result<Checked<'a>, Error> {
        let shape =
            Shape::of(&mut input, self.table, &self.style).map_err(|flaw| self.bad(flaw))?;

        let mut progress = Progress { observer, rows_shown: 0 };
        let flags = self.style.clone();
        let mut survey = self.survey(&mut input, &shape, &flags, SAMPLE_ROWS)?;
        if !survey.is_complete {
            if let Some(guess) = survey.guess() {
                self.style = guess;
                let checked = self.read(&mut input, &shape, &mut survey, &mut progress);
                if checked.is_ok() && survey.guess().as_ref() == Some(&self.style) {
                    return checked;
                }
            }
            survey = self.survey(&mut input, &shape, &flags, u64::MAX)?;
        }

        self.style = survey.style().map_err(|flaw| self.bad(flaw))?;
        self.read(input, &shape, &mut survey, &mut progress)
    }

    fn survey<'s>(
        &self,
        mut input: impl Read + Seek,
        shape: &Shape,
        flags: &'s Style,
        rows_max: u64,
    ) -> Result<Survey<'s>, Error>
    where
        'a: 's,
    {
        input.rewind()?;
        Survey::of(input, shape, self.table, flags, rows_max).map_err(|flaw| self.bad(flaw))
    }

    fn bad(&self, flaw: Flaw) -> Error {
        Error::Rows { file: self.name.clone(), flaws: vec![flaw.in_line(1)] }
    }

    fn read(
        &self,
        mut input: impl Read + Seek,
        shape: &Shape,
        survey: &mut Survey<'_>,
        progress: &mut Progress<'_>,
    ) -> Result<Checked<'a>, Error> {
        let bad = |flaw| self.bad(flaw);
        let mut checked = Checked {
            name: self.name.clone(),
            table: self.table,
            spool: Spool::new()?,
            rows_read: 0,
            highest: vec![None; self.table.columns.len()],
            overdue: 0,
            missing: Vec::new(),
            defaulted: Vec::new(),
            reading: survey::description(shape, &self.style),
            is_empty: false,
        };
        input.rewind()?;
        let mut reader = Reader::new(input, shape, self.table, &self.style).map_err(bad)?;
        let mut cells = Cells::default();
        let mut encoded = Encoded::default();
        let mut blank = None;
        let mut flaws = Vec::new();
        let mut doubts = Doubts::new(self.table, &self.style);
        while flaws.len() < FLAWS_MAX {
            let line = reader.read(&mut cells).map_err(bad)?;
            if let Some(line) = line {
                survey.add(line, &cells, &reader);
            }
            let line = match (line, blank) {
                (Some(line), _) if reader.is_blank() => {
                    blank = Some(line);
                    continue;
                }
                (Some(line), _) => line,
                // An item has no key, so its row can be blank.
                (None, Some(line)) if self.is_item() && checked.rows_read == 0 => line,
                (None, _) => break,
            };
            checked.rows_read += 1;
            if self.is_item() && checked.rows_read > 1 {
                return Err(bad(Flaw::at(line, "an item has only one row")));
            }

            let is_wanted = (doubts.check_values(&cells, &reader))
                .and_then(|()| self.encode(&cells, &mut encoded))
                .map_err(|flaw| doubts.explained(flaw, &cells, &reader));
            let is_wanted = is_wanted.and_then(|is_wanted| {
                doubts.check_meanings(line, &cells, &reader).map(|()| is_wanted)
            });
            let is_wanted = match is_wanted {
                Ok(is_wanted) => is_wanted,
                // Such as a missing column, which all rows would repeat.
                Err(flaw) if flaw.column.is_none() => return Err(bad(flaw.in_line(line))),
                Err(flaw) => {
                    flaws.push(reader.in_its_words(flaw).in_line(line));
                    false
                }
            };
            if is_wanted {
                checked.spool.push(line, &encoded.key, &encoded.value)?;
                self.note_gaps(&cells, &mut checked);
                self.count(&cells, &mut checked);
            }
            progress.reach(checked.rows_read);
        }

        if flaws.is_empty() && checked.rows_read > 0 {
            flaws.extend(reader.unused_renamings());
            flaws.extend(doubts.into_flaws().map(|flaw| reader.in_its_words(flaw)));
        }
        if !flaws.is_empty() {
            return Err(Error::Rows { file: self.name.clone(), flaws });
        }
        checked.is_empty = checked.rows_read == 0 && !reader.is_csv();
        Ok(checked)
    }

    fn is_item(&self) -> bool {
        self.table.layout == Layout::Item
    }

    /// Returns whether the row is wanted.
    fn encode(&self, cells: &Cells, into: &mut Encoded) -> Result<bool, Flaw> {
        let encoder = Encoder { table: self.table, style: &self.style };
        encoder.key(cells, &mut into.key)?;
        encoder.value(cells, &mut into.value)?;
        let Some(filter) = &self.filter else { return Ok(true) };
        self.table.decode(&into.key, &into.value, &mut into.row);
        let why = "the value does not decode, so --where cannot tell whether it is wanted";
        filter.matches(&into.row).ok_or_else(|| Flaw::new(why))
    }

    fn note_gaps(&self, cells: &Cells, checked: &mut Checked<'_>) {
        let has_stored = cells.get(self.table.columns.len() - 1).is_some_and(|it| !it.is_empty());
        if has_stored || cells.count() == 0 {
            return;
        }
        for (at, column) in self.table.columns.iter().enumerate() {
            let names = match &column.source {
                _ if !is_value(column) || cells.get(at).is_some() => continue,
                _ if !cells.has(at) => &mut checked.missing,
                Source::Field(field) if field.supports_presence() => continue,
                _ if column.kind == Type::Uuid => continue,
                _ => &mut checked.defaulted,
            };
            if !names.contains(&column.name) {
                names.push(column.name.clone());
            }
        }
    }

    fn count(&self, cells: &Cells, checked: &mut Checked<'_>) {
        let number =
            |at: usize| counters::number_in(&self.table.columns[at], cells.get(at)?, &self.style);
        for &at in &self.ids {
            checked.highest[at] = checked.highest[at].max(number(at));
        }
        if self.table.layout == Layout::Timers {
            checked.overdue += u64::from(number(0) <= Some(self.now_ms.into()));
        }
    }
}
