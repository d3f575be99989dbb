//! `balsa audit --archive --invariant FILE`: which entry has broken a rule.

use std::path::Path;

use balsa_archive::{Archive, History, Point};
use balsa_history::{Culprit, InvariantCheck, Search, Span, Survey};
use serde_json::{Value, json};

use super::{Args, discarded, explain};
use crate::common::code::{engine, load, read};
use crate::common::progress::Reading;
use crate::common::{Error, Exit, Terminal};

pub(super) fn run(
    archive: &Archive,
    histories: &[&History],
    (from, until): (Point, Option<Point>),
    file: &Path,
    args: &Args,
    terminal: &mut Terminal,
) -> Result<Exit, Error> {
    // Its own engine, so that it does not take the instances of the replay.
    let wasm = read(file, terminal)?;
    let module = load(&engine()?, &file.display().to_string(), &wasm)?;
    let code = balsa_host::Code { module, wasm: wasm.into() };
    if !code.has_invariant() {
        return Err(Error::Usage("the module has no invariant"));
    }
    if until.is_none() {
        // An earlier cluster must not answer for a new one that has no backup yet.
        archive.history_at(None)?;
    }
    let engine = engine()?;
    let marks = terminal.is_json().then(|| json!({}));
    let mut is_broken = false;
    let mut end_holds = false;
    for (at, history) in histories.iter().enumerate() {
        terminal.flush()?;
        terminal.note(&format!("history {history}"));
        let gaps = discarded(archive, history, terminal).unwrap_or_default();
        let lost = history.end().and_then(|end| gaps.iter().find(|it| it.contains(&end.last)));
        let search = Search {
            archive,
            history,
            until,
            engine: &engine,
            rule: &code.module,
            last_kept: lost.map_or(u64::MAX, |gap| gap.start - 1),
            check_time: Default::default(),
        };
        let cluster = &history.folder.cluster_id;
        let earlier = histories[..at].iter().filter(|it| it.folder.cluster_id == *cluster);
        let unseen = earlier.filter_map(|it| Some(it.end()?.last + 1)).max().unwrap_or(0);
        let mut reading = Reading::on(terminal);
        let survey = search.survey(from, unseen, args.every, &mut reading)?;
        is_broken |= survey.first_breach().is_some();
        end_holds = survey.spans.last().is_some_and(|it| it.verdict == InvariantCheck::Holds);
        let findings = Findings::of(survey, &search, args, marks.as_ref(), &mut reading)?;
        drop(reading);
        if terminal.is_json() {
            terminal.line(findings.to_json(&search).to_string())?;
        } else {
            findings.print(terminal)?;
        }
    }
    let is_ok = end_holds && !is_broken;
    if !terminal.is_json() {
        if code.module.checks_effects() {
            terminal.warn(balsa_host::EFFECTS_UNCHECKED)?;
        }
        terminal.verdict(is_ok)?;
    }
    Ok(if is_ok { Exit::Ok } else { Exit::No })
}

/// What is kept of a [`Culprit`], which holds a whole state.
#[derive(Clone)]
struct Cause {
    index: u64,
    before: InvariantCheck,
    after: InvariantCheck,
    /// In the format of the output.
    entry: Option<String>,
}

struct Findings {
    survey: Survey,
    first: Option<Cause>,
    lasting: Option<Cause>,
}

impl Findings {
    fn of(
        survey: Survey,
        search: &Search<'_>,
        args: &Args,
        marks: Option<&Value>,
        reading: &mut Reading<'_>,
    ) -> Result<Self, Error> {
        let mut cause = |breach: Option<&Span>| {
            let culprit = breach.map(|it| search.culprit(it, reading)).transpose()?.flatten();
            let Some(Culprit { step, before, after, .. }) = &culprit else { return Ok(None) };
            let (before, after) = (before.clone(), after.clone());
            let entry = explain(step, args, marks)?;
            Ok::<_, Error>(Some(Cause { index: step.entry.index, before, after, entry }))
        };
        let first = cause(survey.first_breach())?;
        let lasting = match has_healed(&survey) {
            true => cause(survey.lasting_breach())?,
            false => first.clone(),
        };
        Ok(Self { survey, first, lasting })
    }

    fn print(&self, terminal: &mut Terminal) -> Result<(), Error> {
        let survey = &self.survey;
        for span in &survey.spans {
            let Span { first, last, verdict, last_verdict, .. } = span;
            if !verdict.is_broken() {
                terminal.line(format!("index {first} to {last}: {verdict}"))?;
                continue;
            }
            terminal.line(format!("index {first}: {verdict}"))?;
            if last > first {
                terminal.line(format!("  up to index {last}: {last_verdict}"))?;
            }
            terminal.line(match survey.healed_by(span) {
                Some(index) => format!("  this breach has healed by index {index}"),
                None => "  this breach lasts".into(),
            })?;
        }
        if survey.every > 1 {
            let every = survey.every;
            terminal.line(format!("one state in {every} was checked; `--every 1` checks each"))?;
        }
        if has_healed(survey) {
            print_cause("the first breach, which has healed:", self.first.as_ref(), terminal)?;
        }
        if survey.lasting_breach().is_some() {
            print_cause("the breach that lasts:", self.lasting.as_ref(), terminal)?;
        }
        Ok(())
    }

    fn to_json(&self, search: &Search<'_>) -> Value {
        let survey = &self.survey;
        let range = |span: &Span| {
            let mut json = span.verdict.to_json();
            json["first"] = span.first.to_string().into();
            json["last"] = span.last.to_string().into();
            if span.last_verdict != span.verdict {
                json["last_message"] = span.last_verdict.to_json()["message"].take();
            }
            if span.verdict.is_broken() {
                json["healed_by"] = survey.healed_by(span).map(|it| it.to_string()).into();
            }
            json
        };
        let mut json = json!({
            "history": search.history.folder.to_string(), "every": survey.every,
            "ranges": survey.spans.iter().map(range).collect::<Value>(),
            "check_ms": search.check_time.get().as_millis() as u64,
        });
        if search.rule.checks_effects() {
            json["effects_unchecked"] = true.into();
        }
        add_cause(&mut json, self.first.as_ref());
        if let Some(breach) = survey.lasting_breach() {
            json["lasting"] = range(breach);
            add_cause(&mut json["lasting"], self.lasting.as_ref());
        }
        json
    }
}

/// Whether the first breach has healed.
fn has_healed(survey: &Survey) -> bool {
    survey.first_breach().is_some_and(|it| survey.healed_by(it).is_some())
}

fn print_cause(title: &str, cause: Option<&Cause>, terminal: &mut Terminal) -> Result<(), Error> {
    let Some(Cause { index, before, after, entry }) = cause else {
        terminal.note("no culprit is named: the cause lies before what was replayed");
        return Ok(());
    };
    terminal.line(title)?;
    if *before != InvariantCheck::Holds {
        terminal.warn("the breach shows first here, but an earlier entry may have caused it")?;
    }
    terminal.line(format!("before entry {index}: {before}\nafter entry {index}: {after}"))?;
    terminal
        .line(entry.as_deref().unwrap_or("that entry ran no module; it can have moved the time"))
}

fn add_cause(json: &mut Value, cause: Option<&Cause>) {
    let Some(Cause { index, before, after, entry }) = cause else { return };
    let name = if *before == InvariantCheck::Holds { "broken_by" } else { "first_seen" };
    json[name] = json!({
        "index": index.to_string(),
        "before": before.to_json(),
        "after": after.to_json(),
        "entry": entry.as_ref().map(|text| text.parse().unwrap_or_else(|_| json!(text))),
    });
}
