//! Which tables and rows are wanted.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use prost_types::{Duration, Timestamp};

use crate::import::{Meaning, Style, variant};
use crate::{Column, Layout, Problem, Row, Source, Table, Tables, Type, cell};

/// The default is everything.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    /// Of modules or tables.
    pub names: Vec<String>,
    pub conditions: Vec<Condition>,
}

/// `[TABLE.]COLUMN=VALUE`, or `^=` for the start of a cell.
#[derive(Debug, Clone)]
pub struct Condition {
    table: Option<String>,
    column: String,
    value: String,
    is_start: bool,
}

/// The conditions for one table. In each column, one of them must hold.
#[derive(Debug, Clone, Default)]
pub struct Filter(BTreeMap<usize, Vec<Wanted>>);

#[derive(Debug, Clone)]
enum Wanted {
    Cell(String),
    Start(String),
    /// In a column whose values have several spellings.
    Meaning(Meaning, Column),
}

#[derive(Debug, thiserror::Error)]
pub enum SelectError {
    #[error("write COLUMN=VALUE or COLUMN^=START, with TABLE. before it for one table")]
    Syntax,
    #[error("there is no module or table '{name}'; the tables are: {}", .known.join(", "))]
    NoTable { name: String, known: Vec<String> },
    #[error("'{condition}' fits none of the tables: {}", .known.join(", "))]
    NoColumn { condition: String, known: Vec<String> },
    #[error("the conditions do not fit {0}; give it one of its own, as TABLE.COLUMN=VALUE")]
    NoCondition(String),
    #[error(
        "'{0}': the column cannot have this value; write it as an export does, such as true, 7, \
         12.50, the name of an enum's value, 2026-12-27 or 2026-12-27T08:30:00Z"
    )]
    NoValue(String),
}

impl Selection {
    /// Fails if a name or a condition would have no effect.
    pub fn check(&self, all: &[Tables]) -> Result<(), SelectError> {
        let tables = || all.iter().flat_map(|it| &it.tables);
        let listed = || tables().filter(|it| it.layout != Layout::Raw);
        for name in &self.names {
            if !tables().any(|it| it.module == *name || is_called(it, name)) {
                let known = listed().map(Table::full_name).collect();
                return Err(SelectError::NoTable { name: name.clone(), known });
            }
        }
        for condition in &self.conditions {
            let chosen = tables().filter(|it| self.filter(it).is_some());
            let columns: Vec<_> =
                chosen.filter_map(|it| it.columns.get(condition.column_in(it)?)).collect();
            if columns.is_empty() {
                let known = listed().filter(|it| self.covers(it)).map(with_columns).collect();
                return Err(SelectError::NoColumn { condition: condition.to_string(), known });
            }
            if columns.iter().all(|it| condition.wanted(it).is_none()) {
                return Err(SelectError::NoValue(condition.to_string()));
            }
        }
        match tables().find(|it| self.singles_out(it) && self.filter(it).is_none()) {
            Some(table) => Err(SelectError::NoCondition(with_columns(table))),
            None => Ok(()),
        }
    }

    /// `None` if the table is not wanted. So is one whose rows the conditions cannot tell apart:
    /// they may be those of other tenants.
    pub fn filter(&self, table: &Table) -> Option<Filter> {
        let mut filter = Filter::default();
        let mut has_own = self.singles_out(table) && table.layout == Layout::Item;
        let mut lacks_column = false;
        for condition in &self.conditions {
            let Some(at) = condition.column_in(table) else {
                lacks_column |= condition.table.is_none();
                continue;
            };
            has_own |= condition.table.is_some();
            filter.0.entry(at).or_default().extend(condition.wanted(&table.columns[at]));
        }
        let fits = self.conditions.is_empty() || has_own || !(lacks_column || filter.0.is_empty());
        (fits && self.covers(table)).then_some(filter)
    }

    /// Whether the names include the table.
    pub(crate) fn covers(&self, table: &Table) -> bool {
        self.names.is_empty() || self.names.contains(&table.module) || self.singles_out(table)
    }

    fn singles_out(&self, table: &Table) -> bool {
        self.names.iter().any(|name| *name != table.module && is_called(table, name))
    }
}

fn is_called(table: &Table, name: &str) -> bool {
    let own = &table.collection.name;
    name == own || name == table.full_name() || name == format!("{}.{own}", table.module)
}

fn with_columns(table: &Table) -> String {
    let names: Vec<_> = table.columns.iter().map(|it| &*it.name).collect();
    format!("{} ({})", table.full_name(), names.join(", "))
}

impl Condition {
    fn column_in(&self, table: &Table) -> Option<usize> {
        // A raw key begins with the name of a collection, so `key` does not mean it.
        let is_for_it = match &self.table {
            Some(name) => is_called(table, name),
            None => table.layout != Layout::Raw,
        };
        table.column(&self.column).filter(|_| is_for_it)
    }

    /// `None` if no cell of the column can meet it.
    fn wanted(&self, column: &Column) -> Option<Wanted> {
        match Meaning::of(column, &self.value, &Style::default()) {
            _ if self.is_start => self.cell(column).map(Wanted::Start),
            Some(Ok(meaning)) => Some(Wanted::Meaning(meaning, column.clone())),
            // JSON also has cells that are no valid value, such as a date without a year.
            Some(Err(_)) if column.kind != Type::Json => None,
            _ => self.cell(column).map(Wanted::Cell),
        }
    }

    /// The value as the column spells it. `None` if no cell can have it.
    fn cell(&self, column: &Column) -> Option<String> {
        let value = &*self.value;
        Some(match (column.kind, &column.source) {
            (Type::Bytes, _) => {
                let mut cell = String::new();
                cell::push_bytes(&mut cell, &cell::bytes(value).unwrap_or_else(|| value.into()));
                cell
            }
            _ if self.is_start => value.into(),
            (Type::Bool, _) => respelled::<bool>(value)?,
            (Type::Integer { .. }, _) => respelled::<i128>(value).or(respelled::<u128>(value))?,
            (Type::Float, _) => {
                format!("{:?}", value.parse::<f32>().ok()?).replace("inf", "Infinity")
            }
            (Type::Double, _) => {
                format!("{:?}", value.parse::<f64>().ok()?).replace("inf", "Infinity")
            }
            (Type::Time, Source::Field(_) | Source::Value) => respelled::<Timestamp>(value)?,
            (Type::Duration, _) => respelled::<Duration>(value)?,
            (Type::Enum, Source::Field(field)) => {
                let kind = field.kind();
                let values = kind.as_enum()?;
                let number = variant(value, values).ok()?;
                values.get_value(number).map_or_else(|| number.to_string(), |it| it.name().into())
            }
            _ => value.into(),
        })
    }
}

fn respelled<T: FromStr + ToString>(text: &str) -> Option<String> {
    text.parse::<T>().ok().map(|it| it.to_string())
}

impl FromStr for Condition {
    type Err = SelectError;

    fn from_str(text: &str) -> Result<Self, SelectError> {
        let (name, value) = text.split_once('=').ok_or(SelectError::Syntax)?;
        let is_start = name.ends_with('^');
        let name = name.trim_end_matches('^');
        let qualified = name.rsplit_once('.');
        Ok(Self {
            table: qualified.map(|(table, _)| table.into()),
            column: qualified.map_or(name, |(_, column)| column).into(),
            value: value.into(),
            is_start,
        })
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(table) = &self.table {
            write!(f, "{table}.")?;
        }
        write!(f, "{}{}={}", self.column, if self.is_start { "^" } else { "" }, self.value)
    }
}

impl Filter {
    /// `None` if it depends on a cell that could not be decoded.
    pub fn matches(&self, row: &Row) -> Option<bool> {
        let mut verdict = Some(true);
        for (at, wanted) in &self.0 {
            match row.get(*at) {
                Some(_) if wanted.iter().any(|it| it.is_in(row, *at)) => {}
                None if row.problem.is_some_and(Problem::is_undecoded) => verdict = None,
                _ => return Some(false),
            }
        }
        verdict
    }
}

impl Wanted {
    fn is_in(&self, row: &Row, at: usize) -> bool {
        match self {
            Self::Cell(cell) => row.get(at) == Some(cell),
            Self::Start(start) => row.get(at).is_some_and(|cell| cell.starts_with(start)),
            Self::Meaning(meaning, column) => meaning.is_in(row, at, column),
        }
    }
}
