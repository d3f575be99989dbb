//! The certificates and the TLS modes of a node's ports.
//!
//! A mode becomes weaker only where a line says so, and by one step. The file `tls-modes` in the
//! data directory keeps the modes over a restart.

use std::fs;
use std::io::ErrorKind::{NotFound, PermissionDenied};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use balsa_tls::{Certificates, Error, FILES, Identity, Mode, PEERS_REQUIRED, Tls12Suite};
use serde::{Deserialize, Serialize};

use crate::config::{self, Config};
use crate::transport::AUDIT;

pub(super) const FILE: &str = "tls-modes";

/// The TLS of both ports.
#[derive(Default)]
pub(crate) struct Ports {
    /// From the start of the node: later changes of the name have no effect.
    cluster: String,
    pub(crate) clients: Identity,
    /// Also for connections to peers.
    pub(crate) peers: Identity,
    pub(super) modes: Modes,
}

/// The modes in force, and where their certificates are.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Modes {
    clients: Mode,
    peers: Mode,
    /// Whether [`PEERS_REQUIRED`] has made that "required".
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_raised: bool,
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

impl Ports {
    /// Reads the files when the node starts, and also returns their problems. Fails if a port
    /// requires certificates, and there are no valid ones.
    pub(super) fn open(config: &Config) -> Result<(Self, Vec<String>), Error> {
        let path = config.node.data_dir.join(FILE);
        let modes = match fs::metadata(&path).map_err(|error| error.kind()) {
            // Someone who checks a node's configuration may not enter its directory.
            Err(NotFound | PermissionDenied) => Modes::default(),
            _ => Modes::load(&path)?,
        };
        let mut ports = Self { cluster: config.cluster.name.clone(), modes, ..Self::default() };
        let contents = ports.read(&config.tls);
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
        let mut next = |port, before, mode, is_set| {
            step(port, before, Some(mode).filter(|_| is_set)).unwrap_or_else(|why| {
                kept.push(why);
                before
            })
        };
        let clients = next("clients", before.clients, tls.clients, tls.has_clients);
        let has = |file| tls.dir.as_ref().is_some_and(|dir| dir.join(file).exists());
        // If the certificate is gone too, that is an accident, and no decision.
        let is_raised = tls.peers == Mode::Optional
            && (has(PEERS_REQUIRED) || (before.is_raised && !has(FILES[0])));
        let peers = if is_raised { Mode::Required } else { tls.peers };
        let peers = next("peers", before.peers, peers, tls.has_peers);
        let dir = tls.dir.clone().or(before.dir.clone().filter(|_| !kept.is_empty()));
        let stays = clients != tls.clients;
        let clients_files = tls.clients_files().or(before.clients_files.clone().filter(|_| stays));
        let clients_files = clients_files.filter(|_| clients != Mode::Off);
        let of_clients = clients_files.as_ref().map(Certificates::load_for_clients);
        let modes = Modes { clients, peers, is_raised, dir, clients_files };
        let is_needed = modes.needs_dir() || self.peers.certificates().is_some();
        let exist = |dir: &&Path| is_needed || FILES.iter().any(|file| dir.join(file).exists());
        let load = |dir| Certificates::load(dir, &self.cluster);
        let certificates = modes.dir.as_deref().filter(exist).map(load).transpose();
        let clients_tls12 = tls.clients_tls12_suites.clone();
        Contents { modes, kept, certificates, of_clients, clients_tls12 }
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
            dir: modes.dir.and_then(|dir| std::path::absolute(dir).ok()),
            clients_files: modes.clients_files.map(|files| files.map(absolute)),
        };
        problems
    }
}

/// The mode after `before`, if `balsa.toml` says this. Otherwise, why it stays.
fn step(port: &str, before: Mode, said: Option<Mode>) -> Result<Mode, String> {
    match (before, said) {
        (Mode::Required, Some(Mode::Off)) => Err(format!(
            "tls.{port} stays \"required\": to turn TLS off, first set it to \"optional\" on all \
             nodes"
        )),
        (Mode::Required | Mode::Optional, None) => Err(format!(
            "tls.{port} stays \"{before}\", although balsa.toml does not set it any more; set it \
             in [tls]"
        )),
        _ => Ok(said.unwrap_or_default()),
    }
}

impl Modes {
    fn needs_dir(&self) -> bool {
        self.peers == Mode::Required
            || (self.clients == Mode::Required && self.clients_files.is_none())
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
    Ok(Ports::open(config)?.0.peers)
}
