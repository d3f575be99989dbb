//! `balsa up`: a cluster in one terminal, for development and for a first look.

use balsa_client::endpoint::LOCAL_DIRECTORY;

use crate::common::local::{self, Plan, Runner, Welcome};
use crate::common::{Error, Exit, Session, check};

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    cluster: local::Args,
    /// Run `balsa check` when the cluster is ready
    #[arg(long)]
    check: bool,
    /// Stop after that check, with its exit code
    #[arg(long, requires = "check")]
    once: bool,
}

pub(super) async fn run(args: &Args, session: &mut Session<'_>) -> Result<Exit, Error> {
    let dir = session.global.local_dir.clone().unwrap_or_else(|| LOCAL_DIRECTORY.into());
    let plan = Plan::new(&args.cluster, &dir)?;

    local::run(&plan, Runner::Up, session, async |log, session| {
        if args.check {
            let checked = check::run(&check::Options::default(), session).await;
            if args.once {
                return checked;
            }
            if let Err(error) = checked {
                log.say(&error.to_string());
            }
        }

        welcome(&plan).print(&plan, session).await?;
        std::future::pending().await
    })
    .await
}

fn welcome(plan: &Plan) -> Welcome {
    let store = ["put hello world", "get hello", "watch"];
    let tries = if plan.modules.is_empty() { &store[..] } else { &[] };
    let tries = tries.iter().chain(&["status", "call --list"]);
    Welcome { head: plan.ready_line(), tries: tries.map(ToString::to_string).collect() }
}
