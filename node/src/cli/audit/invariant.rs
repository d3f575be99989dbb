//! `balsa audit --archive --invariant FILE`: which entry has broken a rule.

use std::path::Path;

use balsa_archive::{Archive, History, Point};
use balsa_history::{Culprit, Search, Span, Survey, Verdict};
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
        let culprit = search.culprit(&survey, &mut reading)?;
        drop(reading);
        let last = &survey.spans.last().expect("the first state is named").verdict;
        is_broken |= last.is_broken();
        end_holds = *last == Verdict::Holds;
        if terminal.is_json() {
            terminal.line(to_json(&search, &survey, culprit.as_ref(), args)?.to_string())?;
        } else {
            print(&survey, culprit.as_ref(), args, terminal)?;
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

fn print(
    survey: &Survey,
    culprit: Option<&Culprit>,
    args: &Args,
    terminal: &mut Terminal,
) -> Result<(), Error> {
    for Span { first, last, verdict } in &survey.spans {
        terminal.line(match verdict {
            Verdict::Broken(_) => format!("index {first}: {verdict}\nlater states: not checked"),
            _ => format!("index {first} to {last}: {verdict}"),
        })?;
    }
    if survey.every > 1 {
        let every = survey.every;
        terminal.line(format!("one state in {every} was checked; `--every 1` checks each"))?;
    }
    let Some(Culprit { step, before, after, .. }) = culprit else {
        if survey.spans.last().is_some_and(|span| span.verdict.is_broken()) {
            terminal.note("no culprit is named: the cause lies before what was replayed");
        }
        return Ok(());
    };
    let index = step.entry.index;
    if *before != Verdict::Holds {
        terminal.warn("the breach shows first here, but an earlier entry may have caused it")?;
    }
    terminal.line(format!("before entry {index}: {before}\nafter entry {index}: {after}"))?;
    let entry = explain(step, args, None)?;
    terminal
        .line(entry.as_deref().unwrap_or("that entry ran no module; it can have moved the time"))
}

fn to_json(
    search: &Search<'_>,
    survey: &Survey,
    culprit: Option<&Culprit>,
    args: &Args,
) -> Result<Value, Error> {
    let range = |Span { first, last, verdict }: &Span| {
        let mut json = verdict.to_json();
        json["first"] = first.to_string().into();
        json["last"] = last.to_string().into();
        json
    };
    let mut ranges: Vec<_> = survey.spans.iter().map(range).collect();
    let last = search.last_index();
    if let Some(broken) = survey.spans.last().filter(|it| it.verdict.is_broken() && it.last < last)
    {
        let verdict = Verdict::Unchecked("the search has stopped".into());
        ranges.push(range(&Span { first: broken.last + 1, last, verdict }));
    }
    let mut json = json!({
        "history": search.history.folder.to_string(), "every": survey.every, "ranges": ranges,
        "check_ms": search.check_time.get().as_millis() as u64,
    });
    if search.rule.checks_effects() {
        json["effects_unchecked"] = true.into();
    }
    if let Some(Culprit { step, before, after, .. }) = culprit {
        let entry = explain(step, args, Some(&json!({})))?;
        let name = if *before == Verdict::Holds { "broken_by" } else { "first_seen" };
        json[name] = json!({
            "index": step.entry.index.to_string(),
            "before": before.to_json(),
            "after": after.to_json(),
            "entry": entry.map(|text| text.parse().unwrap_or(Value::String(text))),
        });
    }
    Ok(json)
}
