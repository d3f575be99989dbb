//! `balsa close`: an open cluster becomes a closed one, while it serves.

use std::time::{Duration, Instant};

use balsa_client::Client;
use balsa_protocol::admin::CloseResponse;
use balsa_server::kubernetes::secret;
use balsa_tls::Mode;
use serde_json::json;

use crate::common::{Error, Exit, Session, TIMEOUT, Terminal, blocking, node};

/// The kubelet mounts a new Secret within about 90 s.
const MOUNT_TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

const ADVICE: &str = "\
Nodes know only who has called since their start. Think of jobs that run rarely, such as the nightly
backup: each job needs TLS, a credential and an access rule.

In a closed cluster, modules and pods of the nodes' namespace may call every method, even if today's
access rules deny them. docs/operating/security.md#closed-by-default shows how to restrict them.";

#[derive(Debug, clap::Args)]
#[command(after_help = "A closed cluster requires TLS between its nodes, and admits only its own \
                        modules, pods of its namespace, and the callers that access rules name. It \
                        cannot be opened again (docs/operating/security.md#close-an-open-cluster).")]
pub(super) struct Args {
    /// Close the cluster. Without this flag, nothing changes
    #[arg(long)]
    yes: bool,
}

pub(super) async fn run(args: &Args, session: &mut Session<'_>) -> Result<Exit, Error> {
    let client = session.operator(TIMEOUT).await?;
    let mut state = client.close(args.yes).await?;
    let secret = secret::name().filter(|_| state.lacks_tls);
    let config =
        secret.as_ref().map(|_| node::Args::of_environment().configuration()).transpose()?;
    let config = config.filter(|it| ![it.tls.clients, it.tls.peers].contains(&Mode::Off));

    match secret.zip(config) {
        Some((name, config)) if args.yes && state.obstacles.len() == 1 => {
            session.terminal.note(&format!("waiting until all nodes have the Secret {name}"));
            blocking(move || secret::provide_for(&name, &config)).await.map_err(|why| {
                Error::Own { error: why.into(), exit: Exit::Unavailable }.with_hints(Some(
                    "create the Secret yourself: docs/operating/security.md#without-a-role".into(),
                ))
            })?;
            state = close_once_mounted(&client).await?;
        }
        // `--yes` removes this obstacle, which is the last one in the list.
        Some(_) => drop(state.obstacles.pop()),
        None => {}
    }

    show(&state, session.terminal)?;
    Ok(if args.yes && !state.closed { Exit::No } else { Exit::Ok })
}

async fn close_once_mounted(client: &Client) -> Result<CloseResponse, Error> {
    let deadline = Instant::now() + MOUNT_TIMEOUT;
    loop {
        let state = client.close(true).await?;
        if state.closed || Instant::now() > deadline {
            return Ok(state);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn show(state: &CloseResponse, terminal: &mut Terminal) -> Result<(), Error> {
    let CloseResponse { closed, outsiders, obstacles, .. } = state;
    let list = |lines: &[String]| lines.iter().map(|it| format!("\n  {it}")).collect::<String>();
    let text = match (closed, outsiders.is_empty()) {
        (true, true) => "The cluster is closed.".to_owned(),
        (true, false) => {
            format!("The cluster is closed. These have lost access:{}", list(outsiders))
        }
        (false, true) => format!("No caller is known that would lose access.\n{ADVICE}"),
        (false, false) => format!("These would lose access:{}\n{ADVICE}", list(outsiders)),
    };
    let next = match (closed, obstacles.is_empty()) {
        (true, _) => String::new(),
        (false, true) => "\n\nThe cluster is still open. To close it, add --yes.".to_owned(),
        (false, false) => format!("\n\nThe cluster cannot be closed yet:{}", list(obstacles)),
    };
    let json = json!({ "closed": closed, "outsiders": outsiders, "obstacles": obstacles });
    terminal.result(&json, text + &next)
}
