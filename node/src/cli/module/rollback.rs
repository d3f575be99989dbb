//! `balsa module rollback NAME`: pushes the code that the active version has replaced.

use balsa_client::ModuleVerdict;
use balsa_history::refused;
use balsa_protocol::admin::{ModulePushRequest, Rollback};
use balsa_protocol::command::activation::Outcome;
use balsa_protocol::ids::{ModuleHash, short};
use serde_json::json;

use super::verdict::{Overrides, to_json};
use crate::common::output::BAD;
use crate::common::push::{self, title};
use crate::common::{Error, Exit, Session, Terminal};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    name: String,
    /// Only ask; exit code 1 if it would be rejected
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    overrides: Overrides,
    /// Do not wait for this node; a majority must be ready
    #[arg(long, value_name = "NODE")]
    without: Vec<String>,
}

pub(super) async fn run(args: &Args, session: &mut Session<'_>) -> Result<Exit, Error> {
    let (client, name) = (session.operator(push::TIMEOUT).await?, args.name.clone());
    let mut request = ModulePushRequest {
        without: args.without.clone(),
        pushed_by: push::pushed_by(),
        rollback: Some(Rollback { name: name.clone(), ..Rollback::default() }),
        ..args.overrides.request()
    };
    let verdict = client.module_verdict(&request, &|_| ()).await?;
    if args.check {
        return answer(&verdict, session.terminal);
    }
    let ModuleVerdict { activation: expected, notes, .. } = verdict;
    // One that would be refused is pushed too, so that the history has it.
    let from_hash = match expected.outcome {
        Some(Outcome::Activated(activated)) => activated.from_hash,
        _ => Default::default(),
    };
    request.rollback = Some(Rollback { name, hash: expected.hash, from_hash });
    let exit = push::report(&client, request, session).await?;
    if exit == Exit::Ok {
        notes.iter().for_each(|note| session.terminal.note(&format!("note: {note}")));
    }
    Ok(exit)
}

fn answer(verdict: &ModuleVerdict, terminal: &mut Terminal) -> Result<Exit, Error> {
    let (expected, notes) = (&verdict.activation, &verdict.notes[..]);
    let (replaced, failure, notes) = match &expected.outcome {
        Some(Outcome::Activated(active)) if active.from_hash != expected.hash => {
            let from_hash = short(&active.from_hash);
            (format!(", in place of {} {from_hash}", active.from_version), None, notes)
        }
        Some(Outcome::Refused(why)) => (String::new(), Some(refused(&why.reason)), &[][..]),
        _ => (String::new(), None, notes),
    };
    let ok = failure.is_none();
    if terminal.is_json() {
        let hash = ModuleHash::try_from(&expected.hash[..]).ok().map(|hash| hash.to_string());
        let json = json!({
            "ok": ok, "name": expected.name, "version": expected.version, "hash": hash,
            "failure": failure, "notes": notes, "objections": to_json(&verdict.objections),
        });
        terminal.line(json.to_string())?;
    } else {
        terminal.line(format!("{}{replaced}", title(expected)))?;
        failure.iter().try_for_each(|failure| terminal.styled(BAD, failure))?;
        notes.iter().try_for_each(|note| terminal.line(format!("note: {note}")))?;
        terminal.verdict(ok)?;
    }
    Ok(if ok { Exit::Ok } else { Exit::No })
}
