//! Watches `balsa.toml` and the files that it names: modules, certificates, keys and secrets.
//!
//! The watcher polls once a second. After a change, it reads all files as soon as two polls agree.
//! If none changed meanwhile, they become the node's new [`FileState`], so a directory that is
//! replaced as a whole is also read as a whole. Invalid files appear in `balsa status`, and leave
//! the desired modules unchanged. Access control follows every section and file that is valid.
//!
//! Files only propose changes: each node announces its desired state, and the leader proposes what
//! a majority of the voters agrees on ([`balsa_replica::desired`]). The log level and
//! [`security`] are local to each node.
//!
//! Polling also works where inotify does not: links replaced by the kubelet, overlay file systems
//! and network volumes. It has its own thread, in case a file system hangs.

#[cfg(test)]
mod accidents;
pub mod download;
mod masking;
mod secret;
mod security;
mod targets;
mod tls;
mod webhooks;

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::thread;
use std::time::{Duration, Instant};

use balsa_consensus::fatal::Fatal;
use balsa_engine::wasm::binary;
use balsa_engine::wasm::embedded;
use balsa_protocol::admin::{DesiredState, ModuleSpec};
use balsa_protocol::command::{ModuleLimits, Policy};
use balsa_protocol::text;
use balsa_replica::desired::urls::Download;
use balsa_replica::desired::{FileState, Held, OPEN_PEERS, spec_hash};
use balsa_tls::{FILES, Mode, PEERS_REQUIRED};
use bytes::Bytes;
use prost::Message;
use tokio::sync::watch;
use tracing::Level;

pub(crate) use self::security::Security;
pub use self::security::check;
pub(crate) use self::tls::has_run_open;
pub use self::tls::{
    CREATE_OR_OPT_OUT, is_closed, raised_tls_modes, required_peer_tls, tls_to_peers,
};
use crate::config::{self, Config, Module, Settings, Target};
use crate::kubernetes::StatefulSet;

/// Longer than a tick of any file system's clock.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Unusable files are read again after this time, even if none changes.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// After so many polls, a file that keeps changing delays only modules, and no revocation.
const UNSETTLED_MAX: u32 = 3;

static EMBEDDED: LazyLock<Held> = LazyLock::new(|| Held::of(Bytes::from_static(embedded::KVSTORE)));

static IS_RELOAD_WANTED: AtomicBool = AtomicBool::new(false);

/// Has the node of this process read its files at its next poll, even if none seems changed.
pub fn reload() {
    IS_RELOAD_WANTED.store(true, Ordering::Relaxed);
}

/// Identifies a file's version: device, inode, size and time of the last change, which cannot be
/// set back.
type Stamp = Option<(u64, u64, u64, i64, i64)>;

struct Watcher {
    /// The last valid one.
    config: Config,
    /// What the process started with.
    started: Settings,
    node: config::Node,
    /// The files at the last poll, `balsa.toml` first.
    seen: Vec<(PathBuf, Stamp)>,
    /// Polls in a row at which they had changed, and `balsa.toml` had not.
    unsettled: u32,
    /// When to read them; `None`: `state` is current.
    read_at: Option<Instant>,
    state: FileState,
    /// The problems of the files when they were last read.
    problems: Vec<String>,
    security: Security,
    stateful_set: Option<Arc<StatefulSet>>,
}

/// Watches the files that `config` was loaded from for as long as there is a receiver. `security`
/// follows them, and `on_level` is called with each new log level.
///
/// # Panics
///
/// If the system cannot start a thread.
pub(crate) fn watch(
    config: Config,
    security: Security,
    stateful_set: Option<Arc<StatefulSet>>,
    fatal: &Fatal,
    mut on_level: impl FnMut(Level) + Send + 'static,
) -> watch::Receiver<Arc<FileState>> {
    let mut watcher = Watcher { stateful_set, ..Watcher::new(config, security) };
    let has_files = !watcher.seen.is_empty();
    let (sender, receiver) = watch::channel(Arc::new(watcher.state.clone()));
    let guard = fatal.guard("files");
    let run = move || {
        let _guard = guard;
        while !sender.is_closed() {
            thread::sleep(POLL_INTERVAL);
            let level = watcher.state.level;
            let reloads = IS_RELOAD_WANTED.swap(false, Ordering::Relaxed);
            if reloads {
                tracing::info!("files: reading all of them again");
                watcher.read_at = Some(Instant::now());
                // So those that remain are logged again.
                watcher.state.problems.clear();
            }
            if watcher.poll() || reloads {
                sender.send_replace(Arc::new(watcher.state.clone()));
            }
            if watcher.state.level != level {
                on_level(watcher.state.level);
                tracing::info!(level = %watcher.state.level, "log.level changed");
            }
        }
    };
    if has_files {
        thread::Builder::new().name("files".into()).spawn(run).expect("a thread can be started");
    }
    receiver
}

impl Watcher {
    fn new(config: Config, security: Security) -> Self {
        let mut state = FileState::new(config.log.level);
        // The first read may be given up, and the node must know its rules.
        state.desired = DesiredState { boot: state.desired.boot, ..desired(&config, Vec::new()) };
        if let Some(path) = &config.settings.source.path {
            let file = masking::Text { path, text: &config.settings.text };
            file.mask_values(Arc::make_mut(&mut state.mask));
        }
        let (started, seen) = (config.settings.clone(), stamps(&config));
        let read_at = Some(Instant::now());
        let (node, problems) = (config.node.clone(), Vec::new());
        let mut watcher = Self {
            config,
            started,
            node,
            seen,
            unsettled: 0,
            read_at,
            state,
            problems,
            security,
            stateful_set: None,
        };
        watcher.poll();
        watcher
    }

    /// Reads the files if they changed before the last poll, and not since. Returns whether the
    /// state is new.
    fn poll(&mut self) -> bool {
        let is_resized = self.replicas(&self.config) != self.state.desired.replicas;
        if self.security.take_news_of_members() || is_resized {
            self.read_at = Some(Instant::now());
        }
        let now = stamps(&self.config);
        let others_changed = now != self.seen && now.first() == self.seen.first();
        self.unsettled = if others_changed { self.unsettled + 1 } else { 0 };
        let read = if now == self.seen {
            self.read_at.filter(|at| *at <= Instant::now()).and_then(|_| self.read())
        } else {
            self.seen = now;
            let read = (self.unsettled >= UNSETTLED_MAX).then(|| self.read()).flatten();
            self.read_at = Some(Instant::now());
            read
        };
        let config::Node { client_addr, peer_addr, .. } = &self.node;
        let takes_plaintext = self.security.peers.mode() != Mode::Required;
        let admits_peers = takes_plaintext && !peer_addr.ip().is_loopback();
        // On loopback, only that mode says that other users of the machine are to be kept out.
        let is_meant_to_close = takes_plaintext && self.config.tls.peers == Mode::Optional;
        let problems = self.problems.iter().cloned().chain(self.security.expiry());
        let state = FileState {
            problems: problems.chain(self.security.remember()).collect(),
            issuers: self.security.issuers.states(),
            clients: self.security.clients.mode(),
            is_reachable: admits_peers || !client_addr.ip().is_loopback(),
            has_open_peers: admits_peers || is_meant_to_close,
            is_tls_raised: self.security.is_raised(),
            outsiders: self.security.outsiders.list(),
            ..read.unwrap_or_else(|| self.state.clone())
        };
        let is_new = state != self.state;
        report(&self.state, &state);
        self.state = state;
        is_new
    }

    /// The desired number of members, or 0. A StatefulSet that has fewer pods lowers that number,
    /// because the kubelet gives a new `balsa.toml` to no pod that is about to end.
    fn replicas(&self, config: &Config) -> u32 {
        let pods = self.stateful_set.as_ref().and_then(|set| set.replicas());
        config.cluster.replicas.unwrap_or(0).min(pods.unwrap_or(u32::MAX))
    }

    /// `None` if files changed meanwhile.
    fn read(&mut self) -> Option<FileState> {
        let (mut problems, mut retry) = (Vec::new(), false);
        let path = self.config.settings.source.path.clone().unwrap_or_default();
        let text = text::read(&path).unwrap_or_default();
        let file = masking::Text { path: &path, text: &text };
        // Earlier values stay masked, since the node may still use them.
        let mut mask = (*self.state.mask).clone();
        file.mask_values(&mut mask);
        let mut config = self.config.settings.source.load().unwrap_or_else(|error| {
            file.mask_error(&error, &mut mask);
            retry |= matches!(error, config::Error::Unreadable { .. });
            let guarded = self.config.with_new_guards();
            problems.push(match guarded {
                Some(_) => error.to_string(),
                None => format!("{error}; so the node keeps the tokens and rules that it had"),
            });
            guarded.unwrap_or_else(|| self.config.clone())
        });
        problems.extend(self.security.screen(&mut config));
        let now = stamps(&config);
        let mut modules = Vec::new();
        let is_settled = self.unsettled < UNSETTLED_MAX;
        problems.extend((!is_settled).then(|| "files keep changing, so modules wait".to_owned()));
        for path in config.modules.iter().filter_map(Module::file).filter(|_| is_settled) {
            match binary::read(path) {
                Ok(wasm) => modules.push(Held::of(wasm)),
                Err(error) => {
                    retry |= matches!(error, binary::Error::Unreadable(_));
                    problems.push(format!("module file {} {error}", path.display()));
                }
            }
        }
        let security = self.security.read(&config);
        let targets = targets::read(&config, &self.state.targets);
        if now.first() != self.seen.first() || (is_settled && now != stamps(&config)) {
            return None;
        }
        let mut state = FileState {
            restart_for: self.started.restart_for(&config.settings),
            mask: Arc::new(mask),
            level: config.log.level,
            archive: config.archive.clone(),
            rates: config.rates.clone(),
            targets,
            ..self.state.clone()
        };
        let DesiredState { boot, sequence, modules: mut wanted, mut hidden_configs, .. } =
            state.desired;
        if problems.is_empty() {
            // Otherwise the old settings stay, and so must stay hidden.
            hidden_configs.clear();
            wanted = specs(&config, &modules);
            state.downloads = downloads(&config);
            state.modules =
                if config.modules.is_empty() { vec![EMBEDDED.clone()] } else { modules };
        }
        let delayed_modules =
            if problems.is_empty() { Vec::new() } else { delayed(&config, &wanted) };
        let hidden = config.modules.iter().filter(|module| module.hide_config);
        hidden_configs.extend(hidden.map(|module| module.name.clone()));
        hidden_configs.sort();
        hidden_configs.dedup();
        state.desired = DesiredState {
            boot,
            sequence,
            hidden_configs,
            delayed_modules,
            ..desired(&config, wanted)
        };
        let mut unused = self.security.apply(&config, security);
        unused.extend(targets::problems(&state.targets));
        // A certificate may become valid without a change of its file.
        retry |= !unused.is_empty();
        problems.extend(unused);
        self.problems = problems;
        state.desired.replicas = self.replicas(&config);
        if state.desired != self.state.desired {
            state.desired.sequence += 1;
        }
        self.read_at = retry.then(|| Instant::now() + RETRY_INTERVAL);
        let known = self.config.warnings();
        for warning in config.warnings().iter().filter(|it| !known.contains(it)) {
            tracing::warn!("files: {warning}");
        }
        (self.config, self.seen) = (config, now);
        Some(state)
    }
}

/// The modules in the files. The built-in one has no hash of its own, so nodes of different
/// releases agree on it.
fn specs(config: &Config, files: &[Held]) -> Vec<ModuleSpec> {
    let mut files = files.iter();
    let spec = |module: &Module| {
        let sha256 = Bytes::copy_from_slice(module.remote().unwrap_or_default().1);
        let file = module.file().and_then(|_| files.next());
        ModuleSpec {
            name: module.name.clone(),
            // Never empty, which stands for the built-in module.
            hash: file.map_or_else(|| sha256.clone(), |file| file.hash.0.to_vec().into()),
            size: file.map_or(0, |file| file.wasm.len() as u64),
            sha256,
            allow_breaking: module.allow_breaking,
            allow: module.allow.clone(),
            skip_trial: module.skip_trial,
            limits: Some(module.limits()).filter(|own| *own != ModuleLimits::default()),
            config: module.config.clone(),
            spec_hash: Bytes::new(),
        }
    };
    let mut modules: Vec<_> = config.modules.iter().map(spec).collect();
    if modules.is_empty() {
        modules.push(ModuleSpec { name: embedded::NAME.into(), ..ModuleSpec::default() });
    }
    modules.sort_by(|a, b| a.name.cmp(&b.name));
    modules.iter_mut().for_each(|module| module.spec_hash = spec_hash(module));
    modules
}

/// The modules that the files would change without their mistake, while the `kept` ones stay.
fn delayed(config: &Config, kept: &[ModuleSpec]) -> Vec<String> {
    let read = |path| Held::of(binary::read(path).unwrap_or_default());
    let intended = config.with_new_modules();
    let intended = intended.as_ref().map_or(Vec::new(), |new| {
        specs(new, &Vec::from_iter(new.modules.iter().filter_map(Module::file).map(read)))
    });

    let changed = kept.iter().filter(|old| !intended.contains(old));
    let added = intended.iter().filter(|new| kept.iter().all(|old| old.name != new.name));
    changed.chain(added).map(|spec| spec.name.clone()).collect()
}

fn downloads(config: &Config) -> Vec<Download> {
    let of = |module: &Module| {
        let (url, sha256) = module.remote()?;
        Some(Download {
            url: url.to_owned(),
            sha256: Bytes::copy_from_slice(sha256),
            bearer_file: module.bearer_file.clone(),
            fetch: |it| {
                let fetched = download::module(&it.url, &it.sha256, it.bearer_file.as_deref());
                fetched.map_err(|error| error.to_string())
            },
        })
    };
    config.modules.iter().filter_map(of).collect()
}

/// The desired state with these modules, except for `replicas`. Nodes compare it by hash, which
/// does not depend on paths, compression and the order of the sections. It has none without
/// modules.
fn desired(config: &Config, modules: Vec<ModuleSpec>) -> DesiredState {
    let limits = Some(config.limits.into());
    // Without an empty policy, the hash is the same as in releases that have no policies.
    let policy = Some(config.policy.pb().clone()).filter(|policy| *policy != Policy::default());
    let state = DesiredState { modules, limits, policy, ..DesiredState::default() };
    let hash = if state.modules.is_empty() { Bytes::new() } else { digest(&state) };
    let has_fixed_keys = config.sets_idempotency_keys();
    DesiredState { hash, has_fixed_keys, begins_closed: config.begins_closed(), ..state }
}

fn digest(message: &impl Message) -> Bytes {
    blake3::hash(&message.encode_to_vec()).as_bytes().to_vec().into()
}

fn stamps(config: &Config) -> Vec<(PathBuf, Stamp)> {
    let stamp = |path: &Path| {
        let file = fs::metadata(path).ok()?;
        Some((file.dev(), file.ino(), file.len(), file.ctime(), file.ctime_nsec()))
    };
    let modules = config.modules.iter().filter_map(Module::file).map(Path::to_owned);
    let certificates = config.tls.dir.iter().flat_map(|dir| FILES.map(|file| dir.join(file)));
    let certificates =
        certificates.chain(config.tls.dir.iter().map(|dir| dir.join(PEERS_REQUIRED)));
    let certificates = certificates.chain(config.tls.clients_files().into_iter().flatten());
    let keys = config.issuers.iter().filter_map(|issuer| issuer.jwks.clone());
    let keys = keys.chain(config.targets.iter().flat_map(Target::files).cloned());
    let keys = keys.chain(config.webhooks.iter().map(|webhook| webhook.secret_file.clone()));
    let file = config.settings.source.path.iter().cloned();
    let files = file.chain(modules).chain(certificates).chain(keys);
    files.map(|path| (path.clone(), stamp(&path))).collect()
}

/// Logs what has changed.
fn report(before: &FileState, now: &FileState) {
    for problem in now.problems.iter().filter(|problem| !before.problems.contains(problem)) {
        tracing::warn!("files: {problem}");
    }
    if now.problems.is_empty() && !before.problems.is_empty() {
        tracing::info!("files: no problems any more");
    }
    if now.has_open_peers && !before.has_open_peers {
        tracing::warn!("the peer port is open: {OPEN_PEERS}");
    }
    let failing = |state: &FileState| -> Vec<_> {
        state.issuers.iter().filter_map(|it| Some((it.url.clone(), it.problem.clone()?))).collect()
    };
    let (failed, fails) = (failing(before), failing(now));
    for (_, problem) in fails.iter().filter(|problem| !failed.contains(problem)) {
        tracing::warn!("{problem}");
    }
    for (issuer, _) in failed.iter().filter(|(url, _)| fails.iter().all(|(other, _)| other != url))
    {
        tracing::info!(issuer, "no problem with its keys any more");
    }
    for change in now.restart_for.iter().filter(|change| !before.restart_for.contains(change)) {
        tracing::warn!("files: this change needs a restart: {change}");
    }
    if now.desired.sequence != before.desired.sequence {
        let modules: Vec<_> = now.desired.modules.iter().map(|module| &*module.name).collect();
        let (modules, replicas) = (modules.join(", "), now.desired.replicas);
        tracing::info!(modules, replicas, "files: the desired state changed");
    }
}

#[cfg(test)]
mod tests;
