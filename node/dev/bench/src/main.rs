//! Measures the key/value store, or etcd, and prints JSON. `make bench` runs it against local
//! clusters.
//!
//! It has the load generator of `balsa bench` ([`balsa_client::load`]), and adds etcd, streams,
//! watchers, effects and the transfers of `modules/ledger`.

mod apply;
mod bookings;
mod calls;
mod effects;
mod etcd;
mod failover;
mod figures;
mod fill;
mod fuzz;
mod http;
mod keys;
mod live;
mod load;
mod pages;
mod shop;
mod target;
mod tpcc;
mod transfers;
mod updates;
mod watch;

use anyhow::Result;
use clap::Parser;

/// Nodes use the same allocator, which matters for [`apply`].
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Debug, Parser)]
#[command(version, about = "Measures the key/value store, or etcd, and prints JSON")]
enum Command {
    /// Write every key once; gets need the keys
    Fill(fill::Args),
    /// Send puts and gets in a closed loop: each reply triggers the next request
    Load(load::Args),
    /// Put watched keys, and measure how long the changes take to arrive. Run `balsa watch` first:
    /// it enables the history that this needs
    Watch(watch::Args),
    /// Open live queries of keys that are never put, and hold them until Ctrl-C
    Live(live::Args),
    /// Open pages with live queries of node/dev/bench/relay; each line of input, such as 60s, is a
    /// time of writes
    Pages(pages::Args),
    /// Print the keys of the issuer whose tokens those pages have
    Issuer,
    /// Transfers of modules/ledger, with idempotency keys; in etcd, by compare-and-swap
    #[command(subcommand)]
    Transfers(transfers::Command),
    /// Call the methods of node/dev/bench/shop, in JSON over HTTP/1.1, and check the answers
    Shop(shop::Args),
    /// A load that is derived from TPC-C, for node/dev/bench/tpcc and for PostgreSQL
    #[command(subcommand)]
    Tpcc(tpcc::Command),
    /// Update keys by compare-and-swap through etcd's API, as Kubernetes does; needs `fill`
    Updates(updates::Args),
    /// Send commands of node/dev/bench/relay that each have an effect, and serve their target
    Effects(effects::Args),
    /// Hold and pay seats of modules/booking as the customer ann, and serve its target
    Bookings(bookings::Args),
    /// Apply puts in this process, as commands and as calls of another module
    Calls {
        /// The .wasm file of node/dev/bench/relay
        relay: std::path::PathBuf,
    },
    /// Connect, wait for a line of input, and then try to put a key until that succeeds
    Failover(target::Target),
    /// Apply puts in this process, with the module and with native code
    Apply,
    /// Apply puts with idempotency keys in this process, at this apply version and the previous one
    Keys(keys::Args),
    /// Search for bugs of a module, and apply the same entries with the engine alone
    Fuzz(fuzz::Args),
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let figures = match Command::parse() {
        Command::Fill(args) => return fill::run(&args).await,
        Command::Load(args) => load::run(&args).await?,
        Command::Watch(args) => watch::run(&args).await?,
        Command::Live(args) => return live::run(&args).await,
        Command::Pages(args) => return pages::run(&args).await,
        Command::Issuer => pages::Issuer::new().keys(),
        Command::Transfers(command) => command.run().await?,
        Command::Shop(args) => shop::run(&args).await?,
        Command::Tpcc(command) => command.run().await?,
        Command::Updates(args) => updates::run(&args).await?,
        Command::Effects(args) => effects::run(&args).await?,
        Command::Bookings(args) => bookings::run(&args).await?,
        Command::Calls { relay } => calls::run(&relay)?,
        Command::Failover(target) => failover::run(&target).await?,
        Command::Apply => apply::run()?,
        Command::Keys(args) => keys::run(&args)?,
        Command::Fuzz(args) => fuzz::run(&args)?,
    };
    println!("{figures}");
    Ok(())
}
