//! Bookings of `modules/booking`, in either language: a hold, a payment, and its answer. This
//! process declines each card, so that the seats of the hall never run out.

use std::cell::RefCell;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use balsa_client::load::{Connection, Request, together};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Response};
use hyper_util::rt::TokioIo;
use prost::Message;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

use crate::figures::{Length, Period, arrived, figures};
use crate::target::{Target, ask};

const PATIENCE: Duration = Duration::from_secs(30);
/// Long, so that the nodes spend little time on refusals. A full hall has more work waiting.
const PAUSE: Duration = Duration::from_millis(200);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,
    /// Serve the target `payments` on this port of 127.0.0.1
    #[arg(long, value_name = "PORT")]
    payments: u16,
    #[command(flatten)]
    length: Length,
}

/// Without a card, it is also the request of `Hold`.
#[derive(Clone, PartialEq, Message)]
struct PayRequest {
    #[prost(uint32, tag = "1")]
    seat: u32,
    #[prost(string, tag = "2")]
    customer: String,
    #[prost(string, tag = "3")]
    card: String,
}

#[derive(Clone, PartialEq, Message)]
struct SeatMap {
    #[prost(uint32, tag = "1")]
    seats: u32,
    #[prost(bytes = "vec", repeated, tag = "2")]
    taken: Vec<Vec<u8>>,
}

pub(crate) async fn run(args: &Args) -> Result<Value> {
    let listener = TcpListener::bind(("127.0.0.1", args.payments)).await;
    let listener = listener.context("cannot serve the payments")?;
    tokio::select! {
        figures = load(args) => figures,
        Err(error) = decline(listener) => Err(error),
    }
}

/// Declines charges, and accepts their cancellations.
async fn decline(listener: TcpListener) -> Result<Infallible> {
    loop {
        let stream = TokioIo::new(listener.accept().await?.0);
        let service = service_fn(|request: hyper::Request<Incoming>| async {
            let status = if request.method() == Method::POST { 402 } else { 200 };
            request.collect().await?;
            anyhow::Ok(Response::builder().status(status).body(String::new())?)
        });
        tokio::spawn(http1::Builder::new().serve_connection(stream, service));
    }
}

async fn load(args: &Args) -> Result<Value> {
    let connections = args.target.connect(args.target.connections).await?;
    let hall = || ask::<SeatMap>(&connections[0], Request::new("booking.v1.Booking/GetSeats", &()));
    let (seats, workers) = (hall().await?.seats, args.target.in_flight.into());
    let (period, replies) = (Period::start(args.length.duration), RefCell::new(Vec::new()));
    let work = (1..).zip(connections.iter().cycle().take(workers));
    let work = work.map(async |(first, connection)| {
        for seat in (first..=seats).step_by(workers).cycle().take_while(|_| !period.is_over()) {
            let sent = Instant::now();
            timeout(PATIENCE, book(connection, seat)).await.context("a seat stays taken")??;
            replies.borrow_mut().push(arrived(sent));
        }
        anyhow::Ok(())
    });
    let ((), window) = tokio::try_join!(together(work), period.end())?;
    while !hall().await?.taken.is_empty() {
        ensure!(window.end.elapsed() < PATIENCE, "seats stay taken");
        sleep(PAUSE).await;
    }
    let replies = replies.into_inner();
    figures(&window, &replies, &replies)
}

/// Waits until the seat's last charge is answered, so the rate is also that of the answers.
async fn book(connection: &Connection, seat: u32) -> Result<()> {
    let call = |method, card: &str| {
        let request = PayRequest { seat, customer: "ann".into(), card: card.into() };
        connection.call(Request::new(method, &request).with_idempotency_key())
    };
    while let Err(error) = call("booking.v1.Booking/Hold", "").await {
        ensure!(error.name() == "ALREADY_EXISTS", error);
        sleep(PAUSE).await;
    }
    call("booking.v1.Booking/Pay", "visa").await?;
    Ok(())
}
