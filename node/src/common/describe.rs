//! Entries, rows and modules in words, as several commands show them.

use balsa_protocol::admin::{AuditEntry, Change, ModuleStatus, Row, RowPart, Task};
use balsa_protocol::command::Source;
use balsa_protocol::ids::short;
use serde_json::Value;

use super::output::{escape, printable, time};

pub(crate) fn entry(entry: &AuditEntry) -> String {
    let AuditEntry { index, time_ms, caller, method, key, kind, module, detail } = entry;
    let caller = if caller.is_empty() { "-" } else { caller };
    let (index, time) = (index.to_string(), time(*time_ms));
    let method = method.trim_start_matches('/');
    let parts: [&str; 8] = [&index, &time, caller, kind, module, method, key, detail];
    parts.into_iter().filter(|part| !part.is_empty()).map(printable).collect::<Vec<_>>().join("  ")
}

/// The lines of one of the [`balsa_history::row_changes`].
pub(crate) fn row_change(row: &Value) -> String {
    let name = row["row"].as_str().unwrap_or_default();
    let module = row["module"].as_str().map(|name| format!("{name}: ")).unwrap_or_default();
    let lines =
        [('-', &row["before"]), ('+', &row["after"])].into_iter().filter_map(|(sign, side)| {
            let holds = match side {
                Value::Object(parts) => parts
                    .iter()
                    .map(|(part, json)| match &**part {
                        "value" => format!(" = {json}"),
                        _ => format!("  {part}={json}"),
                    })
                    .collect(),
                other => format!(" = {}", other.as_str()?),
            };
            Some(format!("  {sign} {module}{name}{holds}"))
        });
    lines.collect::<Vec<_>>().join("\n")
}

/// A row in one line, such as `seats ["a",7] = {"owner":"ann"}`. One that
/// [`RowDecoder`](balsa_engine::inspect::row_json::RowDecoder) has not decoded is shown as
/// escaped bytes.
pub(crate) fn row(row: &Row) -> String {
    let raw = || format!("{} = {}", escape(&row.key), escape(&row.value));
    if !row.problem.is_empty() {
        return format!("{}  (not decoded: {})", raw(), escape(row.problem.as_bytes()));
    }
    if row.collection.is_empty() {
        return raw();
    }
    let parts = row.parts.iter().map(|RowPart { name, json }| match &**name {
        "key" => format!(" {json}"),
        "value" => format!(" = {json}"),
        _ => format!("  {name}={json}"),
    });
    escape(row.collection.as_bytes()) + &parts.collect::<String>()
}

/// `counter 0.2.0 8f1d5a0c2b3e`, with the use of its quota if it has one.
pub(crate) fn module(module: &ModuleStatus) -> String {
    let ModuleStatus { name, version, hash, max_bytes, state_bytes, counting, .. } = module;
    let title = format!("{name} {version} {}", short(hash));
    let at_least = if *counting { "at least " } else { "" };
    match max_bytes {
        0 => title,
        _ => format!("{title} ({at_least}{} of {})", mib(*state_bytes), mib(*max_bytes)),
    }
}

/// Who wants a change: `by files on balsa-0`, or `pushed by ann`.
pub(crate) fn wanted_by(change: &Change) -> String {
    let who = &change.wanted_by;
    if change.source() == Source::Push { who.clone() } else { format!("by {who}") }
}

/// What a module does by itself, in one line.
pub(crate) fn task(task @ Task { text, detail, .. }: &Task) -> String {
    let colon = if detail.is_empty() { "" } else { ": " };
    let mut line = printable(&format!("{text}{colon}{detail}")).into_owned();

    if let Some((done, total)) = task.done_rows.zip(task.total_rows) {
        line += &format!("; {done} of {total} rows");
    }
    if let Some(ms) = task.remaining_ms {
        line += &format!(", about {} left", rough_time(ms));
    }
    if task.pause_ms > 0 {
        line += &format!("; estimated pause {}", rough_time(task.pause_ms));
    }
    line
}

/// An estimate, rounded up to seconds or minutes.
fn rough_time(ms: u64) -> String {
    match ms.div_ceil(1000).max(1) {
        seconds @ ..120 => format!("{seconds} s"),
        seconds => format!("{} min", seconds.div_ceil(60)),
    }
}

pub(crate) fn mib(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}

/// Why the file of the module `name` is not active. `by` is the newer request, in words.
pub(crate) fn replaced_file(name: &str, by: &str) -> String {
    format!("the file is not deployed because of {by}; `balsa module retry {name}` asks for it")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_ends_with_what_is_known_of_its_progress() {
        let uncounted = Task { text: "working".into(), ..Task::default() };
        assert_eq!(task(&uncounted), "working");
        let counted = Task { done_rows: Some(0), total_rows: Some(600), ..uncounted };
        assert_eq!(task(&counted), "working; 0 of 600 rows");
        assert_eq!(
            task(&Task { remaining_ms: Some(11_001), pause_ms: 150_000, ..counted }),
            "working; 0 of 600 rows, about 12 s left; estimated pause 3 min"
        );
    }

    #[test]
    fn a_push_is_known_by_its_source() {
        for (source, who, shown) in [
            (Source::Push, "rolled back by ann", "rolled back by ann"),
            (Source::Files, "files on balsa-0", "by files on balsa-0"),
        ] {
            let change =
                Change { source: source.into(), wanted_by: who.into(), ..Change::default() };
            assert_eq!(wanted_by(&change), shown);
        }
    }
}
