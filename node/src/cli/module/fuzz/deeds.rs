//! What a step of a failure did: its reply, the tasks that ran, and its rows, effects and timers.

use balsa_archive::Point;
use balsa_engine::wasm::is_frame;
use balsa_history::row_changes;
use balsa_host::script::{Done, Step};
use balsa_host::{Host, why};
use balsa_sdk::abi::RESERVED;
use serde_json::{Value, json};

use crate::common::{Error, describe};

/// Lines of each kind that the text shows for one step.
const LINES_MAX: usize = 12;

/// A step that has run.
pub(super) struct Deeds {
    pub(super) line: String,
    pub(super) json: Value,
}

impl Deeds {
    /// Rows of other modules than `own` name theirs.
    pub(super) fn of(
        step: &Step,
        line: String,
        host: &mut Host,
        own: &str,
    ) -> Result<(Self, Done), Error> {
        let before = host.view();
        let was_due = host.next_due_ms();
        let (done, written) = host.with_written(|host| step.run(host));
        let done = done?;
        let mut json = step.told(&done, before.index(), host)?;
        let modules = host.modules().iter().map(|it| it.name().to_owned()).collect();
        let mut rows = row_changes(written.iter(), [&before, &host.view()], &modules, own)?;
        rows.retain(|row| !row["row"].as_str().is_some_and(|it| it.starts_with(RESERVED)));
        json["rows"] = rows.into();
        let tasks = done.runs.iter().filter(|run| run.is_callee || done.called.is_none());
        json["ran"] = Value::from_iter(tasks.map(|run| {
            let error = why(&run.outcome, run.detail.as_deref());
            json!({ "module": run.module, "place": run.source, "error": error })
        }));
        if host.next_due_ms() != was_due {
            json["next_timer"] = host.next_due_ms().map(|it| Point::Time(it).to_string()).into();
        }
        Ok((Self { line, json }, done))
    }

    pub(super) fn describe(&self) -> Vec<String> {
        let json = &self.json;
        let list = |name: &str| json[name].as_array().into_iter().flatten();
        let mut lines = Vec::from_iter(json.get("response").map(|it| format!("reply {it}")));
        lines.extend(json.get("error").map(|it| format!("error {}", text(it))));
        let ran = list("ran").map(|it| match &it["error"] {
            Value::Null => format!("ran {}", text(&it["place"])),
            error => format!("ran {}: {}", text(&it["place"]), text(error)),
        });
        let rows: Vec<_> = list("rows").map(describe::row_change).collect();
        let rows = rows.iter().flat_map(|it| it.lines()).map(|it| it.trim_start().to_owned());
        let effects = list("effects").map(|it| {
            let parts = ["target", "method", "path", "request", "body"].map(|name| it.get(name));
            let parts: Vec<_> = parts.into_iter().flatten().map(text).collect();
            format!("effect for {}", parts.join(" ").trim_end())
        });
        for kind in [Vec::from_iter(ran), rows.collect(), effects.collect()] {
            let more = kind.len().saturating_sub(LINES_MAX);
            lines.extend(kind.into_iter().take(LINES_MAX));
            lines.extend((more > 0).then(|| format!("and {more} more")));
        }
        let timer = json.get("next_timer").map(|it| it.as_str().unwrap_or("none"));
        lines.extend(timer.map(|it| format!("next timer: {it}")));
        lines
    }
}

/// A text without its quotes, and without the frames of a trap.
fn text(json: &Value) -> String {
    let Some(text) = json.as_str() else { return json.to_string() };
    text.split('\n').take_while(|line| !is_frame(line)).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use balsa_engine::testing::{engine, module_wasm};
    use balsa_host::{Activation, Code, script};

    use super::*;

    #[test]
    fn a_step_shows_its_reply_rows_effects_and_timers() {
        let mut host = Host::new(engine(), 0).unwrap();
        for wasm in ["ledger", "booking"].map(module_wasm) {
            host.activate(&Code::load(&engine(), wasm).unwrap(), &Activation::default()).unwrap();
        }
        let lines = concat!(
            include_str!("../../../../../modules/booking/examples.jsonl"),
            r#"{"call":"Booking/Hold","request":{"seat":9,"customer":"ann"}}
            {"advance":"1d"}
            {"call":"Booking/Pay","request":{"seat":9,"customer":"ann","card":"visa"}}"#
        );
        let mut told = Vec::new();
        for step in script::examples(lines.as_bytes(), &host).unwrap() {
            told.push(Deeds::of(&step, String::new(), &mut host, "booking").unwrap().0.describe());
        }
        let [_, _, _, hold, _, pay, answer, .., advance, refused] = &told[..] else { panic!() };
        for (lines, start) in [
            (hold, "reply {"),
            (hold, "+ seats 7 = {"),
            (hold, "- ledger: accounts"),
            (hold, "next timer: 2026-01-01T"),
            (pay, "effect for payments POST /"),
            (answer, "ran handler "),
            (advance, "ran timer "),
        ] {
            assert!(lines.iter().any(|it| it.starts_with(start)), "{start}: {lines:#?}");
        }
        assert!(matches!(&refused[..], [only] if only.starts_with("error ")), "{refused:?}");
    }
}
