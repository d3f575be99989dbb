//! What a node needs before it opens a port for peers: certificates, and a configuration with which
//! a new cluster is safe.
//!
//! An empty node cannot tell whether it will begin a cluster or join one. So it behaves like a node
//! of a closed cluster, unless a member of an open cluster answers.

use std::path::{PathBuf, absolute};
use std::time::Duration;

use balsa_consensus::meta;
use balsa_consensus::raft::bootstrap::meet;
use balsa_consensus::raft::peers::Peers;
use balsa_protocol::ids::NodeId;
use balsa_tls::{FILES, Identity, Mode};
use tokio::sync::watch;

use crate::config::Config;
use crate::files::{Security, has_run_open, tls_to_peers};
use crate::kubernetes::secret;
use crate::run::Error;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The result of one attempt to begin.
pub(crate) enum Attempt {
    Ready(Box<Security>),
    /// The node has no certificates yet. The text tells an operator why, and what to do.
    Waiting(String),
}

/// Opens the node's guards, or sees to its certificates.
pub(crate) async fn attempt(config: &mut Config) -> Result<Attempt, Error> {
    let is_empty = !meta::has_cluster(&config.node.data_dir);
    if let Some(why) = config.no_tls_mode().filter(|_| is_empty) {
        return Err(Error::Unfit(why));
    }
    if is_empty
        && let Some(why) = objection_to_new_cluster(config)
        && !has_members(config, tls_to_peers(config).unwrap_or_default()).await
    {
        return Err(Error::Unfit(why));
    }

    let is_new = is_empty && config.begins_closed();
    if !lacks_certificates(config) {
        return Ok(Attempt::Ready(Security::open(config, is_new)?.into()));
    }
    let secret = secret::name().filter(|_| !has_run_open(&config.node.data_dir));
    match tls_to_peers(config) {
        Ok(plaintext) if !is_new || has_members(config, plaintext.clone()).await => {
            Ok(Attempt::Ready(Security::open(config, false)?.into()))
        }
        Err(error) if secret.is_none() => Err(error.into()),
        _ => Ok(Attempt::Waiting(provide(secret, config.clone()).await)),
    }
}

/// Repeats attempts after `first`, until the node is ready. `doing` has the reason meanwhile.
pub(crate) async fn finish(
    first: Attempt,
    config: &mut Config,
    doing: &watch::Sender<String>,
) -> Result<Security, Error> {
    let mut last = first;
    loop {
        match last {
            Attempt::Ready(security) => return Ok(*security),
            Attempt::Waiting(why) if doing.send_replace(why.clone()) != why => {
                tracing::warn!("{why}");
            }
            Attempt::Waiting(_) => {}
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
        // The operator may have chosen other modes meanwhile.
        if let Ok(edited) = config.settings.source.load() {
            config.tls = edited.tls;
        }
        last = attempt(config).await?;
    }
}

/// The flags, besides `--name`, with which a command finds the node that begins a cluster.
pub(crate) fn flags(config: &Config) -> String {
    let source = &config.settings.source;
    let data_dir = source.data_dir.as_ref().filter(|_| config.node.ordinal == 0);
    let flag = |(name, path): (&str, Option<&PathBuf>)| {
        Some(format!("{name} {}", absolute(path?).ok()?.display()))
    };
    let flags = [("--config", source.path.as_ref()), ("--data-dir", data_dir)];
    flags.into_iter().filter_map(flag).collect::<Vec<_>>().join(" ")
}

/// Such an objection does not concern a node that joins: the cluster has its modules and its rules.
fn objection_to_new_cluster(config: &Config) -> Option<String> {
    if let Err(error) = config.check_modules() {
        return Some(error.to_string());
    }
    // Only the first node begins a cluster.
    if config.node.ordinal != 0 {
        return None;
    }
    config.half_protections().into_iter().next()
}

fn lacks_certificates(config: &Config) -> bool {
    let tls = &config.tls;
    let uses_dir = tls.peers != Mode::Off || tls.clients != Mode::Off && tls.clients_cert.is_none();
    uses_dir && tls.dir.iter().any(|dir| FILES.iter().any(|file| !dir.join(file).exists()))
}

/// Whether a member of an existing cluster answers a node with this TLS.
async fn has_members(config: &Config, tls: Identity) -> bool {
    let cluster = &config.cluster;
    let places = cluster.nodes.iter().map(|node| &node.member).chain(&cluster.beyond);
    let others = places.filter(|member| member.name != config.node.name);
    !meet(&Peers::new(NodeId::default(), None, tls), &cluster.name, others).await.is_empty()
}

/// Creates the Secret if the node may. Returns what the node waits for.
async fn provide(secret: Option<String>, config: Config) -> String {
    let Some(name) = secret else { return format!("{NEEDS_CERTIFICATES}. {}", by_hand()) };
    let create = move || match secret::provide_for(&name, &config) {
        Ok(()) => format!("it waits until the kubelet has mounted the Secret {name} at tls.dir"),
        Err(why) => format!("{NEEDS_CERTIFICATES}, and cannot create them ({why}). {}", by_hand()),
    };
    tokio::task::spawn_blocking(create).await.unwrap_or_else(|error| error.to_string())
}

const NEEDS_CERTIFICATES: &str = "it needs certificates in tls.dir, to keep strangers out";

fn by_hand() -> String {
    match std::env::var("POD_NAMESPACE") {
        Ok(namespace) => format!(
            "Run `balsa cert secret --namespace {namespace} | kubectl apply -f -` \
             (docs/operating/security.md#without-a-role)"
        ),
        Err(_) => "Create them with `balsa cert create --config balsa.toml`, or set tls.clients \
                   and tls.peers to \"off\" for a cluster that anyone may use \
                   (docs/operating/security.md#closed-by-default)"
            .to_owned(),
    }
}
