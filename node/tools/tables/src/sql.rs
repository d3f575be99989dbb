//! Statements that create tables, and load the files of an export. They have no text of users.

use std::collections::BTreeMap;

use crate::format::Format;
use crate::{Column, Row, Table, Type};

/// PostgreSQL cannot index keys that are much longer.
pub(crate) const KEY_BYTES_MAX: usize = 2000;
/// More than DuckDB's own limits for a line, which are too low.
const LINE_BYTES_SPARE: usize = 2 * 1024 * 1024;
/// Of DuckDB's widest decimal.
pub(crate) const DECIMAL_DIGITS_MAX: usize = 38;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    PostgreSql,
    DuckDb,
}

impl Dialect {
    pub const ALL: [Self; 2] = [Self::PostgreSql, Self::DuckDb];

    /// The name of its script in an export.
    pub fn file(self) -> &'static str {
        match self {
            Self::PostgreSql => "postgresql.sql",
            Self::DuckDb => "duckdb.sql",
        }
    }

    /// What runs that script, in the directory of the export.
    pub fn command(self) -> &'static str {
        match self {
            Self::PostgreSql => "psql -X -f postgresql.sql",
            Self::DuckDb => "duckdb -bail export.duckdb < duckdb.sql",
        }
    }
}

/// What loading must know of a written file.
#[derive(Debug, Default)]
pub(crate) struct File {
    pub(crate) name: String,
    pub(crate) format: Format,
    pub(crate) longest_key: usize,
    pub(crate) longest_line: usize,
    /// Whether a line inside a cell of CSV begins with `\.`.
    pub(crate) has_end_marker: bool,
    /// By the position of a column of decimals.
    pub(crate) digits: BTreeMap<usize, Digits>,
}

/// The most that the numbers of a column have before their point, and after it.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Digits {
    whole: usize,
    fraction: usize,
}

impl Digits {
    pub(crate) fn admit(&mut self, cell: &str) {
        let (whole, fraction) = cell.split_once('.').unwrap_or((cell, ""));
        self.whole = self.whole.max(whole.trim_start_matches(['-', '0']).len());
        self.fraction = self.fraction.max(fraction.len());
    }

    pub(crate) fn fit_duckdb(self) -> bool {
        self.whole + self.fraction <= DECIMAL_DIGITS_MAX
    }
}

/// The columns of a table's times that have had no nanoseconds so far.
pub(crate) struct ExactTimes(Vec<(usize, String)>);

impl ExactTimes {
    pub(crate) fn of(table: &Table) -> Self {
        let is_time =
            |it: &Column| matches!(it.kind, Type::Time | Type::Duration | Type::TimeOfDay);
        let times = table.columns.iter().enumerate().filter(|(_, it)| is_time(it));
        Self(times.map(|(at, it)| (at, format!("{}.{}", table.full_name(), it.name))).collect())
    }

    /// A warning for each column whose first time with nanoseconds is in this row.
    pub(crate) fn admit(&mut self, row: &Row) -> impl Iterator<Item = String> {
        let has_nanoseconds = |cell: &str| {
            let fraction = cell.split_once('.').unwrap_or_default().1;
            fraction.trim_end_matches(['Z', 's', '0']).len() > 6
        };
        let inexact =
            self.0.extract_if(.., move |(at, _)| row.get(*at).is_some_and(has_nanoseconds));
        inexact.map(|(_, name)| format!("{name} has nanoseconds, and SQL keeps only microseconds"))
    }
}

/// A name in quotes.
pub fn name(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

pub fn table_name(table: &Table) -> String {
    format!("{}.{}", name(&table.schema), name(&table.name))
}

pub fn type_name(kind: Type, dialect: Dialect) -> &'static str {
    let either = |postgresql, duckdb| if dialect == Dialect::DuckDb { duckdb } else { postgresql };
    match kind {
        Type::Bool => "boolean",
        // With a bit for the sign.
        Type::Integer { bits, is_signed } => match bits + usize::from(!is_signed) {
            ..=32 => "integer",
            33..=64 => "bigint",
            65 => either("numeric(20)", "ubigint"),
            66..=128 => either("numeric(39)", "hugeint"),
            _ => either("numeric(39)", "uhugeint"),
        },
        Type::Float => "real",
        Type::Double => "double precision",
        Type::Text | Type::Enum => "text",
        Type::Bytes => either("bytea", "blob"),
        Type::Time => "timestamptz",
        Type::Duration => "interval",
        // Unless the script of an export knows that a decimal of DuckDB holds all its numbers.
        Type::Decimal => either("numeric", "text"),
        Type::Date => "date",
        Type::TimeOfDay => "time",
        Type::Uuid => "uuid",
        Type::Json => either("jsonb", "json"),
    }
}

pub fn create_schema(table: &Table) -> String {
    format!("CREATE SCHEMA IF NOT EXISTS {};\n", name(&table.schema))
}

fn create_table(table: &Table, dialect: Dialect, file: &File) -> String {
    let columns = table.columns.iter().enumerate().map(|(at, column)| {
        let kind = match file.digits.get(&at) {
            Some(digits) if dialect == Dialect::DuckDb && digits.fit_duckdb() => {
                format!("decimal({DECIMAL_DIGITS_MAX}, {})", digits.fraction)
            }
            _ => type_name(column.kind, dialect).into(),
        };
        format!("{} {kind}{}", name(&column.name), if column.is_key() { " NOT NULL" } else { "" })
    });
    let mut lines = columns.collect::<Vec<_>>().join(",\n  ");
    // DuckDB would keep the index in memory, and its reports do not need one.
    let has_primary_key = dialect == Dialect::PostgreSql && file.longest_key <= KEY_BYTES_MAX;
    if has_primary_key && !table.key_columns().is_empty() {
        let key = list(table.key_columns(), ", ", |it| name(&it.name));
        lines += &format!(",\n  PRIMARY KEY ({key})");
    }
    format!("CREATE TABLE {} (\n  {lines}\n);\n", table_name(table))
}

/// Creates and loads all tables, or none.
pub(crate) fn script(dialect: Dialect, index: u64, files: &[(&Table, File)]) -> String {
    let mut script = format!(
        "-- The state after log index {index}. In this directory, run: {}\n",
        dialect.command()
    );
    if dialect == Dialect::PostgreSql {
        script += "\\set ON_ERROR_STOP on\n\\encoding UTF8\n";
    }
    script += "BEGIN;\n";
    for module in files.chunk_by(|a, b| a.0.schema == b.0.schema) {
        script.extend(["\n", &create_schema(module[0].0)]);
        for (table, file) in module {
            script += &create_table(table, dialect, file);
            script += &match (dialect, file.format) {
                (Dialect::PostgreSql, Format::Csv) => copy_csv(table, file),
                (Dialect::PostgreSql, Format::Jsonl) => copy_json(table, file),
                (Dialect::DuckDb, _) => read_into_duckdb(table, file),
            };
        }
    }
    script + "\nCOMMIT;\n"
}

fn copy_csv(table: &Table, file: &File) -> String {
    // `psql` takes a line `\.` for the end, even inside quotes. So the quotes are closed around it,
    // which only PostgreSQL reads.
    let source = match file.has_end_marker {
        true => format!(r#"PROGRAM 'LC_ALL=C sed ''s/^\\\./"&"/'' ./{}'"#, file.name),
        false => format!("'{}'", file.name),
    };
    format!("\\copy {} FROM {source} (FORMAT csv, HEADER)\n", table_name(table))
}

fn copy_json(table: &Table, file: &File) -> String {
    let columns = list(&table.columns, ", ", |it| {
        format!("{} {}", name(&it.name), type_name(it.kind, Dialect::PostgreSql))
    });
    // JSON has no control characters, so each line is one cell, and backslashes stay.
    format!(
        "CREATE TEMPORARY TABLE balsa_lines (line json);\n\
         \\copy balsa_lines FROM '{}' (FORMAT csv, QUOTE E'\\x01', DELIMITER E'\\x02')\n\
         INSERT INTO {} SELECT cells.*\n  \
         FROM balsa_lines, json_to_record(balsa_lines.line) AS cells({columns});\n\
         DROP TABLE balsa_lines;\n",
        file.name,
        table_name(table),
    )
}

/// Reads text, and casts it: DuckDB's readers guess, and misread `\x00ff`.
fn read_into_duckdb(table: &Table, file: &File) -> String {
    let cells = list(&table.columns, ", ", |column| match (column.kind, name(&column.name)) {
        (Type::Bytes, name) => format!("unhex(substr({name}, 3))"),
        (Type::Duration, name) => {
            format!("to_microseconds((rtrim({name}, 's')::decimal(21, 9) * 1000000)::bigint)")
        }
        (_, name) => name,
    });
    let columns = list(&table.columns, ", ", |it| {
        format!("'{}': '{}'", it.name, if it.kind == Type::Json { "json" } else { "text" })
    });
    let bytes = file.longest_line + LINE_BYTES_SPARE;
    let reader = match file.format {
        // In parallel, it would guess where rows begin.
        Format::Csv => format!(
            "read_csv('{}', auto_detect = false, header = true, delim = ',', quote = '\"', \
             escape = '\"',\n    new_line = '\\n', allow_quoted_nulls = false, parallel = false, \
             max_line_size = {bytes}",
            file.name
        ),
        Format::Jsonl => format!(
            "read_json('{}', format = 'newline_delimited', maximum_object_size = {bytes}",
            file.name
        ),
    };
    let table = table_name(table);
    format!("INSERT INTO {table} SELECT {cells}\n  FROM {reader},\n    columns = {{{columns}}});\n")
}

fn list(columns: &[Column], separator: &str, each: impl Fn(&Column) -> String) -> String {
    columns.iter().map(each).collect::<Vec<_>>().join(separator)
}
