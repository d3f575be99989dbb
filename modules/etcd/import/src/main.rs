//! `balsa-etcd-import`: copies a running etcd into the module `etcd` (docs/operating/etcd.md).

mod connection;
mod copy;
mod load;
mod read;

#[allow(dead_code, unreachable_pub, clippy::all, rustdoc::all)]
mod proto {
    include!(concat!(env!("OUT_DIR"), "/protos.rs"));
}

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use balsa_tls::ClientTls;
use clap::Parser;

use connection::{BALSA, Connection, ETCD};

/// Copies keys, history and leases from an etcd to an empty Balsa cluster with the module etcd,
/// and verifies the copy. Stop etcd's clients first. etcd is only read.
#[derive(Debug, Parser)]
#[command(version)]
struct Args {
    /// A member of etcd: HOST:PORT, or https://HOST:PORT
    #[arg(long, value_name = "URL")]
    from: String,
    /// The CA of etcd's certificate [default: the system's]
    #[arg(long, value_name = "FILE")]
    from_ca: Option<PathBuf>,
    /// A client certificate for etcd
    #[arg(long, value_name = "FILE", requires = "from_key")]
    from_cert: Option<PathBuf>,
    /// Its key
    #[arg(long, value_name = "FILE", requires = "from_cert")]
    from_key: Option<PathBuf>,
    /// A node of Balsa: HOST:PORT, or https://HOST:PORT
    #[arg(long, value_name = "URL")]
    to: String,
    /// The CA of Balsa's certificate [default: the system's]
    #[arg(long, value_name = "FILE")]
    to_ca: Option<PathBuf>,
    /// A client certificate for Balsa
    #[arg(long, value_name = "FILE", requires = "to_key")]
    to_cert: Option<PathBuf>,
    /// Its key
    #[arg(long, value_name = "FILE", requires = "to_cert")]
    to_key: Option<PathBuf>,
    /// Copy only the newest revision, as if etcd had just been compacted
    #[arg(long)]
    no_history: bool,
    /// How long to wait for an answer, and to retry a call
    #[arg(long, value_name = "DURATION", default_value = "60s")]
    #[arg(value_parser = humantime::parse_duration)]
    timeout: Duration,
}

async fn run(args: Args) -> anyhow::Result<()> {
    let tls = ClientTls { ca: args.from_ca, cert: args.from_cert, key: args.from_key };
    let source = Connection::open(ETCD, &args.from, tls, args.timeout).await?;
    let tls = ClientTls { ca: args.to_ca, cert: args.to_cert, key: args.to_key };
    let target = Connection::open(BALSA, &args.to, tls, args.timeout).await?;
    copy::run(&source, &target, !args.no_history).await
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let Err(error) = run(Args::parse()).await else { return ExitCode::SUCCESS };
    eprintln!("error: {error:#}");
    ExitCode::FAILURE
}
