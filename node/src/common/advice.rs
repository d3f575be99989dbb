//! The way on after a call has failed at the wrong port, or with the wrong use of TLS.
//!
//! A node cannot give it: only this program knows which flags have led to that port.

use balsa_client::endpoint::{FILE_NAME, SOCKETS_FILE_NAME, Source};
use balsa_client::{Endpoint, Endpoints, Error as ClientError};
use balsa_protocol::Reason;

use super::error::Error;
use super::output::for_shell;
use super::session::{Purpose, Session};

const PEERS_NEED_TLS: &str = "operators' commands use the peer ports, which require TLS";
const NO_PEER_PORT: &str = "that may be a client port; `balsa member list --endpoints HOST:PORT` \
    shows the peer ports for --peers";
const TLS_FLAGS: &str = "--ca, --cert, --key and their variables";

impl Session<'_> {
    pub(crate) fn advise(&self, mut error: Error) -> Error {
        let Some(endpoints) = &self.endpoints else { return error };
        let is_port = |it: &Endpoint| !matches!(it, Endpoint::Socket(_));
        let is_operator = self.purpose == Purpose::Operate && endpoints.list.iter().all(is_port);

        let hints = match &mut error {
            Error::Client(ClientError::Refused(refusal)) if is_operator => {
                let has = |reason: Reason| refusal.reason.as_deref() == Some(reason.name());
                if has(Reason::TlsRequired) {
                    // The node advises https://, which fails if the client port has no TLS.
                    refusal.message = PEERS_NEED_TLS.into();
                    self.ways_to_operate(endpoints)
                } else if has(Reason::NotAllowed) && refusal.message.contains("anonymous caller") {
                    self.ways_to_operate(endpoints)
                } else if has(Reason::UnknownMethod) && !self.global.peers.is_empty() {
                    vec![NO_PEER_PORT.into()]
                } else {
                    Vec::new()
                }
            }
            Error::Client(ClientError::Unavailable { last, .. })
                if last.contains("does not speak TLS") =>
            {
                let has_peers = is_operator && !self.global.peers.is_empty();
                let port = has_peers.then(|| NO_PEER_PORT.into());
                port.into_iter().chain([self.way_without_tls(endpoints)]).collect()
            }
            _ => Vec::new(),
        };
        error.at(endpoints).with_hints(hints)
    }

    /// How to be an operator of the nodes with these peer ports.
    fn ways_to_operate(&self, peers: &Endpoints) -> Vec<String> {
        let instead = if self.global.peers.is_empty() { "" } else { " instead of --peers" };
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
