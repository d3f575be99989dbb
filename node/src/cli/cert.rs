//! `balsa cert`: certificates from a private CA.
//!
//! A directory contains the CA (`ca.crt` and `ca.key`) and its certificates: `tls.crt` and
//! `tls.key` for all nodes, and `NAME.crt` and `NAME.key` for each client. Only `balsa cert` needs
//! `ca.key`.

mod provision;

use std::fs;
use std::path::{Path, PathBuf};

use balsa_client::endpoint::LOCAL_DIRECTORY;
use balsa_server::config;
use balsa_server::kubernetes::secret::{names_of_services, of_nodes};
use balsa_tls::Certificates;
use balsa_tls::create::{Authority, Pem};
use serde_json::json;

use crate::common::certificate::issue;
use crate::common::output::{for_shell, time};
use crate::common::session::TLS_DIRECTORY;
use crate::common::{Error, Exit, Terminal, file_error, no_global_dir};

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Create or renew the nodes' certificate, with a new CA if there is none
    Create {
        #[arg(value_name = "DIR", default_value = "tls")]
        dir: PathBuf,
        /// Use the cluster's name and the nodes' addresses in this balsa.toml
        #[arg(long, value_name = "FILE", conflicts_with = "cluster")]
        config: Option<PathBuf>,
        #[command(flatten)]
        nodes: Nodes,
    },
    /// Create a certificate for the client cert:NAME, in NAME.crt and NAME.key
    #[command(arg = no_global_dir())]
    Client {
        name: String,
        /// The directory with the CA
        #[arg(long, value_name = "DIR", default_value = "tls")]
        dir: PathBuf,
    },
    /// Create or renew the nodes' certificate, and print it as a Secret for kubectl apply -f -
    #[command(arg = no_global_dir())]
    Secret {
        /// The directory with the CA, which is created if there is none
        #[arg(long, value_name = "DIR", default_value = "tls")]
        dir: PathBuf,
        /// The namespace of the nodes
        #[arg(long, value_name = "NAMESPACE", default_value = "default")]
        namespace: String,
        #[command(flatten)]
        nodes: Nodes,
    },
    /// Create files with which a new cluster requires TLS between its nodes
    Provision(provision::Args),
    /// Check the nodes' certificate in a directory
    Check {
        #[arg(value_name = "DIR", default_value = "tls")]
        dir: PathBuf,
        /// cluster.name in balsa.toml
        #[arg(long, value_name = "NAME", default_value = "balsa")]
        cluster: String,
    },
}

// The nodes that a certificate is for. clap would show a doc comment as that of the command.
#[derive(Debug, clap::Args)]
pub(super) struct Nodes {
    /// cluster.name in balsa.toml
    #[arg(long, value_name = "NAME", default_value = "balsa")]
    cluster: String,
    /// Another host name or IP address of the nodes, or *.example.com; can be repeated
    #[arg(long = "name", value_name = "HOST", value_delimiter = ',')]
    names: Vec<String>,
}

pub(super) fn run(command: Command, terminal: &mut Terminal) -> Result<Exit, Error> {
    match command {
        Command::Create { dir, config, mut nodes } => {
            if let Some(path) = config {
                nodes.add_configured(terminal.directory.join(path))?;
            }
            create(&dir, &nodes, terminal)
        }
        Command::Client { name, dir } => client(&name, &dir, terminal),
        Command::Secret { dir, namespace, nodes } => secret(&dir, &namespace, nodes, terminal),
        Command::Provision(args) => provision::run(&args, terminal),
        Command::Check { dir, cluster } => check(&terminal.directory.join(dir), &cluster, terminal),
    }
}

impl Nodes {
    /// Adds the nodes' addresses in a configuration.
    fn add_configured(&mut self, path: PathBuf) -> Result<(), Error> {
        let (path, env) = (Some(path), config::environment());
        let cluster = config::Source { path, env, ..config::Source::default() }.load()?.cluster;
        let members = cluster.nodes.iter().map(|node| &node.member);
        let addresses = members.flat_map(|member| [&member.client_addr, &member.peer_addr]);
        let hosts = addresses.filter_map(|address| {
            let (host, _) = address.rsplit_once(':')?;
            Some(host.trim_matches(['[', ']', '.']).to_owned())
        });
        self.names.extend(hosts);
        self.cluster = cluster.name;
        Ok(())
    }
}

fn create(dir: &Path, nodes: &Nodes, terminal: &mut Terminal) -> Result<Exit, Error> {
    let (cluster, path) = (&nodes.cluster, terminal.directory.join(dir));
    let is_new = !path.join("ca.key").exists();
    let (names, expires) = issue(&path, cluster, nodes.names.clone())?;
    if is_new {
        terminal.note(&new_ca(dir));
    }
    terminal.result(
        &json!({
            "dir": dir, "cluster": cluster, "names": names, "expires": expires, "new_ca": is_new,
        }),
        format!(
            "{dir}/tls.crt is valid for all nodes of {cluster}, at {}, until {expires}.\n\
             \n\
             Nodes need tls.crt, tls.key and ca.crt, and in balsa.toml:\n  \
             [tls]\n  dir = \"{dir}\"\n  clients = \"required\"\n  peers = \"required\"\n\n\
             Clients need ca.crt: balsa --ca {dir}/ca.crt --endpoints HOST:PORT status\n\
             Keep ca.key secret. Only `balsa cert` needs it.",
            names.join(", "),
            dir = dir.display(),
        ),
    )?;
    Ok(Exit::Ok)
}

fn new_ca(dir: &Path) -> String {
    format!(
        "made a new CA in {}; nodes and clients with another ca.crt do not trust it. To renew a \
         certificate, use the directory with its ca.key",
        dir.display()
    )
}

fn client(name: &str, dir: &Path, terminal: &mut Terminal) -> Result<Exit, Error> {
    let path = terminal.directory.join(dir);
    if !path.join("ca.key").exists() {
        let local = [dir, Path::new(LOCAL_DIRECTORY)].map(|it| it.join(TLS_DIRECTORY));
        let meant = local.iter().find(|it| terminal.resolve(it).join("ca.key").exists());
        let hint = meant.map(|it| format!("for the CA that exists, pass --dir {}", for_shell(it)));
        return Err(Error::NoAuthority(dir.into()).with_hints(hint));
    }
    Authority::open_or_create(&path, name)?.issue_client(&path, name)?;
    let (cert, key) = (dir.join(format!("{name}.crt")), dir.join(format!("{name}.key")));
    let text = format!("{} and {} are valid for a year", cert.display(), key.display());
    terminal.result(&json!({ "cert": cert, "key": key }), text)?;
    Ok(Exit::Ok)
}

/// Prints a Secret with the files that nodes need.
fn secret(
    dir: &Path,
    namespace: &str,
    nodes: Nodes,
    terminal: &mut Terminal,
) -> Result<Exit, Error> {
    // As in k8s/base.
    let services =
        names_of_services(&format!("balsa-0.balsa-headless.{namespace}.svc.cluster.local"));
    let names = nodes.names.into_iter().chain(services);
    let path = terminal.directory.join(dir);
    let is_new = !path.join("ca.key").exists();
    let (_, expires) = issue(&path, &nodes.cluster, names)?;
    if is_new {
        terminal.note(&new_ca(dir));
    }
    let read = |name: &str| {
        let path = path.join(name);
        fs::read_to_string(&path).map_err(file_error("read", path))
    };
    let own = Pem { certificate: read("tls.crt")?, key: read("tls.key")? };
    let mut secret = of_nodes("balsa-tls", &read("ca.crt")?, &own);
    secret["metadata"]["namespace"] = namespace.into();
    terminal.result(&secret, format!("{secret:#}"))?;
    terminal.note(&format!("valid until {expires}; the CA is in {}", dir.display()));
    Ok(Exit::Ok)
}

fn check(dir: &Path, cluster: &str, terminal: &mut Terminal) -> Result<Exit, Error> {
    let (json, text, exit) = match Certificates::load(dir, cluster) {
        Ok(found) => {
            let expires = time(found.expires_ms);
            let text = format!("ok: a node of {cluster} can use these files until {expires}");
            (json!({ "ok": true, "expires": expires }), text, Exit::Ok)
        }
        Err(error) => {
            let problem = error.to_string();
            (json!({ "ok": false, "problem": problem }), problem, Exit::No)
        }
    };
    terminal.result(&json, text)?;
    Ok(exit)
}
