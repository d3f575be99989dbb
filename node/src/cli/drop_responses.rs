//! `balsa drop-responses`: deletes the responses that are stored for retries, to erase a person.

use std::time::Duration;

use serde_json::json;

use crate::common::{Error, Exit, Session};

/// A call may wait for an election.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Confirm that retries of earlier commands will only learn that those have succeeded
    #[arg(long)]
    yes: bool,
}

pub(super) async fn run(args: &Args, session: &mut Session<'_>) -> Result<Exit, Error> {
    if !args.yes {
        return Err(Error::Usage(
            "this drops the stored responses of all callers, for good; pass --yes to confirm",
        ));
    }

    let client = session.operator(TIMEOUT).await?;
    let mut has_more = client.drop_responses(false).await?;
    while has_more {
        has_more = client.drop_responses(true).await?;
    }
    let done =
        "dropped all stored responses; their idempotency keys still keep retries from running";
    session.terminal.result(&json!({ "dropped": true }), done)?;
    Ok(Exit::Ok)
}
