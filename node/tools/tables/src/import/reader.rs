//! The rows of a file, as cells in the order of a table's columns.

use std::collections::BTreeMap;
use std::io::Read;

use super::cells::Cells;
use super::csv::{Csv, ESCAPES_REMEDY};
use super::lines::Lines;
use super::shape::{Shape, Syntax};
use super::spelling::{is_not, shown, squashed};
use super::{Doubt, Flaw, Style, counters, jsonl};
use crate::{Layout, Source, Table, Type};

const NAME_BYTES_MAX: usize = 4096;
/// What spreadsheets write where the row of the sums would have its key.
const TOTALS: [&str; 7] = ["Total", "TOTAL", "Totals", "Grand Total", "Sum", "Summe", "Gesamt"];

pub(super) struct Reader<'a> {
    table: &'a Table,
    style: &'a Style,
    lines: Lines<'a>,
    line: String,
    is_array: bool,
    is_first_row: bool,
    /// `None` for JSON.
    csv: Option<Csv>,
    record: Cells,
    /// For each column of CSV, the table's columns that it fills. `None` if it has no name.
    header: Vec<Option<Vec<usize>>>,
    /// The names of those columns.
    header_cells: Cells,
    /// For the table's columns, up to the last that is filled, the column of CSV that fills it.
    sources: Vec<Option<usize>>,
    /// For the names in JSON so far, the table's columns that each fills.
    members: BTreeMap<String, Vec<usize>>,
    /// For each of the table's columns, its name in the file.
    names: Vec<Option<String>>,
    /// Whether the header of CSV, or the last line of JSON, is that of an export.
    is_export: bool,
}

impl<'a> Reader<'a> {
    pub(super) fn new(
        input: impl Read + 'a,
        shape: &Shape,
        table: &'a Table,
        style: &'a Style,
    ) -> Result<Self, Flaw> {
        let mut reader = Self {
            table,
            style,
            lines: Lines::new(input, shape.encoding),
            line: String::new(),
            is_array: shape.syntax == Syntax::JsonArray,
            is_first_row: true,
            csv: None,
            record: Cells::default(),
            header: Vec::new(),
            header_cells: Cells::default(),
            sources: Vec::new(),
            members: BTreeMap::new(),
            names: vec![None; table.columns.len()],
            is_export: false,
        };

        for _ in 0..shape.skipped_lines {
            if !reader.lines.read(&mut reader.line)? {
                break;
            }
        }
        if let Syntax::Csv { delimiter, is_padded } = shape.syntax {
            let read = reader.read_header(Csv::new(delimiter, is_padded, style));
            read.map_err(|flaw| flaw.in_line(reader.lines.number))?;
        }
        Ok(reader)
    }

    /// Reads the next row, and returns its first line. In a blank row, all cells are unset.
    pub(super) fn read(&mut self, cells: &mut Cells) -> Result<Option<u64>, Flaw> {
        cells.clear();
        let Some(number) = self.next_line()? else { return Ok(None) };

        let read = match &mut self.csv {
            Some(csv) => (csv.record(&mut self.line, &mut self.lines, &mut self.record))
                .and_then(|()| self.take_record(number, cells)),
            None => self.take_object(cells),
        };
        self.is_first_row = false;
        read.map(|()| Some(number)).map_err(|flaw| flaw.in_line(number))
    }

    /// Reads the first line of a record, or a whole object.
    fn next_line(&mut self) -> Result<Option<u64>, Flaw> {
        if self.is_array {
            return jsonl::next_in_array(&mut self.lines, &mut self.line, self.is_first_row);
        }
        while self.lines.read(&mut self.line)? {
            if self.is_csv() || !self.line.trim().is_empty() {
                return Ok(Some(self.lines.number));
            }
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

    fn delimiter(&self) -> Option<u8> {
        self.csv.as_ref().map(|csv| csv.delimiter)
    }

    /// Whether commas separate several cells.
    pub(super) fn has_commas(&self) -> bool {
        self.delimiter() == Some(b',') && self.header.len() > 1
    }

    /// Whether Balsa has written the last row, so that its cells have one reading.
    pub(super) fn is_export(&self) -> bool {
        self.is_export
    }

    /// Programs that write escapes separate cells by tabs.
    pub(super) fn may_have_escapes(&self) -> bool {
        let has_tabs = self.delimiter() == Some(b'\t') || self.header.len() == 1;
        has_tabs && self.style.has_escapes.is_none()
    }

    /// Those programs quote no text, so its own quotes would be taken for CSV's.
    pub(super) fn may_have_quotes_as_text(&self) -> bool {
        let count = self.header.len();
        self.may_have_escapes()
            && count > 1
            && !self.header_cells.is_quoted(count - 1)
            && self.doubts_quotes()
    }

    fn doubts_quotes(&self) -> bool {
        self.style.has_quotes.is_none() && !self.is_export
    }

    /// About each `--column` whose source the file lacks.
    pub(super) fn unused_renamings(&self) -> impl Iterator<Item = Flaw> {
        self.style.columns.iter().filter_map(|(to, from)| {
            let is_filled = self.names[find(self.table, to).ok()?].is_some();
            let why = format!("the file has no column {}, which --column names", shown(from));
            (!is_filled).then(|| Flaw::at(1, why).in_column(to))
        })
    }

    /// What the file calls the table's column at this position.
    pub(super) fn name_of(&self, at: usize) -> &str {
        self.names[at].as_deref().unwrap_or(&self.table.columns[at].name)
    }

    /// Names the column of a flaw as the file does.
    pub(super) fn in_its_words(&self, mut flaw: Flaw) -> Flaw {
        let at = self.table.columns.iter().position(|it| Some(&it.name) == flaw.column.as_ref());
        flaw.column = at.and_then(|at| self.names[at].clone()).or(flaw.column);
        flaw
    }

    fn read_header(&mut self, mut csv: Csv) -> Result<(), Flaw> {
        let mut header = Cells::default();
        if let Some(names) = &self.style.header {
            names.iter().try_for_each(|name| header.push(Some(name), false))?;
        } else {
            self.lines.read(&mut self.line)?;
            csv.record(&mut self.line, &mut self.lines, &mut header)?;
        }

        let names = (0..header.count()).map(|at| header.get(at).unwrap_or_default());
        // A field may have come or gone since the export.
        self.is_export = csv.delimiter == b','
            && (names.clone().next_back().is_some_and(|name| self.is_stored(name))
                || names.clone().eq(self.table.columns.iter().map(|it| &*it.name)));
        self.csv = Some(csv);

        for name in names {
            let name = name.trim();
            let is_known = !name.is_empty()
                || self.style.ignored.iter().any(String::is_empty)
                || self.style.columns.iter().any(|(_, from)| from.is_empty());
            let filled = match is_known.then(|| filled_by(self.table, self.style, name)).transpose()
            {
                // Such as `last_value` of a sequence.
                Err(_) if header.count() == 1 && self.may_name_counter(name) => Some(vec![0]),
                filled => filled?,
            };
            for &at in filled.iter().flatten() {
                if self.names[at].replace(name.into()).is_some() {
                    return Err(Flaw::new("it comes twice").in_column(name));
                }
                self.sources.resize(self.sources.len().max(at + 1), None);
                self.sources[at] = Some(self.header.len());
            }
            self.header.push(filled);
        }
        self.header_cells = header;
        Ok(())
    }

    fn may_name_counter(&self, name: &str) -> bool {
        counters::is_counter(self.table) && name.starts_with(char::is_alphabetic)
    }

    fn is_stored(&self, name: &str) -> bool {
        self.table.columns.last().is_some_and(|it| it.source == Source::Stored && it.name == name)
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
            return Err(if may_be_escaped { flaw.with_remedy(ESCAPES_REMEDY) } else { flaw });
        }
        if !self.is_export {
            self.check_is_data()?;
        }
        // A program that quotes all cells leaves no stray quote.
        let may_be_merged = self.lines.number > line
            && self.doubts_quotes()
            && !(0..count).all(|at| self.record.is_quoted(at));
        if let Some(csv) = self.csv.as_ref().filter(|_| may_be_merged) {
            csv.check_stray_quotes(&self.record)?;
        }

        self.take_cells(cells)
    }

    /// Puts the cells of the record in the order of the table.
    fn take_cells(&self, cells: &mut Cells) -> Result<(), Flaw> {
        let has_marks = self.style.is_for_spreadsheets == Some(true);
        if !has_marks && self.style.nulls.is_empty() && self.header.iter().all(Option::is_some) {
            cells.arrange(&self.record, &self.sources);
            return Ok(());
        }

        for (at, filled) in self.header.iter().enumerate() {
            let written = self.record.get(at);
            let unmarked = written.filter(|_| has_marks).and_then(|cell| cell.strip_prefix('\''));
            let cell = unmarked.or(written);
            let is_quoted = self.record.is_quoted(at) || unmarked.is_some();
            match (filled, cell.unwrap_or_default()) {
                (Some(filled), _) => {
                    for &to in filled {
                        let cell = self.style.unless_null(&self.table.columns[to], cell, is_quoted);
                        cells.put(to, cell, is_quoted);
                    }
                }
                (None, "") => {}
                (None, _) => {
                    let why =
                        "it has no name in the header; see --ignore '' and --column COLUMN=''";
                    return Err(Flaw::new(why).in_column(at + 1));
                }
            }
        }
        Ok(())
    }

    /// Fails for a line that has the cells of a row, and is probably meant for people.
    fn check_is_data(&self) -> Result<(), Flaw> {
        let is_name = |at| {
            let name = self.header_cells.get(at).unwrap_or_default();
            self.record.get(at).unwrap_or_default().trim().eq_ignore_ascii_case(name.trim())
        };
        let first = self.record.get(0).unwrap_or_default();
        let is_key = self.header[0].iter().flatten().any(|at| self.table.columns[*at].is_key());

        let what = if (0..self.header.len()).all(is_name) {
            if self.is_first_row && self.style.header.is_some() {
                return Err(Flaw::new("the file has a header; leave out --header"));
            }
            "the header"
        } else if ["# ", "// ", "---", "|--"].iter().any(|mark| self.line.starts_with(mark)) {
            "a comment or a rule"
        } else if is_key && TOTALS.contains(&first) {
            "the sum of other rows"
        } else {
            return Ok(());
        };
        let reading = format_args!("the line looks like {what}, and would be stored as a row");
        self.style.confirm(Doubt::OddRows, reading)
    }

    fn take_object(&mut self, cells: &mut Cells) -> Result<(), Flaw> {
        let line = std::mem::take(&mut self.line);
        self.is_export = false;
        jsonl::members(&line, |name, json| {
            self.is_export = self.is_stored(name);
            if !self.members.contains_key(name) {
                // Text in the store's columns is taken as it is, and so would be base64. The lines
                // of an export have the same members, but begin with the key.
                let is_listed = self.members.is_empty() && name == "create_index";
                if self.table.layout == Layout::Store && is_listed {
                    return Err(Flaw::new(
                        "`balsa list -o json` has written this line, with base64 for its key and \
                         value; save the keys with `balsa export`",
                    ));
                }
                let filled = filled_by(self.table, self.style, name)?;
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

/// The table's columns that one of the file fills.
pub(super) fn filled_by(table: &Table, style: &Style, name: &str) -> Result<Vec<usize>, Flaw> {
    if name.len() > NAME_BYTES_MAX {
        return Err(is_not(name, "the name of a column: it is too long"));
    }
    let renamed = &style.columns;
    let chosen = renamed.iter().filter(|(_, from)| squashed(from) == squashed(name));
    let mut filled: Vec<_> = chosen.filter_map(|(to, _)| find(table, to).ok()).collect();
    if style.ignored.iter().any(|it| squashed(it) == squashed(name)) {
        return Ok(filled);
    }
    match find(table, name) {
        Ok(at) if !filled.contains(&at) => filled.push(at),
        Err(flaw) if filled.is_empty() => {
            return Err(Flaw::new(format!(
                "{flaw}. The first line must name the columns, unless --header does; see \
             --delimiter, --skip-lines, --ignore, and --column, as in --column key=id"
            )));
        }
        _ => {}
    }
    Ok(filled)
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
