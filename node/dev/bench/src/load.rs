//! Puts and gets of random keys. Errors are counted, and nothing is retried. An error of a stream
//! ends the measurement.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::Instant;

use anyhow::Result;
use balsa_client::load::{Answer, Connection, Load, Request, key};
use balsa_protocol::kvstore::{PutRequest, PutResponse};
use bytes::Bytes;
use futures::future::try_join_all;
use serde_json::Value;

use crate::figures::{Length, Period, arrived, figures};
use crate::target::{Target, next};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,
    /// Percentage of puts; the other requests are gets
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u8).range(0..=100))]
    puts: u8,
    /// Send stale gets, which a node answers from its own state
    #[arg(long)]
    stale: bool,
    /// Send an idempotency key with each put, as `balsa put` does
    #[arg(long)]
    idempotency_keys: bool,
    /// Send a UUIDv4 as the idempotency key of each put, or of each stream
    #[arg(long)]
    opaque_keys: bool,
    /// Send the puts in this many streams, each on its own connection. etcd has no such streams: it
    /// gets single puts on as many connections
    #[arg(long, conflicts_with_all = ["connections", "puts", "idempotency_keys"])]
    #[arg(value_parser = clap::value_parser!(u16).range(1..))]
    streams: Option<u16>,
    #[command(flatten)]
    length: Length,
}

pub(crate) async fn run(args: &Args) -> Result<Value> {
    let Args { ref target, puts, stale, opaque_keys, .. } = *args;
    let idempotency_keys = args.idempotency_keys || opaque_keys;
    let load = Load { puts, stale, idempotency_keys, opaque_keys, ..target.puts() };
    let connections = target.connect(args.streams.unwrap_or(target.connections)).await?;
    let period = Period::start(args.length.duration);
    let work = async {
        if args.streams.is_some() && !target.etcd {
            let in_flight = load.in_flight.div_ceil(connections.len());
            let stream = |connection| args.stream(connection, in_flight, &load.value, &period);
            return Ok(try_join_all(connections.iter().map(stream)).await?.concat());
        }
        let answers = RefCell::new(Vec::new());
        let record = |answer| answers.borrow_mut().push(answer);
        load.run(&connections, || period.is_over(), record).await?;
        Ok(answers.into_inner())
    };
    let (answers, window) = tokio::try_join!(work, period.end())?;
    figures(&window, &answers, &answers)
}

impl Args {
    /// Sends puts in one stream, with up to `in_flight` at once.
    async fn stream(
        &self,
        connection: &Connection,
        in_flight: usize,
        value: &Bytes,
        period: &Period,
    ) -> Result<Vec<Answer>> {
        let put = || {
            let key = key(rand::random_range(0..self.target.keys));
            PutRequest { key, value: value.clone(), ..PutRequest::default() }
        };
        let (mut answers, mut pending) = (Vec::new(), VecDeque::from([Instant::now()]));
        let first = Request::new("kvstore.v1.KvStore/Load", &put());
        let first = if self.opaque_keys { first.with_opaque_key() } else { first };
        let mut stream = connection.send(first, false).await?;
        while let Some(sent) = pending.pop_front() {
            next::<PutResponse>(&mut stream).await?;
            answers.push(arrived(sent));
            while pending.len() < in_flight && !period.is_over() {
                pending.push_back(Instant::now());
                stream.send(&put())?;
            }
        }
        Ok(answers)
    }
}
