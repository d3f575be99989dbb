//! The desired state in the nodes' files.
//!
//! Files only propose changes. The leader carries out what more than half of the voters agree on.

pub(crate) mod grants;
mod mask;
mod targets;
pub mod urls;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use balsa_archive::follow::Options;
use balsa_archive::seal::Recipient;
use balsa_archive::store::{self, Place, Store};
use balsa_protocol::admin::{DesiredState, ModuleSpec};
use balsa_protocol::command::{Limits, Policy, Rule};
use balsa_protocol::ids::ModuleHash;
use balsa_tls::Mode;
use bytes::Bytes;
use prost::Message;
use tracing::Level;

pub use self::mask::{Mask, is_plain_key};
use self::urls::Download;
use crate::target::Endpoint;

/// What a peer port without required TLS means, and the remedy.
pub const OPEN_PEERS: &str = "whoever reaches it can read, change and destroy all data, whatever \
    the access rules say. Run `balsa close`, or give all nodes certificates and then set \
    tls.peers = \"required\" (docs/operating/security.md#close-an-open-cluster)";

/// By the name of each target: its endpoint, or why this node has none.
pub type Endpoints = BTreeMap<String, Result<Arc<Endpoint>, String>>;

/// The hash by which decisions refer to an entry of the files.
pub fn spec_hash(spec: &ModuleSpec) -> Bytes {
    let fields = ModuleSpec { spec_hash: Bytes::new(), ..spec.clone() };
    ModuleHash::of(&fields.encode_to_vec()).0.to_vec().into()
}

/// The configuration and module files of this node.
#[derive(Debug, Clone, PartialEq)]
pub struct FileState {
    /// The replicated part. It has no hash and no modules until all modules' files were read once.
    pub desired: DesiredState,
    /// What is wrong with the files, one sentence each.
    pub problems: Vec<String>,
    /// Changed keys that need a restart: `raft.heartbeat_interval_ms: 125 -> 250`.
    pub restart_for: Vec<String>,
    /// For all texts about the files, while there are no rules that tell operators from clients.
    pub mask: Arc<Mask>,
    /// The issuers whose keys come from a URL.
    pub issuers: Vec<IssuerState>,
    /// The URLs and secrets of the targets.
    pub targets: Endpoints,
    /// The TLS on the client port.
    pub clients: Mode,
    /// Whether other machines can reach the client port, or a peer port that does not require TLS.
    pub is_reachable: bool,
    /// Whether strangers may reach a peer port that does not require TLS.
    pub has_open_peers: bool,
    /// Whether the peer port requires TLS, although `balsa.toml` does not say "required".
    pub is_tls_raised: bool,
    /// Who has called this node in a way that a closed cluster denies, one sentence each.
    pub outsiders: Vec<String>,
    /// The log level.
    pub level: Level,
    /// The desired modules.
    pub modules: Vec<Held>,
    /// Those that are at a URL instead.
    pub downloads: Vec<Download>,
    /// Where this node archives while it leads.
    pub archive: Option<Archive>,
    /// The rates that hold while this node leads.
    pub rates: Vec<Rate>,
}

/// `[[rate]]`
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rate {
    /// For errors and metrics.
    pub name: String,
    /// Callers, or `*`, each of which has this rate. Empty: all callers share it.
    pub who: Vec<String>,
    /// The module whose commands count. `None`: all do.
    pub module: Option<String>,
    /// At least 1.
    pub commands_per_second: u32,
}

/// Opens the store of an archive. The simulator has its own store, and shortens the periods.
pub type OpenStore = fn(&Place, &mut Options) -> Result<Store, store::Error>;

/// `[archive]`
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Archive {
    /// A bucket or a directory.
    pub place: Place,
    /// Without any, files are not encrypted.
    pub encrypt_to: Vec<Recipient>,
    /// Between two backups.
    pub every: Duration,
    /// How far back it can be restored.
    pub keep: Duration,
}

/// How fresh the keys of an issuer are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IssuerState {
    /// The claim `iss` of its tokens.
    pub url: String,
    /// Until when its keys are used, in Unix milliseconds; 0: there are none.
    pub keys_expire_ms: u64,
    /// Why the last attempt to get them has failed.
    pub problem: Option<String>,
}

/// A module's bytes and their hash.
#[derive(Debug, Clone)]
pub struct Held {
    /// Of the uncompressed wasm.
    pub hash: ModuleHash,
    /// Uncompressed.
    pub wasm: Bytes,
}

impl Held {
    /// Hashes `wasm`.
    pub fn of(wasm: Bytes) -> Self {
        Self { hash: ModuleHash::of(&wasm), wasm }
    }

    /// The hash, as log entries have it.
    pub(crate) fn hash_bytes(&self) -> Bytes {
        Bytes::copy_from_slice(&self.hash.0)
    }
}

impl PartialEq for Held {
    fn eq(&self, other: &Self) -> bool {
        self.hash == other.hash
    }
}

impl FileState {
    /// The state before any file has been read.
    pub fn new(level: Level) -> Self {
        Self {
            desired: DesiredState { boot: rand::random(), ..DesiredState::default() },
            problems: Vec::new(),
            restart_for: Vec::new(),
            mask: Arc::default(),
            issuers: Vec::new(),
            targets: Endpoints::new(),
            clients: Mode::Off,
            is_reachable: false,
            has_open_peers: false,
            is_tls_raised: false,
            outsiders: Vec::new(),
            level,
            modules: Vec::new(),
            downloads: Vec::new(),
            archive: None,
            rates: Vec::new(),
        }
    }

    /// Whether the modules' files have all been read once.
    pub fn is_known(&self) -> bool {
        !self.desired.hash.is_empty()
    }

    /// Where the file with this SHA-256 is.
    pub(crate) fn download(&self, sha256: &[u8]) -> Option<Download> {
        self.downloads.iter().find(|download| download.sha256 == sha256).cloned()
    }

    /// The uncompressed bytes of a desired module.
    pub fn bytes(&self, hash: ModuleHash) -> Option<Bytes> {
        self.modules.iter().find(|held| held.hash == hash).map(|held| held.wasm.clone())
    }
}

/// The state that more than half of `voters` desire. One without a hash is not known yet.
pub fn agreed<'a>(
    states: impl Iterator<Item = &'a DesiredState>,
    voters: usize,
) -> Option<&'a DesiredState> {
    majority(states.filter(|state| !state.hash.is_empty()), voters, |state| state.hash.clone())
}

/// The number of nodes that more than half of `voters` desire. It is separate, so that files with
/// different modules can agree on it.
pub fn agreed_replicas<'a>(
    states: impl Iterator<Item = &'a DesiredState>,
    voters: usize,
) -> Option<u32> {
    let replicas = states.map(|state| state.replicas).filter(|replicas| *replicas > 0);
    majority(replicas, voters, |replicas| *replicas)
}

/// The same for the limits, and whether the files set `idempotency_keys`, if they agree on that.
pub fn agreed_limits<'a>(
    states: impl Iterator<Item = &'a DesiredState>,
    voters: usize,
) -> Option<(Limits, Option<bool>)> {
    let all: Vec<_> = states.filter_map(|it| Some((it.limits?, it.has_fixed_keys))).collect();
    let limits = majority(all.iter().map(|(limits, _)| *limits), voters, Message::encode_to_vec)?;
    Some((limits, majority(all.iter().map(|(_, is_fixed)| *is_fixed), voters, |it| *it)))
}

/// The policy after `in_force`, given the policies in the `files` of some of the voters. `None` if
/// too few of them are known.
pub fn next_policy(in_force: &Policy, files: &[Policy], voters: usize) -> Option<Policy> {
    if files.len() <= voters / 2 {
        return None;
    }
    let access = |it: &&Policy| Policy { targets: Vec::new(), ..(*it).clone() }.encode_to_vec();
    let agreed = majority(files.iter(), voters, access);
    let mut next = agreed.cloned().unwrap_or_else(|| {
        // Files that differ can still agree on what they revoke.
        let stays = |is_in: &dyn Fn(&Policy) -> bool| {
            files.iter().filter(|file| !is_in(file)).count() <= voters / 2
        };
        let mut left = in_force.clone();
        left.tokens.retain(|token| stays(&|file| file.tokens.contains(token)));
        left.rules.retain(|rule| stays(&|file| grants::is_within(rule, file)));
        left
    });
    let has_rules = |policy: &&Policy| !policy.rules.is_empty();
    let needs_rule = has_rules(&in_force) || files.iter().filter(has_rules).count() > voters / 2;
    if needs_rule && next.rules.is_empty() {
        next.rules.push(Rule::default());
    }
    next.closed = in_force.closed;
    next.targets = targets::next(in_force, files, voters);
    Some(next)
}

/// One of the votes whose `key` more than half of `voters` have.
fn majority<T, K: Ord>(
    mut votes: impl Iterator<Item = T>,
    voters: usize,
    key: impl Fn(&T) -> K,
) -> Option<T> {
    let mut counts = BTreeMap::new();
    votes.find(|vote| *counts.entry(key(vote)).and_modify(|n| *n += 1).or_insert(1) > voters / 2)
}

#[cfg(test)]
mod tests {
    use balsa_protocol::command::Token;

    use super::*;

    #[test]
    fn a_majority_of_the_voters_decides_and_not_of_those_that_answered() {
        let state = |hash: &'static [u8], replicas| DesiredState {
            hash: hash.into(),
            replicas,
            ..DesiredState::default()
        };
        let (a, b, unknown) = (state(b"a", 3), state(b"b", 5), state(b"", 0));
        let decided = |states: &[&DesiredState], voters| {
            let states = || states.iter().copied();
            (agreed(states(), voters).cloned(), agreed_replicas(states(), voters))
        };
        assert_eq!(decided(&[&a, &a, &b], 3), (Some(a.clone()), Some(3)));
        assert_eq!(decided(&[&a, &a], 3), (Some(a.clone()), Some(3)));
        assert_eq!(decided(&[&a, &a, &b, &b], 4), (None, None));
        assert_eq!(decided(&[&a, &a], 4), (None, None), "half is no majority");
        assert_eq!(decided(&[&unknown, &unknown, &a], 3), (None, None));
    }

    /// A rule and a token for each letter.
    fn policy(callers: &str) -> Policy {
        let rule = |who: char| Rule { who: vec![who.into()], ..Rule::default() };
        let token = |name: char| Token { name: name.into(), ..Token::default() };
        let (rules, tokens) = (callers.chars().map(rule), callers.chars().map(token));
        Policy { rules: rules.collect(), tokens: tokens.collect(), ..Policy::default() }
    }

    fn closed() -> Policy {
        Policy { rules: vec![Rule::default()], ..Policy::default() }
    }

    #[test]
    fn the_files_of_a_majority_decide_and_never_open_a_cluster() {
        for (in_force, files, expected) in [
            (policy(""), &["", ""][..], Some(policy(""))),
            (policy(""), &["a", "a", ""], Some(policy("a"))),
            (policy(""), &["a", "b", ""], Some(closed())),
            (policy("a"), &["b"], None),
            (policy("a"), &["a", "b"], Some(policy("a"))),
            (policy("a"), &["", "", "a"], Some(closed())),
            (closed(), &["", ""], Some(closed())),
            (closed(), &["", "a"], Some(closed())),
            (closed(), &["a", "a"], Some(policy("a"))),
            // No two are the same, but two have revoked `b`.
            (policy("ab"), &["ab", "ac", "ad"], Some(policy("a"))),
            (policy("a"), &["b", "c"], Some(closed())),
        ] {
            let policies: Vec<_> = files.iter().copied().map(policy).collect();
            assert_eq!(next_policy(&in_force, &policies, 3), expected, "{files:?}");
            let of_closed = next_policy(&Policy { closed: true, ..in_force }, &policies, 3);
            assert_eq!(of_closed, expected.map(|it| Policy { closed: true, ..it }), "{files:?}");
        }
    }
}
