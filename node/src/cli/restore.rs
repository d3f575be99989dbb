//! `balsa restore FILE`: an empty data directory becomes that of the first node of a new cluster,
//! with a backup's state.
//!
//! The node's own code reads the backup, as a snapshot from a leader: it verifies all checksums and
//! compiles the modules before anything takes its place.

use std::path::PathBuf;

use balsa_consensus::offline::restore::{Draft, Restored};
use balsa_consensus::raft::bootstrap::meet;
use balsa_consensus::raft::peers::Peers;
use balsa_consensus::raft::types::Member;
use balsa_protocol::ids::NodeId;
use balsa_server::config::Config;
use balsa_server::files::tls_to_peers;
use serde_json::json;

use super::backup::{Backup, Progress};
use super::module::{engine, on_a_deep_stack};
use super::{Error, Exit, Terminal, keep_private, serve};

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// A file that `balsa backup` wrote, or /dev/stdin
    #[arg(value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    node: serve::Args,
    /// Even if nodes of a cluster answer at the configured addresses
    #[arg(long)]
    force: bool,
}

pub(super) async fn run(args: &Args, terminal: &mut Terminal) -> Result<Exit, Error> {
    keep_private();
    let config = args.node.configuration()?;
    // A backup does not say how its cluster was guarded.
    if let Some(why) = config.no_tls_mode() {
        return Err(balsa_server::config::Error::Invalid(why).into());
    }
    let backup = Backup::open(&terminal.directory.join(&args.file))?;
    if !args.force {
        refuse_beside_others(&config).await?;
    }
    let from = backup.header.cluster_id.clone();
    let dir = terminal.directory.join(&config.node.data_dir);
    let (member, name) = (config.node.member.clone(), &config.node.name);
    let Restored { cluster_id, index, log_begins_after, .. } = on_a_deep_stack(|| {
        let mut draft = Draft::begin(&dir, engine()?)?;
        let mut progress = Progress::new("read");
        backup.read(&mut |piece| {
            progress.add(piece.len(), terminal);
            draft.write(piece)
        })?;
        terminal.note("checking the state and compiling its modules");
        Ok::<_, Error>(draft.finish(member)?)
    })?;
    terminal.result(
        &json!({
            "index": index, "cluster_id": cluster_id.to_string(),
            "log_begins_after": log_begins_after, "backup_of": from,
        }),
        format!(
            "{name}: the state after index {index}, in {}\n\
             new cluster {cluster_id} (the backup is of {from})\n\
             its log begins after index {log_begins_after}\n\
             Start this node. The others join it with empty data directories.",
            dir.display()
        ),
    )?;
    Ok(Exit::Ok)
}

/// Refuses if a node of a cluster runs at a configured address.
pub(super) async fn refuse_beside_others(config: &Config) -> Result<(), Error> {
    let cluster = &config.cluster;
    let nodes = cluster.nodes.iter().chain([&config.node]).map(|node| &node.member);
    let places: Vec<Member> = nodes.chain(&cluster.beyond).cloned().collect();
    let peers = Peers::new(NodeId::default(), None, tls_to_peers(config)?);
    match meet(&peers, &cluster.name, places.iter()).await.first() {
        None => Ok(()),
        Some(met) => Err(Error::ClusterRuns {
            name: met.place.name.clone(),
            addr: met.place.peer_addr.clone(),
            cluster: met.cluster,
        }),
    }
}
