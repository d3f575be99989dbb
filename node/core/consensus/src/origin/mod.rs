//! Notices that a data directory was restored from a copy.
//!
//! A copy of a running node has that node's id, but lacks the votes and entries that the node has
//! acknowledged since. If the copy voted, the cluster could lose acknowledged writes. So a node on
//! such a copy *waits*: it runs with a [muted](crate::cluster::Cluster::mute) Raft until it can
//! join a working cluster as a new member, or until an operator recovers the cluster from its log.
//! Both change the whole directory. So the node stores an order, starts over, and carries the order
//! out before it opens anything.
//!
//! A copy of a cleanly stopped node is how an operator moves a node. It waits only if a member
//! proves that it is outdated (`cluster/proofs.rs`).
//!
//! All rules for the [`Evidence`] are in this module. Other crates only fetch it, from the kernel
//! and from Kubernetes.

mod claim;
mod discard;
mod evidence;
mod record;
mod removed;
#[cfg(test)]
mod tests;

pub use self::claim::{Claim, ClaimAnswer, ReadClaim, ask_for_claim};
pub use self::discard::kept_data;
pub use self::evidence::{BirthTime, Evidence, birth_time};
pub use self::removed::set_aside_if_wanted;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use balsa_engine::marks::Mark;
use balsa_engine::wasm::{self, Cache, Engine};
use balsa_protocol::ids::{ClusterId, NodeId};
use parking_lot::Mutex;

use self::discard::KEPT;
use self::record::{Disqualification, Judgement, Order, Record};
use crate::config::Config;
use crate::heal;
use crate::meta::{self, Error};
use crate::offline::{self, recover::Survivor};

/// A waiting node whose data cannot be opened runs on this subdirectory, as an empty node.
const SCRATCH: &str = "waiting";

/// What a node knows about the origin of its data directory. Clones share it.
///
/// All methods that return a `Result` wait for the disk.
#[derive(Debug, Clone)]
pub struct Origin(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    dir: PathBuf,
    evidence: Mutex<Evidence>,
    found: Found,
    /// The stored record is blank.
    lacks_evidence: AtomicBool,
    verdict: Mutex<Option<Disqualification>>,
    /// Held while the files are written.
    writing: Mutex<()>,
}

/// What a start has found.
#[derive(Debug, Default)]
struct Found {
    ids: Option<(ClusterId, NodeId)>,
    /// A late claim can still add one.
    note: OnceLock<String>,
    /// A late claim that differs makes the node wait.
    depends_on_claim: bool,
    /// A late claim that differs shows a copy.
    has_claim: bool,
    damage: Option<String>,
    /// With `damage`, nothing else locks the directory.
    _lock: Option<File>,
}

impl Origin {
    /// For a directory that was not [examined](Self::examine).
    pub fn unknown(dir: &Path) -> Self {
        Self::new(dir, Evidence::NONE, Found::default(), None)
    }

    fn new(
        dir: &Path,
        evidence: Evidence,
        found: Found,
        verdict: Option<Disqualification>,
    ) -> Self {
        Self(Arc::new(Inner {
            dir: dir.into(),
            evidence: Mutex::new(evidence),
            found,
            lacks_evidence: AtomicBool::new(false),
            verdict: Mutex::new(verdict),
            writing: Mutex::default(),
        }))
    }

    /// Judges the data directory, and carries out the order of the last process, if there is one.
    pub fn examine(config: &Config, evidence: Evidence) -> Result<Self, Error> {
        let dir = &config.data_dir;
        let as_new = |note: Option<String>| {
            let record = Record::load(dir);
            let found = Found {
                ids: meta::ids(dir),
                note: note.map(OnceLock::from).unwrap_or_default(),
                depends_on_claim: record.depends_on_claim(),
                has_claim: record.has_claim(),
                ..Found::default()
            };
            Ok(Self::new(dir, evidence.clone(), found, None))
        };
        if !dir.join(record::FILE).exists() {
            return as_new(None);
        }

        let lock = meta::lock(dir)?;
        let mut verdict = match Record::load(dir).judge(dir, &evidence) {
            Judgement::Original => return as_new(None),
            Judgement::StoppedCopy(sign) => return as_new(Some(warn_of_stopped_copy(&sign))),
            Judgement::Waits(verdict) => verdict,
        };
        // A full disk would have no room for the verdict.
        crate::ballast::free_if_needed(config);
        discard::take_files(&dir.join(SCRATCH), None)?;

        let lock = match verdict.order.take() {
            None => lock,
            Some(Order::Delete) => return as_new(Some(replace(dir, &verdict, None)?)),
            Some(Order::Keep(name)) => {
                return as_new(Some(replace(dir, &verdict, Some(&dir.join(name)))?));
            }
            Some(Order::Lead(cluster)) => {
                drop(lock);
                match lead(config, cluster) {
                    Ok(note) => return as_new(Some(note)),
                    Err(why) => verdict.damage = Some(format!("its recovery has failed: {why}")),
                }
                meta::lock(dir)?
            }
        };
        // A node without a cluster has promised nothing.
        let Some(ids) = meta::ids(dir) else { return as_new(None) };

        Mark::CopyNoticed.note();
        // It is not stored again, so that the next start tries to open the data once more.
        let damage = verdict.damage.take().or_else(|| heal::damage(dir));
        let _lock = damage.is_some().then_some(lock);
        let found = Found { ids: Some(ids), damage, _lock, ..Found::default() };
        let origin = Self::new(dir, evidence.clone(), found, Some(verdict));
        if let Err(error) = origin.change_verdict(|_| ()) {
            tracing::warn!("{error}");
        }
        Ok(origin)
    }

    /// Why this node must not vote under its id, as a sentence without a full stop.
    pub fn waits(&self) -> Option<String> {
        self.0.verdict.lock().as_ref().map(|verdict| verdict.why.clone())
    }

    /// What this start has noticed or done, if the node does not wait because of it.
    pub fn note(&self) -> Option<&str> {
        self.0.found.note.get().map(String::as_str)
    }

    /// Whether this start has noticed a copy, or an unread claim may still show one.
    pub fn may_be_copy(&self) -> bool {
        self.note().is_some() || self.0.found.has_claim && self.unread_claim().is_some()
    }

    /// Why the node has not read its claim yet.
    pub fn unread_claim(&self) -> Option<String> {
        match &self.0.evidence.lock().claim {
            ClaimAnswer::Unknown(why) => Some(why.clone()),
            ClaimAnswer::Absent | ClaimAnswer::Known(_) => None,
        }
    }

    /// Whether neither a time of birth nor a claim would show a copy of the running node.
    pub fn lacks_evidence(&self) -> bool {
        self.0.lacks_evidence.load(Ordering::Relaxed)
    }

    /// The cluster that the directory belonged to at the start.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.0.found.ids.map(|(cluster, _)| cluster)
    }

    /// Why a waiting node cannot use its log or its state.
    pub fn damage(&self) -> Option<&str> {
        self.0.found.damage.as_deref()
    }

    /// The directory that the node opens: its own, or an empty one if it has [`Self::damage`].
    pub fn dir_to_open(&self) -> PathBuf {
        if self.damage().is_some() { self.0.dir.join(SCRATCH) } else { self.0.dir.clone() }
    }

    /// Notes that the node runs here. This must precede its first answer to another node.
    pub fn note_start(&self) -> Result<(), Error> {
        let _alone = self.0.writing.lock();
        if self.waits().is_some() {
            return Ok(());
        }
        self.renew_record()?;
        record::mark(&self.0.dir, true)
    }

    /// Notes that the node acknowledges nothing more. A waiting node goes on waiting.
    pub fn note_stop(&self) -> Result<(), Error> {
        let _alone = self.0.writing.lock();
        if self.waits().is_some() {
            return Ok(());
        }
        record::mark(&self.0.dir, false)?;
        // With a new file, a copy that is later written over these files is noticed too.
        let _ = record::store(&self.0.dir, &self.evidence(), None);
        Ok(())
    }

    /// Judges the directory as its start would have done with this answer. Returns why the node
    /// must wait from now on, if it must.
    fn note_late_claim(&self, answer: ClaimAnswer) -> Option<String> {
        let (Inner { dir, found, .. }, _alone) = (&*self.0, self.0.writing.lock());
        self.0.evidence.lock().claim = answer;
        if self.unread_claim().is_some() {
            return None;
        }
        tracing::info!("the volume claim can be read now");

        let (mut verdict, mut news) = (self.0.verdict.lock().clone(), None);
        match Record::load(dir).sign_of_copy(dir, &self.evidence()).filter(|_| verdict.is_none()) {
            Some(sign) if found.depends_on_claim => {
                Mark::CopyNoticed.note();
                news = Some(verdict.insert(Disqualification::of_copy(&sign)).why.clone());
                // Even if it cannot be stored, the node must not clear the mark when it stops.
                self.0.verdict.lock().clone_from(&verdict);
            }
            Some(sign) => _ = found.note.set(warn_of_stopped_copy(&sign)),
            None => {}
        }

        let stored = verdict.map_or_else(|| self.renew_record(), |it| self.store_verdict(it));
        if let Err(error) = stored {
            tracing::warn!("{error}");
        }
        news
    }

    /// Makes the node wait because a member has proved that its directory is outdated. This holds
    /// for the present process even if it cannot be stored.
    pub(crate) fn note_outdated(&self, why: String) -> Result<(), Error> {
        Mark::CopyNoticed.note();
        *self.0.verdict.lock() = Some(Disqualification { why, ..Disqualification::default() });
        self.change_verdict(|_| ())
    }

    /// Tells the next start of a waiting node not to open its data.
    pub fn note_damage(&self, damage: String) -> Result<(), Error> {
        self.change_verdict(|verdict| verdict.damage = Some(damage))
    }

    /// Makes the node wait for a cluster that an operator recovers from another node's log.
    pub fn give_way(&self) -> Result<(), Error> {
        self.change_verdict(|_| ())
    }

    /// Orders the next start to recover the cluster `old` from this node's log.
    pub fn order_to_lead(&self, old: ClusterId) -> Result<(), Error> {
        self.change_verdict(|verdict| _ = verdict.order.get_or_insert(Order::Lead(old.successor())))
    }

    /// Orders the next start to begin as a new node. It keeps the old data aside, unless the
    /// cluster is known to have all entries of this node's log: `is_covered`.
    pub fn order_to_join(&self, is_covered: bool) -> Result<(), Error> {
        let id = self.0.found.ids.map_or_else(NodeId::random, |(_, id)| id);
        let order = if is_covered { Order::Delete } else { Order::Keep(format!("{KEPT}{id}")) };
        self.change_verdict(|verdict| _ = verdict.order.get_or_insert(order))
    }

    /// Changes the verdict if that can be stored. Only an operator's order finds none.
    fn change_verdict(&self, change: impl FnOnce(&mut Disqualification)) -> Result<(), Error> {
        let _alone = self.0.writing.lock();
        let why = "an operator has begun to recover the cluster".into();
        let mut verdict = self
            .0
            .verdict
            .lock()
            .clone()
            .unwrap_or(Disqualification { why, ..Disqualification::default() });
        change(&mut verdict);
        self.store_verdict(verdict)
    }

    /// The caller holds `writing`.
    fn store_verdict(&self, verdict: Disqualification) -> Result<(), Error> {
        record::store(&self.0.dir, &self.evidence(), Some(verdict.clone()))?;
        record::mark(&self.0.dir, true)?;
        *self.0.verdict.lock() = Some(verdict);
        Ok(())
    }

    /// The caller holds `writing`.
    fn renew_record(&self) -> Result<(), Error> {
        let renewed = record::renew(&self.0.dir, &self.evidence());
        self.0.lacks_evidence.store(Record::load(&self.0.dir).is_blank(), Ordering::Relaxed);
        renewed
    }

    /// A copy, so that the status never waits for the disk.
    fn evidence(&self) -> Evidence {
        self.0.evidence.lock().clone()
    }
}

/// Whether a node on `dir` would wait, as far as that can be told without a claim.
pub(crate) fn would_wait(dir: &Path) -> bool {
    let evidence = Evidence { claim: ClaimAnswer::Absent, birth_time };
    matches!(Record::load(dir).judge(dir, &evidence), Judgement::Waits(_))
}

/// Makes `dir` an original, because its node has a new id or a new cluster.
pub(crate) fn forget(dir: &Path) -> Result<(), Error> {
    record::remove(dir)?;
    record::mark(dir, false)
}

fn warn_of_stopped_copy(sign: &str) -> String {
    let note = format!(
        "this data directory is a copy of a stopped node's: {sign}. That is right if you have \
         moved the node. If the original has run since the copy, the cluster can lose acknowledged \
         writes (docs/operating/recovery.md#volume-snapshots)"
    );
    tracing::warn!("{note}");
    note
}

/// Discards the node's data, and returns the note about that.
fn replace(dir: &Path, verdict: &Disqualification, keep: Option<&Path>) -> Result<String, Error> {
    discard::discard(dir, keep)?;
    forget(dir)?;
    Mark::CopyReplaced.note();

    let data = keep.map_or_else(
        || "has deleted its old data".into(),
        |keep| {
            format!(
                "has moved its old data to {}, because the cluster may lack some of it. Delete \
                 that directory if you miss nothing",
                keep.display()
            )
        },
    );
    let note = format!("{}. So this node joins as a new member, and {data}", verdict.why);
    tracing::warn!("{note}");
    Ok(note)
}

/// Makes the node the only voter of `cluster`, and returns the note about that.
fn lead(config: &Config, cluster: ClusterId) -> Result<String, String> {
    let recover = || {
        let survivor = Survivor::open(&config.data_dir, &config.name)?;
        let cache = Cache::of_tests().filter(|_| !config.storage.always_compile);
        let (last, own) = (survivor.last.index, config.cluster.own.clone());
        survivor.recover_as(cluster, own, Engine::with_cache(1, cache)?, |_| ())?;
        Ok::<_, offline::Error>(last)
    };
    let recovered = wasm::on_a_deep_stack(recover).map_err(|error| error.to_string())?;
    let last = recovered.map_err(|error| error.to_string())?;
    Mark::CopyRecovered.note();

    let note = format!(
        "an operator has recovered the cluster: the new cluster {cluster} continues from this \
         node's log, which ended with entry {last}. Later commands are lost, and effects were \
         paused (docs/operating/recovery.md, After a restore)"
    );
    tracing::warn!("{note}");
    Ok(note)
}
