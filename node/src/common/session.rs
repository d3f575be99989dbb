//! The global options, and how a command finds its cluster by them.

use std::path::{Path, PathBuf};
use std::time::Duration;

use balsa_client::endpoint::{SOCKETS_FILE_NAME, Source};
use balsa_client::{Client, Endpoint, Endpoints, Options};

use super::credentials::Credentials;
use super::destination::on_this_machine;
use super::error::Error;
use super::node;
use super::output::{Format, Terminal};

/// For a call with all its retries.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
/// For the same while nothing has accepted a connection: the cluster may not have been started.
const FIRST_CONTACT_TIMEOUT: Duration = Duration::from_secs(2);
/// For what reads or writes the whole state.
pub(crate) const SLOW_TIMEOUT: Duration = Duration::from_secs(600);
/// For a stream that has begun, because it may be live.
pub(crate) const STREAM_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);

/// The directory for certificates, in that of a local cluster.
pub(crate) const TLS_DIRECTORY: &str = "tls";

#[derive(Debug, Default, clap::Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct Global {
    /// Client ports of one or several nodes
    #[arg(
        long,
        global = true,
        env = "BALSA_ENDPOINTS",
        value_delimiter = ',',
        value_name = "HOST:PORT,..."
    )]
    pub(super) endpoints: Vec<Endpoint>,
    /// Directory of a local cluster [default: .balsa]
    #[arg(long = "dir", global = true, env = "BALSA_DIR", value_name = "DIR")]
    pub(crate) local_dir: Option<PathBuf>,
    /// A node's Unix socket, for admin commands and status
    #[arg(long, global = true, env = "BALSA_SOCKET", value_name = "PATH")]
    pub(super) socket: Option<PathBuf>,
    /// The flags on the command line that have had no effect so far.
    #[arg(skip)]
    pub(crate) unused: Vec<&'static str>,
    /// Peer ports of one or several nodes, for admin commands and status
    #[arg(
        long,
        global = true,
        env = "BALSA_PEERS",
        value_delimiter = ',',
        value_name = "HOST:PORT,..."
    )]
    pub(super) peers: Vec<Endpoint>,
    #[command(flatten)]
    credentials: Credentials,
    /// Timeout of a call with all its retries, such as 500ms or 1m; for a stream, until it begins
    /// [default: 10s; 2s while nothing listens]
    #[arg(long, global = true, value_name = "DURATION", value_parser = humantime::parse_duration)]
    pub(crate) timeout: Option<Duration>,
    /// Text for people, or protobuf JSON, in which bytes are base64
    #[arg(short, long, global = true, value_enum, default_value_t)]
    pub(crate) output: Format,
}

/// Keeps the global `--dir` out of a command that has a `--dir` of its own.
///
/// clap copies a global argument into each command that has none with its id, and shares the values
/// of all that have it. So the command's own flag needs another id, or `BALSA_DIR` would set it, and
/// this placeholder takes the global one. It cannot be typed, because `=` ends a flag's name.
pub(crate) fn no_global_dir() -> clap::Arg {
    clap::Arg::new("local_dir").long("dir=").hide(true)
}

/// What a subcommand works with.
pub(crate) struct Session<'a> {
    pub(crate) global: Global,
    pub(crate) terminal: &'a mut Terminal,
    /// Where the last client connects to.
    pub(super) endpoints: Option<Endpoints>,
    pub(super) purpose: Purpose,
}

/// What a client is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Call,
    /// To ask client ports for the peer ports, which an operator's command needs.
    FindPeers,
    Operate,
}

impl<'a> Session<'a> {
    pub(crate) fn new(global: Global, terminal: &'a mut Terminal) -> Self {
        Self { global, terminal, endpoints: None, purpose: Purpose::Call }
    }

    /// From now on, clients find the local cluster in `dir`, whatever flags and variables say.
    pub(crate) fn use_local_cluster(&mut self, dir: &Path) {
        self.global.local_dir = Some(dir.to_owned());
        self.global.endpoints.clear();
        self.global.peers.clear();
        self.global.socket = None;
        self.global.credentials = Credentials::default();
    }

    /// A client of the modules and of what may be asked without being an operator.
    pub(crate) fn client(&mut self) -> Result<Client, Error> {
        self.client_within(TIMEOUT)
    }

    /// The same, whose calls have `timeout` unless `--timeout` is given.
    pub(crate) fn client_within(&mut self, timeout: Duration) -> Result<Client, Error> {
        let (given, dir) = (&self.global.endpoints, self.global.local_dir.as_deref());
        if given.is_empty() && dir.is_none() && self.global.has_admin_address() {
            return Err(Error::Usage(
                "this command calls client ports, but --socket and --peers (or BALSA_SOCKET and \
                 BALSA_PEERS) name other listeners; add --endpoints, which `balsa status` shows",
            ));
        }

        let mut endpoints = Endpoints::find(given, dir, &self.terminal.directory)?;
        if endpoints.source == Source::Default
            && let Some(config) = node::configured_here()
        {
            endpoints.list = vec![Endpoint::Port(on_this_machine(config.node.client_addr))];
        }
        self.uses(&[if given.is_empty() { "dir" } else { "endpoints" }]);
        self.purpose = Purpose::Call;
        Ok(self.connect(endpoints, timeout))
    }

    /// A client for operators, whose calls have `timeout` unless `--timeout` is given.
    pub(crate) async fn operator(&mut self, timeout: Duration) -> Result<Client, Error> {
        let endpoints = self.operators_endpoints().await?;
        Ok(self.connect(endpoints, timeout))
    }

    /// A client for the status and the history, which tell an operator more.
    pub(crate) async fn observer(&mut self) -> Result<Client, Error> {
        if self.global.observes_as_operator() {
            self.operator(TIMEOUT).await
        } else {
            self.client()
        }
    }

    pub(crate) fn connect(&mut self, mut endpoints: Endpoints, timeout: Duration) -> Client {
        self.uses(&["ca", "cert", "key", "token-file", "credentials", "timeout"]);
        let nodes: Vec<_> = endpoints.list.iter().map(ToString::to_string).collect();
        self.warn_of_unused_flags(&format!("this command calls {}", nodes.join(", ")));
        let (tls, token) =
            self.global.credentials.files(&endpoints.source, &self.terminal.directory);
        // In the file of a local cluster, the endpoints themselves show whether they use TLS.
        let is_file = matches!(endpoints.source, Source::File(_));
        if !is_file && (tls.ca.is_some() || tls.cert.is_some() || tls.key.is_some()) {
            endpoints.list = endpoints.list.into_iter().map(Endpoint::with_tls).collect();
        }
        let given = self.global.timeout;
        let options = Options::new(endpoints.list.clone(), given.unwrap_or(timeout));
        self.endpoints = Some(endpoints);
        let first_contact = given.unwrap_or(FIRST_CONTACT_TIMEOUT);
        let stream_timeout = Some(STREAM_TIMEOUT);
        Client::new(Options { first_contact, stream_timeout, tls, token, ..options })
    }

    pub(crate) async fn operators_endpoints(&mut self) -> Result<Endpoints, Error> {
        self.uses(&["socket", "peers"]);
        self.purpose = Purpose::Operate;
        let directory = self.terminal.directory.clone();
        if let Some(socket) = &self.global.socket {
            let list = vec![Endpoint::Socket(directory.join(socket))];
            return Ok(Endpoints { list, source: Source::Given });
        }
        if !self.global.peers.is_empty() {
            let list = self.global.peers.clone();
            return Ok(Endpoints { list, source: Source::Given });
        }
        if !self.global.endpoints.is_empty() {
            let client = self.client()?;
            self.purpose = Purpose::FindPeers;
            let list = client.peers().await?;
            self.purpose = Purpose::Operate;
            let found = Endpoints { list, source: Source::Peers };
            return if found.list.is_empty() { Err(Error::NoPeers) } else { Ok(found) };
        }
        self.uses(&["dir"]);
        if let Some(local) =
            Endpoints::in_file(SOCKETS_FILE_NAME, self.global.local_dir.as_deref(), &directory)?
        {
            return Ok(local);
        }
        let here = node::Args::of_environment().configuration()?;
        let list = vec![Endpoint::Socket(directory.join(here.node.socket))];
        Ok(Endpoints { list, source: Source::Configuration })
    }
}
