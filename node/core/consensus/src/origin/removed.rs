//! Lets a node that was removed from its cluster begin again, as a new node.

use std::fs;

use balsa_protocol::ids::NodeId;

use super::{discard, forget};
use crate::config::Config;
use crate::meta::{self, Error, io_error};
use crate::raft::bootstrap::meet;
use crate::raft::peers::Peers;
use crate::start::blocking;

/// Begins the name of the directory with a removed node's data, which ends with the node's id.
const PREFIX: &str = "removed-";

/// Sets the data of a removed node aside if `replicas` includes the node again.
///
/// A member of the node's cluster must answer. Otherwise the data may be the last copy, and the
/// empty node might begin a second cluster.
pub async fn set_aside_if_wanted(config: &Config) -> Result<(), Error> {
    let (dir, cluster) = (config.data_dir.clone(), &config.cluster);
    let Some((own_cluster, id)) = meta::ids_before_removal(&dir) else { return Ok(()) };
    if cluster.members.iter().all(|member| member.name != config.name) {
        return Ok(());
    }
    let peers = Peers::new(NodeId::default(), None, config.tls.clone());
    let others = cluster.members.iter().filter(|member| member.name != config.name);
    if meet(&peers, &cluster.name, others).await.iter().all(|met| met.cluster != own_cluster) {
        return Ok(());
    }

    blocking(move || {
        let (_lock, kept) = (meta::lock(&dir)?, dir.join(format!("{PREFIX}{id}")));
        // Each time that the cluster shrinks and grows would leave another copy on the disk.
        for entry in fs::read_dir(&dir).map_err(io_error("list", &dir))?.flatten() {
            let path = entry.path();
            if path != kept && entry.file_name().to_string_lossy().starts_with(PREFIX) {
                fs::remove_dir_all(&path).map_err(io_error("remove", &path))?;
            }
        }

        discard::discard(&dir, Some(&kept))?;
        tracing::warn!(
            "this node was removed from its cluster, and `replicas` includes it again. So it joins \
             as a new member, and has moved its old data to {}, which you can delete",
            kept.display()
        );
        forget(&dir)
    })
    .await
}
