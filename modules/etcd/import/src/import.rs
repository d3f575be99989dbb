//! The steps of an import. Only the last one opens the copy to clients.
//!
//! The copy is of one revision and its history. Even without clients, etcd adds revisions when
//! leases end. So those are allowed meanwhile, and the same leases are ended in the copy.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use anyhow::{Context, Result, ensure};
use tonic::Code;

use crate::connection::{Connection, Failure};
use crate::load::Loader;
use crate::proto::etcd::v1::{BeginRequest, ImportedLease, ReadLeasesRequest, ReadLeasesResponse};
use crate::read::{self, Sum};
use crate::say;

const UNFINISHED: &str = "the import is not finished, and can be run again";
const UNOPENED: &str = "the copy is verified, but may not serve yet; run the import again";

/// What to copy.
struct Plan {
    /// Granted seconds, by id.
    leases: BTreeMap<i64, i64>,
    oldest: i64,
    newest: i64,
    /// Whether etcd was compacted at `newest`.
    is_compacted: bool,
}

/// What etcd has answered. The copy must answer the same.
struct Expected {
    oldest_keys: Sum,
    revisions: RangeInclusive<i64>,
    events: Sum,
    newest_keys: Sum,
}

pub(crate) async fn run(source: &Connection, target: &Connection, history: bool) -> Result<()> {
    let plan = Plan::of(source, history).await?;
    let (oldest, newest, leases) = (plan.oldest, plan.newest, plan.leases.len());
    say(&format!("copying revisions {oldest} to {newest} of {}", source.name));
    let compact_revision = if oldest > 1 { oldest } else { 0 };
    let begin = BeginRequest { revision: newest, compact_revision };
    let mut loader = Loader::begin(target, begin).await?;
    let expected = plan.load(source, &mut loader).await.context(UNFINISHED)?;
    read::expect_no_writes(source, newest, &plan.leases).await.context(UNFINISHED)?;

    say(&format!("verifying {}", target.name));
    plan.verify_leases(target).await.context(UNFINISHED)?;
    plan.verify_keys(target, &expected).await.context(UNFINISHED)?;
    let ended = read::expect_no_writes(source, newest, &plan.leases).await.context(UNFINISHED)?;
    revoke(&loader, ended).await.context(UNFINISHED)?;
    loader.finish().await.context(UNOPENED)?;
    let (keys, events) = (expected.newest_keys.count, expected.events.count);
    say(&format!("verified revision {newest}; keys: {keys}, events: {events}, leases: {leases}"));
    Ok(())
}

impl Plan {
    async fn of(source: &Connection, history: bool) -> Result<Self> {
        // In this order, each key has its lease, even if some end in between.
        let leases = read::leases(source).await?;
        let newest = read::newest_revision(source).await?;
        let kept = read::oldest_revision(source, newest).await?;
        let oldest = if history { kept } else { newest };
        Ok(Self { leases, oldest, newest, is_compacted: kept == newest })
    }

    async fn load(&self, source: &Connection, loader: &mut Loader<'_>) -> Result<Expected> {
        let newest_keys = read::keys(source, self.newest, async |kv| {
            let (key, has_lease) = (kv.key.escape_ascii(), self.leases.contains_key(&kv.lease));
            ensure!(
                kv.lease == 0 || has_lease,
                "etcd did not list the lease of the key \"{key}\"; stop its clients, and if this \
                 happens again, delete the key or put it again"
            );
            Ok(())
        })
        .await?;
        for (&id, &ttl) in &self.leases {
            loader.add(ImportedLease { id, ttl }, |batch| &mut batch.leases).await?;
        }
        // etcd may have forgotten the deletions of the revision at which it was compacted. If that
        // is the only one, and has no puts, a watch could wait forever.
        let mut has_events = !self.is_compacted;
        let oldest_keys = read::keys(source, self.oldest, async |kv| {
            if kv.mod_revision == self.oldest {
                // It comes as an event, so that watchers can begin there.
                has_events = true;
                return Ok(());
            }
            loader.add(kv, |batch| &mut batch.kvs).await
        })
        .await?;
        let revisions = self.oldest + i64::from(!has_events)..=self.newest;
        let add = async |event| loader.add(event, |batch| &mut batch.events).await;
        let events = read::events(source, revisions.clone(), false, add).await?;
        loader.flush().await?;
        Ok(Expected { oldest_keys, revisions, events, newest_keys })
    }

    async fn verify_leases(&self, target: &Connection) -> Result<()> {
        let ReadLeasesResponse { leases } =
            target.call("/etcd.v1.Import/ReadLeases", ReadLeasesRequest {}).await?;
        let mut found: BTreeMap<_, _> = leases.iter().map(|lease| (lease.id, lease.ttl)).collect();
        for (id, &seconds) in &self.leases {
            ensure!(found.remove(id) == Some(seconds), "the lease {id:016x} differs");
        }
        ensure!(found.is_empty(), "{} has leases that etcd has not", target.name);
        Ok(())
    }

    async fn verify_keys(&self, target: &Connection, expected: &Expected) -> Result<()> {
        if self.oldest < self.newest {
            let found = read::keys(target, self.oldest, ignore).await?;
            compare("keys of the oldest revision", &expected.oldest_keys, &found)?;
        }
        let found = read::events(target, expected.revisions.clone(), false, ignore).await?;
        compare("events", &expected.events, &found)?;
        compare("keys", &expected.newest_keys, &read::keys(target, self.newest, ignore).await?)
    }
}

fn compare(what: &str, source: &Sum, target: &Sum) -> Result<()> {
    let is_equal = source.hasher.finalize() == target.hasher.finalize();
    ensure!(is_equal, "the {what} differ: etcd has {}, and Balsa {}", source.count, target.count);
    Ok(())
}

async fn revoke(loader: &Loader<'_>, leases: BTreeSet<i64>) -> Result<(), Failure> {
    for id in leases {
        match loader.revoke(id).await {
            // It has too many keys for one call.
            Err(failure @ Failure { code: Code::ResourceExhausted, .. }) => {
                say(&format!("the lease {id:016x} stays until it expires: {failure}"));
            }
            answer => answer?,
        }
    }
    Ok(())
}

async fn ignore<T>(_: T) -> Result<()> {
    Ok(())
}
