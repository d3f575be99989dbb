//! Merges defaults, file, environment and arguments into one table, and loads it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fmt, io};

use balsa_consensus::config::HOLD;
use balsa_engine::command::{APPLY_VERSION, OLDEST_APPLY_VERSION};
use balsa_engine::wasm::binary;
use balsa_protocol::command::Rule;
use balsa_protocol::limits::{RESERVE_BYTES_MIN, STATE_CACHE_BYTES};
use balsa_protocol::text;
use serde::Deserialize;
use toml::de::{DeTable, DeValue, Deserializer};
use toml::{Spanned, Table, Value};

use super::nodes::File;
use super::policy::{for_nobody, named_module};
use super::secrets::without_secrets;
use super::value::MIB;
use super::{Config, Issuer, beside, target};

/// Every key with its default; `docs/reference/configuration.md` is generated from it.
pub(crate) const DEFAULTS: &str = include_str!("defaults.toml");

/// The origin of a key that is not set.
pub(super) const DEFAULT: &str = "default";

/// What a configuration is loaded from.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Source {
    /// The file; `None`: defaults, environment and arguments only.
    pub path: Option<PathBuf>,
    /// The environment, above the file.
    pub env: Vec<(String, String)>,
    /// `--name`, above the environment.
    pub name: Option<String>,
    /// `--data-dir`, above the environment.
    pub data_dir: Option<PathBuf>,
    /// The host's name: which node this is, if nothing else says so. `None`: the first node.
    pub host_name: Option<String>,
    /// The available memory, for defaults that grow with it. `None`: the lowest ones.
    pub memory_bytes: Option<u64>,
    /// The available cores, for defaults that grow with them. `None`: the lowest ones.
    pub cores: Option<u64>,
}

/// The effective value of every key, and what set it.
#[derive(Debug, Clone)]
pub struct Settings {
    /// What they were loaded from.
    pub source: Source,
    /// By section.
    pub values: Table,
    /// By `section.key`: `default`, the file, a variable or an argument.
    origins: BTreeMap<String, String>,
    /// Of the file.
    pub(crate) text: String,
}

/// When a changed key takes effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// Within seconds, on each node.
    Reload,
    /// When the node restarts.
    Restart,
    /// Once a majority of the voters' files agree, through the log.
    Replicated,
    /// Only when a cluster is bootstrapped.
    Bootstrap,
}

/// Why a configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file cannot be read.
    #[error("{}: {error}", path.display())]
    Unreadable {
        /// Which.
        path: PathBuf,
        /// Why.
        error: io::Error,
    },
    /// A wrong key or value.
    #[error("{place}: {problem}")]
    Value {
        /// `balsa.toml:7: level = "loud"`, or the variable or argument.
        place: String,
        /// Its line in the file, from 1.
        line: Option<usize>,
        /// That line as `place` quotes it; empty without one.
        quoted: String,
        /// What is wrong, and what would be right.
        problem: String,
    },
    /// Values that are right by themselves, but not together.
    #[error("{0}")]
    Invalid(String),
    /// A module's file.
    #[error("module file {} {error}", path.display())]
    Module {
        /// Which.
        path: PathBuf,
        /// Why it cannot be taken.
        error: binary::Error,
    },
}

/// The default of `storage.cache_bytes`. Above 8 GiB, that of clients grows no more, which leaves
/// room for a larger share. The three nodes of `balsa up` must still fit into one machine.
fn default_cache_bytes(memory_bytes: u64) -> u64 {
    let first = memory_bytes.min(8192 * MIB);
    (first / 8 + (memory_bytes - first) / 5).max(STATE_CACHE_BYTES)
}

/// The default of `storage.checkpoint_bytes`. A larger checkpoint writes each page for more
/// changes, but a restart after a crash has more to apply, and a stop has more to write.
fn default_checkpoint_bytes(cache_bytes: usize) -> u64 {
    (cache_bytes as u64 / 8).clamp(32 * MIB, 256 * MIB)
}

/// The default of `node.client_threads`. Raft and the apply thread keep two cores busy. Memory
/// counts too, because a small container without a quota sees all cores of a large machine.
fn default_threads(cores: u64, memory_bytes: u64) -> u64 {
    if cores <= 2 { 0 } else { (cores / 2).min(8).min(memory_bytes / (256 * MIB)) }
}

impl Source {
    /// Reads and validates the configuration.
    pub fn load(&self) -> Result<Config, Error> {
        let Some(path) = &self.path else { return self.parse("") };
        let unreadable = |error| Error::Unreadable { path: path.clone(), error };
        self.parse(&text::read(path).map_err(unreadable)?)
    }

    /// Loads the configuration, with `text` as the file's contents.
    pub fn parse(&self, text: &str) -> Result<Config, Error> {
        let path = self.path.as_deref().unwrap_or(Path::new("")).display().to_string();
        let wrong = |error: toml::de::Error| {
            let start = error.span().map_or(0, |span| span.start);
            let at = text.bytes().take(start).filter(|byte| *byte == b'\n').count();
            let line = target::quote_line(text, at);
            let place = format!("{path}:{}: {line}", at + 1);
            Error::Value {
                place: without_secrets(&place),
                line: Some(at + 1),
                quoted: without_secrets(&line),
                problem: without_secrets(error.message()),
            }
        };
        let mut layers = Layers::default();
        layers.add(DEFAULT, DeTable::parse(DEFAULTS)).map_err(wrong)?;
        let cache = default_cache_bytes(self.memory_bytes.unwrap_or(0)) / MIB;
        let clients = (self.memory_bytes.unwrap_or(0) / 4 / MIB).clamp(128, 2048);
        let cache = format!(
            "storage.cache_bytes = \"{cache} MiB\"\nnode.client_memory_bytes = \"{clients} MiB\""
        );
        layers.add(DEFAULT, DeTable::parse(&cache)).map_err(wrong)?;
        let threads = default_threads(self.cores.unwrap_or(0), self.memory_bytes.unwrap_or(0));
        let threads =
            format!("[node]\nclient_threads = {threads}\nquery_threads = {}", threads.max(2));
        layers.add(DEFAULT, DeTable::parse(&threads)).map_err(wrong)?;
        let keys = DeTable::parse(text).map(|mut keys| {
            self.resolve_paths(keys.get_mut());
            keys
        });
        let mut file = layers.add(&path, keys).map_err(wrong)?;
        let overrides = self.overrides()?;
        for (name, line) in &overrides {
            let wrong = |error: toml::de::Error| Error::Value {
                place: name.clone(),
                line: None,
                quoted: String::new(),
                problem: without_secrets(error.message()),
            };
            file = layers.add(name, DeTable::parse(line)).map_err(wrong)?;
        }
        let checkpoint = default_checkpoint_bytes(file.storage.cache_bytes) / MIB;
        let checkpoint = format!("storage.checkpoint_bytes = \"{checkpoint} MiB\"");
        if layers.is_default("storage.checkpoint_bytes") {
            file = layers.add(DEFAULT, DeTable::parse(&checkpoint)).map_err(wrong)?;
        }
        file.storage.reserve_bytes = file.storage.reserve_bytes.max(RESERVE_BYTES_MIN);
        file.storage.adapted.checkpoint_interval =
            layers.is_default("storage.checkpoint_interval_ms");
        let values = read(&layers.table).map_err(wrong)?;
        let (source, origins) = (self.clone(), layers.origins);
        let settings = Settings { source, values, origins, text: text.to_owned() };
        file.build(settings).map_err(|why| Error::Invalid(without_secrets(&why)))
    }

    /// The value of [`HOLD`]. An empty one is refused: it may be a script's mistake, and the switch
    /// cannot be undone.
    pub(super) fn held_apply_version(&self) -> Result<Option<u32>, String> {
        let Some((_, value)) = self.env.iter().find(|(name, _)| name == HOLD) else {
            return Ok(None);
        };
        match value.parse() {
            Ok(version @ OLDEST_APPLY_VERSION..=APPLY_VERSION) => Ok(Some(version)),
            _ => Err(format!(
                "{HOLD} is {value:?}; leave it out, or set it to the `apply_version` that `balsa \
                 status -o json` shows, from {OLDEST_APPLY_VERSION} to {APPLY_VERSION}. An older \
                 cluster cannot be pinned (docs/operating/upgrades.md)"
            )),
        }
    }

    /// Relative paths in the file start from its directory.
    fn resolve_paths(&self, file: &mut DeTable<'_>) {
        let tls = ["dir", "clients_cert", "clients_key", "clients_ca"].map(|key| ("tls", key));
        for (section, key) in [("node", "data_dir"), ("node", "socket")].into_iter().chain(tls) {
            let keys = file.get_mut(section).map(Spanned::get_mut);
            let Some(DeValue::Table(keys)) = keys else { continue };
            if let Some(DeValue::String(path)) = keys.get_mut(key).map(Spanned::get_mut) {
                let resolved = beside(self.path.as_deref(), Path::new(&**path));
                *path = resolved.to_string_lossy().into_owned().into();
            }
        }
    }

    /// Variables and arguments, each with its name and as a line of TOML.
    fn overrides(&self) -> Result<Vec<(String, String)>, Error> {
        let data_dir = self.data_dir.as_ref().map(|dir| dir.to_string_lossy().into_owned());
        let env = self.env.iter().filter_map(|(name, value)| {
            let (section, key) = name.strip_prefix("BALSA_")?.split_once("__")?;
            // Kubernetes and Docker set variables for a Service called balsa.
            let foreign = name.starts_with("BALSA_PORT") || name.contains("_SERVICE_");
            (!foreign).then(|| (&**name, format!("{section}.{key}").to_lowercase(), value))
        });
        let arguments =
            [("--name", "node.name", &self.name), ("--data-dir", "node.data_dir", &data_dir)];
        let arguments = arguments
            .into_iter()
            .filter_map(|(name, key, value)| Some((name, key.to_owned(), value.as_ref()?)));
        let line = |(name, key, value): (&str, String, &String)| match &**value {
            "" => Err(Error::Value {
                place: name.to_owned(),
                line: None,
                quoted: String::new(),
                problem: "empty; leave it out or set a value".to_owned(),
            }),
            value => Ok((name.to_owned(), format!("{key} = {}", Value::from(value)))),
        };
        env.chain(arguments).map(line).collect()
    }
}

/// Tables of TOML, each above the one before.
#[derive(Default)]
struct Layers<'a> {
    table: DeTable<'a>,
    origins: BTreeMap<String, String>,
}

impl<'a> Layers<'a> {
    /// Puts `keys` over those that are there, and reads all of them.
    fn add(
        &mut self,
        origin: &str,
        keys: Result<Spanned<DeTable<'a>>, toml::de::Error>,
    ) -> Result<File, toml::de::Error> {
        for (name, section) in keys?.into_inner() {
            let keys = section.get_ref().as_table().into_iter().flat_map(DeTable::keys);
            let keys = keys.map(|key| format!("{}.{}", name.get_ref(), key.get_ref()));
            self.origins.extend(keys.map(|key| (key, origin.to_owned())));
            match (self.table.get_mut(&name).map(Spanned::get_mut), section.get_ref()) {
                (Some(DeValue::Table(below)), DeValue::Table(above)) => below.extend(above.clone()),
                _ => drop(self.table.insert(name, section)),
            }
        }
        read(&self.table)
    }

    /// Whether neither the file nor the environment has set `key`.
    fn is_default(&self, key: &str) -> bool {
        self.origins.get(key).is_some_and(|origin| origin == DEFAULT)
    }
}

fn read<'a, T: Deserialize<'a>>(table: &DeTable<'a>) -> Result<T, toml::de::Error> {
    T::deserialize(Deserializer::from(Spanned::new(0..0, table.clone())))
}

impl Config {
    /// Whether the age of connections is not just the default.
    pub(crate) fn sets_connection_age(&self) -> bool {
        self.settings.origin("node", "max_connection_age_ms") != DEFAULT
    }

    /// Whether `limits.idempotency_keys` is set.
    pub(crate) fn sets_idempotency_keys(&self) -> bool {
        self.settings.origins.contains_key("limits.idempotency_keys")
    }

    /// This configuration with the `[[module]]` sections that its file has now, if those are valid.
    pub(crate) fn with_new_modules(&self) -> Option<Self> {
        let Settings { source, text, .. } = &self.settings;
        let mut new: Table = text::read(source.path.as_ref()?).ok()?.parse().ok()?;
        let mut tried: Table = text.parse().ok()?;
        tried.remove("module");
        tried.extend(new.remove_entry("module"));
        source.parse(&tried.to_string()).ok()
    }

    /// This configuration, with the access control that its file has now, as far as that is valid.
    /// So no mistake delays a revocation, and an entry with a mistake allows nothing. `None` if
    /// there is no file of TOML.
    pub(crate) fn with_new_guards(&self) -> Option<Self> {
        let (Settings { source, text, .. }, mut config) = (&self.settings, self.clone());
        let mut new: Table = text::read(source.path.as_ref()?).ok()?.parse().ok()?;
        let (mut valid, wants_rules) = (text.parse::<Table>().ok()?, new.contains_key("allow"));
        for name in ["tls", "web", "token", "user", "allow", "issuer", "webhook", "target"] {
            let mut tried = valid.clone();
            tried.remove(name);
            let is_valid = |entry: &Value| {
                let alone = Table::from_iter([(name.to_owned(), vec![entry.clone()].into())]);
                Source::default().parse(&alone.to_string()).is_ok()
            };
            match new.remove(name) {
                // All or none, so that a half-edited target has no command refused.
                Some(targets) if name == "target" => {
                    tried.insert(name.into(), targets);
                }
                Some(Value::Array(mut entries)) => {
                    entries.retain(is_valid);
                    tried.insert(name.into(), entries.into());
                }
                Some(section) if ["tls", "web"].contains(&name) => {
                    tried.insert(name.into(), section);
                }
                _ => {}
            }
            if let Ok(loaded) = source.parse(&tried.to_string()) {
                (valid, config) = (tried, loaded);
            }
        }
        if wants_rules && !config.policy.is_restricted() {
            config.policy = for_nobody(&config.policy);
        }
        config.keep_restrictions_of(self);
        Some(config)
    }

    /// A closed cluster returns to its defaults without its own issuer for Kubernetes, and without
    /// a rule that names a module. So a mistake keeps such entries, in a form that allows nothing.
    fn keep_restrictions_of(&mut self, before: &Self) {
        for issuer in &before.issuers {
            if self.issuers.iter().all(|it| it.url != issuer.url) {
                let (audience, client_ids) = Default::default();
                self.issuers.push(Issuer { audience, client_ids, ..issuer.clone() });
            }
        }
        if let (Some(module), None) = (named_module(&before.policy), named_module(&self.policy)) {
            let mut policy = self.policy.pb().clone();
            policy.rules.push(Rule { who: vec![module.into()], ..Rule::default() });
            self.policy = policy.into();
        }
    }
}

impl Settings {
    /// What set a key.
    pub fn origin(&self, section: &str, key: &str) -> &str {
        self.origins.get(&format!("{section}.{key}")).map_or("file", String::as_str)
    }

    /// The keys whose change from these settings to `new` needs a restart:
    /// `raft.heartbeat_interval_ms: 125 -> 250`.
    pub fn restart_for(&self, new: &Self) -> Vec<String> {
        let mut changes = Vec::new();
        for (section, keys) in &new.values {
            let old = self.values.get(section).and_then(Value::as_table);
            let (Some(old), Some(new)) = (old, keys.as_table()) else { continue };
            let names = old.keys().chain(new.keys().filter(|key| !old.contains_key(*key)));
            for key in names.filter(|key| old.get(*key) != new.get(*key)) {
                let note = match Effect::of(section, key) {
                    Effect::Restart => "",
                    Effect::Bootstrap => " (only for a cluster that is not bootstrapped yet)",
                    Effect::Reload | Effect::Replicated => continue,
                };
                let show = |value: Option<&Value>| value.map_or("unset".into(), Value::to_string);
                let (old, new) = (show(old.get(key)), show(new.get(key)));
                changes.push(format!("{section}.{key}: {old} -> {new}{note}"));
            }
        }
        changes
    }
}

impl Effect {
    /// When a change of this key takes effect.
    pub fn of(section: &str, key: &str) -> Self {
        match (section, key) {
            ("target", key) if target::REPLICATED.contains(&key) => Self::Replicated,
            ("log", "level")
            | ("module", "url")
            | ("tls" | "web" | "issuer" | "webhook" | "target" | "archive" | "rate", _) => {
                Self::Reload
            }
            ("cluster", "replicas") | ("limits" | "module" | "token" | "user" | "allow", _) => {
                Self::Replicated
            }
            ("cluster", _) => Self::Bootstrap,
            _ => Self::Restart,
        }
    }
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Reload => "reload",
            Self::Restart => "restart",
            Self::Replicated => "replicated",
            Self::Bootstrap => "bootstrap",
        })
    }
}
