//! `balsa restore FILE`: an empty data directory becomes that of the first node of a new cluster,
//! with the state of a backup, or of a point in an archive.
//!
//! The node's own code reads the backup, as a snapshot from a leader: it verifies all checksums and
//! checks that the modules load before anything takes its place.

use balsa_archive::store::Place;
use balsa_archive::{Archive, Point};
use balsa_consensus::offline::restore::{Draft, Restored};
use balsa_engine::clock::wall_clock_ms;
use balsa_engine::wasm::Engine;
use balsa_server::config::Config;
use balsa_server::files::{CREATE_OR_OPT_OUT, raised_tls_modes};
use balsa_tls::{FILES, Mode, PEERS_REQUIRED};
use serde_json::json;

use crate::common::code::{engine, on_a_deep_stack};
use crate::common::new_cluster::{PAUSED, refuse_beside_others, will_wait};
use crate::common::origin::Origin;
use crate::common::{Error, Exit, Terminal, keep_private, local, node, place};

const CLOSED: &str = "\
The old cluster was closed, and so is this one. To call its modules in a drill, add an [[allow]] with
who = [\"*\"] and call = [\"*\"] to balsa.toml.";

const AHEAD: &str = "\
warning: its log time is in the future, and the new cluster keeps that time. If this machine's clock
is right, restore a state from before the jump (docs/start/guarantees.md#undo-a-jump-ahead).";
/// As in the alert.
const AHEAD_MS: u64 = 60_000;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The path or URL of a backup or an archive, or - for standard input
    #[arg(value_name = "FILE", value_parser = place::input())]
    file: Place,
    /// Of an archive: the last log index or time, such as 2026-12-27T08:30:00Z [default: its end]
    #[arg(long, value_name = "TIME|INDEX")]
    until: Option<Point>,
    #[command(flatten)]
    decrypt: place::Decrypt,
    #[command(flatten)]
    pub(super) node: node::Args,
    /// Proceed even if nodes of a cluster respond at the configured addresses
    #[arg(long)]
    force: bool,
}

pub(super) async fn run(args: &Args, terminal: &mut Terminal) -> Result<Exit, Error> {
    keep_private();
    let config = args.node.configuration()?;
    // A backup does not say how its cluster's client ports were guarded.
    if let Some(why) = config.no_tls_mode() {
        return Err(balsa_server::config::Error::Invalid(why).into());
    }
    let is_archive =
        args.until.is_some() || Archive::is_at(&place::resolve(&args.file, terminal), place::WAIT)?;
    let archive = is_archive.then(|| args.decrypt.archive(&args.file, terminal)).transpose()?;
    let origin = match &archive {
        Some(archive) => {
            let history = archive.history_to_restore(args.until)?;
            Origin::Archive(archive, history, args.until)
        }
        None => Origin::Backup(args.decrypt.backup(&args.file, terminal)?.into()),
    };
    let requires_peer_tls = origin.requires_peer_tls()?;
    if !args.force {
        refuse_beside_others(&config).await?;
    }
    let dir = terminal.directory.join(&config.node.data_dir);
    let (member, name) = (config.node.member.clone(), &config.node.name);
    let (from, progress, waits, is_closed, restored) = on_a_deep_stack(|| {
        // Only the log of an archive calls modules.
        let engine = if is_archive { engine()? } else { Engine::checking()? };
        let mut draft = Draft::begin(&dir, engine)?;
        let from = origin.install(draft.machine(), terminal)?;
        let is_closed = draft.machine().reader().policy().is_closed();
        if requires_peer_tls || is_closed {
            draft.set_tls_modes(&raised_tls_modes(is_closed))?;
        }
        if is_archive {
            terminal.note(
                "If the nodes' files have changed since, their modules replace these at the start.",
            );
        }
        let waits = will_wait(&draft.machine().reader().view(), &config);
        let progress = draft.machine().progress().clone();
        Ok::<_, Error>((from, progress, waits, is_closed, draft.finish(member)?))
    })?;
    let Restored { cluster_id, index, log_begins_after, .. } = restored;
    terminal.result(
        &json!({
            "index": index, "cluster_id": cluster_id.to_string(),
            "log_begins_after": log_begins_after, "backup_of": from,
            "time_ms": progress.time_ms, "digest": progress.digest().to_string(),
        }),
        format!(
            "{name}: the state after index {index}, in {}\n\
             new cluster {cluster_id} (the backup is of {from})\n\
             its log begins after index {log_begins_after}\n\
             Start this node. The others join it with empty data directories.",
            dir.display()
        ),
    )?;
    if requires_peer_tls && let Some(note) = note_on_tls(&config, is_closed) {
        terminal.flush()?;
        terminal.note(&note);
    }
    if is_closed && !config.begins_closed() {
        terminal.flush()?;
        terminal.note(CLOSED);
    }
    if progress.time_ms > wall_clock_ms() + AHEAD_MS {
        terminal.flush()?;
        terminal.note(AHEAD);
    }
    if waits {
        terminal.flush()?;
        terminal.note(PAUSED);
    }
    if let Some(own) = local::other_data_dir(&config, &dir) {
        let own = own.display();
        terminal
            .note(&format!("warning: `balsa up` finds this state only if you move it to {own}"));
    }
    Ok(Exit::Ok)
}

/// What the operator must know if the old cluster required TLS between its nodes. `None` if the
/// files say the same.
fn note_on_tls(config: &Config, is_closed: bool) -> Option<String> {
    const BEFORE: &str = "the old cluster required TLS between its nodes";
    let tls = &config.tls;
    let has = |file: &str| tls.dir.as_ref().is_some_and(|dir| dir.join(file).exists());
    let has_certificates = FILES.into_iter().all(has);
    let is_local = config.node.has_local_peers();

    let note = match tls.peers {
        Mode::Off if is_local => return None,
        Mode::Off if tls.has_peers => format!(
            "warning: {BEFORE}, but tls.peers is \"off\" here, so whoever reaches a peer port can \
             read, change and destroy all data"
        ),
        Mode::Optional if is_local && !has_certificates && !has(PEERS_REQUIRED) => format!(
            "warning: {BEFORE}. This node has no certificates, and runs without TLS only while its \
             peer port is on loopback. {CREATE_OR_OPT_OUT}"
        ),
        // The node creates its Secret, or says what it needs.
        _ if is_closed && config.begins_closed() => return None,
        _ if !has_certificates => format!(
            "warning: {BEFORE}, so this node does not start without certificates in tls.dir. \
             {CREATE_OR_OPT_OUT}"
        ),
        Mode::Required => return None,
        Mode::Optional if is_closed || has(PEERS_REQUIRED) => return None,
        Mode::Optional | Mode::Off => format!(
            "{BEFORE}, and so does the new one. Before you start the other nodes, add the empty \
             file `{PEERS_REQUIRED}` to their tls.dir; otherwise their peer ports are open until \
             they have joined (docs/operating/security.md#after-a-disaster)"
        ),
    };
    Some(note)
}
