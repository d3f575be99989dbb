//! Commands with idempotency keys that each send an effect, to a target that this process serves.
//! Commands wait while many effects do, so their rate is that of the effects.

use std::cell::RefCell;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use balsa_client::load::{Connection, Request, key, together};
use balsa_protocol::kvstore::PutRequest;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use crate::figures::{Length, Period, arrived, figures};
use crate::target::{Target, ask};

/// Effects that have not arrived yet.
const BACKLOG: usize = 1024;
const PATIENCE: Duration = Duration::from_secs(30);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,
    /// Serve the target `sink` on this port of 127.0.0.1. Without it, commands send no effects
    #[arg(long, value_name = "PORT")]
    sink: Option<u16>,
    #[command(flatten)]
    length: Length,
}

pub(crate) async fn run(args: &Args) -> Result<Value> {
    let Some(port) = args.sink else { return load(args, None).await };
    let listener = TcpListener::bind(("127.0.0.1", port)).await.context("cannot serve the sink")?;
    let room = Arc::new(Semaphore::new(BACKLOG));
    tokio::select! {
        figures = load(args, Some(&room)) => figures,
        Err(error) = serve(listener, &room) => Err(error),
    }
}

/// Answers each request, and makes room for another.
async fn serve(listener: TcpListener, room: &Arc<Semaphore>) -> Result<Infallible> {
    loop {
        let (stream, room) = (listener.accept().await?.0, room.clone());
        let service = service_fn(move |request: hyper::Request<Incoming>| {
            room.add_permits(1);
            async { request.collect().await.map(|_| hyper::Response::new("done".to_owned())) }
        });
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}

async fn load(args: &Args, room: Option<&Semaphore>) -> Result<Value> {
    let (target, value) = (&args.target, args.target.puts().value);
    let connections = target.connect(target.connections).await?;
    let method = if room.is_some() { "relay.v1.Relay/Send" } else { "relay.v1.Relay/Store" };
    let before = answered(&connections[0]).await?;
    let (period, replies) = (Period::start(args.length.duration), RefCell::new(Vec::new()));
    let work = connections.iter().cycle().take(target.in_flight.into()).map(async |connection| {
        while !period.is_over() {
            if let Some(room) = room {
                timeout(PATIENCE, room.acquire()).await.context("no effects arrive")??.forget();
            }
            let (sent, key) = (Instant::now(), key(rand::random_range(0..target.keys)));
            let entry = PutRequest { key, value: value.clone(), ..PutRequest::default() };
            connection.call(Request::new(method, &entry).with_idempotency_key()).await?;
            replies.borrow_mut().push(arrived(sent));
        }
        anyhow::Ok(())
    });
    let ((), window) = tokio::try_join!(together(work), period.end())?;
    let replies = replies.into_inner();
    let sent = room.map_or(0, |_| replies.len() as u64);
    loop {
        let count = answered(&connections[0]).await? - before;
        if count == sent {
            return figures(&window, &replies, &replies);
        }
        ensure!(window.end.elapsed() < PATIENCE, "{sent} effects have had {count} answers");
        sleep(Duration::from_millis(10)).await;
    }
}

/// How many answers the module has got.
async fn answered(connection: &Connection) -> Result<u64> {
    ask(connection, Request::new("relay.v1.Relay/Answered", &())).await
}
