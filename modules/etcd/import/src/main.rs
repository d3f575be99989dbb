//! `balsa-etcd-import`: copies a running etcd into the module `etcd`, and back
//! (docs/operating/etcd.md#moving-from-etcd-and-back).

mod connection;
mod export;
mod guard;
mod import;
mod load;
mod password;
mod read;

#[allow(dead_code, unreachable_pub, clippy::all, rustdoc::all)]
mod proto {
    include!(concat!(env!("OUT_DIR"), "/protos.rs"));
}

use std::io::{Write, stdout};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use balsa_tls::ClientTls;
use clap::Parser;

use connection::{BALSA, Connection, ETCD, IMPORTING};

/// Copies keys, history and leases from an etcd to an empty Balsa cluster with the module etcd,
/// and verifies the copy. --export is the way back. Stop the source's clients first. The source is
/// only read.
#[derive(Debug, Parser)]
#[command(version)]
struct Args {
    /// The source, a member of etcd: HOST:PORT, or https://HOST:PORT
    #[arg(long, value_name = "URL")]
    from: String,
    /// The CA of the source's certificate [default: the system's]
    #[arg(long, value_name = "FILE")]
    from_ca: Option<PathBuf>,
    /// A client certificate for the source
    #[arg(long, value_name = "FILE", requires = "from_key")]
    from_cert: Option<PathBuf>,
    /// Its key
    #[arg(long, value_name = "FILE", requires = "from_cert")]
    from_key: Option<PathBuf>,
    /// A user of the source. The password comes from the file, from BALSA_ETCD_FROM_PASSWORD, or
    /// from a prompt
    #[arg(long, value_name = "NAME")]
    from_user: Option<String>,
    /// A file with that user's password
    #[arg(long, value_name = "FILE", requires = "from_user")]
    from_password_file: Option<PathBuf>,
    /// The target, a node of Balsa: HOST:PORT, or https://HOST:PORT
    #[arg(long, value_name = "URL")]
    to: String,
    /// The CA of the target's certificate [default: the system's]
    #[arg(long, value_name = "FILE")]
    to_ca: Option<PathBuf>,
    /// A client certificate for the target
    #[arg(long, value_name = "FILE", requires = "to_key")]
    to_cert: Option<PathBuf>,
    /// Its key
    #[arg(long, value_name = "FILE", requires = "to_cert")]
    to_key: Option<PathBuf>,
    /// A user of the target. The password comes from the file, from BALSA_ETCD_TO_PASSWORD, or
    /// from a prompt
    #[arg(long, value_name = "NAME")]
    to_user: Option<String>,
    /// A file with that user's password
    #[arg(long, value_name = "FILE", requires = "to_user")]
    to_password_file: Option<PathBuf>,
    /// Copy keys and leases the other way: --from is Balsa, and --to an empty etcd
    #[arg(long, conflicts_with = "no_history")]
    export: bool,
    /// Copy even if the source needs a password or a certificate, and the target does not
    #[arg(long)]
    allow_open: bool,
    /// Copy only the newest revision, as if etcd had just been compacted
    #[arg(long)]
    no_history: bool,
    /// How long to wait for an answer, and to retry a call
    #[arg(long, value_name = "DURATION", default_value = "60s")]
    #[arg(value_parser = humantime::parse_duration)]
    timeout: Duration,
}

async fn run(args: Args) -> anyhow::Result<()> {
    let from_login = password::login("from", args.from_user, args.from_password_file)?;
    let to_login = password::login("to", args.to_user, args.to_password_file)?;
    let (from, to) = if args.export { (BALSA, ETCD) } else { (ETCD, IMPORTING) };
    let tls = ClientTls { ca: args.from_ca, cert: args.from_cert, key: args.from_key };
    let source = Connection::open(from, "from", &args.from, tls, from_login, args.timeout).await?;
    let tls = ClientTls { ca: args.to_ca, cert: args.to_cert, key: args.to_key };
    let target = Connection::open(to, "to", &args.to, tls, to_login, args.timeout).await?;
    if !args.allow_open {
        let remedy = if args.export {
            "use `etcdctl auth enable` or etcd's --client-cert-auth"
        } else {
            "close it with [[allow]] rules in balsa.toml"
        };
        guard::expect_no_exposure(&source, &target, remedy).await?;
    }
    if args.export {
        export::run(&source, &target).await
    } else {
        import::run(&source, &target, !args.no_history).await
    }
}

/// A closed pipe does not end the copy.
fn say(line: &str) {
    let _ = writeln!(stdout(), "{line}");
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let Err(error) = run(Args::parse()).await else { return ExitCode::SUCCESS };
    eprintln!("error: {error:#}");
    ExitCode::FAILURE
}
