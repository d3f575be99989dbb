//! `balsa module edit NAME TABLE [KEY]...`: corrects, creates or removes one row.

use balsa_tables::import::{Change, Correction, Doubt, Style, Target};
use serde_json::json;

use crate::common::import::{Report, doubt, pair};
use crate::common::{Error, Exit, Session, TIMEOUT};

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("change").required(true).multiple(true))]
pub(crate) struct Args {
    /// The module
    name: String,
    /// The collection; `entries` for the built-in key/value module
    table: String,
    /// Each part of the key, as in an export; none for an item
    #[arg(allow_negative_numbers = true)]
    key: Vec<String>,
    /// Give a column this value; the others stay
    #[arg(long, group = "change", value_name = "COLUMN=VALUE", value_parser = pair)]
    set: Vec<(String, String)>,
    /// Give a column no value, or its default
    #[arg(long, group = "change", value_name = "COLUMN")]
    unset: Vec<String>,
    /// Create the row, which must not exist
    #[arg(long, group = "change", conflicts_with = "expect")]
    create: bool,
    /// First raise this counter above the new row's key
    #[arg(long, requires = "create", value_name = "ITEM")]
    counter: Option<String>,
    /// No counter of the module generates such keys
    #[arg(long, requires = "create")]
    no_counter: bool,
    /// Remove the row
    #[arg(long, group = "change", conflicts_with_all = ["set", "unset", "create"])]
    remove: bool,
    /// Only if a column has this value
    #[arg(long, value_name = "COLUMN=VALUE", value_parser = pair)]
    expect: Vec<(String, String)>,
    /// Only show what would change
    #[arg(long)]
    dry_run: bool,
    /// Confirm a reading that an error has named; can be repeated
    #[arg(long, value_name = "READING", value_delimiter = ',', value_parser = doubt())]
    accept: Vec<Doubt>,
    /// Fail if a cell is ambiguous, in spite of an earlier --accept [default]
    #[arg(long = "strict", overrides_with = "accept")]
    _strict: bool,
    /// Times without a zone are in UTC
    #[arg(long)]
    utc: bool,
    /// Numbers are written like 1.234,5; with =false, like 1,234.5
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    decimal_comma: Option<bool>,
}

pub(super) async fn run(args: Args, session: &mut Session<'_>) -> Result<Exit, Error> {
    let client = session.operator(TIMEOUT).await?;
    let target = Target::find(&client, &args.name).await?;
    let set = args.set.into_iter().map(|(column, cell)| (column, Some(cell)));
    let correction = Correction {
        table: args.table,
        key: args.key,
        cells: set.chain(args.unset.into_iter().map(|column| (column, None))).collect(),
        expected: args.expect,
        creates: args.create,
        counter: args.counter,
        needs_no_counter: args.no_counter,
        style: Style {
            is_utc: args.utc,
            has_decimal_comma: args.decimal_comma,
            accepted: args.accept,
            ..Style::default()
        },
        removes: args.remove,
        is_dry_run: args.dry_run,
    };
    let terminal = &mut *session.terminal;
    let corrected = correction.apply(&target, &mut Report::on(terminal)).await?;
    if terminal.is_json() {
        terminal.line(json!(corrected).to_string())?;
        return Ok(Exit::Ok);
    }
    for Change { column, old, new } in &corrected.changes {
        terminal.line(format!(
            "{column}: {} -> {}",
            shown(old.as_deref()),
            shown(new.as_deref())
        ))?;
    }
    terminal.flush()?;
    terminal.note(&match corrected.index {
        Some(index) if args.remove => format!("removed at log index {index}"),
        Some(index) => format!("stored at log index {index}"),
        None => "nothing was changed, because of --dry-run".into(),
    });
    Ok(Exit::Ok)
}

fn shown(cell: Option<&str>) -> &str {
    match cell {
        None => "(unset)",
        Some("") => "\"\"",
        Some(cell) => cell,
    }
}
