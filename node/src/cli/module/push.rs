//! `balsa module push FILE`: makes a module active, without files.
//!
//! A push stays in force until the module's file has other code.

use std::path::PathBuf;

use balsa_protocol::admin::ModulePushRequest;

use super::verdict::Overrides;
use crate::common::code::read_file;
use crate::common::push::{UNLIMITED, pushed_by, report};
use crate::common::{Error, Exit, Session};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// A .wasm file, or a .wasm.zst
    #[arg(value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    overrides: Overrides,
    /// For a hotfix: review only the module's compatibility, migrations and conversions
    #[arg(long)]
    skip_trial: bool,
    /// Do not wait for this node; a majority must be ready
    #[arg(long, value_name = "NODE")]
    without: Vec<String>,
}

pub(super) async fn run(args: &Args, session: &mut Session<'_>) -> Result<Exit, Error> {
    let file = read_file(&args.file, session.terminal)?;
    let client = session.operator(UNLIMITED).await?;
    let request = ModulePushRequest {
        skip_trial: args.skip_trial,
        without: args.without.clone(),
        pushed_by: pushed_by(),
        wasm: file.into(),
        ..args.overrides.request()
    };
    report(&client, request, session).await
}
