//! The leases of an export, in etcd. Maps have their granted seconds, by id.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use tokio::time::interval;

use crate::connection::{Connection, Failure};
use crate::proto::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest};
use crate::read::{self, LEASES_AT_ONCE};

/// A lease of N seconds is renewed at every Nth tick.
const TICK: Duration = Duration::from_millis(250);

pub(super) async fn grant(etcd: &Connection, leases: &BTreeMap<i64, i64>) -> Result<(), Failure> {
    let grants = leases.iter().map(|(&id, &ttl)| async move {
        match etcd.call("/etcdserverpb.Lease/LeaseGrant", LeaseGrantRequest { id, ttl }).await {
            // The answer to an earlier attempt was lost.
            Err(failure) if failure.says("lease already exists") => Ok(()),
            answer => answer,
        }
    });
    stream::iter(grants).buffer_unordered(LEASES_AT_ONCE).try_collect().await
}

pub(super) async fn revoke(etcd: &Connection, ids: BTreeSet<i64>) -> Result<(), Failure> {
    let revocations = ids.into_iter().map(|id| async move {
        match etcd.call("/etcdserverpb.Lease/LeaseRevoke", LeaseRevokeRequest { id }).await {
            Err(failure) if failure.says("lease not found") => Ok(()),
            answer => answer,
        }
    });
    stream::iter(revocations).buffer_unordered(LEASES_AT_ONCE).try_collect().await
}

pub(super) async fn verify(etcd: &Connection, leases: &BTreeMap<i64, i64>) -> Result<()> {
    let mut found = read::leases(etcd).await?;
    for (id, &seconds) in leases {
        // etcd has a minimum, which depends on its election timeout.
        ensure!(found.remove(id) >= Some(seconds), "the lease {id:016x} differs");
    }
    ensure!(found.is_empty(), "{} has leases that Balsa has not", etcd.name);
    Ok(())
}

/// Renews `leases` during `work`, which can take longer than they last.
pub(super) async fn keeping_alive<T>(
    etcd: &Connection,
    leases: &BTreeMap<i64, i64>,
    work: impl Future<Output = T>,
) -> T {
    let renewals = async {
        let (mut ticks, mut tick) = (interval(TICK), 0_i64);
        loop {
            ticks.tick().await;
            tick += 1;
            let due = leases.iter().filter(|&(_, seconds)| tick % seconds == 0);
            // A lease outlasts two failures. If it ends, the verification fails.
            let _ = renew(etcd, due.map(|(&id, _)| LeaseKeepAliveRequest { id }).collect()).await;
        }
    };
    tokio::select! {
        result = work => result,
        never = renewals => never,
    }
}

async fn renew(etcd: &Connection, requests: Vec<LeaseKeepAliveRequest>) -> Result<(), Failure> {
    let count = requests.len();
    if count > 0 {
        let requests = stream::iter(requests);
        let mut answers = etcd.stream::<()>("/etcdserverpb.Lease/LeaseKeepAlive", requests).await?;
        for _ in 0..count {
            etcd.in_time(answers.message()).await?;
        }
    }
    Ok(())
}
