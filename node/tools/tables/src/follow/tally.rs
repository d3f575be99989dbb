//! The rows of a transaction that cannot be decoded.

use std::collections::BTreeMap;

use crate::{Filter, Problem, Row, Table};

/// Counts by table, by problem, and by whether the rows are sent.
#[derive(Default)]
pub(super) struct Tally(BTreeMap<(String, Problem, bool), u64>);

impl Tally {
    /// Whether a row is sent. One that the filter cannot check may be another tenant's.
    pub(super) fn admits(&mut self, table: &Table, filter: &Filter, row: &Row) -> bool {
        let verdict = filter.matches(row);
        let is_sent = verdict == Some(true);
        if let Some(problem) = row.problem.filter(|it| it.is_undecoded() && verdict != Some(false))
        {
            self.add(table, problem, is_sent, 1);
        }
        is_sent
    }

    pub(super) fn add(&mut self, table: &Table, problem: Problem, is_sent: bool, count: u64) {
        *self.0.entry((table.full_name(), problem, is_sent)).or_default() += count;
    }

    pub(super) fn warnings(self, index: u64) -> impl Iterator<Item = String> {
        let counted = self.0.into_iter().filter(|(_, count)| *count > 0);
        counted.map(move |((table, problem, is_sent), count)| {
            let fate = if is_sent { "sent as bytes" } else { "left out" };
            format!("warning: {table} at index {index}: {problem}; rows {fate}: {count}")
        })
    }
}
