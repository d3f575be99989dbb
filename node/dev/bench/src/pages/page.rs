//! The page of one user. It has a shared and a private query, and opens its stream again if it
//! ends.

use std::convert::Infallible;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use balsa_protocol::kvstore::PutRequest;
use balsa_protocol::live::{Query, WatchRequest, WatchResponse, update};
use bytes::{Buf, Bytes};
use prost::Message;
use rand::random_range;
use tokio::time::{sleep, timeout};

use super::stream::Stream;
use super::{Key, Site};

const METHODS: [&str; 2] = ["/relay.v1.Relay/Shared", "/relay.v1.Relay/Own"];
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Page {
    site: Rc<Site>,
    token: String,
    node: usize,
    request: WatchRequest,
    /// For each query, its key and the number of the change that it shows.
    shown: [(Key, usize); 2],
}

impl Page {
    pub(super) fn new(site: Rc<Site>, user: usize, token: String) -> Self {
        let queries = METHODS.map(|method| Query { method: method.into(), ..Query::default() });
        Self {
            token,
            node: user % site.nodes.len(),
            request: WatchRequest { queries: queries.into() },
            shown: [(Key::Shared, 0), (Key::Of(user), 0)],
            site,
        }
    }

    /// Fails on a wrong result.
    pub(super) async fn run(mut self) -> Result<Infallible> {
        let site = self.site.clone();
        let mut turn = Some(site.opening.acquire().await?);
        let mut failures = 0;
        loop {
            let opened = timeout(OPEN_TIMEOUT, self.open()).await;
            drop(turn.take());
            match opened.context("no answer").flatten() {
                Ok((mut stream, mut response)) => {
                    failures = 0;
                    site.tally.borrow_mut().opened();
                    let error = loop {
                        self.show(response)?;
                        site.tally.borrow_mut().bytes += std::mem::take(&mut stream.bytes);
                        match stream.next().await {
                            Ok(next) => response = next,
                            Err(error) => break error,
                        }
                    };
                    site.tally.borrow_mut().ended(self.node, &error);
                }
                Err(error) => site.tally.borrow_mut().refused(self.node, &error),
            }
            failures += 1;
            // The pauses of the TypeScript client.
            let pause = Duration::from_millis(5000.min(25 << failures.min(8)));
            sleep(pause.mul_f64(random_range(0.5..1.0))).await;
            self.node = (self.node + random_range(1..site.nodes.len())) % site.nodes.len();
        }
    }

    async fn open(&self) -> Result<(Stream, WatchResponse)> {
        let node = &self.site.nodes[self.node];
        let mut stream = Stream::open(&self.site, node, &self.token, &self.request).await?;
        let first = stream.next().await?;
        Ok((stream, first))
    }

    fn show(&mut self, response: WatchResponse) -> Result<()> {
        for update in response.updates {
            let Some(update::Result::Response(entry)) = update.result else {
                bail!("a live query failed: {update:?}");
            };
            let position = update.query as usize;
            let (key, shown) = self.shown.get_mut(position).context("an update of no query")?;
            let mut entry = PutRequest::decode(entry)?;
            if entry.key != key.name() {
                bail!("the query of {key:?} got {:?}", entry.key);
            }
            let number = entry.value.try_get_u32().unwrap_or(0) as usize;
            let fits = self.site.tally.borrow_mut().of(*key).show(*shown, number, Instant::now());
            fits.with_context(|| format!("{key:?} went from change {shown} to {number}"))?;
            *shown = number;
            // A copy, so that the stream's buffer can be used again.
            self.request.queries[position].digest = Bytes::copy_from_slice(&update.digest);
        }
        Ok(())
    }
}
