//! The steps of an export to etcd.
//!
//! etcd's API cannot set revisions: only the restore of a snapshot raises them. That leaves keys
//! with low revisions, which a client's stale comparison could match. So a run that finds its
//! restored copy writes each key once more.

mod leases;
mod restore;
mod write;

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};
use tonic::Code;

use crate::connection::{Connection, Failure};
use crate::proto::mvccpb::KeyValue;
use crate::read::{self, Sum};
use crate::say;
use write::{MARK, Mode, Writer};

const UNFINISHED: &str = "the export is not finished, and can be run again";

struct Export<'a> {
    source: &'a Connection,
    target: &'a Connection,
    /// The source's revision.
    newest: i64,
    /// The source's leases: granted seconds, by id.
    leases: BTreeMap<i64, i64>,
}

/// The keys of a store.
#[derive(Default)]
struct Contents {
    /// Of names, values and leases.
    sum: Sum,
    /// Whether the `mod_revision` of one is not above the source's revision.
    has_low_revision: bool,
}

pub(crate) async fn run(source: &Connection, target: &Connection) -> Result<()> {
    // In this order, each key has its lease, even if some end in between.
    let leases = read::leases(source).await?;
    let newest = read::newest_revision(source).await?;
    let export = Export { source, target, newest, leases };
    let found = leases::keeping_alive(target, &export.leases, export.run()).await?;
    let (keys, leases) = (found.sum.count, export.leases.len());
    say(&format!("verified revision {newest}; keys: {keys}, leases: {leases}"));
    // A watcher that resumes at a revision of the source must find it compacted.
    let oldest = read::oldest_revision(target, read::newest_revision(target).await?).await?;
    if found.has_low_revision || oldest <= newest {
        // Each key can still expire in the source, in a revision of its own.
        let bump = newest.unsigned_abs() + keys + 1;
        say(&restore::steps(target, newest, bump).await?);
    } else {
        say(&format!("etcd and all its keys are above revision {newest}: start the clients"));
    }
    Ok(())
}

impl Export<'_> {
    async fn run(&self) -> Result<Contents> {
        let Self { source, target, newest, .. } = *self;
        let revision = read::newest_revision(target).await?;
        match target.call::<()>("/etcd.v1.Import/ReadLeases", ()).await {
            Err(Failure { code: Code::Unimplemented, .. }) => {}
            Err(failure) if failure.code != Code::Aborted => {
                bail!("--to does not answer like etcd: {failure}")
            }
            _ => bail!("with --export, --to must be etcd, but it is a node of Balsa"),
        }
        if let Some(mark) = read::key(target, MARK.as_bytes(), revision).await? {
            self.expect_unused(&mark, revision).await?;
            say("deleting an unfinished export");
            write::clear(target).await.context(UNFINISHED)?;
            leases::revoke(target, read::lease_ids(target).await?).await.context(UNFINISHED)?;
        } else if !read::is_empty(target).await? {
            return self.renumber(revision).await;
        }
        say(&format!("copying revision {newest} of {}", source.name));
        self.copy().await.context(UNFINISHED)
    }

    /// Fails if a client has put a key after an unfinished export.
    async fn expect_unused(&self, mark: &KeyValue, revision: i64) -> Result<()> {
        let check = async |kv: KeyValue| {
            ensure!(
                kv.mod_revision <= mark.mod_revision || kv.key == mark.value,
                "the target is in use, and was not changed: the key \"{}\" is newer than the \
                 unfinished export",
                kv.key.escape_ascii()
            );
            Ok(())
        };
        read::keys(self.target, revision, check).await.map(drop)
    }

    async fn copy(&self) -> Result<Contents> {
        let Self { source, target, newest, .. } = *self;
        write::mark(target, &[]).await?;
        leases::grant(target, &self.leases).await?;
        let expected = self.copy_keys().await?;

        say(&format!("verifying {}", target.name));
        let found = self.contents(target, read::newest_revision(target).await?, |_| true).await?;
        ensure!(
            found.sum.hasher.finalize() == expected.sum.hasher.finalize(),
            "the keys differ: Balsa has {}, and etcd {}; does etcd have other clients?",
            expected.sum.count,
            found.sum.count
        );
        leases::verify(target, &self.leases).await?;
        leases::revoke(target, read::expect_no_writes(source, newest, &self.leases).await?).await?;
        write::unmark(target).await?;
        Ok(found)
    }

    async fn copy_keys(&self) -> Result<Contents> {
        let mut writer = Writer::new(self.target, Mode::Copy);
        let (mut contents, mut contenders) = (Contents::default(), Vec::new());
        read::keys(self.source, self.newest, async |kv| {
            ensure!(kv.key != MARK.as_bytes(), "delete the key {MARK} in Balsa");
            ensure!(
                kv.lease == 0 || self.leases.contains_key(&kv.lease),
                "stop the clients of Balsa: the lease of the key \"{}\" is new",
                kv.key.escape_ascii()
            );
            contents.add(kv.clone());
            if kv.lease != 0 && kv.key.ends_with(format!("{:x}", kv.lease).as_bytes()) {
                contenders.push((kv.create_revision, kv.key));
                return Ok(());
            }
            writer.add(kv).await
        })
        .await?;
        writer.flush().await?;
        // Of the keys NAME/LEASE, the oldest holds a lock or leads. Two of one revision both would.
        contenders.sort_unstable();
        for (_, key) in contenders {
            let kv = read::key(self.source, &key, self.newest).await?;
            writer.add(kv.context("Balsa has listed a key that it cannot read")?).await?;
            writer.flush().await?;
        }
        Ok(contents)
    }

    /// Expects a finished copy at `revision`. If that is high enough, moves the keys above it.
    async fn renumber(&self, revision: i64) -> Result<Contents> {
        let Self { source, target, newest, .. } = *self;
        // Since the copy, leases have ended: first in the source, where nobody has renewed them.
        let (copied, left) = (read::lease_ids(target).await?, read::lease_ids(source).await?);
        let shared = &copied & &left;
        let lasts = |kv: &KeyValue| kv.lease == 0 || shared.contains(&kv.lease);
        let mut found = self.contents(target, revision, lasts).await?;
        let expected = self.contents(source, newest, lasts).await?;
        ensure!(
            found.sum.hasher.finalize() == expected.sum.hasher.finalize(),
            "the target is in use, and was not changed: {} is neither empty nor a copy of what \
             Balsa has now",
            target.name
        );
        ensure!(
            found.sum.count > 0 || !shared.is_empty(),
            "the target is in use, and was not changed: {} has only leases that Balsa lacks, and \
             their keys. If they are of this export, revoke them or wait until they end, and run \
             it again",
            target.name
        );
        if let Some(id) = left.difference(&copied).next() {
            bail!("etcd lacks the lease {id:016x}: stop Balsa's clients, and revoke it or wait");
        }
        if revision > newest && found.has_low_revision {
            say(&format!("renumbering the keys of {}", target.name));
            let mut writer = Writer::new(target, Mode::Renumber);
            let add = async |kv: KeyValue| {
                if kv.mod_revision <= newest { writer.add(kv).await } else { Ok(()) }
            };
            read::keys(target, revision, add).await.context(UNFINISHED)?;
            writer.flush().await.context(UNFINISHED)?;
            found.has_low_revision = false;
        }
        read::expect_no_writes(source, newest, &self.leases).await?;
        Ok(found)
    }

    async fn contents(
        &self,
        store: &Connection,
        revision: i64,
        counts: impl Fn(&KeyValue) -> bool,
    ) -> Result<Contents> {
        let mut contents = Contents::default();
        read::keys(store, revision, async |kv| {
            if kv.key != MARK.as_bytes() {
                contents.has_low_revision |= kv.mod_revision <= self.newest;
                if counts(&kv) {
                    contents.add(kv);
                }
            }
            Ok(())
        })
        .await?;
        Ok(contents)
    }
}

impl Contents {
    fn add(&mut self, kv: KeyValue) {
        self.sum.add(&KeyValue { create_revision: 0, mod_revision: 0, version: 0, ..kv });
    }
}
