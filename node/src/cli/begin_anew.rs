//! `balsa begin-anew`: lets empty nodes begin a cluster, whatever their archive has.

use balsa_consensus::{meta, offline};
use serde_json::json;

use crate::common::{Error, Exit, Terminal, node};

pub(super) fn run(args: &node::Args, terminal: &mut Terminal) -> Result<Exit, Error> {
    let config = args.configuration()?;
    let (name, dir) = (&config.node.name, terminal.directory.join(&config.node.data_dir));
    let refuse = |why: &str| Err(Error::Unusable { path: dir.clone(), why: why.into() });
    if meta::has_cluster(&dir) {
        return refuse("its node belongs to a cluster, or its node.meta cannot be read");
    }
    if config.node.ordinal != 0 {
        return refuse("only the first node begins a cluster; run this command for that node");
    }
    if !meta::is_blank(&dir) {
        return refuse("no node has run there; start the nodes first");
    }

    meta::replace(&dir, meta::BEGIN_ANEW, "").map_err(offline::Error::from)?;
    terminal.result(
        &json!({ "name": name }),
        format!(
            "{name} begins an empty cluster, as soon as all nodes run.\n\
             The earlier clusters stay in the archive until you move them away."
        ),
    )?;
    Ok(Exit::Ok)
}
