//! `balsa recover`: a stopped node becomes the only voter of a new cluster, after the majority of
//! its own is lost for good.
//!
//! Entries that only the lost nodes had are lost, so it shows what is known, and asks. With
//! `--all`, running nodes do the same among themselves: see [`all`].

mod all;

use balsa_consensus::offline::recover::Survivor;
use serde_json::json;

use crate::common::code::{engine, on_a_deep_stack};
use crate::common::local::hint_at_data_dir;
use crate::common::new_cluster::{PAUSED, refuse_beside_others, will_wait};
use crate::common::{Error, Exit, Session, Terminal, keep_private, node};

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    pub(super) node: node::Args,
    /// Ask all running nodes, and continue from the newest log, instead of using a stopped node
    #[arg(long, conflicts_with = "force")]
    pub(super) all: bool,
    /// Do not ask
    #[arg(long)]
    yes: bool,
    /// Proceed even if nodes of a cluster respond at the configured addresses
    #[arg(long)]
    force: bool,
}

pub(super) async fn run(args: &Args, session: &mut Session<'_>) -> Result<Exit, Error> {
    match args.all {
        true => all::run(args, session).await,
        false => recover_stopped(args, session.terminal).await,
    }
}

async fn recover_stopped(args: &Args, terminal: &mut Terminal) -> Result<Exit, Error> {
    keep_private();
    let config = args.node.configuration()?;
    let name = &config.node.name;
    let dir = terminal.directory.join(&config.node.data_dir);
    let survivor =
        on_a_deep_stack(|| Survivor::open(&dir, name)).map_err(hint_at_data_dir(&config, &dir))?;
    terminal.note(&explain(&survivor, name));
    if !args.force {
        refuse_beside_others(&config).await?;
    }
    if !args.yes && !confirm(name, terminal)? {
        return Ok(Exit::No);
    }
    let (old, member) = (survivor.node.cluster_id, config.node.member.clone());
    let look = |view: &_| will_wait(view, &config);
    let (cluster_id, waits) =
        on_a_deep_stack(|| Ok::<_, Error>(survivor.recover(member, engine()?, look)?))?;
    terminal.result(
        &json!({ "cluster_id": cluster_id.to_string(), "was": old.to_string() }),
        format!(
            "{name} is the only voter of the new cluster {cluster_id}.\n\
             Start it. The others join it with empty data directories."
        ),
    )?;
    if waits {
        terminal.flush()?;
        terminal.note(PAUSED);
    }
    Ok(Exit::Ok)
}

/// Asks the operator for the name of the node from which the cluster continues.
fn confirm(name: &str, terminal: &mut Terminal) -> Result<bool, Error> {
    if !terminal.in_is_terminal {
        return Err(Error::NoTerminal);
    }
    let is_confirmed = terminal.ask(&format!("To go on, type the node's name, {name}:"))? == name;
    if !is_confirmed {
        terminal.note("nothing was changed");
    }
    Ok(is_confirmed)
}

fn explain(survivor: &Survivor, name: &str) -> String {
    let Survivor { node, last, committed, members, .. } = survivor;
    let (last, term) = (last.index, last.committed_leader_id().term);
    let (own, cluster_id) = (node.node_id(), node.cluster_id);
    let members = members.iter().map(|(id, member, votes)| {
        let role = if *votes { "voter" } else { "learner" };
        let this = if *id == own { ", this node" } else { "" };
        format!("  {}  {id}  {role}, {}{this}\n", member.name, member.peer_addr)
    });
    let members: String = members.collect();
    let retired = node.retired().map_or_else(String::new, |why| {
        format!("The cluster has removed it: this node {why}. It can be recovered all the same.\n")
    });
    let lost = node.lost().map_or_else(String::new, |lost| {
        format!("It had more: {lost}. Another member may have those entries.\n")
    });
    let kept = match last.saturating_sub(*committed) {
        0 => String::new(),
        count => {
            format!("Kept: {count} entries after {committed}, which may not be committed yet.\n")
        }
    };
    format!(
        "{name} (node {own}) of cluster {cluster_id}, with these members:\n{members}\
         Its log ends with index {last} of term {term}; index {committed} is known to be \
         committed.\n{lost}{retired}\n\
         This makes it the only voter of a new cluster.\n\
         Given up: every entry after {last}, although the other nodes may have acknowledged \
         some.\n{kept}\
         Never start the others with their old data: a majority of them would continue the old \
         cluster.\n\n\
         If a majority can be brought back, do that instead. Of several nodes, recover the one \
         whose log ends in the highest term, and among those the one with the highest index."
    )
}
