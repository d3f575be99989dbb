//! `balsa backup FILE`: the whole state of the cluster at one log index. One node reads it while it
//! goes on serving.

mod follow;
mod sink;
mod target;
mod verify;

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use balsa_archive::seal::{Recipient, Seal};
use balsa_archive::store::Place;
use balsa_archive::{MAY_BE_OLD, Writer, Written};
use balsa_client::Client;
use balsa_consensus::meta;
use balsa_consensus::offline::{self, committed::Committed};
use balsa_protocol::ids::hex;
use balsa_server::files::required_peer_tls;
use balsa_tls::Mode;
use futures::future::join_all;
use serde_json::json;

use self::sink::Sink;
use self::target::Target;
use crate::common::code::{engine, on_a_deep_stack};
use crate::common::output::time;
use crate::common::progress::{Progress, Unit};
use crate::common::{Error, Exit, Session, TIMEOUT, Terminal, blocking, keep_private, place};

// `verify` is no subcommand, because scripts can have a file of that name, or `help`.
#[derive(Debug, clap::Args)]
#[command(override_usage = "\
balsa backup [--stale | --data-dir DIR] <FILE>
       balsa backup --follow <DIR> [--every <DURATION>] [--keep <DURATION>]
       balsa backup verify [--deep] [--max-age <DURATION>] <PATH>")]
pub(super) struct Args {
    /// A file, which is replaced once the new one is whole; a pipe, - for standard output, or a URL
    #[arg(value_name = "FILE", required_unless_present = "follow", value_parser = place::output())]
    file: Option<Place>,
    /// After `verify`: the path or URL of a backup or an archive, or -; exit code 1 unless it
    /// restores
    #[arg(value_name = "PATH", group = "mode", value_parser = place::input())]
    verified: Option<Place>,
    /// With `verify`: also replay an archive's older log, and compare its digests and backups
    #[arg(long, requires = "verified", conflicts_with_all = ["stale", "data_dir", "follow"])]
    deep: bool,
    /// With `verify`: fail if the newest state is older than this; `any` for a finished archive
    /// [default: 10m for an archive, any for a backup]
    #[arg(long, value_name = "DURATION", value_parser = age)]
    #[arg(requires = "verified", conflicts_with_all = ["stale", "data_dir", "follow"])]
    max_age: Option<Duration>,
    /// Back up without a majority, from the most up-to-date node; its state may be old
    #[arg(long, group = "mode")]
    stale: bool,
    /// Back up the data directory of a stopped node, without changing it; its state may be old
    #[arg(long, value_name = "DIR", group = "mode")]
    data_dir: Option<PathBuf>,
    /// Keep an archive in this directory or at this URL, until stopped: backups and the log
    #[arg(long, value_name = "DIR", group = "mode", conflicts_with = "file")]
    #[arg(value_parser = place::archive())]
    follow: Option<Place>,
    /// With --follow: the backup interval
    #[arg(long, value_name = "DURATION", default_value = "1d", value_parser = period)]
    #[arg(conflicts_with = "file")]
    every: Duration,
    /// With --follow: the retention, or how far back you can restore
    #[arg(long, value_name = "DURATION", default_value = "7d", value_parser = period)]
    #[arg(conflicts_with = "file")]
    keep: Duration,
    /// Compress, and encrypt to this public key of `age-keygen` (age1...); can be repeated
    #[arg(long, value_name = "RECIPIENT", conflicts_with = "verified")]
    #[arg(value_parser = place::Discreet(recipient))]
    encrypt_to: Vec<Recipient>,
    #[command(flatten)]
    decrypt: place::Decrypt,
}

fn recipient(text: &OsStr) -> Result<Recipient, String> {
    text.to_string_lossy().parse::<Recipient>().map_err(|error| error.to_string())
}

fn period(text: &str) -> Result<Duration, String> {
    let period = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    if period.as_secs() == 0 { Err("it must be at least 1s".into()) } else { Ok(period) }
}

fn age(text: &str) -> Result<Duration, String> {
    match text {
        "any" => Ok(Duration::MAX),
        _ => period(text).map_err(|why| format!("{why}; write a duration such as 1h, or `any`")),
    }
}

pub(super) async fn run(args: &Args, session: &mut Session<'_>) -> Result<Exit, Error> {
    keep_private();
    let here = session.terminal.directory.clone();
    if let Some(archive) = &args.follow {
        return follow::run(&place::resolve(archive, session.terminal), args, session).await;
    }
    let name = args.file.as_ref().expect("clap requires it");
    match (&args.verified, name.path() == Some(Path::new("verify"))) {
        (Some(place), true) => return verify::run(place, args, session.terminal),
        (Some(_), false) => {
            let hint = meant_by(name).map(String::from);
            return Err(Error::Usage("a backup is written to one file").with_hints(hint));
        }
        (None, _) => {
            if let Some(hint) = meant_by(name) {
                session.terminal.note(&format!("writing a backup to the file `{name}`; {hint}"));
            }
        }
    }
    let seal = match &args.encrypt_to[..] {
        [] => Seal::Plain,
        recipients => Seal::to(recipients.into()),
    };
    let target = &mut Target::open(&here, name, seal, args.data_dir.as_deref())?;
    let writer = match &args.data_dir {
        Some(dir) => on_a_deep_stack(|| of_stopped(&here.join(dir), target, session.terminal))?,
        None => of_running(args.stale, target, session).await?,
    };
    let Written { file, contents, bytes } = writer.finish()?;
    let blake3 = target.finish(file)?;

    let (index, rows) = (contents.progress.index(), contents.state.keys);
    let (state, blake3) = (hex(&contents.state.hash), blake3.to_hex());
    let (is_stale, time_ms) = (args.stale || args.data_dir.is_some(), contents.progress.time_ms);
    if is_stale {
        session.terminal.note(&format!("warning: {MAY_BE_OLD}. It ends at {}", time(time_ms)));
    }
    let json = json!({
        "file": name.to_string(), "index": index, "rows": rows, "bytes": bytes,
        "state_hash": state, "blake3": blake3.as_str(), "time_ms": time_ms, "stale": is_stale,
    });
    let text = format!(
        "{name}: the state after index {index}, {rows} rows, {bytes} bytes\n\
             state hash  {state}\nBLAKE3      {blake3}"
    );
    match (target.is_stdout, session.terminal.is_json()) {
        (true, true) => session.terminal.note(&json.to_string()),
        (true, false) => session.terminal.note(&text),
        (false, _) => session.terminal.result(&json, text)?,
    }
    Ok(Exit::Ok)
}

/// A hint, if the name of a file is a subcommand in other tools.
fn meant_by(name: &Place) -> Option<&'static str> {
    Some(match name.path()?.to_str()? {
        "verify" | "check" | "validate" => "`balsa backup verify PATH` checks one",
        "list" | "ls" | "show" | "info" | "status" | "inspect" | "describe" => {
            "`balsa backup verify PATH` shows what a backup or an archive holds"
        }
        "create" | "save" | "take" | "new" | "now" | "run" | "start" => {
            "`balsa backup FILE` needs no subcommand"
        }
        "delete" | "remove" | "rm" | "prune" => {
            "a backup is a plain file, and an archive deletes what is older than --keep"
        }
        "restore" => "`balsa restore FILE` restores one",
        "follow" | "archive" => "`balsa backup --follow DIR` keeps an archive",
        "help" => "`balsa backup --help` shows the help",
        _ => return None,
    })
}

async fn of_running(
    is_stale: bool,
    target: &mut Target,
    session: &mut Session<'_>,
) -> Result<Writer<Sink>, Error> {
    let mut client = session.operator(TIMEOUT).await?;
    let status = client.status().await?;
    if is_stale && let Some(node) = furthest(&client, session.global.timeout).await {
        client = node;
    }
    let opened = client.open_backup(is_stale).await;
    let is_unavailable = matches!(opened, Err(balsa_client::Error::Unavailable { .. }));
    if is_unavailable && !is_stale && !session.terminal.is_json() {
        session.terminal.note("if there is no majority, --stale takes what one node has");
    }
    let (cluster_id, mut chunks) = opened?;
    let required = Mode::Required.to_string();
    let requires_peer_tls = status.nodes.iter().any(|node| node.tls_peers == required);
    let mut writer = target.begin(cluster_id, is_stale, requires_peer_tls)?;
    let mut progress = Progress::new("written", Unit::Bytes, None);
    while let Some(chunk) = chunks.next().await? {
        progress.add(chunk.data.len(), session.terminal);
        // While a pipe is full, this thread must answer the node's pings.
        writer = blocking(move || writer.write(&chunk.data).map(|()| writer)).await?;
    }
    Ok(writer)
}

/// The node that has applied the most, of those that answer soon and are not fenced.
async fn furthest(client: &Client, timeout: Option<Duration>) -> Option<Client> {
    let deadline = tokio::time::Instant::now() + timeout.unwrap_or(TIMEOUT) / 4;
    let applied = client.endpoints().iter().map(async |endpoint| {
        let node = client.pinned(endpoint.clone());
        let status = node.until(deadline).status().await.ok()?;
        let named = status.nodes.iter().filter(|it| it.name == status.answered_by);
        Some((named.filter(|it| it.fenced.is_empty()).map(|it| it.applied_index).max()?, node))
    });
    Some(join_all(applied).await.into_iter().flatten().max_by_key(|(index, _)| *index)?.1)
}

fn of_stopped(
    dir: &Path,
    target: &mut Target,
    terminal: &mut Terminal,
) -> Result<Writer<Sink>, Error> {
    let refused = |why: String| Error::Unusable { path: dir.into(), why };
    let waiting = Progress::waiting("copying the directory and applying its log");
    let read = Committed::read(dir, &target.folder(), engine()?).map_err(|error| match error {
        offline::Error::Meta(meta::Error::InUse(_)) => {
            "its node runs; stop it, or use --stale instead of --data-dir".into()
        }
        offline::Error::NoCluster(_) => "it is not the data directory of a member".into(),
        error => error.to_string(),
    });
    drop(waiting);
    let Committed { cluster_id, machine, left_out, lost, doubts } = read.map_err(refused)?;
    for doubt in doubts {
        terminal.note(&format!("the last commands may be missing: {doubt}"));
    }
    if let Some(lost) = lost {
        terminal.note(&format!("left out: {lost}; another member may have those entries"));
    }
    if left_out > 0 {
        terminal.note(&format!("left out: {left_out} entries that are not known to be committed"));
    }
    let snapshot = machine.reader().snapshot();
    let mut chunks = snapshot.ok_or_else(|| refused("it has no committed entry".into()))?.reader();
    let mut writer = target.begin(cluster_id.to_string(), true, required_peer_tls(dir))?;
    let mut progress = Progress::new("written", Unit::Bytes, None);
    while let Some(chunk) = chunks.next_chunk().map_err(|fault| refused(fault.0))? {
        writer.write(&chunk)?;
        progress.add(chunk.len(), terminal);
    }
    Ok(writer)
}
