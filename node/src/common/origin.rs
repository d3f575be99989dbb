//! Gives a state machine the state of a cluster, of a backup, or of a point in an archive.

use balsa_archive::{Archive, Backup, History, MAY_BE_OLD, Point, Replay, damaged};
use balsa_engine::state_machine::StateMachine;
use balsa_protocol::ids::short;

use super::code::on_a_deep_stack;
use super::error::Error;
use super::output::{Terminal, time};
use super::progress::{Progress, Reading, Unit};
use super::{Session, TIMEOUT, blocking};

/// Where the state comes from.
pub(crate) enum Origin<'a> {
    Backup(Box<Backup>),
    Archive(&'a Archive, &'a History, Option<Point>),
}

impl Origin<'_> {
    /// Whether the state's cluster is known to have required TLS between its nodes.
    pub(crate) fn requires_peer_tls(&self) -> Result<bool, Error> {
        Ok(match self {
            Self::Backup(backup) => backup.header.requires_peer_tls,
            Self::Archive(archive, history, until) => archive.requires_peer_tls(history, *until)?,
        })
    }

    /// Gives `machine` the state. Returns the id of its cluster.
    pub(crate) fn install(
        self,
        machine: &mut StateMachine,
        terminal: &mut Terminal,
    ) -> Result<String, Error> {
        let (archive, history, until) = match self {
            Self::Archive(archive, history, until) => (archive, history, until),
            Self::Backup(backup) => {
                let header = backup.header.clone();
                if header.is_stale {
                    terminal.note(&format!("warning: {MAY_BE_OLD}"));
                }
                backup.install(machine, &mut Reading::on(terminal))?;
                return Ok(header.cluster_id);
            }
        };
        terminal.note(&format!("history {history}"));
        if archive.began_anew(history) {
            terminal.note("warning: this cluster may be empty, or unrelated to those before it");
        }
        let verified =
            Replay::begin(archive, history, until, until, machine, &mut Reading::on(terminal))?
                .verified;
        let (index, time) = (machine.progress().index(), time(machine.progress().time_ms));
        terminal.note(&format!(
            "replayed up to index {index} ({time}); digests verified up to index {verified}"
        ));
        for row in machine.reader().registry().rows() {
            terminal.note(&format!("module {} {} {}", row.name, row.version, short(&row.hash)));
        }
        Ok(history.folder.cluster_id.clone())
    }
}

/// Gives `machine` the state of the running cluster, and returns the cluster's id.
pub(crate) async fn copy_cluster(
    machine: &mut StateMachine,
    session: &mut Session<'_>,
) -> Result<String, Error> {
    let failed = || damaged(format!("the copy of the state in {}", std::env::temp_dir().display()));
    let client = session.operator(TIMEOUT).await?;
    let (cluster_id, mut chunks) = client.open_backup(false).await?;
    let mut writer = machine.receiver().begin().map_err(failed())?;
    let mut progress = Progress::new("read", Unit::Bytes, None);
    while let Some(chunk) = chunks.next().await? {
        progress.add(chunk.data.len(), session.terminal);
        // Meanwhile, this thread must answer the node's pings.
        let written = blocking(move || writer.write(&chunk.data).map(|()| writer)).await;
        writer = written.map_err(failed())?;
    }
    on_a_deep_stack(|| {
        machine.install(writer.finish().map_err(failed())?)?;
        Ok(cluster_id)
    })
}
