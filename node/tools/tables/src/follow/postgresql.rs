//! Transactions as a script for `psql`.
//!
//! At the end of its input, `psql` runs half a statement too. So nothing is changed outside of a
//! transaction. Each begins by locking, comparing and moving the stored position: one that is
//! repeated, follows a lost one, or races another follower's, fails.

use std::io::{self, Write};
use std::time::Duration;
use std::{fmt, mem, thread};

use super::{Change, Position, Sink};
use crate::sql::{self, Dialect};
use crate::{Row, Table};

/// Overrides the defaults of `psql`, and a `.psqlrc`. If an earlier script in the same pipe was cut
/// inside quotes, the comment ends them with an unknown command. Else texts would be read as SQL.
const PREAMBLE: &str = r#"
-- '\cut "\cut $$\cut
\set ON_ERROR_STOP on
\set ON_ERROR_ROLLBACK off
\set AUTOCOMMIT on
\set SINGLELINE off
\set QUIET on
SET client_encoding = 'UTF8';
SET client_min_messages = warning;
"#;
const BOOKKEEPING: &str = concat!(include_str!("bookkeeping.sql"), include_str!("conflicts.sql"));
/// The primary key is a hash of the key: items have none, and PostgreSQL cannot index long ones.
const ID: &str = "_balsa_row";
/// Rows share a statement until it is so long.
const STATEMENT_BYTES: usize = 256 * 1024;
/// Between two looks at what the reader has taken.
const READER_PAUSE: Duration = Duration::from_millis(10);

pub(super) struct Script<'a> {
    out: &'a mut dyn Write,
    has_unread: &'a dyn Fn() -> bool,
    note: &'a dyn Fn(String),
    tables: Vec<Statements>,
    /// The table and the kind of the statement that takes more rows.
    open: Option<(usize, Change)>,
    open_bytes: usize,
    /// Whether the transaction fills empty tables.
    is_reset: bool,
    /// Whether rows of the transaction may have been postponed.
    must_settle: bool,
}

/// The parts of a table's statements that are always the same.
struct Statements {
    name: String,
    key_columns: usize,
    reset: String,
    insert: String,
    /// Begins that statement for rows that may conflict with others.
    put: String,
    on_conflict: String,
    /// It is needed before the first long key, and taken then.
    allow_long_keys: Option<String>,
    exact_times: sql::ExactTimes,
}

impl Statements {
    fn of(table: &Table) -> Self {
        let name = sql::table_name(table);
        let columns: Vec<_> = table.columns.iter().map(|it| sql::name(&it.name)).collect();
        let types = table.columns.iter().map(|it| sql::type_name(it.kind, Dialect::PostgreSql));
        let typed = columns.iter().zip(types).map(|(column, kind)| format!("{column} {kind}"));
        let definitions = array(typed.chain([format!("{ID} uuid PRIMARY KEY")]));
        let updates: Vec<_> = columns.iter().map(|it| format!("{it} = excluded.{it}")).collect();
        let key_columns = table.key_columns().len();
        let key_index = format!(
            "'_balsa_key_{}', {}",
            &blake3::hash(name.as_bytes()).to_hex()[..16],
            array(columns[..key_columns].iter().cloned())
        );
        let relation = Literal(&name);
        // The alias is for a table that is called `excluded`.
        let insert = format!("INSERT INTO {name} AS t ({ID}, {}) VALUES", columns.join(", "));
        Self {
            key_columns,
            reset: format!(
                "{}CALL balsa_follow.reset_table({relation}, {definitions}, {key_index});",
                sql::create_schema(table),
            ),
            put: format!("CALL balsa_follow.put({relation}, {}, ARRAY[", Literal(&insert)),
            insert,
            on_conflict: format!("ON CONFLICT ({ID}) DO UPDATE SET {}", updates.join(", ")),
            allow_long_keys: Some(format!(
                "CALL balsa_follow.index_key({relation}, {key_index}, true);"
            )),
            exact_times: sql::ExactTimes::of(table),
            name,
        }
    }

    fn has_long_key(&self, row: &Row) -> bool {
        let cells = row.cells().take(self.key_columns).flatten();
        cells.map(str::len).sum::<usize>() > sql::KEY_BYTES_MAX
    }

    fn id(&self, row: &Row) -> String {
        let mut hasher = blake3::Hasher::new();
        for cell in row.cells().take(self.key_columns) {
            // No cell has a NUL.
            hasher.update(cell.unwrap_or_default().as_bytes()).update(&[0]);
        }
        format!("'{}'", &hasher.finalize().to_hex()[..32])
    }
}

impl<'a> Script<'a> {
    pub(super) fn new(
        out: &'a mut dyn Write,
        has_unread: &'a dyn Fn() -> bool,
        note: &'a dyn Fn(String),
    ) -> io::Result<Self> {
        out.write_all(PREAMBLE.as_bytes())?;
        Ok(Self {
            out,
            has_unread,
            note,
            tables: Vec::new(),
            open: None,
            open_bytes: 0,
            is_reset: false,
            must_settle: false,
        })
    }

    /// Whether a row can have a value that another is yet to give up.
    fn may_conflict(&self, change: Change) -> bool {
        !self.is_reset && change != Change::Delete
    }

    fn allow_long_keys(&mut self, at: usize) -> io::Result<()> {
        let Some(statement) = self.tables[at].allow_long_keys.take() else { return Ok(()) };
        self.end_statement()?;
        writeln!(self.out, "{statement}")
    }

    fn end_statement(&mut self) -> io::Result<()> {
        self.open_bytes = 0;
        match self.open.take() {
            None => Ok(()),
            Some((_, Change::Insert)) if self.is_reset => writeln!(self.out, ";"),
            Some((_, Change::Insert)) => writeln!(self.out, "], '');"),
            Some((at, Change::Update)) => {
                writeln!(self.out, "],\n{});", Literal(&self.tables[at].on_conflict))
            }
            Some((_, Change::Delete)) => writeln!(self.out, ");"),
        }
    }
}

impl Sink for Script<'_> {
    fn define(&mut self, tables: &[&Table]) {
        self.tables = tables.iter().copied().map(Statements::of).collect();
    }

    fn begin(&mut self, from: Option<&Position>, to: &Position, time_ms: u64) -> io::Result<()> {
        self.is_reset = from.is_none();
        writeln!(self.out, "BEGIN ISOLATION LEVEL READ COMMITTED;")?;
        let advance = |from: &dyn fmt::Display| {
            format!("CALL balsa_follow.advance({from}, {}, {time_ms});", Literal(&to.to_string()))
        };
        if let Some(from) = from {
            return writeln!(self.out, "{}", advance(&Literal(&from.to_string())));
        }
        writeln!(self.out, "{BOOKKEEPING}{}", advance(&"NULL"))?;
        let names = array(self.tables.iter().map(|it| it.name.clone()));
        writeln!(self.out, "CALL balsa_follow.drop_other_tables({names});")?;
        self.tables.iter().try_for_each(|table| writeln!(self.out, "{}", table.reset))
    }

    fn row(&mut self, at: usize, change: Change, row: &Row) -> io::Result<()> {
        if change != Change::Delete && self.tables[at].has_long_key(row) {
            self.allow_long_keys(at)?;
        }
        for warning in self.tables[at].exact_times.admit(row) {
            (self.note)(format!("warning: {warning}"));
        }
        if self.open != Some((at, change)) || self.open_bytes > STATEMENT_BYTES {
            self.end_statement()?;
        }
        let table = &self.tables[at];
        let may_conflict = self.may_conflict(change);
        match self.open.replace((at, change)) {
            Some(_) => writeln!(self.out, ",")?,
            None if may_conflict => writeln!(self.out, "{}", table.put)?,
            None if change != Change::Delete => writeln!(self.out, "{}", table.insert)?,
            None => writeln!(self.out, "DELETE FROM {} WHERE {ID} IN (", table.name)?,
        }
        let mut values = table.id(row);
        for cell in row.cells().filter(|_| change != Change::Delete) {
            match cell {
                Some(text) => crate::cell::push(&mut values, format_args!(", {}", Literal(text))),
                None => values.push_str(", NULL"),
            }
        }
        self.open_bytes += values.len();
        self.must_settle |= may_conflict;
        let quote = if may_conflict { "$$" } else { "" };
        write!(self.out, "{quote}({values}){quote}")
    }

    fn commit(&mut self) -> io::Result<()> {
        self.end_statement()?;
        if mem::take(&mut self.must_settle) {
            writeln!(self.out, "CALL balsa_follow.settle();")?;
        }
        writeln!(self.out, "COMMIT;")?;
        self.out.flush()
    }

    /// `psql` reads nothing before it has connected, and no more until it has run what it has.
    fn wait_for_reader(&mut self) -> io::Result<()> {
        self.out.flush()?;
        while (self.has_unread)() {
            // It fails once the reader has ended.
            writeln!(self.out)?;
            self.out.flush()?;
            thread::sleep(READER_PAUSE);
        }
        Ok(())
    }
}

fn array(texts: impl Iterator<Item = String>) -> String {
    let literals: Vec<_> = texts.map(|text| Literal(&text).to_string()).collect();
    format!("ARRAY[{}]::text[]", literals.join(", "))
}

/// A text on one line, which means the same with and without `standard_conforming_strings`. It can
/// stand between `$$`.
struct Literal<'a>(&'a str);

impl fmt::Display for Literal<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("E'")?;
        let mut start = 0;
        for (at, character) in self.0.char_indices() {
            if matches!(character, '\'' | '\\' | '$') || character.is_control() {
                write!(f, "{}\\u{:04x}", &self.0[start..at], u32::from(character))?;
                start = at + character.len_utf8();
            }
        }
        write!(f, "{}'", &self.0[start..])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_literal_has_no_quote_backslash_or_line_of_its_text() {
        let literal = Literal("é');\n\\.\u{9b}:x$").to_string();
        assert_eq!(literal, r"E'é\u0027);\u000a\u005c.\u009b:x\u0024'");
    }
}
