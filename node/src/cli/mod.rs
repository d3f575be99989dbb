//! The command line: `balsa serve`, `up` and `dev` run nodes, everything else is a client or works
//! on the files of a stopped node.
//!
//! One file per family of subcommands, each with its arguments and a function that ends with an
//! [`Exit`] or an [`Error`]. Streams, terminal and working directory come in through [`Terminal`],
//! so that tests run commands in their own process, against a fake node.

mod audit;
mod backup;
mod bench;
mod call;
mod cert;
mod check;
mod config;
mod console;
mod dev;
mod effects;
mod error;
mod export;
mod health;
mod import;
mod kv;
mod lock;
mod logs;
mod member;
mod module;
mod output;
mod progress;
mod recover;
mod restore;
mod serve;
mod skip;
mod status;
mod token;
mod unused;
mod up;
mod user;
mod value;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use balsa_client::endpoint::{LOCAL_DIRECTORY, SOCKETS_FILE_NAME, Source};
use balsa_client::{Client, ClientTls, Endpoint, Endpoints, Options};
use balsa_tls::Mode;
use clap::builder::Resettable;
use clap::parser::ValueSource;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use error::{Error, Exit, file_error};
use output::{Format, Terminal};

/// For `--version`. `-V` prints only the number.
const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("BALSA_BUILT_FROM"), ")");

const ABOUT: &str =
    "A replicated, durable, linearizable gRPC service whose logic is your WebAssembly module";

const AFTER_HELP: &str = "\
Exit codes:
  0  ok
  1  no: the key is absent, a condition did not hold, or a check failed
  2  wrong usage or configuration, or a local file cannot be read or written
  3  unavailable: no node answered in time, and the command was not run
  4  outcome unknown: the command may or may not have been run
  5  rejected by the module, or refused by the nodes, for example because a disk is full
  6  only of `serve`: the cluster has removed this node; a restart changes nothing

Without --endpoints, clients use the local cluster in --dir, else the one in .balsa or .balsa-dev
here or in a directory above, else 127.0.0.1:6000. Clients use TLS for https://HOST:PORT, and with
--ca or --cert for all endpoints.

Operators' commands (audit, backup, console, effects, export, import, logs, member, module push,
retry, drop, rows, edit and check --against-cluster) need a node's Unix socket or peer port. Without
--socket and --peers, they use the peer ports of the nodes at --endpoints, else the sockets of the
local cluster, else the socket of this machine's node (BALSA_CONFIG).";

/// For a call with all its retries.
const TIMEOUT: Duration = Duration::from_secs(10);
/// For the same while nothing has accepted a connection: the cluster may not have been started.
const FIRST_CONTACT_TIMEOUT: Duration = Duration::from_secs(2);
/// For what reads or writes the whole state.
const SLOW_TIMEOUT: Duration = Duration::from_secs(600);
/// For a stream that has begun, because it may be live.
const STREAM_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Debug, Parser)]
#[command(name = "balsa", version, long_version = VERSION, about = ABOUT, after_help = AFTER_HELP)]
#[command(arg_required_else_help = true)]
struct Args {
    #[command(flatten)]
    global: Global,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Global options")]
struct Global {
    /// Client ports of one or several nodes
    #[arg(
        long,
        global = true,
        env = "BALSA_ENDPOINTS",
        value_delimiter = ',',
        value_name = "HOST:PORT,..."
    )]
    endpoints: Vec<Endpoint>,
    /// Directory of a local cluster [default: .balsa]
    #[arg(long = "dir", global = true, env = "BALSA_DIR", value_name = "DIR")]
    local_dir: Option<PathBuf>,
    /// A node's Unix socket, for operators' commands and status
    #[arg(
        long,
        global = true,
        env = "BALSA_SOCKET",
        value_name = "PATH",
        conflicts_with = "peers"
    )]
    socket: Option<PathBuf>,
    /// Whether `status` asks at the socket: it is an argument, or there are no endpoints.
    #[arg(skip)]
    prefers_socket: bool,
    /// The flags on the command line that have had no effect so far.
    #[arg(skip)]
    unused: Vec<&'static str>,
    /// Peer ports of one or several nodes, for operators' commands
    #[arg(
        long,
        global = true,
        env = "BALSA_PEERS",
        value_delimiter = ',',
        value_name = "HOST:PORT,..."
    )]
    peers: Vec<Endpoint>,
    #[command(flatten)]
    credentials: Credentials,
    /// Timeout of a call with all its retries, such as 500ms or 1m; for a stream, until it begins
    /// [default: 10s; 2s while nothing listens]
    #[arg(long, global = true, value_name = "DURATION", value_parser = humantime::parse_duration)]
    timeout: Option<Duration>,
    /// Text for people, or protobuf JSON, in which bytes are base64
    #[arg(short, long, global = true, value_enum, default_value_t)]
    output: Format,
}

/// Keeps the global `--dir` out of a command that has a `--dir` of its own.
///
/// clap copies a global argument into each command that has none with its id, and shares the values
/// of all that have it. So the command's own flag needs another id, or `BALSA_DIR` would set it, and
/// this placeholder takes the global one. It cannot be typed, because `=` ends a flag's name.
fn no_global_dir() -> clap::Arg {
    clap::Arg::new("local_dir").long("dir=").hide(true)
}

// clap identifies arguments by their field, and subcommands have a field `key` too.
#[derive(Debug, Default, clap::Args)]
struct Credentials {
    /// The CAs of the nodes' certificates [default: those of the system]
    #[arg(long = "ca", global = true, env = "BALSA_CA", value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// This client's certificate
    #[arg(long = "cert", global = true, env = "BALSA_CERT", value_name = "FILE")]
    cert_file: Option<PathBuf>,
    /// The key of this client's certificate
    #[arg(long = "key", global = true, env = "BALSA_KEY", value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// The file with a bearer token: a JWT, or a token from balsa token new
    #[arg(long, global = true, env = "BALSA_TOKEN_FILE", value_name = "FILE")]
    token_file: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a node
    Serve(serve::Args),
    /// Run a local cluster in this terminal
    Up(up::Args),
    /// Run a module under development, swapped on each save
    Dev(dev::Args),
    /// Create, check, push and follow modules
    #[command(subcommand)]
    Module(module::Command),
    /// Check or show a configuration file
    #[command(subcommand)]
    Config(config::Command),
    /// Show the nodes of the cluster
    Status,
    /// Print a link to the web console
    Console(console::Args),
    /// Check whether one node is ready, for probes
    Health(health::Args),
    /// Create and check certificates
    #[command(subcommand)]
    Cert(cert::Command),
    /// Create tokens for clients
    #[command(subcommand)]
    Token(token::Command),
    /// Hash passwords of clients
    #[command(subcommand)]
    User(user::Command),
    /// List the commands in a node's log, or in an archive with all that they did
    Audit(audit::Args),
    /// Show and change the members of the cluster
    #[command(subcommand)]
    Member(member::Command),
    /// Show, retry, drop and pause the requests that modules send to targets
    #[command(subcommand)]
    Effects(effects::Command),
    /// Print the recent log lines, traps and finished effects of modules
    Logs(logs::Args),
    /// Store a value
    Put(kv::Put),
    /// Print a value; exit code 1 if the key is absent
    Get(kv::Get),
    /// Delete a key; exit code 1 if it is absent
    Delete(kv::Delete),
    /// Print keys and values
    List(kv::List),
    /// Print changes of keys as they come
    Watch(kv::Watch),
    /// Call any method of any module, with JSON
    Call(call::Args),
    /// Run a command while holding a lock, on one machine at a time
    Lock(lock::Args),
    /// Started by `balsa lock`, to end its command if it is killed
    #[command(hide = true)]
    LockGuard,
    /// Write values, read them back through every node, and compare the nodes' state
    Check(check::Args),
    /// Measure throughput and latency of the key/value store
    Bench(bench::Args),
    /// Write the whole state of the cluster to a file, keep an archive, or verify either
    Backup(backup::Args),
    /// Write the rows of modules as tables, for PostgreSQL, DuckDB or a spreadsheet
    Export(export::Args),
    /// Put rows from CSV or JSON lines into a module; the same command resumes
    Import(import::Args),
    /// Make an empty data directory the first node of a new cluster, from a backup or an archive
    Restore(restore::Args),
    /// Make a stopped node the only voter of a new cluster, after the majority is lost for good
    Recover(recover::Args),
    /// Skip a log entry that crashes every node
    SkipEntry(skip::Args),
    /// Print a shell's completion script; for bash: source <(balsa completions bash)
    Completions { shell: clap_complete::Shell },
    /// Write a man page for each command into a directory
    ManPages {
        /// Such as ~/.local/share/man/man1
        #[arg(value_name = "DIR")]
        dir: PathBuf,
    },
}

/// Runs this process's command.
pub(crate) fn main() -> ExitCode {
    run(std::env::args_os(), &mut Terminal::of_process())
}

/// Runs `balsa` with `arguments` (the first is the program's name) on `terminal`.
fn run(arguments: impl IntoIterator<Item = OsString>, terminal: &mut Terminal) -> ExitCode {
    let Args { global, command } = match parse(arguments) {
        Ok(args) => args,
        Err(error) => return terminal.usage(&error).into(),
    };
    terminal.format = global.output;
    // One thread for Raft and its peers: with a second, work stealing costs more than it brings
    // (docs/reference/performance.md). It is this one: nodes of `up` die with the thread that
    // started them.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a new process may open a few files");
    let mut session = Session { global, terminal, endpoints: None };
    session.expect_flags_of(&command);
    let result = runtime.block_on(dispatch(command, &mut session));
    // One that has failed may not have come to its flags.
    if result.is_ok() {
        session.warn_of_unused_flags("this command calls no node");
    }
    // A thread may still look up a host's name.
    runtime.shutdown_background();
    let Session { terminal, endpoints, .. } = session;
    match result.and_then(|exit| terminal.flush().map(|()| exit)) {
        Ok(exit) => exit.into(),
        // `balsa list | head` ends well.
        Err(Error::Output(error)) if error.kind() == std::io::ErrorKind::BrokenPipe => {
            ExitCode::SUCCESS
        }
        Err(error) => {
            let error = error.at(endpoints);
            terminal.error(&error);
            error.exit().into()
        }
    }
}

async fn dispatch(command: Command, session: &mut Session<'_>) -> Result<Exit, Error> {
    match command {
        Command::Serve(args) => serve::run(&args).await,
        Command::Up(args) => {
            let dir = session.global.local_dir.clone().unwrap_or_else(|| LOCAL_DIRECTORY.into());
            up::run(&args, &dir, None, session).await
        }
        Command::Dev(args) => dev::run(&args, session).await,
        Command::Module(command) => module::run(command, session).await,
        Command::Config(command) => config::run(command, session.terminal),
        Command::Status => status::run(session).await,
        Command::Console(args) => console::run(&args, session).await,
        Command::Health(args) => health::run(&args, session).await,
        Command::Cert(command) => cert::run(command, session.terminal),
        Command::Token(command) => token::run(command, session.terminal),
        Command::User(command) => user::run(command, session.terminal),
        Command::Audit(args) => audit::run(&args, session).await,
        Command::Member(command) => member::run(command, session).await,
        Command::Effects(command) => effects::run(command, session).await,
        Command::Logs(args) => logs::run(&args, session).await,
        Command::Put(args) => kv::put(&args, session).await,
        Command::Get(args) => kv::get(&args, session).await,
        Command::Delete(args) => kv::delete(&args, session).await,
        Command::List(args) => kv::list(&args, session).await,
        Command::Watch(args) => kv::watch(&args, session).await,
        Command::Call(args) => call::run(&args, session).await,
        Command::Lock(args) => lock::run(&args, session).await,
        Command::LockGuard => lock::guard::run(session.terminal).await,
        Command::Check(args) => check::run(&args, session).await,
        Command::Bench(args) => bench::run(&args, session).await,
        Command::Backup(args) => backup::run(&args, session).await,
        Command::Export(args) => export::run(&args, session).await,
        Command::Import(args) => import::run(args, session).await,
        Command::Restore(args) => restore::run(&args, session.terminal).await,
        Command::Recover(args) => recover::run(&args, session.terminal).await,
        Command::SkipEntry(args) => {
            let terminal = &mut *session.terminal;
            module::on_a_deep_stack(|| skip::run(&args, terminal))
        }
        Command::Completions { shell } => {
            // Into memory first: the generator panics if a pipe is closed.
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Args::command(), "balsa", &mut script);
            session.terminal.out.write_all(&script)?;
            Ok(Exit::Ok)
        }
        Command::ManPages { dir } => {
            let path = session.terminal.directory.join(&dir);
            std::fs::create_dir_all(&path).map_err(file_error("create", &dir))?;
            clap_mangen::generate_to(Args::command(), path).map_err(file_error("write", dir))?;
            Ok(Exit::Ok)
        }
    }
}

fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<Args, clap::Error> {
    let mut command = without_empty_variables(Args::command());
    let mut matches = command.try_get_matches_from_mut(arguments)?;
    let prefers_socket = matches.value_source("socket") > matches.value_source("endpoints")
        || matches.value_source("socket") == Some(ValueSource::CommandLine);
    let unused = unused::given(&matches);
    let args = Args::from_arg_matches_mut(&mut matches);
    let Args { global, command } = args.map_err(|error| error.format(&mut command))?;
    Ok(Args { global: Global { prefers_socket, unused, ..global }, command })
}

/// Ignores empty variables: scripts and manifests set them for values that they do not have.
fn without_empty_variables(command: clap::Command) -> clap::Command {
    let command = command.mut_args(|arg| {
        let value = arg.get_env().and_then(std::env::var_os);
        if value.is_some_and(|value| value.is_empty()) { arg.env(Resettable::Reset) } else { arg }
    });
    command.mut_subcommands(without_empty_variables)
}

/// Makes files and directories that this process creates accessible to its user only.
fn keep_private() {
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o077));
}

/// What a subcommand works with.
struct Session<'a> {
    global: Global,
    terminal: &'a mut Terminal,
    /// Where the last client connects to.
    endpoints: Option<Endpoints>,
}

impl Session<'_> {
    /// A client of the modules and of what may be asked without being an operator.
    fn client(&mut self) -> Result<Client, Error> {
        self.client_within(TIMEOUT)
    }

    /// The same, whose calls have `timeout` unless `--timeout` is given.
    fn client_within(&mut self, timeout: Duration) -> Result<Client, Error> {
        let (given, dir) = (&self.global.endpoints, self.global.local_dir.as_deref());
        let endpoints = Endpoints::find(given, dir, &self.terminal.directory)?;
        self.uses(&[if given.is_empty() { "dir" } else { "endpoints" }]);
        Ok(self.connect(endpoints, timeout))
    }

    /// A client for operators, whose calls have `timeout` unless `--timeout` is given.
    async fn operator(&mut self, timeout: Duration) -> Result<Client, Error> {
        let endpoints = self.operators_endpoints().await?;
        Ok(self.connect(endpoints, timeout))
    }

    /// A client for the status and the history, which tell an operator more.
    async fn observer(&mut self) -> Result<Client, Error> {
        if self.global.prefers_socket { self.operator(TIMEOUT).await } else { self.client() }
    }

    fn connect(&mut self, mut endpoints: Endpoints, timeout: Duration) -> Client {
        self.uses(&["ca", "cert", "key", "token-file", "timeout"]);
        let nodes: Vec<_> = endpoints.list.iter().map(ToString::to_string).collect();
        self.warn_of_unused_flags(&format!("this command calls {}", nodes.join(", ")));
        let tls = self.tls(&endpoints);
        // In the file of a local cluster, the endpoints themselves show whether they use TLS.
        let is_file = matches!(endpoints.source, Source::File(_));
        if !is_file && (tls.ca.is_some() || tls.cert.is_some() || tls.key.is_some()) {
            endpoints.list = endpoints.list.into_iter().map(Endpoint::with_tls).collect();
        }
        let token = self.global.credentials.token_file.as_ref();
        let token = token.map(|file| self.terminal.directory.join(file));
        let given = self.global.timeout;
        let options = Options::new(endpoints.list.clone(), given.unwrap_or(timeout));
        self.endpoints = Some(endpoints);
        let first_contact = given.unwrap_or(FIRST_CONTACT_TIMEOUT);
        let stream_timeout = Some(STREAM_TIMEOUT);
        Client::new(Options { first_contact, stream_timeout, tls, token, ..options })
    }

    /// The given files. For nodes on this machine, the location of the CA is known.
    fn tls(&self, endpoints: &Endpoints) -> ClientTls {
        let Credentials { ca_file, cert_file, key_file, .. } = &self.global.credentials;
        let path = |file: &Option<PathBuf>| Some(self.terminal.directory.join(file.as_ref()?));
        let local = || {
            let dir = match &endpoints.source {
                Source::File(path) => path.with_file_name(up::TLS_DIRECTORY),
                Source::Default => {
                    let tls = serve::Args::of_environment().configuration().ok()?.tls;
                    if let (Some(ca), Mode::Required) = (tls.clients_ca, tls.clients) {
                        return Some(self.terminal.directory.join(ca));
                    }
                    tls.dir.filter(|_| tls.clients == Mode::Required)?
                }
                _ => return None,
            };
            Some(self.terminal.directory.join(dir).join("ca.crt")).filter(|ca| ca.exists())
        };
        ClientTls { ca: path(ca_file).or_else(local), cert: path(cert_file), key: path(key_file) }
    }

    async fn operators_endpoints(&mut self) -> Result<Endpoints, Error> {
        self.uses(&["socket", "peers"]);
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
            let list = self.client()?.peers().await?;
            let found = Endpoints { list, source: Source::Peers };
            return if found.list.is_empty() { Err(Error::NoPeers) } else { Ok(found) };
        }
        self.uses(&["dir"]);
        if let Some(local) =
            Endpoints::in_file(SOCKETS_FILE_NAME, self.global.local_dir.as_deref(), &directory)?
        {
            return Ok(local);
        }
        let here = serve::Args::of_environment().configuration()?;
        let list = vec![Endpoint::Socket(directory.join(here.node.socket))];
        Ok(Endpoints { list, source: Source::Configuration })
    }
}

#[cfg(test)]
mod tests;
