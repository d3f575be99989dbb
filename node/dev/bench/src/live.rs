//! Live queries that stay idle, for a measurement of puts beside them.
//!
//! Each has a stream of its own, and reads keys between those that are put: by turns a single key,
//! a prefix and a range.

use anyhow::{Result, bail, ensure};
use balsa_client::load::{Connection, Request, Response, key};
use balsa_protocol::LIVE_WATCH;
use balsa_protocol::kvstore::{GetRequest, ListRequest};
use balsa_protocol::live::{Query, Update, WatchRequest, WatchResponse, update};
use bytes::Bytes;
use futures::stream::FuturesUnordered;
use futures::{StreamExt, TryStreamExt, stream};
use prost::Message;

use crate::target::{Target, next};

/// Streams that are opened at the same time.
const OPENING: usize = 64;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,
    /// Number of live queries
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    queries: u32,
}

/// Holds the streams until the process is ended. Fails if one of them ends, or gets an update.
pub(crate) async fn run(args: &Args) -> Result<()> {
    let connections = args.target.connect(args.target.connections).await?;
    let places = (0..args.queries).zip(connections.iter().cycle());
    let opening = stream::iter(places.map(|(at, connection)| open(connection, at)));
    let mut streams: Vec<_> = opening.buffered(OPENING).try_collect().await?;
    // `node/dev/bench/scripts/bench` waits for this line.
    println!("open");
    let mut news: FuturesUnordered<_> = streams.iter_mut().map(next::<WatchResponse>).collect();
    bail!("a live query was not idle: {:?}", news.try_next().await?)
}

async fn open(connection: &Connection, at: u32) -> Result<Response> {
    let [start, end] = [b"/a", b"/m"].map(|it| Bytes::from([&key(at)[..], it].concat()));
    let (method, request) = match at % 3 {
        0 => ("Get", GetRequest { key: start }.encode_to_vec()),
        1 => ("List", ListRequest { prefix: start, ..<_>::default() }.encode_to_vec()),
        _ => ("List", ListRequest { start, end, ..<_>::default() }.encode_to_vec()),
    };
    let method = format!("/kvstore.v1.KvStore/{method}");
    let queries = vec![Query { method, request: request.into(), digest: Bytes::new() }];
    let request = Request::new(&LIVE_WATCH[1..], &WatchRequest { queries });
    let mut stream = connection.send(request, true).await?;
    let first = next::<WatchResponse>(&mut stream).await?.updates;
    let is_ok = matches!(first[..], [Update { result: Some(update::Result::Response(_)), .. }]);
    ensure!(is_ok, "a live query failed: {first:?}");
    Ok(stream)
}
