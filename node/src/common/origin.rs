//! Gives a state machine the state of a backup, or of a point in an archive.

use balsa_archive::{Archive, Backup, History, MAY_BE_OLD, Point, Replay};
use balsa_engine::state_machine::StateMachine;
use balsa_protocol::ids::short;

use super::error::Error;
use super::output::{Terminal, time};
use super::progress::Reading;

/// Where the state comes from.
pub(crate) enum Origin<'a> {
    Backup(Box<Backup>),
    Archive(&'a Archive, &'a History, Option<Point>),
}

impl Origin<'_> {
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
