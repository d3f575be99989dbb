//! Transactions as JSON lines.

use std::io::{self, Write};

use serde_json::{Value, json};

use super::{Change, Position, Sink};
use crate::format::{Format, Lines};
use crate::{Row, Table};

pub(super) struct Json<'a> {
    out: &'a mut dyn Write,
    /// What a `reset` says of each table, and how its rows are spelled.
    tables: Vec<(Value, Lines)>,
    /// Of the open transaction.
    index: u64,
    commit: String,
}

impl<'a> Json<'a> {
    pub(super) fn new(out: &'a mut dyn Write) -> Self {
        Self { out, tables: Vec::new(), index: 0, commit: String::new() }
    }
}

impl Sink for Json<'_> {
    fn define(&mut self, tables: &[&Table]) {
        let defined = tables.iter().map(|table| {
            let key: Vec<_> = table.key_columns().iter().map(|it| &it.name).collect();
            let about = json!({ "table": table.full_name(), "key": key });
            (about, Lines::new(table, Format::Jsonl, false))
        });
        self.tables = defined.collect();
    }

    fn begin(&mut self, from: Option<&Position>, to: &Position, time_ms: u64) -> io::Result<()> {
        let index = to.index;
        self.index = index;
        self.commit = format!(
            r#"{{"op":"commit","index":"{index}","time_ms":"{time_ms}","position":"{to}"}}"#
        );
        if from.is_none() {
            let tables: Value = self.tables.iter().map(|(about, _)| about.clone()).collect();
            writeln!(self.out, r#"{{"op":"reset","index":"{index}","tables":{tables}}}"#)?;
        }
        Ok(())
    }

    fn row(&mut self, table: usize, change: Change, row: &Row) -> io::Result<()> {
        let op = match change {
            Change::Insert => "insert",
            Change::Update => "update",
            Change::Delete => "delete",
        };
        let (about, lines) = &self.tables[table];
        let mut line =
            format!(r#"{{"op":"{op}","index":"{}","table":{},"row":"#, self.index, about["table"]);
        lines.push(row, &mut line);
        writeln!(self.out, "{}}}", line.trim_end())
    }

    fn commit(&mut self) -> io::Result<()> {
        writeln!(self.out, "{}", self.commit)?;
        self.out.flush()
    }
}
