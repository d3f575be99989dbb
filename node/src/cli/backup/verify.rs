//! `balsa backup verify PATH`: checks a backup or an archive, without a cluster.

use std::time::Duration;

use balsa_archive::store::Place;
use balsa_archive::verify::{self, Found, Report};
use balsa_archive::{Archive, History};
use balsa_engine::clock::wall_clock_ms;
use balsa_protocol::ids::hex;
use serde_json::{Value, json};

use super::Args;
use crate::common::code::{engine, on_a_deep_stack};
use crate::common::output::{BAD, WARNING, time};
use crate::common::progress::Reading;
use crate::common::{Error, Exit, Terminal, file_error, place};

/// An archive that ends longer ago gets a warning. Even an idle cluster extends it twice a minute.
const STALLED: Duration = Duration::from_secs(600);

pub(super) fn run(place: &Place, args: &Args, terminal: &mut Terminal) -> Result<Exit, Error> {
    let (place, keys) = (&place::resolve(place, terminal), args.decrypt.keys(terminal)?);
    place.path().map(|path| path.metadata().map_err(file_error("open", path))).transpose()?;
    let engine = args.deep.then(engine).transpose()?;
    // Before the files are listed, since their check can take hours.
    let now_ms = wall_clock_ms();
    let is_archive = Archive::is_at(place, place::WAIT)?;
    let ((found, lines), report): ((Vec<_>, Vec<_>), _) = if is_archive {
        let archive = Archive::open(place, keys, place::WAIT)?;
        let check = || verify::archive(&archive, engine, &mut Reading::on(terminal));
        (archive.histories.iter().filter_map(of_history).unzip(), on_a_deep_stack(check))
    } else {
        let opened = match place::open(place, &keys) {
            Err(balsa_archive::Error::Store(error)) => return Err(error.into()),
            opened => opened,
        };
        let (found, report) = verify::file(opened, engine, &mut Reading::on(terminal));
        (found.into_iter().map(|found| of_file(place, found)).unzip(), report)
    };
    let Report { mut problems, mut warnings, unchecked } = report;
    let end_ms = found.iter().filter_map(|it| it["time_ms"].as_u64()).max();
    let older_than = |limit| too_old(end_ms?, now_ms, limit);
    match args.max_age {
        Some(_) if end_ms.is_none() && problems.is_empty() => {
            problems.push("the age of an encrypted file is unknown without --decrypt-with".into());
        }
        Some(limit) => problems.extend(older_than(limit)),
        None if is_archive => warnings.extend(older_than(STALLED).map(|age| {
            format!("{age}: archiving has stopped, or this is an old copy; --max-age fails on that")
        })),
        None => {}
    }
    if unchecked > 0 {
        warnings.push(format!(
            "encrypted files whose content was not checked: {unchecked}; --decrypt-with checks it"
        ));
    }
    let ok = problems.is_empty();
    if terminal.is_json() {
        let json = json!({
            "ok": ok, "contents": found, "problems": problems, "warnings": warnings,
            "unchecked": unchecked,
        });
        terminal.line(json.to_string())?;
    } else {
        lines.iter().try_for_each(|line| terminal.line(line))?;
        warnings.iter().try_for_each(|warning| terminal.warn(warning))?;
        problems.iter().try_for_each(|problem| terminal.styled(BAD, problem))?;
        match ok && unchecked > 0 {
            true => terminal.styled(WARNING, "OK, as far as it can be checked without the key")?,
            false => terminal.verdict(ok)?,
        }
    }
    Ok(if ok { Exit::Ok } else { Exit::No })
}

fn too_old(end_ms: u64, now_ms: u64, limit: Duration) -> Option<String> {
    let is_old = Duration::from_millis(now_ms.saturating_sub(end_ms)) > limit;
    let limit = humantime::format_duration(limit);
    is_old.then(|| format!("it ends at {}, more than {limit} ago", time(end_ms)))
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
