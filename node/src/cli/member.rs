//! `balsa member`: the members of the cluster, and what operators change about them.
//!
//! Files decide most of it: see docs/operating/hosts.md#membership.

use std::time::Duration;

use balsa_protocol::admin::{ClusterMember, MemberChange, member_change::Kind};
use balsa_protocol::ids::NodeId;
use serde_json::json;

use crate::common::json::to_json;
use crate::common::output::{BAD, GOOD, PLAIN};
use crate::common::{Error, Exit, Session};

/// A change may wait for an election, and for another change.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A leader first waits for the effects under way, for up to 35 s.
const HAND_OVER_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(45);

const HEADER: [&str; 6] = ["NAME", "ID", "MEMBER", "STATE", "PEERS", "CLIENTS"];

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Show the members, and nodes that were rejected
    List,
    /// Admit a running node beyond `replicas` as a learner
    Add { name: String },
    /// Remove a member, by name or id
    Remove {
        name: String,
        /// Remove the member even if balsa.toml includes it
        #[arg(long)]
        yes: bool,
    },
    /// Make a learner a voter
    Promote { name: String },
    /// Transfer leadership to this voter, or to the one with the longest log
    TransferLeader { name: Option<String> },
}

pub(super) async fn run(command: Command, session: &mut Session<'_>) -> Result<Exit, Error> {
    let (kind, name, yes) = match command {
        Command::List => return list(session).await,
        Command::Add { name } => (Kind::Add, name, false),
        Command::Remove { name, yes } => (Kind::Remove, name, yes),
        Command::Promote { name } => (Kind::Promote, name, false),
        Command::TransferLeader { name } => (Kind::TransferLeader, name.unwrap_or_default(), false),
    };
    let may_hand_over = matches!(kind, Kind::TransferLeader | Kind::Remove);
    let operator =
        session.operator(if may_hand_over { HAND_OVER_TIMEOUT } else { TIMEOUT }).await?;
    let mut change = MemberChange { kind: kind.into(), name, yes, ..MemberChange::default() };
    // If an answer is lost, the next node does not know the name of a removed member any more.
    if kind == Kind::Remove
        && let Ok(known) = operator.members().await
    {
        let mut named = known.members.iter().filter(|member| member.name == change.name);
        change.id = named.next().filter(|_| named.next().is_none()).map_or(0, |only| only.id);
    }
    let done = operator.change_member(&change).await?;
    session.terminal.result(&json!({ "done": done }), &done)?;
    Ok(Exit::Ok)
}

async fn list(session: &mut Session<'_>) -> Result<Exit, Error> {
    let known = session.observer().await?.members().await?;
    let terminal = &mut *session.terminal;
    if terminal.is_json() {
        return terminal.line(to_json(&known).to_string()).map(|()| Exit::Ok);
    }
    let voters = known.members.iter().filter(|member| member.voter).count();
    let learners = known.members.len() - voters;
    let desired = match known.replicas {
        0 => "unknown".into(),
        replicas => replicas.to_string(),
    };
    terminal.line(format!(
        "{voters} voters (desired: {desired}), {learners} learners; seen by {}\n",
        known.answered_by
    ))?;
    terminal.table(&HEADER, known.members.iter().map(row), |at| match known.members.get(at) {
        Some(member) if !member.reachable => BAD,
        Some(member) if member.leader => GOOD,
        _ => PLAIN,
    })?;
    if !(known.waiting.is_empty() && known.candidates.is_empty()) {
        terminal.line("")?;
    }
    known.waiting.iter().try_for_each(|why| terminal.warn(why))?;
    for node in &known.candidates {
        let (name, id, addr, why) = (&node.name, NodeId(node.id), &node.peer_addr, &node.refused);
        terminal.warn(format!("{name} ({id}) at {addr} was refused: {why}"))?;
    }
    Ok(Exit::Ok)
}

fn row(member: &ClusterMember) -> Vec<String> {
    let role = if member.voter { "voter" } else { "learner" };
    let state = match (member.leader, member.reachable) {
        (_, false) => "unreachable",
        (true, true) => "leader",
        (false, true) => "ok",
    };
    vec![
        member.name.clone(),
        NodeId(member.id).to_string(),
        if member.pinned { format!("{role} (pinned)") } else { role.into() },
        state.into(),
        member.peer_addr.clone(),
        member.client_addr.clone(),
    ]
}
