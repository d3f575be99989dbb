//! The command line: `balsa serve`, `up` and `dev` run nodes, everything else is a client or works
//! on the files of a stopped node.
//!
//! One file per family of subcommands, each with its arguments and a function that ends with an
//! [`Exit`] or an [`Error`]. Streams, terminal and working directory come in through [`Terminal`],
//! so that tests run commands in their own process, against a fake node.
//!
//! A command parses, calls and prints. It imports no other: what two need is in [`crate::common`].

mod audit;
mod backup;
mod begin_anew;
mod bench;
mod call;
mod cert;
mod check;
mod close;
mod config;
mod console;
mod dev;
mod drop_responses;
mod effects;
mod export;
mod health;
mod help;
mod import;
mod kv;
mod lock;
mod logs;
mod member;
mod module;
mod recover;
mod restore;
mod serve;
mod skip;
mod status;
mod token;
mod up;
mod user;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::builder::Resettable;
use clap::error::ErrorKind;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::common::code::on_a_deep_stack;
use crate::common::session::Global;
use crate::common::{Error, Exit, Session, Terminal, file_error, node, unused};

/// For `--version`. `-V` prints only the number.
const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("BALSA_BUILT_FROM"), ")");

const ABOUT: &str =
    "A replicated, durable, linearizable gRPC service whose logic is your WebAssembly module";

const AFTER_HELP: &str = "\
Exit codes:
  0  ok
  1  no: the key is absent, a condition was not met, or a check failed
  2  wrong usage or configuration, or a local file cannot be read or written
  3  unavailable: no node responded in time, and the command was not run
  4  outcome unknown: the command may or may not have been run
  5  rejected by the module, or by the nodes, for example because a disk is full
  6  only of `serve`: the cluster has removed this node; a restart changes nothing

Without --endpoints, clients use the local cluster in --dir, else the one in .balsa or .balsa-dev
here or in a directory above, else this machine's node (BALSA_CONFIG), else 127.0.0.1:6000. Clients
use TLS for https://HOST:PORT, and with --ca or --cert for all endpoints.

Admin commands (audit, backup, close, console, drop-responses, effects, export, import, logs,
member, module push, retry, drop, rows, edit, check --against-cluster, and recover --all) need a
node's Unix socket or peer port. Without --socket and --peers, they use the peer ports of the nodes
at --endpoints, else the sockets of the local cluster, else the socket of this machine's node
(BALSA_CONFIG).

Any of --endpoints, --dir, --socket and --peers overrides the variables of all four. A command that
cannot use the address that it was given fails, and tries no other.";

#[derive(Debug, Parser)]
#[command(name = "balsa", version, long_version = VERSION, about = ABOUT, after_help = AFTER_HELP)]
#[command(arg_required_else_help = true)]
struct Args {
    #[command(flatten)]
    global: Global,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a node
    Serve(node::Args),
    /// Run a local cluster in this terminal
    Up(up::Args),
    /// Run a module under development, and redeploy it on each save
    Dev(dev::Args),
    /// Create, test, deploy and inspect modules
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
    /// Show who would lose access, and then close an open cluster to strangers
    Close(close::Args),
    /// Create and check certificates
    #[command(subcommand)]
    Cert(cert::Command),
    /// Create tokens for clients
    #[command(subcommand)]
    Token(token::Command),
    /// Hash passwords of clients
    #[command(subcommand)]
    User(user::Command),
    /// List the commands in a node's log, or those in an archive with their results
    Audit(audit::Args),
    /// Show and change the members of the cluster
    #[command(subcommand)]
    Member(member::Command),
    /// Show, retry, drop and pause the requests that modules send to targets
    #[command(subcommand)]
    Effects(effects::Command),
    /// Delete the responses that are stored for retries, and keep their idempotency keys
    DropResponses(drop_responses::Args),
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
    /// Print a new idempotency key, a UUIDv7, for `call --idempotency-key` or curl
    NewKey,
    /// Run a command while holding a lock, on one machine at a time
    Lock(lock::Args),
    /// Started by `balsa lock`, to end its command if it is killed
    #[command(hide = true)]
    LockGuard,
    /// Write values, read them back through every node, and compare the nodes' state
    Check(check::Args),
    /// Measure throughput and latency of the key/value module
    Bench(bench::Args),
    /// Write the whole state of the cluster to a file, keep an archive, or verify either
    Backup(backup::Args),
    /// Write the rows of modules as tables, for PostgreSQL, DuckDB or a spreadsheet
    Export(export::Args),
    /// Import rows from CSV or JSON into a module; run it again to resume
    Import(import::Args),
    /// Restore a backup or an archive into an empty data directory, as a new cluster
    Restore(restore::Args),
    /// Begin a new cluster from one node, if a majority is lost or volumes were restored
    Recover(recover::Args),
    /// Let empty nodes begin a cluster even if their archive has another or is unreadable
    BeginAnew(node::Args),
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
    let mut session = Session::new(global, terminal);
    let result = expect_flags_of(&command, &mut session)
        .and_then(|()| runtime.block_on(dispatch(command, &mut session)));
    // One that has failed may not have come to its flags.
    if result.is_ok() {
        session.warn_of_unused_flags("this command calls no node");
    }
    // A thread may still look up a host's name.
    runtime.shutdown_background();
    match result.and_then(|exit| session.terminal.flush().map(|()| exit)) {
        Ok(exit) => exit.into(),
        // `balsa list | head` ends well.
        Err(Error::Output(error)) if error.kind() == std::io::ErrorKind::BrokenPipe => {
            ExitCode::SUCCESS
        }
        Err(error) => {
            let error = session.advise(error);
            session.terminal.error(&error);
            error.exit().into()
        }
    }
}

async fn dispatch(command: Command, session: &mut Session<'_>) -> Result<Exit, Error> {
    match command {
        Command::Serve(args) => serve::run(&args).await,
        Command::Up(args) => up::run(&args, session).await,
        Command::Dev(args) => dev::run(&args, session).await,
        Command::Module(command) => module::run(command, session).await,
        Command::Config(command) => config::run(command, session.terminal),
        Command::Status => status::run(session).await,
        Command::Console(args) => console::run(&args, session).await,
        Command::Health(args) => health::run(&args, session).await,
        Command::Close(args) => close::run(&args, session).await,
        Command::Cert(command) => cert::run(command, session.terminal),
        Command::Token(command) => token::run(command, session.terminal),
        Command::User(command) => user::run(command, session.terminal),
        Command::Audit(args) => audit::run(&args, session).await,
        Command::Member(command) => member::run(command, session).await,
        Command::Effects(command) => effects::run(command, session).await,
        Command::DropResponses(args) => drop_responses::run(&args, session).await,
        Command::Logs(args) => logs::run(&args, session).await,
        Command::Put(args) => kv::put(&args, session).await,
        Command::Get(args) => kv::get(&args, session).await,
        Command::Delete(args) => kv::delete(&args, session).await,
        Command::List(args) => kv::list(&args, session).await,
        Command::Watch(args) => kv::watch(&args, session).await,
        Command::Call(args) => call::run(&args, session).await,
        Command::NewKey => call::new_key(session.terminal),
        Command::Lock(args) => lock::run(&args, session).await,
        Command::LockGuard => lock::guard::run(session.terminal).await,
        Command::Check(args) => check::run(args, session).await,
        Command::Bench(args) => bench::run(&args, session).await,
        Command::Backup(args) => backup::run(&args, session).await,
        Command::Export(args) => export::run(&args, session).await,
        Command::Import(args) => import::run(args, session).await,
        Command::Restore(args) => restore::run(&args, session.terminal).await,
        Command::Recover(args) => recover::run(&args, session).await,
        Command::BeginAnew(args) => begin_anew::run(&args, session.terminal),
        Command::SkipEntry(args) => {
            let terminal = &mut *session.terminal;
            on_a_deep_stack(|| skip::run(&args, terminal))
        }
        Command::Completions { shell } => {
            // Into memory first: the generator panics if a pipe is closed.
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut definition(), "balsa", &mut script);
            session.terminal.out.write_all(&script)?;
            Ok(Exit::Ok)
        }
        Command::ManPages { dir } => {
            let path = session.terminal.directory.join(&dir);
            std::fs::create_dir_all(&path).map_err(file_error("create", &dir))?;
            clap_mangen::generate_to(definition(), path).map_err(file_error("write", dir))?;
            Ok(Exit::Ok)
        }
    }
}

/// Warns at once of unused flags, for commands that run long or act before they connect.
fn expect_flags_of(command: &Command, session: &mut Session<'_>) -> Result<(), Error> {
    let (used, why): (&[&str], _) = match command {
        Command::Recover(args) if args.all => return Ok(()),
        Command::Serve(node)
        | Command::Restore(restore::Args { node, .. })
        | Command::Recover(recover::Args { node, .. })
        | Command::BeginAnew(node)
        | Command::SkipEntry(skip::Args { node, .. }) => {
            if session.global.has_destination_flag() && *node == node::Args::of_environment() {
                return Err(Error::Usage(
                    "this command works on a node's files, which --endpoints, --dir, --socket and \
                     --peers do not name; use --config, --name or --data-dir",
                ));
            }
            (&[], "a node's settings come from --config, --name, --data-dir and variables")
        }
        Command::Up(_) => (&["dir", "timeout"], "this command runs a cluster of its own"),
        Command::Dev(_) => (&["timeout"], "this command runs a cluster of its own"),
        Command::Health(args) if args.http.is_some() => {
            (&["timeout"], "this command asks the node at --http")
        }
        // It fails, so the address is not ignored.
        Command::Health(_) if health::lacks_address(session) => return Ok(()),
        Command::Health(_) => (&["dir", "timeout"], "this command asks a node's HTTP port"),
        _ => return Ok(()),
    };
    session.uses(used);
    session.warn_of_unused_flags(why);
    Ok(())
}

/// All commands with their help.
fn definition() -> clap::Command {
    help::complete(Args::command())
}

fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<Args, clap::Error> {
    let mut command = without_empty_variables(definition());
    let arguments = Vec::from_iter(arguments);
    let matches = command.try_get_matches_from_mut(&arguments);
    let mut matches = matches.map_err(|error| help::suggest_nested(error, &command, &arguments))?;
    let unused = unused::given(&matches);
    let args = Args::from_arg_matches_mut(&mut matches);
    let mut args = args.map_err(|error| error.format(&mut command))?;
    args.global.unused = unused;

    // The directory of `up` is where it creates a cluster, whatever addresses it is given.
    if !matches!(args.command, Command::Up(_)) {
        args.global.forget_overridden_variables();
    }
    if args.global.has_socket_and_peers() {
        let why = "--socket (or BALSA_SOCKET) cannot be used with --peers (or BALSA_PEERS)";
        return Err(command.error(ErrorKind::ArgumentConflict, why));
    }
    Ok(args)
}

/// Ignores empty variables: scripts and manifests set them for values that they do not have.
fn without_empty_variables(command: clap::Command) -> clap::Command {
    let command = command.mut_args(|arg| {
        let value = arg.get_env().and_then(std::env::var_os);
        if value.is_some_and(|value| value.is_empty()) { arg.env(Resettable::Reset) } else { arg }
    });
    command.mut_subcommands(without_empty_variables)
}

#[cfg(test)]
mod tests;
