//! Pages of different users, with live queries of node/dev/bench/relay, under steady writes.
//!
//! It prints figures once the pages are open. Then each line of input, such as `60s`, asks for so
//! long a time of writes, and its figures. The cluster must be new.

mod board;
mod changes;
mod issuer;
mod page;
mod stream;
mod tally;

use std::cell::RefCell;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use balsa_client::{Client, ClientTls, Endpoint, Options};
use balsa_protocol::kvstore::PutRequest;
use futures::future::try_join_all;
use prost::Message;
use tokio::io::{AsyncBufReadExt, BufReader, stdin};
use tokio::sync::Semaphore;
use tokio::task::{JoinSet, LocalSet};
use tokio::time::{sleep, sleep_until};

use self::board::Board;
pub(crate) use self::issuer::Issuer;
use self::page::Page;
use self::stream::Format;
use self::tally::Tally;

/// Pages that open their first stream at the same time.
const OPENING: usize = 64;
/// Each has its own users, so that the changes of a key keep their order.
const PRIVATE_WRITERS: usize = 50;
/// From one change of a writer to its next.
const PERIOD: Duration = Duration::from_secs(1);
const VALUE_BYTES: usize = 256;
/// For a write, and for all pages to be open and up to date.
const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// At least two nodes; pages are spread over them
    #[arg(long, required = true, value_delimiter = ',', value_name = "HOST:PORT,...")]
    endpoints: Vec<Endpoint>,
    /// Number of pages, each with its own user and connection
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    pages: u32,
    /// The CAs of the nodes' certificates
    #[arg(long, value_name = "FILE")]
    ca: PathBuf,
    /// What pages accept
    #[arg(long, value_enum, default_value_t = Format::Json)]
    format: Format,
    /// Accept no compression
    #[arg(long)]
    no_gzip: bool,
    /// Share a board of notes from this text, and change no private value
    #[arg(long, value_name = "FILE")]
    board: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy)]
enum Key {
    Shared,
    Of(usize),
}

impl Key {
    fn name(self) -> String {
        match self {
            Self::Shared => "shared".into(),
            Self::Of(user) => format!("jwt:{user}"),
        }
    }
}

/// What pages and writers share.
struct Site {
    nodes: Vec<Endpoint>,
    pages: usize,
    tls: ClientTls,
    format: Format,
    takes_gzip: bool,
    board: Option<Board>,
    writer: Client,
    opening: Semaphore,
    tally: RefCell<Tally>,
}

pub(crate) async fn run(args: &Args) -> Result<()> {
    ensure!(args.endpoints.len() > 1, "pages need at least two nodes");
    let site = Rc::new(Site {
        nodes: args.endpoints.clone(),
        pages: args.pages as usize,
        tls: ClientTls { ca: Some(args.ca.clone()), ..ClientTls::default() },
        format: args.format,
        takes_gzip: !args.no_gzip,
        board: args.board.as_deref().map(Board::read).transpose()?,
        writer: Client::new(Options::new(args.endpoints.clone(), PATIENCE)),
        opening: Semaphore::new(OPENING),
        tally: RefCell::new(Tally::new(args.pages as usize, args.endpoints.len())),
    });
    let issuer = Issuer::new();
    let tasks = LocalSet::new();
    let mut pages = JoinSet::new();
    for user in 0..site.pages {
        let page = Page::new(site.clone(), user, issuer.token(&user.to_string()));
        pages.spawn_local_on(page.run(), &tasks);
    }
    tokio::select! {
        done = tasks.run_until(site.follow_input()) => done,
        Some(failed) = pages.join_next() => failed?.map(drop),
    }
}

impl Site {
    async fn follow_input(&self) -> Result<()> {
        self.report(Instant::now()).await;
        let mut lines = BufReader::new(stdin()).lines();
        while let Some(line) = lines.next_line().await? {
            let begun = Instant::now();
            let end = begun + humantime::parse_duration(&line)?;
            let mut writers = vec![self.write(vec![Key::Shared], self.pages, begun, end)];
            for first in (0..PRIVATE_WRITERS).filter(|_| self.board.is_none()) {
                let keys = (first..self.pages).step_by(PRIVATE_WRITERS).map(Key::Of).collect();
                let offset = PERIOD.mul_f64(first as f64 / PRIVATE_WRITERS as f64);
                writers.push(self.write(keys, 1, begun + offset, end));
            }
            try_join_all(writers).await?;
            self.report(begun).await;
        }
        Ok(())
    }

    /// Changes keys in turn, each of which so many `pages` show. It does not wait for those.
    async fn write(
        &self,
        keys: Vec<Key>,
        pages: usize,
        mut due: Instant,
        end: Instant,
    ) -> Result<()> {
        for key in keys.into_iter().cycle() {
            if due >= end {
                break;
            }
            sleep_until(due.into()).await;
            // Its delay counts from when it was due, so a slow write hides none.
            let number = self.tally.borrow_mut().of(key).send(pages, due);
            let mut value = u32::try_from(number)?.to_be_bytes().to_vec();
            match &self.board {
                Some(board) => value.extend(board.after(number)),
                None => value.resize(VALUE_BYTES, b'.'),
            }
            let put = PutRequest { key: key.name().into(), value: value.into(), ..<_>::default() };
            self.writer.command("/relay.v1.Relay/Store", put.encode_to_vec()).await?;
            due += PERIOD;
        }
        Ok(())
    }

    async fn report(&self, begun: Instant) {
        let deadline = Instant::now() + PATIENCE;
        while !self.tally.borrow().is_settled() && Instant::now() < deadline {
            sleep(Duration::from_millis(50)).await;
        }
        println!("{}", self.tally.borrow_mut().report(begun));
    }
}
