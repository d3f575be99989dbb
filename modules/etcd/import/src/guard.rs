//! Keeps the keys of a closed store out of an open one.
//!
//! Passwords, certificates and rules all can close a store. So this tries what a stranger can read.

use anyhow::{Context, Result, ensure};
use tonic::Code;

use crate::connection::{Cause, Connection, ETCD, Failure};
use crate::proto::etcdserverpb::{RangeRequest, RangeResponse};
use crate::read::ZERO;

/// `remedy` says how to close the target.
pub(crate) async fn expect_no_exposure(
    source: &Connection,
    target: &Connection,
    remedy: &str,
) -> Result<()> {
    if source.login.is_none() && source.tls.cert.is_none() {
        return Ok(());
    }
    let (from, to) = (&source.name, &target.name);
    let unknown = |name| format!("cannot tell whether {name} is open (--allow-open skips this)");
    ensure!(
        !is_open(target).await.with_context(|| unknown(to))?
            || is_open(source).await.with_context(|| unknown(from))?,
        "{from} needs a password or a certificate, but anyone can read {to}; nothing was copied: \
         {remedy}, or pass --allow-open"
    );
    Ok(())
}

async fn is_open(store: &Connection) -> Result<bool> {
    let refuses_tls = |failure: &Failure| failure.cause == Cause::TlsRefusal;
    let stranger = match store.anonymous().await {
        Err(error) if error.downcast_ref().is_some_and(refuses_tls) => return Ok(false),
        stranger => stranger?,
    };
    // Only a caller with the right to read learns of an import.
    let is_importing = |failure: &Failure| failure.cause == Cause::Importing;
    let is_refusal = |failure: &Failure| failure.is_denial() || refuses_tls(failure);
    let is_final = |failure: &Failure| is_importing(failure) || is_refusal(failure);
    let request = RangeRequest { key: ZERO.into(), count_only: true, ..Default::default() };
    match stranger.call_until::<RangeResponse>(ETCD.range, request, is_final).await {
        Ok(_) => Ok(true),
        Err(failure) if is_importing(&failure) => Ok(true),
        Err(failure) if is_refusal(&failure) || failure.code == Code::Unimplemented => Ok(false),
        Err(failure) => Err(failure.into()),
    }
}
