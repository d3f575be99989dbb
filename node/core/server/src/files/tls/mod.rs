//! The certificates and the TLS modes of a node's ports.
//!
//! A mode becomes weaker only where a line says so, and by one step. The file `tls-modes` in the
//! data directory keeps the modes over a restart.
//!
//! The peer port is *raised* if it requires TLS although `balsa.toml` does not say "required". The
//! cluster's being closed, the file [`PEERS_REQUIRED`], a restored backup, or a raised member raises
//! it. Only a line ends that: a file that has vanished may be a Secret that was created again.

#[cfg(test)]
mod tests;

use std::fs;
use std::io::ErrorKind::{NotFound, PermissionDenied};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use balsa_consensus::meta;
use balsa_replica::MembersTls;
use balsa_tls::{Certificates, Error, FILES, Identity, Mode, PEERS_REQUIRED, Tls12Suite};
use serde::{Deserialize, Serialize};

use crate::config::{self, Config};
use crate::transport::AUDIT;

pub(super) const FILE: &str = meta::TLS_MODES;

/// The ways out for a node whose cluster has required TLS between its nodes, and that has no
/// certificates.
pub const CREATE_OR_OPT_OUT: &str = "Give all nodes their certificates again, or create new ones \
    with `balsa cert create --config balsa.toml` (in Kubernetes: `balsa cert secret | kubectl \
    apply -f -`). To run without TLS instead, set tls.peers = \"off\" on all nodes \
    (docs/operating/security.md#after-a-disaster)";
/// The same for a node whose `balsa.toml` says "required".
const CREATE_OR_RELAX: &str = "Give the node its certificates, or create new ones for all nodes \
    with `balsa cert create --config balsa.toml` (in Kubernetes: `balsa cert secret | kubectl \
    apply -f -`). To run without TLS instead, set the modes in [tls] to \"optional\", and then to \
    \"off\" (docs/operating/security.md#after-a-disaster)";

/// The TLS of both ports.
#[derive(Default)]
pub(crate) struct Ports {
    /// From the start of the node: later changes of the name have no effect.
    cluster: String,
    /// Whether only this machine reaches the peer port.
    is_local: bool,
    /// `None` until the node is open.
    pub(super) members: Option<MembersTls>,
    pub(crate) clients: Identity,
    /// Also for connections to peers.
    pub(crate) peers: Identity,
    pub(super) modes: Modes,
}

/// What a node knows of its cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Standing {
    #[default]
    Open,
    /// The node has no state yet, and its cluster may be closed.
    New,
    Closed,
}

/// The modes in force, and where their certificates are.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Modes {
    clients: Mode,
    peers: Mode,
    /// Whether the peer port is raised. With "off", the node was restored and has not used TLS yet.
    /// With "optional", it is on its way to "off".
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_raised: bool,
    #[serde(default)]
    standing: Standing,
    dir: Option<PathBuf>,
    /// Certificate, key and CAs of the client port, if it has its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) clients_files: Option<[PathBuf; 3]>,
}

/// What the files say.
pub(super) struct Contents {
    modes: Modes,
    /// Why these modes are not those of `balsa.toml`.
    kept: Vec<String>,
    /// `None` if there are none, and none are required.
    certificates: Result<Option<Certificates>, Error>,
    /// The certificates of the client port, if it has its own.
    of_clients: Option<Result<Certificates, Error>>,
    clients_tls12: Vec<Tls12Suite>,
}

/// The next mode of the peer port.
struct PeerMode {
    mode: Mode,
    is_raised: bool,
    /// Why the mode is not that of `balsa.toml`, unless that is as it should be.
    why: Option<String>,
}

impl Ports {
    /// Reads the files when the node starts, and also returns their problems. Fails if a port
    /// requires certificates, and there are no valid ones. A node that `is_new` keeps strangers
    /// out until it knows whether its cluster is closed.
    pub(super) fn open(config: &Config, is_new: bool) -> Result<(Self, Vec<String>), Error> {
        let path = config.node.data_dir.join(FILE);
        let dir = &config.node.data_dir;
        let is_unfinished = dir.join(meta::RESTORING).exists() && !dir.join(meta::FILE).exists();
        let modes = match fs::metadata(&path).map_err(|error| error.kind()) {
            _ if is_unfinished => Modes::default(),
            // Someone who checks a node's configuration may not enter its directory.
            Err(NotFound | PermissionDenied) => Modes::default(),
            _ => Modes::load(&path)?,
        };
        let standing = if is_new { Standing::New } else { modes.standing };
        let mut ports = Self {
            cluster: config.cluster.name.clone(),
            is_local: config.node.has_local_peers(),
            modes: Modes { standing, ..modes },
            ..Self::default()
        };

        let contents = ports.read(&config.tls);
        if let Some(error) = contents.modes.missing_certificates(&path) {
            return Err(error);
        }
        let (needs_dir, clients) = (contents.modes.needs_dir(), contents.modes.clients);
        match contents {
            Contents { certificates: Err(error), .. } if needs_dir => Err(error),
            Contents { of_clients: Some(Err(error)), .. } if clients == Mode::Required => {
                Err(error)
            }
            contents => {
                let problems = ports.apply(contents);
                Ok((ports, problems))
            }
        }
    }

    /// Reads the certificates for these settings.
    pub(super) fn read(&self, tls: &config::Tls) -> Contents {
        let (mut kept, before) = (Vec::new(), &self.modes);
        let said = tls.has_clients.then_some(tls.clients);
        let (clients, why) = step("clients", before.clients, said);
        kept.extend(why);
        let PeerMode { mode: peers, is_raised, why } = self.peer_mode(tls);
        kept.extend(why);

        let dir = tls.dir.clone().or(before.dir.clone().filter(|_| !kept.is_empty()));
        let stays = clients != tls.clients;
        let clients_files = tls.clients_files().or(before.clients_files.clone().filter(|_| stays));
        let clients_files = clients_files.filter(|_| clients != Mode::Off);
        let of_clients = clients_files.as_ref().map(Certificates::load_for_clients);
        let standing = before.standing;
        let modes = Modes { clients, peers, is_raised, standing, dir, clients_files };
        let is_needed = modes.needs_dir() || self.peers.certificates().is_some();
        let exist = |dir: &&Path| is_needed || FILES.iter().any(|file| dir.join(file).exists());
        let load = |dir| Certificates::load(dir, &self.cluster);
        let certificates = modes.dir.as_deref().filter(exist).map(load).transpose();
        let clients_tls12 = tls.clients_tls12_suites.clone();
        Contents { modes, kept, certificates, of_clients, clients_tls12 }
    }

    /// The next mode of the peer port.
    fn peer_mode(&self, tls: &config::Tls) -> PeerMode {
        let before = &self.modes;
        let said = tls.has_peers.then_some(tls.peers);
        let dir = tls.dir.as_ref().or(before.dir.as_ref());
        let has = |file| dir.is_some_and(|dir| dir.join(file).exists());
        let raised = |mode, why| PeerMode { mode, is_raised: true, why };

        let is_remembered = before.is_raised && before.peers != Mode::Optional;
        let is_learned = self.members == Some(MembersTls::Raised) && has(FILES[0]);
        // No other machine reaches a restored copy on loopback, so a drill needs no certificates.
        let is_drill = before.is_raised && before.peers == Mode::Off && self.is_local;

        match said {
            Some(Mode::Optional) if has(PEERS_REQUIRED) => raised(Mode::Required, None),
            Some(Mode::Optional) if is_drill && !has(FILES[0]) => raised(Mode::Off, None),
            Some(Mode::Optional) if before.standing == Standing::Closed => {
                raised(Mode::Required, None)
            }
            Some(Mode::Optional) if before.standing == Standing::New => {
                PeerMode { mode: Mode::Required, is_raised: false, why: None }
            }
            Some(Mode::Optional) if is_remembered || is_learned => {
                let why = format!(
                    "tls.peers stays \"required\", as this cluster has been. Add the empty file \
                     `{PEERS_REQUIRED}` to tls.dir, so that a new node requires TLS from its \
                     start; or, to turn TLS off, set \"off\" on all nodes \
                     (docs/operating/security.md#after-a-disaster)"
                );
                raised(Mode::Required, Some(why))
            }
            None if is_drill => raised(Mode::Off, None),
            None if is_remembered => raised(Mode::Required, step("peers", Mode::Required, None).1),
            Some(Mode::Off) if before.is_raised && before.peers != Mode::Off => {
                self.leave_tls(has(PEERS_REQUIRED))
            }
            _ => {
                let (mode, why) = step("peers", before.peers, said);
                PeerMode { mode, is_raised: false, why }
            }
        }
    }

    /// The mode of a raised peer port once `balsa.toml` says "off". Nodes read their files at
    /// different times, so each one keeps TLS for as long as another may require it.
    fn leave_tls(&self, has_marker: bool) -> PeerMode {
        let (mode, why) = if has_marker && self.modes.peers == Mode::Required {
            let why = format!(
                "tls.peers stays \"required\": to turn TLS off, first remove the file \
                 `{PEERS_REQUIRED}` from tls.dir on all nodes"
            );
            (Mode::Required, Some(why))
        } else if self.members == Some(MembersTls::NotRequired) {
            (Mode::Off, None)
        } else {
            let why = "tls.peers is \"optional\" until all other members have said that they no \
                       longer require TLS";
            (Mode::Optional, Some(why.to_owned()))
        };
        PeerMode { mode, is_raised: mode != Mode::Off, why }
    }

    /// Whether the peer port requires TLS, although `balsa.toml` does not say "required".
    pub(super) fn is_raised(&self) -> bool {
        self.modes.is_raised && self.modes.peers == Mode::Required
    }

    /// Notes whether the state says that the cluster is closed, and returns whether that is news.
    /// A state that is still catching up cannot open a closed node.
    pub(super) fn learn(&mut self, is_closed: bool) -> bool {
        let standing = if is_closed { Standing::Closed } else { Standing::Open };
        let is_news = ![standing, Standing::Closed].contains(&self.modes.standing);
        if is_news {
            self.modes.standing = standing;
        }
        is_news
    }

    /// Whether what the members say can change the mode of the peer port.
    pub(super) fn follows_members(&self) -> bool {
        self.modes.is_raised || self.modes.peers != Mode::Off
    }

    /// Uses the valid contents, and returns the problems with the others.
    pub(super) fn apply(&mut self, contents: Contents) -> Vec<String> {
        let Contents { modes, kept: mut problems, certificates, of_clients, clients_tls12 } =
            contents;
        self.clients.set_tls12(&clients_tls12);
        let in_use = self.peers.certificates();
        let certificates = certificates.unwrap_or_else(|error| {
            problems.push(format!("the certificates are not used: {error}"));
            in_use.as_ref()?.without_removed_cas(&modes.dir.as_ref()?.join(FILES[2]))
        });
        let newest = certificates.map(Arc::new).or(in_use);
        let of_clients = match of_clients.zip(modes.clients_files.as_ref()) {
            None => newest.clone(),
            Some((Ok(own), _)) => Some(Arc::new(own)),
            Some((Err(error), [.., ca])) => {
                problems.push(format!("the certificates for clients are not used: {error}"));
                self.clients.certificates().and_then(|it| it.without_removed_cas(ca)).map(Arc::new)
            }
        };
        let of_clients = of_clients.or_else(|| self.clients.certificates());
        let set = |port: &str, identity: &Identity, newest, before: Mode, mode| {
            match newest {
                Some(newest) => identity.set(newest, mode),
                None => identity.set_without_certificates(mode),
            }
            // "optional" stays while its certificates are missing, if it has had some.
            let now = identity.mode().max(before.min(mode));
            if now < before {
                tracing::warn!(target: AUDIT, port, %before, %now, "the TLS mode has changed");
            } else if now > before {
                tracing::info!(target: AUDIT, port, %before, %now, "the TLS mode has changed");
            }
            now
        };
        let absolute = |file: PathBuf| std::path::absolute(&file).unwrap_or(file);
        self.modes = Modes {
            clients: set("clients", &self.clients, of_clients, self.modes.clients, modes.clients),
            peers: set("peers", &self.peers, newest, self.modes.peers, modes.peers),
            is_raised: modes.is_raised,
            // It may have been learned since the files were read.
            standing: self.modes.standing,
            dir: modes.dir.and_then(|dir| std::path::absolute(dir).ok()),
            clients_files: modes.clients_files.map(|files| files.map(absolute)),
        };
        problems
    }
}

/// The mode after `before`, if `balsa.toml` says this. Also returns why, if the mode stays instead.
fn step(port: &str, before: Mode, said: Option<Mode>) -> (Mode, Option<String>) {
    let why = match (before, said) {
        (Mode::Required, Some(Mode::Off)) => format!(
            "tls.{port} stays \"required\": to turn TLS off, first set it to \"optional\" on all \
             nodes"
        ),
        (Mode::Required | Mode::Optional, None) => format!(
            "tls.{port} stays \"{before}\", although balsa.toml does not set it any more; set it \
             in [tls]"
        ),
        _ => return (said.unwrap_or_default(), None),
    };
    (before, Some(why))
}

impl Modes {
    fn needs_dir(&self) -> bool {
        self.peers == Mode::Required
            || (self.clients == Mode::Required && self.clients_files.is_none())
    }

    /// An error with the ways out, if these modes need a file in `tls.dir` that does not exist.
    /// `path` is where the modes are stored.
    fn missing_certificates(&self, path: &Path) -> Option<Error> {
        if !self.needs_dir() {
            return None;
        }

        let (path, what) = match &self.dir {
            None => (path.to_owned(), "tls.dir is not set"),
            Some(dir) => {
                let mut files = FILES.iter().map(|file| dir.join(file));
                let missing = files.find(|file| matches!(file.try_exists(), Ok(false)))?;
                (missing, "this file does not exist")
            }
        };
        let why = if self.is_raised && self.peers == Mode::Required {
            format!("{what}, and this cluster requires TLS between its nodes. {CREATE_OR_OPT_OUT}")
        } else {
            format!("{what}. {CREATE_OR_RELAX}")
        };
        Some(Error::new(&path, why))
    }

    fn load(path: &Path) -> Result<Self, Error> {
        let loaded = fs::read(path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        loaded.map_err(|error| {
            let why = "the last TLS modes cannot be read; if [tls] is right, delete this file";
            Error::new(path, format!("{why} ({error})"))
        })
    }
}

/// The TLS of connections to peers, as a node with this configuration has it.
pub fn tls_to_peers(config: &Config) -> Result<Identity, Error> {
    Ok(Ports::open(config, false)?.0.peers)
}

/// The text of `tls-modes` for a restored node whose old cluster required TLS between its nodes.
pub fn raised_tls_modes(is_closed: bool) -> String {
    let standing = if is_closed { Standing::Closed } else { Standing::Open };
    let modes = Modes { is_raised: true, standing, ..Modes::default() };
    serde_json::to_string(&modes).expect("these modes have no path")
}

/// Whether the stopped node in `data_dir` required TLS of its peers, or was restored from a cluster
/// that did. If its modes are damaged, it may have.
pub fn required_peer_tls(data_dir: &Path) -> bool {
    let path = data_dir.join(FILE);
    let is_required = |modes: Modes| match modes.peers {
        Mode::Required => true,
        Mode::Optional => false,
        Mode::Off => modes.is_raised,
    };
    path.exists() && Modes::load(&path).map_or(true, is_required)
}

/// Whether the node in `data_dir` has learned that its cluster is closed.
pub fn is_closed(data_dir: &Path) -> bool {
    Modes::load(&data_dir.join(FILE)).is_ok_and(|modes| modes.standing == Standing::Closed)
}

/// Whether the node in `data_dir` has run in an open cluster. Certificates that it had there may be
/// from a CA that clients depend on.
pub(crate) fn has_run_open(data_dir: &Path) -> bool {
    let modes = Modes::load(&data_dir.join(FILE));
    modes.is_ok_and(|modes| modes.standing == Standing::Open && modes.dir.is_some())
}
