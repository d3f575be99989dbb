//! What guards a node by itself: [TLS](super::tls), issuers of JWTs, senders of webhooks, web pages
//! that may call, and trusted proxies. Each is reloaded while the node runs, whatever is wrong with
//! the others.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use balsa_consensus::meta;
use balsa_engine::clock::wall_clock_ms;
use balsa_replica::{MembersTls, Replica};
use balsa_tls::{Error, Identity};
use parking_lot::Mutex;

use super::tls::{self, Ports};
use super::webhooks;
use crate::api::{Issuers, KeySet, Origins, Outsiders, Senders};
use crate::config::{Accepted, Config, Issuer};
use crate::kubernetes::Namespace;
use crate::transport::Proxies;

/// The key sets from URLs, in the data directory.
const KEYS_FILE: &str = "issuer-keys";
/// The [`Accepted`] guards, in the data directory.
const ACCEPTED_FILE: &str = "accepted-guards";
/// A new member's peer port is open until it learns the cluster's mode, so it looks often.
const MEMBERS_INTERVAL: Duration = Duration::from_millis(250);

/// What a node uses at present. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Security {
    /// TLS on the port for clients.
    pub(crate) clients: Identity,
    /// TLS on the port for peers, and on connections to them.
    pub(crate) peers: Identity,
    pub(crate) issuers: Issuers,
    pub(crate) senders: Senders,
    /// Web pages that may call the port for clients.
    pub(crate) origins: Origins,
    pub(crate) proxies: Proxies,
    pub(crate) outsiders: Outsiders,
    /// In a pod, the issuer of ServiceAccounts' tokens.
    accounts: Option<Issuer>,
    /// `None` if this node has no earlier configuration.
    accepted: Arc<Mutex<Option<Accepted>>>,
    ports: Arc<Mutex<Ports>>,
    /// Whether the members or the state have said something that can change the mode of the peer port.
    has_news_of_members: Arc<AtomicBool>,
    /// Set once this process has locked the data directory.
    memory: Arc<Mutex<Option<Memory>>>,
}

/// The data directory, and the files that were written there.
struct Memory {
    dir: PathBuf,
    written: BTreeMap<&'static str, String>,
}

impl Security {
    /// Reads the files when the node starts. Fails if a port requires certificates, and there are
    /// no valid ones. Removes from `config` what the node has rejected before a restart.
    pub(crate) fn open(config: &mut Config, is_new: bool) -> Result<Self, Error> {
        if let Some(accepted) = accepted_in(&config.node.data_dir) {
            accepted.screen(config);
        }
        let (ports, _) = Ports::open(config, is_new)?;
        let pod = Namespace::of_pod(Duration::ZERO).ok();
        let security = Self {
            clients: ports.clients.clone(),
            peers: ports.peers.clone(),
            ports: Arc::new(ports.into()),
            accounts: pod.filter(|_| !config.node.has_local_clients()).and_then(|it| it.issuer()),
            accepted: Arc::new(Some(Accepted::of(config)).into()),
            ..Self::default()
        };

        // Without them, tokens are refused until their provider answers.
        let saved = fs::read(config.node.data_dir.join(KEYS_FILE)).unwrap_or_default();
        let saved = serde_json::from_slice(&saved).unwrap_or_default();
        security.issuers.set(&security.all_issuers(config), &saved);
        security.origins.set(config);
        security.proxies.set(&config.web.trusted_proxies);
        webhooks::load(config, &security.senders);
        Ok(security)
    }

    /// The issuers of `config`, and that of ServiceAccounts unless `config` has its own section.
    fn all_issuers(&self, config: &Config) -> Vec<Issuer> {
        let is_missing = |it: &&Issuer| config.issuers.iter().all(|own| own.url != it.url);
        config.issuers.iter().chain(self.accounts.iter().filter(is_missing)).cloned().collect()
    }

    /// Removes the half protections that an edit has introduced, and says why.
    pub(super) fn screen(&self, config: &mut Config) -> Vec<String> {
        self.accepted.lock().as_ref().map_or(Vec::new(), |accepted| accepted.screen(config))
    }

    /// Reads the certificates that `config` names.
    pub(super) fn read(&self, config: &Config) -> tls::Contents {
        self.ports.lock().read(&config.tls)
    }

    /// Uses what is valid, and returns the problems with the rest.
    pub(super) fn apply(&self, config: &Config, contents: tls::Contents) -> Vec<String> {
        *self.accepted.lock() = Some(Accepted::of(config));
        self.origins.set(config);
        self.proxies.set(&config.web.trusted_proxies);
        let mut problems = self.ports.lock().apply(contents);
        problems.extend(self.issuers.set(&self.all_issuers(config), &self.issuers.saved()));
        problems.extend(webhooks::load(config, &self.senders));
        problems
    }

    /// Lets the mode of the peer port follow the state, and what the other members say of their
    /// ports. Never returns.
    pub(crate) async fn follow_members(&self, node: &Replica) -> Infallible {
        loop {
            self.note_members(node.members_tls(), node.is_closed());
            tokio::time::sleep(MEMBERS_INTERVAL).await;
        }
    }

    pub(super) fn note_members(&self, members: MembersTls, is_closed: Option<bool>) {
        // The lock is held while files are read, and a slow disk must not block Raft's thread.
        let Some(mut ports) = self.ports.try_lock() else { return };
        let have_changed = ports.members.replace(members) != Some(members);
        if is_closed.is_some_and(|it| ports.learn(it)) || have_changed && ports.follows_members() {
            self.has_news_of_members.store(true, Ordering::Relaxed);
        }
    }

    /// Whether the files must be read again, because of what the members have said.
    pub(super) fn take_news_of_members(&self) -> bool {
        self.has_news_of_members.swap(false, Ordering::Relaxed)
    }

    /// Whether the peer port requires TLS, although `balsa.toml` does not say "required".
    pub(super) fn is_raised(&self) -> bool {
        self.ports.lock().is_raised()
    }

    /// Says that the client port's own certificate should be renewed.
    pub(super) fn expiry(&self) -> Option<String> {
        let has_own = self.ports.lock().modes.clients_files.is_some();
        let is_due = has_own && self.clients.certificates()?.renew_ms <= wall_clock_ms();
        is_due.then(|| "tls.clients_cert or its CA expires soon, or has expired; renew it".into())
    }

    /// From now on, what must survive a restart is kept in this directory.
    pub(crate) fn remember_in(&self, dir: PathBuf) {
        *self.memory.lock() = Some(Memory { dir, written: BTreeMap::new() });
        self.remember();
    }

    /// Writes what has changed. Returns why that has failed.
    pub(super) fn remember(&self) -> Option<String> {
        let mut memory = self.memory.lock();
        let Memory { dir, written } = memory.as_mut()?;
        let modes = serde_json::to_string(&self.ports.lock().modes);
        let keys = serde_json::to_string(&self.issuers.saved());
        let accepted = serde_json::to_string(&*self.accepted.lock());
        let mut write = |(name, text): (&'static str, serde_json::Result<String>)| {
            let text = text.map_err(|error| error.to_string())?;
            if written.get(name) != Some(&text) {
                meta::replace(dir, name, &text).map_err(|error| error.to_string())?;
                written.insert(name, text);
            }
            Ok::<_, String>(())
        };
        let files = [(tls::FILE, modes), (KEYS_FILE, keys), (ACCEPTED_FILE, accepted)];
        let failed = files.into_iter().try_for_each(&mut write);
        failed.err().map(|why| format!("TLS modes or keys would be lost in a restart: {why}"))
    }
}

/// What the node in `data_dir` has accepted last. A new, restored or upgraded node has nothing.
fn accepted_in(data_dir: &Path) -> Option<Accepted> {
    let bytes = fs::read(data_dir.join(ACCEPTED_FILE)).ok()?;
    serde_json::from_slice(&bytes).ok().filter(|_| meta::has_cluster(data_dir))
}

/// Checks certificates, key sets and secrets without a node. Fails for those that would stop a
/// node, an issuer or a target, and returns the other problems.
pub fn check(config: &Config) -> Result<Vec<String>, String> {
    let opened = Ports::open(config, false);
    let (ports, mut problems) =
        opened.map_err(|why| format!("[tls] requires certificates: {why}"))?;
    if let (Some(dir), None, true) =
        (&config.tls.dir, ports.peers.certificates(), problems.is_empty())
    {
        problems.push(format!("{} has no certificates, so there is no TLS yet", dir.display()));
    }
    for issuer in &config.issuers {
        issuer.jwks.as_deref().map(KeySet::read).transpose()?;
        let ca = issuer.ca.as_deref().filter(|path| path.exists());
        ca.map(balsa_tls::read_certificates).transpose().map_err(|error| error.to_string())?;
        let missing = issuer.ca.iter().chain(&issuer.bearer_file).filter(|path| !path.exists());
        problems.extend(missing.map(|path| {
            format!(
                "{} does not exist; nodes need it for the keys of {}",
                path.display(),
                issuer.url
            )
        }));
    }
    problems.extend(super::targets::check(config)?);
    problems.extend(webhooks::check(config)?);

    let data_dir = &config.node.data_dir;
    let rejected = match accepted_in(data_dir) {
        Some(accepted) => accepted.screen(&mut config.clone()),
        None if meta::has_cluster(data_dir) => Vec::new(),
        None => config.half_protections(),
    };
    rejected.into_iter().next().map_or(Ok(problems), Err)
}
