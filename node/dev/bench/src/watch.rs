//! Puts of watched keys, or of others beside idle watchers.
//!
//! Each value begins with the time at which it was sent. A put is in flight until its watchers have
//! received the change, so they cannot fall behind.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use balsa_client::load::{Answer, Connection, Load, Response};
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::Value;
use tokio::sync::Semaphore;

use crate::figures::{Length, Period, arrived, figures};
use crate::target::Target;

/// Watches that are opened at the same time. Balsa allows four per client.
const OPENING: usize = 2;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,
    /// Number of watchers, a multiple of the number of keys. They use all connections; the puts use
    /// another one, to the first node
    #[arg(long, default_value_t = 10_000)]
    watchers: u32,
    /// Let the watchers wait for as many other keys, which are never put. Latencies are then those
    /// of the puts
    #[arg(long)]
    idle: bool,
    #[command(flatten)]
    length: Length,
}

/// What the watchers have received.
struct Arrivals {
    /// Values begin with the nanoseconds since this time.
    start: Instant,
    changes: RefCell<Vec<Answer>>,
    /// One permit for each received change that no put has taken yet.
    unclaimed: Semaphore,
}

pub(crate) async fn run(args: &Args) -> Result<Value> {
    let (target, keys) = (&args.target, args.target.keys);
    ensure!(
        args.watchers > 0 && args.watchers.is_multiple_of(keys),
        "--watchers must be a multiple of --keys"
    );
    // The first watched key, and the number of watchers that receive a put.
    let (first, receivers) = if args.idle { (keys, 0) } else { (0, args.watchers / keys) };
    let (connections, leader) =
        tokio::try_join!(target.connect(target.connections), target.connect(1))?;
    let places = (0..args.watchers).zip(connections.iter().cycle());
    let open = places.map(|(at, connection)| target.watch(connection, first + at % keys));
    let watchers: Vec<_> = stream::iter(open).buffered(OPENING).try_collect().await?;

    let arrivals = Arrivals {
        start: Instant::now(),
        changes: RefCell::default(),
        unclaimed: Semaphore::new(0),
    };
    let period = Period::start(args.length.duration);
    let follow = watchers.into_iter().map(|watcher| arrivals.follow(target, watcher));
    let work = (0..target.in_flight).map(|_| arrivals.put(target, &leader[0], receivers, &period));
    let (puts, window) = tokio::select! {
        measured = async { tokio::try_join!(try_join_all(work), period.end()) } => measured?,
        Err(error) = try_join_all(follow) => return Err(error),
    };
    let (puts, changes) = (puts.concat(), arrivals.changes.into_inner());
    figures(&window, &puts, if args.idle { &puts } else { &changes })
}

impl Arrivals {
    /// Puts random keys, one after another.
    async fn put(
        &self,
        target: &Target,
        leader: &Connection,
        watchers: u32,
        period: &Period,
    ) -> Result<Vec<Answer>> {
        let (Load { store, value: padding, .. }, mut puts) = (target.puts(), Vec::new());
        while !period.is_over() {
            let (at, sent) = (rand::random_range(0..target.keys), Instant::now());
            let time = u64::try_from((sent - self.start).as_nanos())?.to_be_bytes();
            let value = [&time[..], padding.get(time.len()..).unwrap_or_default()].concat();
            leader.call(store.put(at, value.into())).await.context("a put failed")?;
            self.unclaimed.acquire_many(watchers).await?.forget();
            puts.push(arrived(sent));
        }
        Ok(puts)
    }

    /// Receives changes until the stream breaks.
    async fn follow(&self, target: &Target, mut watcher: Response) -> Result<()> {
        loop {
            for value in target.changes(&mut watcher).await? {
                let time = value.first_chunk().context("another client writes these keys")?;
                let sent = self.start + Duration::from_nanos(u64::from_be_bytes(*time));
                self.changes.borrow_mut().push(arrived(sent));
                self.unclaimed.add_permits(1);
            }
        }
    }
}
