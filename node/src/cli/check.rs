//! `balsa check`: writes values, reads them back through every node, and compares the nodes.

use balsa_protocol::limits::VALUE_BYTES_MAX;

use crate::common::check::{self, Options, PREFIX, VALUES};
use crate::common::{Error, Exit, Session};

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// How many values to write
    #[arg(long, value_name = "N", default_value_t = VALUES)]
    values: u32,
    /// Bytes of each value [default: 64]
    #[arg(long, value_name = "BYTES")]
    #[arg(value_parser = clap::value_parser!(u32).range(..=VALUE_BYTES_MAX as i64))]
    size: Option<u32>,
    /// What the keys begin with; only those that this check writes are deleted at the end
    #[arg(long, default_value = PREFIX)]
    prefix: String,
    /// Also compare a hash of all that the nodes store, within 10 minutes or --timeout
    #[arg(long)]
    deep: bool,
}

pub(super) async fn run(args: Args, session: &mut Session<'_>) -> Result<Exit, Error> {
    let Args { values, size, prefix, deep } = args;
    check::run(&Options { values, size, prefix, deep }, session).await
}
