//! A workload that is derived from TPC-C: its first rows, and its clients. The same code drives
//! Balsa and PostgreSQL, so both get the same mix and are measured in the same way.
//!
//! Numbers such as 2.4.1 are clauses of the TPC-C specification, revision 5.11.

mod arrivals;
mod clients;
mod postgres;
mod random;
mod rows;
mod server;
mod transactions;

use std::path::PathBuf;

use anyhow::Result;
use serde_json::{Value, json};

/// Of each warehouse.
const DISTRICTS: u32 = 10;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Write the first rows of the nine tables, as CSV files that both systems read
    Rows {
        directory: PathBuf,
        #[command(flatten)]
        size: Size,
    },
    /// Send the five transactions. A call that fails unexpectedly ends the load
    Load(clients::Args),
}

impl Command {
    pub(crate) async fn run(&self) -> Result<Value> {
        match self {
            Self::Rows { directory, size } => Ok(json!({ "rows": rows::write(directory, *size)? })),
            Self::Load(args) => clients::run(args).await,
        }
    }
}

// No doc comment: clap would show it as the description of each command.
#[derive(Debug, Clone, Copy, clap::Args)]
pub(crate) struct Size {
    /// Each has about half a million rows
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=1000))]
    warehouses: u32,
    /// Divide the numbers of items, customers and orders by this, for a quick test
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100))]
    shrink: u32,
}

impl Size {
    fn items(self) -> u32 {
        100_000 / self.shrink
    }

    /// Of each district. The district begins with as many orders.
    fn customers(self) -> u32 {
        3000 / self.shrink
    }

    /// How many different last names the customers of a district have.
    fn last_names(self) -> u32 {
        1000 / self.shrink
    }
}
