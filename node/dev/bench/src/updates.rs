//! Updates through etcd's API, as kube-apiserver makes them: a transaction puts a key if its
//! revision is unchanged, and otherwise reads it. Any error ends the measurement.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use balsa_client::load::{Answer, Connection, Request, key};
use futures::future::try_join_all;
use serde_json::Value;
use tokio::time::{interval_at, sleep};

use crate::etcd::{self, Compare, RangeRequest, RangeResponse, RequestOp, TxnRequest, TxnResponse};
use crate::figures::{Length, Period, arrived, figures};
use crate::target::{Target, ask};

/// kube-apiserver watches each kind of resource, on a connection of its own.
const KINDS: u16 = 60;
const UPDATES_PER_SECOND: u32 = 200;
const LIST_INTERVAL: Duration = Duration::from_secs(10);
const PAGE_KEYS: i64 = 500;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,
    /// Make only 200 updates a second, beside 60 watchers that share all keys, and a list of all
    /// keys every 10 s
    #[arg(long)]
    kubernetes: bool,
    #[command(flatten)]
    length: Length,
}

pub(crate) async fn run(args: &Args) -> Result<Value> {
    let target = &args.target;
    let connections = target.connect(target.connections).await?;
    let mut known: Vec<_> = (0..).zip(list(&connections[0], target.keys).await?).collect();
    let period = Period::start(args.length.duration);
    let shares = known.chunks_mut(target.keys.div_ceil(target.in_flight.into()) as usize);
    let work =
        shares.zip(connections.iter().cycle()).map(|(own, to)| args.update(to, own, &period));
    let (answers, window) = tokio::select! {
        measured = async { tokio::try_join!(try_join_all(work), period.end()) } => measured?,
        Err(error) = watch_and_list(target), if args.kubernetes => return Err(error),
    };
    let answers = answers.concat();
    figures(&window, &answers, &answers)
}

impl Args {
    /// Updates random ones of its `own` keys, whose revisions it knows.
    async fn update(
        &self,
        to: &Connection,
        own: &mut [(u32, i64)],
        period: &Period,
    ) -> Result<Vec<Answer>> {
        let (value, mut answers) = (self.target.puts().value, Vec::new());
        let pause = Duration::from_secs(self.target.in_flight.into()) / UPDATES_PER_SECOND;
        let mut turns = interval_at((Instant::now() + pause.mul_f64(rand::random())).into(), pause);
        while !period.is_over() {
            if self.kubernetes {
                turns.tick().await;
            }
            let ((at, revision), sent) =
                (&mut own[rand::random_range(0..own.len())], Instant::now());
            let txn = TxnRequest {
                compare: vec![Compare::unchanged(key(*at), *revision)],
                success: vec![RequestOp::put(key(*at), value.clone())],
                failure: vec![RequestOp::get(key(*at))],
            };
            let reply: TxnResponse = ask(to, Request::new(etcd::TXN, &txn)).await?;
            ensure!(reply.succeeded, "another client writes these keys");
            *revision = reply.header.context("a reply has no header")?.revision;
            answers.push(arrived(sent));
        }
        Ok(answers)
    }
}

/// Returns the revisions of all keys, which it reads in pages of one revision.
async fn list(from: &Connection, keys: u32) -> Result<Vec<i64>> {
    let mut range = RangeRequest { range_end: key(keys), limit: PAGE_KEYS, ..<_>::default() };
    let mut revisions = Vec::new();
    for first in (0..keys).step_by(PAGE_KEYS as usize) {
        range.key = key(first);
        let page: RangeResponse = ask(from, Request::new(etcd::RANGE, &range)).await?;
        if first == 0 {
            range.revision = page.header.context("a reply has no header")?.revision;
        }
        revisions.extend(page.kvs.iter().map(|kv| kv.mod_revision));
    }
    ensure!(revisions.len() == keys as usize, "keys are missing; `fill` writes them");
    Ok(revisions)
}

/// Returns only with an error.
async fn watch_and_list(target: &Target) -> Result<()> {
    let (connections, each) = (target.connect(KINDS).await?, target.keys.div_ceil(KINDS.into()));
    let watch = async |(kind, from): (u32, &Connection)| -> Result<()> {
        let (key, range_end) = (key(kind * each), key((kind + 1) * each));
        let create = Some(etcd::WatchCreateRequest { key, range_end, prev_kv: true });
        let request = Request::new(etcd::WATCH, &etcd::WatchRequest { create });
        let mut stream = from.send(request, true).await?;
        loop {
            target.changes(&mut stream).await?;
        }
    };
    let lists = async || -> Result<()> {
        loop {
            sleep(LIST_INTERVAL).await;
            list(&connections[0], target.keys).await?;
        }
    };
    tokio::try_join!(try_join_all((0..).zip(&connections).map(watch)), lists()).map(drop)
}
