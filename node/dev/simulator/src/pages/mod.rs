//! Pages: clients that keep the last lines of some books up to date, with live queries.

mod shown;
mod wire;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use balsa_client::{Client, Read};
use rand::{random, random_bool, random_range};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use self::shown::Shown;
use self::wire::Responses;
use crate::clients::{WAKE_UP, holds, last, pause};
use crate::cluster::CLIENT_PORT;
use crate::kernel;
use crate::module::{BOOKS, SINGLE, STREAMED};
use crate::report::{count, fail};
use crate::world::{World, true_time_ms};

const TIMEOUT: Duration = Duration::from_secs(3);
/// The longest life of a stream.
const VISIT: Duration = Duration::from_secs(20);
/// How long a slow page usually reads nothing.
const NAP: Duration = Duration::from_secs(3);
/// Of each result of a slow page, so that its socket fills up.
const PADDING_BYTES: usize = 12_000;

/// They close when this is dropped.
pub(crate) struct Pages {
    all: Vec<Rc<Page>>,
    _tasks: JoinSet<()>,
}

struct Page {
    world: Rc<World>,
    is_slow: bool,
    shown: RefCell<Shown>,
}

impl Pages {
    pub(crate) fn start(world: &Rc<World>) -> Self {
        let page = |books: &[u64], padding, is_slow| {
            let shown = RefCell::new(Shown::new(books, padding));
            Rc::new(Page { world: world.clone(), is_slow, shown })
        };
        // Nodes can share runs: pages have all queries in common, or one at different positions.
        let [common, other] = STREAMED;
        let all = vec![
            page(&[common], 0, false),
            page(&[common], 0, false),
            page(&[other, common], 0, false),
            page(&[random_range(0..BOOKS), other, common], 0, false),
            page(&[other], PADDING_BYTES, false),
            page(&[SINGLE[1], other], PADDING_BYTES, true),
        ];
        let mut tasks = JoinSet::new();
        all.iter().for_each(|page| _ = tasks.spawn_local(page.clone().run()));
        Self { all, _tasks: tasks }
    }

    /// Demands that each page shows all that is known now. There must be no faults.
    pub(crate) async fn check(self, world: &World) {
        let lengths: Vec<_> = (0..BOOKS).map(|book| world.history.borrow().length(book)).collect();
        for page in &self.all {
            let has_all = async || page.shown.borrow().behind(|it| lengths[it as usize]).is_empty();
            world.demand("the live queries have caught up", has_all).await;
        }
        count("checks", "live queries caught up");
    }
}

impl Page {
    async fn run(self: Rc<Self>) {
        loop {
            pause(Duration::from_millis(300)).await;
            // So that pages often meet at a node.
            let node = if random() { 0 } else { self.world.any_node() };
            let _ = timeout(VISIT.mul_f64(random_range(0.1..1.0)), self.visit(node)).await;
        }
    }

    /// Follows one stream until it ends.
    async fn visit(&self, node: usize) -> Option<()> {
        let Self { world, shown, .. } = self;
        let opened = kernel::now();
        let client = World::client_of([node], CLIENT_PORT, TIMEOUT);
        let read = shown.borrow_mut().open(random(), &world.history.borrow());
        let request = shown.borrow().request();
        let mut responses = match self.is_slow {
            true => Responses::of_connect(node, &request, read).await?,
            false => Responses::of_grpc(&client, &request, read).await?,
        };
        let mut response = timeout(TIMEOUT, responses.next()).await.ok()??;
        if response.updates.len() < request.queries.len() {
            count("calls", "live result kept by its digest");
        }
        loop {
            let now_ms = true_time_ms();
            holds(shown.borrow_mut().take(response, &mut world.history.borrow_mut(), now_ms));
            count("calls", if self.is_slow { "live result read slowly" } else { "live result" });
            if self.is_slow && random_bool(0.1) {
                pause(NAP).await;
            }
            response = tokio::select! {
                biased;
                next = responses.next() => next?,
                book = self.stays_old(&client, node, opened) => {
                    fail(format!("a live query of book {book} stays old on node {node}"))
                }
            };
        }
    }

    /// Returns a book once the node has had a newer line of it for too long.
    async fn stays_old(&self, client: &Client, node: usize, opened: Duration) -> u64 {
        let mut due = None;
        loop {
            sleep(WAKE_UP).await;
            if let Some((book, since)) = due
                && self.world.was_able(node, opened, since)
            {
                return book;
            }
            due = self.newer_at(client).await.map(|book| (book, kernel::now()));
        }
    }

    /// A book of which the client's node has a newer line.
    async fn newer_at(&self, client: &Client) -> Option<u64> {
        let behind = self.shown.borrow().behind(|book| self.world.history.borrow().length(book));
        for (book, number) in behind {
            let line = last(&self.world, client, book, Read::Stale { min_index: 0 }).await?;
            if line.number > number {
                return Some(book);
            }
        }
        None
    }
}
