//! The report of `--replay`.

use balsa_history::{Counts, Differences};
use serde_json::{Value, json};

use crate::common::json;
use crate::common::output::PLAIN;
use crate::common::{Error, Terminal, describe};

pub(super) fn to_json(found: &Differences) -> Value {
    let methods = found.counts.iter().map(|(name, Counts { runs, other_answers, other_rows })| {
        json!({ "method": name, "runs": runs, "other_answers": other_answers, "other_rows": other_rows })
    });
    let listed = found.listed.iter().map(|(head, details)| {
        let mut json = json::to_json(head);
        for (name, value) in details.as_object().into_iter().flatten() {
            json[name] = value.clone();
        }
        json
    });

    json!({
        "index": found.last_index, "methods": methods.collect::<Value>(),
        "differences": listed.collect::<Value>(),
        "left_out": found.left_out, "rows": found.rows, "first_rows": found.first_rows,
    })
}

pub(super) fn print(found: &Differences, terminal: &mut Terminal) -> Result<(), Error> {
    let legend = if found.is_empty() { "" } else { "; - is what happened, + this version" };
    terminal.line(format!("replayed up to index {}{legend}", found.last_index))?;
    for (head, json) in &found.listed {
        terminal.line(describe::entry(head))?;
        if !json["request"].is_null() {
            terminal.line(format!("  request {}", json["request"]))?;
        }
        if let Some(outcome) = json.get("outcome") {
            let (before, after) = (&outcome["before"], &outcome["after"]);
            terminal.line(format!("  - outcome {before}\n  + outcome {after}"))?;
        }
        let mut rows = json["rows"].as_array().into_iter().flatten();
        rows.try_for_each(|row| terminal.line(describe::row_change(row)))?;
    }

    if found.counts.is_empty() {
        terminal.warn("this part of the archive has no command for the module")?;
    } else {
        let rows = found.counts.iter().map(|(name, counts)| {
            let figures = [counts.runs, counts.other_answers, counts.other_rows];
            [name.clone()].into_iter().chain(figures.map(|figure| figure.to_string())).collect()
        });
        let header = ["METHOD", "RUNS", "OTHER ANSWERS", "OTHER ROWS"];
        terminal.table(&header, rows, |_| PLAIN)?;
    }

    if let Some(index) = found.left_out.first() {
        terminal.line(format!(
            "the cluster changed the module at index {index}; this version stayed"
        ))?;
    }
    terminal.line(format!("rows that differ at the end: {}", found.rows))?;
    found.first_rows.iter().try_for_each(|row| terminal.line(describe::row_change(row)))
}
