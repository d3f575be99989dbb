//! `balsa cert provision`: certificates for an installation that is made by a script.
//!
//! A directory also gets the file [`PEERS_REQUIRED`]. With that file, even a cluster on loopback
//! requires TLS between its nodes, which keeps other users of the machine out.

use std::fs;
use std::path::PathBuf;

use balsa_server::kubernetes::secret;
use balsa_tls::{FILES, PEERS_REQUIRED};
use serde_json::json;

use super::Nodes;
use crate::common::certificate::issue;
use crate::common::{Error, Exit, Terminal, file_error};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Args {
    #[arg(value_name = "DIR", default_value = "tls")]
    dir: PathBuf,
    /// In a pod: create this Secret in place of DIR, and NAME-ca with the CA, unless they exist
    #[arg(long, value_name = "NAME")]
    secret: Option<String>,
    #[command(flatten)]
    nodes: Nodes,
}

pub(super) fn run(args: &Args, terminal: &mut Terminal) -> Result<Exit, Error> {
    let (dir, Nodes { cluster, names }) = (terminal.directory.join(&args.dir), &args.nodes);
    let text = match &args.secret {
        Some(name) => {
            secret::provide(name, cluster, names.clone())
                .map_err(|why| Error::Own { error: why.into(), exit: Exit::Unavailable })?;
            format!("the Secret {name} has the nodes' certificate")
        }
        None if dir.join(FILES[0]).exists() => {
            return Err(Error::Usage(
                "the directory has a certificate already; `balsa cert create` renews it",
            ));
        }
        None => {
            issue(&dir, cluster, names.clone())?;
            let path = dir.join(PEERS_REQUIRED);
            fs::write(&path, "").map_err(file_error("write", path))?;
            format!("nodes with the files in {} require TLS of peers", args.dir.display())
        }
    };
    terminal.result(&json!({ "provisioned": true }), text)?;
    Ok(Exit::Ok)
}
