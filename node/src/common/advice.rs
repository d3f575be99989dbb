//! The way on after a call has gone to a stopped cluster or the wrong port, or has misused TLS.
//!
//! A node cannot give it: only this program knows which flags have led there.

use std::env;
use std::path::{Path, PathBuf};

use balsa_client::endpoint::{
    DEV_DIRECTORY, FILE_NAME, FileError, LOCAL_DIRECTORY, SOCKETS_FILE_NAME, Source, started_by,
};
use balsa_client::{Cause, Endpoint, Endpoints, Error as ClientError};
use balsa_protocol::Reason;

use super::error::{Error, Exit};
use super::output::for_shell;
use super::session::{Purpose, Session};

const PEERS_NEED_TLS: &str = "operators' commands use the peer ports, which require TLS";
const NO_PEER_PORT: &str = "that may be a client port; `balsa member list --endpoints HOST:PORT` \
    shows the peer ports for --peers";
const TLS_FLAGS: &str = "--ca, --cert, --key and their variables";

impl Session<'_> {
    pub(crate) fn advise(&self, error: Error) -> Error {
        match (error, &self.endpoints) {
            (Error::Endpoints(FileError::NotThere(dir)), _) => self.no_cluster_in(dir),
            (
                Error::Client(ClientError::Unavailable { tried, connected: false, last, .. }),
                Some(endpoints),
            ) if tried == endpoints.list => {
                let advice = self.way_to_a_node(endpoints);
                Error::Unreachable { endpoints: endpoints.clone(), last, advice }
            }
            (error, Some(endpoints)) => self.advise_on_port(error, endpoints),
            (error, None) => error,
        }
    }

    /// `--dir` may name a project, or the directory of `balsa dev`, which `balsa up` must not use.
    fn no_cluster_in(&self, dir: PathBuf) -> Error {
        let beside = dir.parent().filter(|_| dir.ends_with(LOCAL_DIRECTORY));
        let advice = match self.cluster_in(beside.unwrap_or(&dir)).filter(|it| *it != dir) {
            _ if dir.ends_with(DEV_DIRECTORY) => "start it with `balsa dev` in its project".into(),
            Some(meant) => format!("did you mean --dir {}?", for_shell(&meant)),
            None => return FileError::NotThere(dir).into(),
        };

        let error = format!("no local cluster runs in {}; {advice}", dir.display());
        Error::Own { error: error.into(), exit: Exit::Unavailable }
    }

    /// The directory of a local cluster in a folder, whether it runs or not.
    fn cluster_in(&self, folder: &Path) -> Option<PathBuf> {
        let dirs = [LOCAL_DIRECTORY, DEV_DIRECTORY].map(|name| folder.join(name));
        dirs.into_iter().find(|dir| self.terminal.directory.join(dir).join("balsa.toml").exists())
    }

    /// What to do if nothing listens at these endpoints.
    fn way_to_a_node(&self, endpoints: &Endpoints) -> String {
        let stopped = self.terminal.directory.ancestors().find_map(|it| self.cluster_in(it));
        match (&endpoints.source, stopped) {
            (Source::Given, _) => match variable_with(endpoints) {
                Some(name) => format!("check the address in {name}, and that the node runs"),
                None => "check the address, and that the node runs".into(),
            },
            (Source::Peers, _) => "if a firewall closes them, run this on a node".into(),
            (Source::File(path), _) => {
                format!("start the cluster again with `{}`", started_by(path))
            }
            (Source::Configuration | Source::Default, Some(dir)) => format!(
                "the cluster in {} is stopped; `{}` starts it",
                dir.display(),
                started_by(&dir.join(FILE_NAME))
            ),
            (Source::Configuration, None) => {
                "start a local cluster with `balsa up`, run this on a node (`kubectl exec balsa-0 \
                 -- balsa ...`), or pass --socket or --peers"
                    .into()
            }
            (Source::Default, None) => {
                "start a local cluster with `balsa up`, or pass --endpoints".into()
            }
        }
    }

    fn advise_on_port(&self, mut error: Error, endpoints: &Endpoints) -> Error {
        let is_port = |it: &Endpoint| !matches!(it, Endpoint::Socket(_));
        let is_operator = self.purpose == Purpose::Operate && endpoints.list.iter().all(is_port);

        let hints = match &mut error {
            Error::Client(ClientError::Refused(refusal)) if is_operator => {
                let has = |reason: Reason| refusal.reason.as_deref() == Some(reason.name());
                if has(Reason::TlsRequired) {
                    // The node advises https://, which fails if the client port has no TLS.
                    refusal.message = PEERS_NEED_TLS.into();
                    self.ways_to_operate(endpoints)
                } else if has(Reason::NotAllowed) && refusal.is_anonymous {
                    self.ways_to_operate(endpoints)
                } else if has(Reason::UnknownMethod) && !self.global.peers.is_empty() {
                    vec![NO_PEER_PORT.into()]
                } else {
                    Vec::new()
                }
            }
            Error::Client(ClientError::Unavailable { cause: Cause::NoTls, .. }) => {
                let has_peers = is_operator && !self.global.peers.is_empty();
                let port = has_peers.then(|| NO_PEER_PORT.into());
                port.into_iter().chain([self.way_without_tls(endpoints)]).collect()
            }
            // gRPC takes the first byte of a text for that flag.
            Error::Client(
                ClientError::Unavailable { last, .. } | ClientError::OutcomeUnknown { last, .. },
            ) if last.contains("invalid compression flag") => {
                vec!["that may be a node's HTTP port; calls go to its `client_addr`".into()]
            }
            _ => Vec::new(),
        };
        error.with_hints(hints)
    }

    /// How to be an operator of the nodes with these peer ports.
    fn ways_to_operate(&self, peers: &Endpoints) -> Vec<String> {
        let instead =
            if self.global.peers.is_empty() { "" } else { " instead of --peers or BALSA_PEERS" };
        if let Some(socket) = self.local_socket() {
            return vec![format!("this cluster runs here, so pass --socket {socket}{instead}")];
        }

        vec![
            format!(
                "on a node, pass --socket PATH{instead}: `node.socket`, by default balsa.sock in \
                 its data directory"
            ),
            format!(
                "elsewhere, pass --peers {} --ca ca.crt --cert NAME.crt --key NAME.key, of a client \
                 (`balsa cert client NAME`) that has an [[allow]] with `operate`",
                addresses(peers)
            ),
        ]
    }

    /// A socket of the local cluster, if `--endpoints` names that one.
    fn local_socket(&self) -> Option<String> {
        let (dir, here) = (self.global.local_dir.as_deref(), &self.terminal.directory);
        let read = |name| Some(Endpoints::in_file(name, dir, here).ok()??.list);

        let mut nodes = read(FILE_NAME)?.into_iter().zip(read(SOCKETS_FILE_NAME)?);
        match nodes.find(|(port, _)| self.global.endpoints.contains(port))? {
            (_, Endpoint::Socket(path)) => Some(for_shell(&path)),
            _ => None,
        }
    }

    fn way_without_tls(&self, endpoints: &Endpoints) -> String {
        match (self.purpose, &endpoints.source) {
            (Purpose::FindPeers, _) => format!(
                "{TLS_FLAGS} also apply to --endpoints; if only the peer ports have TLS, pass them \
                 as --peers (`balsa member list` without those flags shows them), or use --socket"
            ),
            (_, Source::Peers) => format!(
                "the peer ports have no TLS; pass --peers {}, without {TLS_FLAGS}",
                addresses(endpoints)
            ),
            _ => format!("for a port without TLS, leave out https://, {TLS_FLAGS}"),
        }
    }
}

/// As a value of `--peers`, without a scheme.
fn addresses(endpoints: &Endpoints) -> String {
    let each = endpoints.list.iter().map(|it| it.to_string().replace("https://", ""));
    each.collect::<Vec<_>>().join(",")
}

/// The variable that has the first of these addresses, which its user may have forgotten.
fn variable_with(endpoints: &Endpoints) -> Option<&'static str> {
    let first = endpoints.list[0].to_string();
    let address = first.trim_start_matches("https://").trim_start_matches("unix:");
    let has_it = |name: &&str| env::var(name).is_ok_and(|value| value.contains(address));
    ["BALSA_SOCKET", "BALSA_PEERS", "BALSA_ENDPOINTS"].into_iter().find(has_it)
}
