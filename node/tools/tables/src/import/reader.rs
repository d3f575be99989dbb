//! The rows of a file, as cells in the order of a table's columns.

use std::collections::BTreeMap;
use std::io::Read;

use super::cells::Cells;
use super::csv::Csv;
use super::doubts::Doubt;
use super::lines::Lines;
use super::spelling::{is_not, shown, squashed};
use super::{Flaw, Style, counters, escapes, jsonl};
use crate::{Source, Table, Type};

const NAME_BYTES_MAX: usize = 4096;

pub(super) struct Reader<'a> {
    table: &'a Table,
    style: &'a Style,
    lines: Lines<'a>,
    line: String,
    /// Whether `line` is yet to be parsed.
    is_ahead: bool,
    /// `None` for JSON lines.
    csv: Option<Csv>,
    record: Cells,
    /// For each column of CSV, the table's columns that it fills. `None` if it has no name.
    header: Vec<Option<Vec<usize>>>,
    /// The same for the names in JSON so far.
    members: BTreeMap<String, Vec<usize>>,
    /// For each of the table's columns, its name in the file.
    names: Vec<Option<String>>,
    /// Whether the header of CSV, or the last line of JSON, is that of an export.
    is_export: bool,
    has_quoted_header: bool,
    marks: Marks,
    /// The line and the cell in which a first column without a name has had a number.
    index: Option<(u64, String)>,
}

/// The `'` before cells, which an export for spreadsheets adds.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Marks {
    Removed,
    Kept,
    /// The file begins like such an export. The first row with a text or a mark tells.
    Likely,
}

impl<'a> Reader<'a> {
    /// The first line tells the format.
    pub(super) fn new(
        input: impl Read + 'a,
        table: &'a Table,
        style: &'a Style,
    ) -> Result<Self, Flaw> {
        let mut lines = Lines::new(input, style.is_windows_1252)?;
        let mut line = String::new();
        let is_filler = |it: char| it.is_whitespace() || it == ',' || it == ';';
        while lines.read(&mut line)? && line.chars().all(is_filler) {}
        let is_json = style.header.is_none()
            && (line.is_empty() || line.trim_start().starts_with(['{', '[']));
        let mut reader = Self {
            table,
            style,
            lines,
            line,
            is_ahead: is_json,
            csv: None,
            record: Cells::default(),
            header: Vec::new(),
            members: BTreeMap::new(),
            names: vec![None; table.columns.len()],
            is_export: false,
            has_quoted_header: false,
            marks: if style.is_for_spreadsheets == Some(true) {
                Marks::Removed
            } else {
                Marks::Kept
            },
            index: None,
        };
        if !is_json {
            reader.read_header().map_err(|flaw| flaw.in_line(reader.lines.number))?;
        }
        Ok(reader)
    }

    /// Reads the next row, and returns its first line. In a blank row, all cells are unset.
    pub(super) fn read(&mut self, cells: &mut Cells) -> Result<Option<u64>, Flaw> {
        cells.clear();
        while std::mem::take(&mut self.is_ahead) || self.lines.read(&mut self.line)? {
            let number = self.lines.number;
            let read = match &mut self.csv {
                Some(csv) => (csv.record(&mut self.line, &mut self.lines, &mut self.record))
                    .and_then(|()| self.take_record(number, cells)),
                None if self.line.trim().is_empty() => continue,
                None => self.take_object(cells),
            };
            return read.map(|()| Some(number)).map_err(|flaw| flaw.in_line(number));
        }
        Ok(None)
    }

    /// Whether the last row has nothing, not even in a column that is ignored.
    pub(super) fn is_blank(&self) -> bool {
        self.csv.is_some() && self.record.are_unset()
    }

    pub(super) fn is_csv(&self) -> bool {
        self.csv.is_some()
    }

    pub(super) fn separator(&self) -> Option<u8> {
        self.csv.as_ref().map(|it| it.separator)
    }

    /// Whether Balsa has written the last row, so that its cells have one reading.
    pub(super) fn is_export(&self) -> bool {
        self.is_export
    }

    /// Whether a `'` at the start of a cell is still there, and nothing says what it is.
    pub(super) fn may_have_marks(&self) -> bool {
        self.is_csv() && self.style.is_for_spreadsheets.is_none() && self.marks != Marks::Removed
    }

    /// Programs that write escapes separate cells by tabs.
    pub(super) fn may_have_escapes(&self) -> bool {
        let has_tabs = self.separator() == Some(b'\t') || self.header.len() == 1;
        has_tabs && self.style.has_escapes.is_none()
    }

    /// Those programs quote no text, so its own quotes would be taken for CSV's.
    pub(super) fn may_have_quotes_as_text(&self) -> bool {
        self.may_have_escapes() && self.header.len() > 1 && !self.has_quoted_header
    }

    /// About a first column without a name, which was left out.
    pub(super) fn doubt(&self) -> Option<Flaw> {
        let (line, cell) = self.index.as_ref()?;
        let doubt = Doubt {
            reading: format!("{} has no name, and is left out as the index of pandas", shown(cell)),
            remedy: "pass --ignore '' if that is right, or else --column COLUMN=''",
        };
        Some(Flaw::at(*line, doubt).in_column(1))
    }

    /// About each `--column` whose source the file lacks.
    pub(super) fn unused_renamings(&self) -> impl Iterator<Item = Flaw> {
        self.style.columns.iter().filter_map(|(to, from)| {
            let is_filled = self.names[find(self.table, to).ok()?].is_some();
            let why = format!("the file has no column {}, which --column names", shown(from));
            (!is_filled).then(|| Flaw::at(1, why).in_column(to))
        })
    }

    /// Names the column of a flaw as the file does.
    pub(super) fn in_its_words(&self, mut flaw: Flaw) -> Flaw {
        let at = self.table.columns.iter().position(|it| Some(&it.name) == flaw.column.as_ref());
        flaw.column = at.and_then(|at| self.names[at].clone()).or(flaw.column);
        flaw
    }

    fn read_header(&mut self) -> Result<(), Flaw> {
        let mut csv = Csv::new(&mut self.line, &mut self.lines, self.style)?;
        let mut header = Cells::default();
        match &self.style.header {
            Some(names) => names.iter().try_for_each(|name| header.push(Some(name), false))?,
            None => csv.record(&mut self.line, &mut self.lines, &mut header)?,
        }
        self.is_ahead = self.style.header.is_some() && !self.line.is_empty();
        self.has_quoted_header = header.is_quoted(header.count() - 1);
        let names = (0..header.count()).map(|at| header.get(at).unwrap_or_default());
        if header.count() > 1 && names.clone().skip(1).all(|name| name.starts_with(' ')) {
            return Err(Flaw::new("spaces follow the separators, and would become part of texts"));
        }
        // A field may have come or gone since the export.
        self.is_export = csv.separator == b','
            && (names.clone().next_back().is_some_and(|name| self.is_stored(name))
                || names.clone().eq(self.table.columns.iter().map(|it| &*it.name)));
        self.csv = Some(csv);
        // A spreadsheet that saves a file with this mark ends its lines with CR.
        let is_marked = self.is_export && self.lines.has_utf8_mark && self.line.ends_with('\n');
        if is_marked && self.style.is_for_spreadsheets.is_none() {
            self.marks = Marks::Likely;
        }
        for name in names {
            let name = self.unmarked(name).trim();
            let is_known = !name.is_empty()
                || self.style.ignored.iter().any(String::is_empty)
                || self.style.columns.iter().any(|(_, from)| from.is_empty());
            let filled = match is_known.then(|| self.filled_by(name)).transpose() {
                // Such as `last_value` of a sequence.
                Err(_) if header.count() == 1 && self.may_name_counter(name) => Some(vec![0]),
                filled => filled?,
            };
            for &at in filled.iter().flatten() {
                if self.names[at].replace(name.into()).is_some() {
                    return Err(Flaw::new("it comes twice").in_column(name));
                }
            }
            self.header.push(filled);
        }
        Ok(())
    }

    fn may_name_counter(&self, name: &str) -> bool {
        counters::is_counter(self.table) && name.starts_with(char::is_alphabetic)
    }

    fn is_stored(&self, name: &str) -> bool {
        self.table.columns.last().is_some_and(|it| it.source == Source::Stored && it.name == name)
    }

    fn unmarked<'c>(&self, cell: &'c str) -> &'c str {
        cell.strip_prefix('\'').filter(|_| self.marks == Marks::Removed).unwrap_or(cell)
    }

    /// Such an export marks each text.
    fn marks_in_record(&self) -> Marks {
        let mut marks = Marks::Likely;
        for (at, filled) in self.header.iter().enumerate() {
            let is_text = |&column: &usize| self.table.columns[column].kind == Type::Text;
            match self.record.get(at) {
                Some(cell) if cell.starts_with('\'') => marks = Marks::Removed,
                Some(_) if filled.iter().flatten().any(is_text) => return Marks::Kept,
                _ => {}
            }
        }
        marks
    }

    /// The table's columns that one of the file fills.
    fn filled_by(&self, name: &str) -> Result<Vec<usize>, Flaw> {
        if name.len() > NAME_BYTES_MAX {
            return Err(is_not(name, "the name of a column: it is too long"));
        }
        let renamed = &self.style.columns;
        let chosen = renamed.iter().filter(|(_, from)| squashed(from) == squashed(name));
        let mut filled: Vec<_> = chosen.filter_map(|(to, _)| find(self.table, to).ok()).collect();
        if self.style.ignored.iter().any(|it| squashed(it) == squashed(name)) {
            return Ok(filled);
        }
        match find(self.table, name) {
            Ok(at) if !filled.contains(&at) => filled.push(at),
            Err(flaw) if filled.is_empty() => {
                return Err(Flaw::new(format!(
                    "{flaw}. The first line must name the columns, unless --header does; see \
                     --ignore, and --column, as in --column key=id"
                )));
            }
            _ => {}
        }
        Ok(filled)
    }

    fn take_record(&mut self, line: u64, cells: &mut Cells) -> Result<(), Flaw> {
        let count = self.record.count();
        let named = self.header.iter().rposition(Option::is_some).map_or(0, |last| last + 1);
        if count < named && self.line.trim().is_empty() {
            self.record.clear();
        }
        if self.record.are_unset() {
            return Ok(());
        }
        // An extra cell, even an empty one, may come from a separator in a text without quotes.
        if count < named || count > self.header.len() {
            let why = format!("the row has {count} cells, and the header {}", self.header.len());
            let flaw = Flaw::new(why).in_column(count.min(self.header.len()) + 1);
            let may_be_escaped = self.style.has_escapes.is_none() && self.line.contains('\\');
            return Err(if may_be_escaped { flaw.with_remedy(escapes::REMEDY) } else { flaw });
        }
        let is_name = |(at, name)| self.record.get(at) == Some(String::as_str(name));
        if line == 1
            && self.style.header.as_ref().is_some_and(|it| it.iter().enumerate().all(is_name))
        {
            return Err(Flaw::new("the file has a header; leave out --header"));
        }
        if self.marks == Marks::Likely {
            self.marks = self.marks_in_record();
        }
        for (at, filled) in self.header.iter().enumerate() {
            let cell = self.record.get(at).map(|cell| self.unmarked(cell));
            let is_quoted = self.record.is_quoted(at) || cell != self.record.get(at);
            match (filled, cell.unwrap_or_default()) {
                (Some(filled), _) => {
                    for &to in filled {
                        let cell = self.style.unless_null(&self.table.columns[to], cell, is_quoted);
                        cells.put(to, cell, is_quoted);
                    }
                }
                (None, "") => {}
                (None, cell) if at == 0 && cell.parse::<u64>().is_ok() => {
                    self.index.get_or_insert_with(|| (line, cell.into()));
                }
                (None, _) => {
                    let why =
                        "it has no name in the header; see --ignore '' and --column COLUMN=''";
                    return Err(Flaw::new(why).in_column(at + 1));
                }
            }
        }
        Ok(())
    }

    fn take_object(&mut self, cells: &mut Cells) -> Result<(), Flaw> {
        let line = std::mem::take(&mut self.line);
        self.is_export = false;
        jsonl::members(&line, |name, json| {
            self.is_export = self.is_stored(name);
            if !self.members.contains_key(name) {
                let filled = self.filled_by(name)?;
                filled.iter().for_each(|&at| self.names[at] = Some(name.into()));
                self.members.insert(name.into(), filled);
            }
            for &at in &self.members[name] {
                if cells.has(at) {
                    return Err(Flaw::new("it comes twice").in_column(name));
                }
                let column = &self.table.columns[at];
                let cell = match column.kind {
                    Type::Json => json.into(),
                    _ => jsonl::text(json).map_err(|flaw| flaw.in_column(name))?,
                };
                let cell = (json != "null").then_some(&*cell);
                cells.set(at, cell.and_then(|_| self.style.unless_null(column, cell, true)));
            }
            Ok(())
        })?;
        self.line = line;
        Ok(())
    }
}

/// The position of a column. `Due Date` and `dueDate` also find `due_date`.
pub(super) fn find(table: &Table, name: &str) -> Result<usize, Flaw> {
    let names = || table.columns.iter().map(|it| &*it.name);
    let is_like = |it: &str| !it.starts_with('_') && squashed(it) == squashed(name);
    let only_like = || names().position(is_like).filter(|at| !names().skip(at + 1).any(is_like));
    table.column(name).or_else(only_like).ok_or_else(|| {
        let names = names().collect::<Vec<_>>().join(", ");
        Flaw::new(format!("{} has no column {}, but {names}", table.name, shown(name)))
    })
}
