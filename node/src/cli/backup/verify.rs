//! `balsa backup verify PATH`: checks that a backup or an archive restores, without a cluster.

use std::time::Duration;

use balsa_archive::seal::Keys;
use balsa_archive::store::Place;
use balsa_archive::verify::{self, Found, Report};
use balsa_archive::{Archive, History};
use balsa_engine::clock::wall_clock_ms;
use balsa_protocol::ids::hex;
use serde_json::{Value, json};

use super::Args;
use crate::common::code::{engine, on_a_deep_stack};
use crate::common::output::{BAD, time};
use crate::common::progress::Reading;
use crate::common::{Error, Exit, Terminal, file_error, place};

/// The default age of an archive. Even an idle cluster extends it twice a minute.
const STALLED: Duration = Duration::from_secs(600);

/// What can be restored, for programs and for people, and what is wrong.
type Checked = (Vec<(Value, String)>, Report);

pub(super) fn run(place: &Place, args: &Args, terminal: &mut Terminal) -> Result<Exit, Error> {
    let (place, keys) = (&place::resolve(place, terminal), args.decrypt.keys(terminal)?);
    place.path().map(|path| path.metadata().map_err(file_error("open", path))).transpose()?;
    let (contents, Report { problems, warnings }) = match Archive::is_at(place, place::WAIT)? {
        true => check_archive(place, keys, args, terminal)?,
        false => check_file(place, &keys, args, terminal)?,
    };

    let (found, lines): (Vec<_>, Vec<_>) = contents.into_iter().unzip();
    let ok = problems.is_empty();
    if terminal.is_json() {
        let json =
            json!({ "ok": ok, "contents": found, "problems": problems, "warnings": warnings });
        terminal.line(json.to_string())?;
    } else {
        lines.iter().try_for_each(|line| terminal.line(line))?;
        warnings.iter().try_for_each(|warning| terminal.warn(warning))?;
        problems.iter().try_for_each(|problem| terminal.styled(BAD, problem))?;
        terminal.verdict(ok)?;
    }
    Ok(if ok { Exit::Ok } else { Exit::No })
}

fn check_archive(
    place: &Place,
    keys: Keys,
    args: &Args,
    terminal: &mut Terminal,
) -> Result<Checked, Error> {
    // Before the files are listed, since their check can take hours.
    let now_ms = wall_clock_ms();
    let (archive, engine) = (Archive::open(place, keys, place::WAIT)?, engine()?);
    let mut report = on_a_deep_stack(|| {
        let (reading, deep) = (&mut Reading::on(terminal), args.deep.then(|| engine.clone()));
        let mut report = verify::archive(&archive, deep, reading);
        if report.problems.is_empty() {
            let Report { problems, warnings } = verify::restore(&archive, engine, reading);
            report.problems.extend(problems);
            report.warnings.extend(warnings);
        }
        report
    });

    let end = archive.history_at(None).ok().and_then(History::reach);
    let limit = args.max_age.unwrap_or(STALLED);
    let age = end.and_then(|end| wrong_age(end.time_ms, now_ms, limit));
    report.problems.extend(age.map(|age| {
        format!("{age}. If this archive is finished, and kept on purpose, pass `--max-age any`")
    }));
    Ok((archive.histories.iter().filter_map(of_history).collect(), report))
}

fn check_file(
    place: &Place,
    keys: &Keys,
    args: &Args,
    terminal: &mut Terminal,
) -> Result<Checked, Error> {
    let now_ms = wall_clock_ms();
    let opened = match place::open(place, keys) {
        Err(balsa_archive::Error::Store(error)) => return Err(error.into()),
        opened => opened,
    };
    let (found, mut report) = verify::file(opened, engine()?, &mut Reading::on(terminal));
    let found = found.map(|found| of_file(place, found));

    let end_ms = found.as_ref().and_then(|(json, _)| json["time_ms"].as_u64());
    let age = end_ms.zip(args.max_age).and_then(|(end_ms, limit)| wrong_age(end_ms, now_ms, limit));
    report.problems.extend(age);
    Ok((Vec::from_iter(found), report))
}

/// After a jump of log time, an archive that has stopped would otherwise seem new for as long.
fn wrong_age(end_ms: u64, now_ms: u64, limit: Duration) -> Option<String> {
    let (end, most) = (time(end_ms), humantime::format_duration(limit));
    if Duration::from_millis(now_ms.saturating_sub(end_ms)) > limit {
        Some(format!("it ends at {end}, more than {most} ago"))
    } else if Duration::from_millis(end_ms.saturating_sub(wall_clock_ms())) > limit.max(STALLED) {
        Some(format!(
            "it ends at {end}, in the future, so its age is unknown; log time or this machine's \
             clock is wrong (docs/start/guarantees.md#clocks)"
        ))
    } else {
        None
    }
}

/// What can be restored, for programs and for people.
fn of_history(history: &History) -> Option<(Value, String)> {
    let (first, last) = (history.backups.first()?, history.reach()?);
    let json = json!({
        "path": history.place, "cluster_id": history.folder.cluster_id,
        "first_index": first.last, "first_time_ms": history.begins_ms(),
        "index": last.last, "time_ms": last.time_ms,
    });
    let (backups, logs) = (history.backups.len(), history.logs.len());
    Some((json, format!("{history}; backups: {backups}, files of the log: {logs}")))
}

fn of_file(place: &Place, found: Found) -> (Value, String) {
    let (mut json, index, time_ms, text) = match found {
        Found::Log { after, end } => {
            let text = format!("the log after index {after}, up to");
            (json!({ "cluster_id": end.cluster_id }), end.index, end.time_ms, text)
        }
        Found::Backup { cluster_id, contents } => {
            let (rows, hash) = (contents.state.keys, hex(&contents.state.hash));
            let json = json!({ "cluster_id": cluster_id, "rows": rows, "state_hash": hash });
            let text = format!("{rows} rows of cluster {cluster_id}, after");
            (json, contents.progress.index(), contents.progress.time_ms, text)
        }
    };
    json["path"] = place.to_string().into();
    (json["index"], json["time_ms"]) = (index.into(), time_ms.into());
    (json, format!("{place}: {text} index {index} ({})", time(time_ms)))
}
