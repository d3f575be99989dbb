//! Measures the key/value store, or etcd, and prints JSON. `make bench` runs it against local
//! clusters.
//!
//! It has the load generator of `balsa bench` ([`balsa_client::load`]), and adds etcd, streams and
//! watchers.

mod apply;
mod etcd;
mod figures;
mod load;
mod stores;
mod target;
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
    Fill(target::Target),
    /// Send puts and gets in a closed loop: each reply triggers the next request
    Load(load::Args),
    /// Put watched keys, and measure how long the changes take to arrive. Run `balsa watch` first:
    /// it enables the history that this needs
    Watch(watch::Args),
    /// Apply puts in this process, with the module and with native code
    Apply,
    /// Apply puts and run gets in this process, with the built-in store and another build of it
    Stores {
        /// Its .wasm file
        other: std::path::PathBuf,
    },
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let figures = match Command::parse() {
        Command::Fill(target) => return load::fill(&target).await,
        Command::Load(args) => load::run(&args).await?,
        Command::Watch(args) => watch::run(&args).await?,
        Command::Apply => apply::run()?,
        Command::Stores { other } => stores::run(&other)?,
    };
    println!("{figures}");
    Ok(())
}
