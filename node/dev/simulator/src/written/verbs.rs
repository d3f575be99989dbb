//! What a written scenario can do. Faults last until [`World::heal`].

use std::rc::Rc;
use std::time::Duration;

use balsa_client::Read;
use balsa_engine::marks::Mark;
use futures::future::join_all;
use tokio::task::JoinSet;

use crate::cluster::CLIENT_PORT;
use crate::faults::{Fault, OnLink, OnNode, between};
use crate::module::SINGLE;
use crate::report::fail;
use crate::scenario::Scenario;
use crate::world::{RECOVERY, World};
use crate::{clients, kernel, observer};

impl World {
    /// A cluster whose nodes all serve.
    pub(super) async fn serving(scenario: Scenario) -> Rc<Self> {
        let world = Self::new(scenario);
        world.within(RECOVERY, "a version is in use", async || observer::apply_version() > 0).await;
        join_all((0..world.replicas()).map(|node| world.serves(node))).await;
        world
    }

    /// The leader, and then the followers.
    pub(super) fn roles<const NODES: usize>(&self) -> [usize; NODES] {
        assert_eq!(NODES, self.replicas());
        std::array::from_fn(|at| (observer::leader() + at) % NODES)
    }

    pub(crate) fn suffer(&self, faults: &[Fault]) {
        self.faults.borrow_mut().add(faults, Duration::MAX);
    }

    /// Pauses a node, or changes its disk or its clock.
    pub(super) fn trouble(&self, node: usize, fault: OnNode) {
        self.suffer(&[Fault::Node(node, fault)]);
    }

    /// Cuts the links between two groups of nodes, in both directions.
    pub(super) fn cut(&self, ones: &[usize], others: &[usize]) {
        self.suffer(&between(ones, others, OnLink::Cut));
    }

    /// Kills a node, and keeps it down.
    pub(super) fn crash(&self, node: usize) {
        self.cluster.borrow_mut().kill(node);
        self.trouble(node, OnNode::Down);
    }

    /// The same, with the loss of what was not synced.
    pub(super) fn cut_power(&self, node: usize) {
        self.cluster.borrow_mut().cut_power(node);
        self.trouble(node, OnNode::Down);
    }

    /// Kills all nodes, which start again after this time. Days cost no more than seconds.
    pub(super) fn outage(&self, time: Duration) {
        tracing::info!("an outage of {time:?}");
        (0..self.replicas()).for_each(|node| self.cluster.borrow_mut().kill(node));
        kernel::skip(time);
    }

    /// Ends the faults of these nodes and of the links among them. Those that are down start.
    pub(super) fn revive(&self, nodes: &[usize]) {
        self.faults.borrow_mut().heal(nodes);
    }

    /// Whether a node answers a command in time.
    pub(crate) async fn put(&self, node: usize, limit: Duration) -> bool {
        clients::append(self, &Self::client_of([node], CLIENT_PORT, limit), SINGLE[1]).await
    }

    /// Whether a node answers a linearizable query in time.
    pub(crate) async fn get(&self, node: usize, limit: Duration) -> bool {
        let client = Self::client_of([node], CLIENT_PORT, limit);
        clients::last(self, &client, SINGLE[1], Read::Linearizable).await.is_some()
    }

    /// Demands that a node answers both within the promised time.
    pub(super) async fn serves(&self, node: usize) {
        let serves = async || self.put(node, RECOVERY).await && self.get(node, RECOVERY).await;
        self.within(RECOVERY, &format!("node {node} serves"), serves).await;
    }

    /// Sends overlapping commands to a node, until the set is dropped.
    pub(super) fn keep_writing(self: &Rc<Self>, node: usize, writers: usize) -> JoinSet<()> {
        let mut set = JoinSet::new();
        for world in std::iter::repeat_n(self.clone(), writers) {
            set.spawn_local(async move {
                loop {
                    clients::pause(Duration::from_millis(200)).await;
                    world.put(node, RECOVERY).await;
                }
            });
        }
        set
    }

    /// Demands that another node leads within the promised time, and returns it.
    pub(super) async fn replaces(&self, old: usize) -> usize {
        self.within(RECOVERY, "another node leads", async || observer::leader() != old).await;
        observer::leader()
    }

    /// Demands that a node has handed over once for this reason, or does so in that time.
    pub(super) async fn hands_over(&self, node: usize, reason: &str) {
        let series = format!("balsa_raft_handovers_total{{reason=\"{reason}\"}}");
        self.has_metric(node, &series, 1).await;
    }

    /// Demands that a series of a node has this value within that time.
    pub(super) async fn has_metric(&self, node: usize, series: &str, value: u64) {
        let line = format!("{series} {value}");
        let has = |page: String| page.lines().any(|it| it == line);
        let shows = async || crate::queues::page(node, "/metrics").await.is_some_and(has);
        self.within(RECOVERY, &format!("node {node} shows {line}"), shows).await;
    }

    /// Demands that the status of a node has a warning or a note with these words in that time.
    pub(super) async fn reports(&self, node: usize, words: &str) {
        let client = Self::client_of([node], CLIENT_PORT, RECOVERY);
        let says = async || {
            let status = client.status().await.unwrap_or_default();
            status.warnings.iter().chain(&status.notes).any(|text| text.contains(words))
        };
        self.within(RECOVERY, &format!("node {node} reports {words:?}"), says).await;
    }

    /// Runs until something holds, and fails after `limit`.
    pub(super) async fn within(&self, limit: Duration, what: &str, holds: impl AsyncFn() -> bool) {
        if !self.waits_for(limit, holds).await {
            fail(format!("after {limit:?}, still waiting until {what}"));
        }
    }

    /// Demands that a node has taken a path, or does so soon.
    pub(super) async fn reaches(&self, node: usize, mark: Mark) {
        let what = format!("node {node} takes the path {:?}", mark.name());
        self.within(3 * RECOVERY, &what, async || observer::reached(node, mark).is_some()).await;
    }
}
