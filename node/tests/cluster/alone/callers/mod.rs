//! One table of faults for all clients: the command line, the TypeScript client, the recipes of
//! clients.md, and the workers and holders of a lock in the modules' READMEs.
//!
//! No command applies twice. While a majority and the module serve, calls succeed, streams go on,
//! leases stay, and each job is done once.
//!
//! The recipes of earlier releases meet the same faults, as further clients in the same runs.
//!
//! Each fault gets new programs. At first they reach only node 0, which the fault then hits.

mod crowd;
mod puts;

use std::time::Duration;

use balsa_engine::testing::{append_section, module_wasm};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::fixtures::operator::{activated, decided};
use crate::fixtures::recipes::{Language, Recipes, ReleasedPage, Target};
use crate::harness::{
    Cluster, DEFAULT_TIMINGS, Doors, Loss, Setup, TIMEOUT, calm, say, until, until_within,
};
use crate::members::clocks::{key_at, now};
use crate::modules::side_by_side::file;
use crowd::{Crowd, MayFail, ReleasedClient};
use puts::Outcome;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Killed(Role),
    Frozen(Role),
    /// Libraries send fewer pings on a connection that has had no data for a while.
    FrozenWhileQuiet,
    CutOff(Role),
    /// Clients have one address, whose new connections avoid the node.
    CutOffBehindAService,
    /// Nodes 1 and 2 are down for [`WITHOUT_MAJORITY`]. The role is that of node 0.
    LostMajority(Role),
    LostReplies,
    /// Replies are lost, and then all nodes are down for so many seconds.
    Outage(u64),
    RestartWithNewAddresses,
    Migration,
}

impl Fault {
    fn may_fail(self) -> MayFail {
        match self {
            Self::Outage(_) | Self::Migration => MayFail::All,
            Self::LostMajority(_) => MayFail::AtTheDeadline,
            _ => MayFail::None,
        }
    }
}

/// Longer than the five attempts of a library take if a node rejects each at once, and shorter
/// than the deadlines of all recipes.
const WITHOUT_MAJORITY: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    Leader,
    Follower,
}

/// Those that `.ci/setup test` has.
const USUAL: [Language; 4] =
    [Language::CommandLine, Language::TypeScript, Language::Python, Language::NodeJs];

#[tokio::test]
async fn the_usual_clients_outlast_a_killed_leader_and_lost_replies() {
    table(&USUAL, &[Fault::Killed(Role::Leader), Fault::LostReplies]).await;
}

#[tokio::test]
async fn past_the_window_of_a_key_the_outcome_is_unknown() {
    past_the_window(&USUAL, Some(Duration::from_secs(5))).await;
}

/// Also Go and Java, each fault and role, and the default window of keys.
mod long {
    use super::Fault::*;
    use super::Language::*;
    use super::Role::*;
    use super::*;

    const ALL: [Language; 6] = [CommandLine, TypeScript, Python, NodeJs, Go, Java];

    async fn with_all(faults: &[Fault]) {
        table(&ALL, faults).await;
    }

    #[tokio::test]
    #[ignore = "make test-long"]
    async fn all_clients_outlast_a_killed_node() {
        with_all(&[Killed(Follower), Killed(Leader)]).await;
    }

    #[tokio::test]
    #[ignore = "make test-long"]
    async fn all_clients_outlast_a_frozen_node() {
        with_all(&[Frozen(Follower), Frozen(Leader), FrozenWhileQuiet]).await;
    }

    #[tokio::test]
    #[ignore = "make test-long"]
    async fn all_clients_outlast_a_node_that_is_cut_off() {
        with_all(&[CutOff(Follower), CutOff(Leader)]).await;
    }

    #[tokio::test]
    #[ignore = "make test-long"]
    async fn all_clients_outlast_a_lost_majority() {
        with_all(&[LostMajority(Follower), LostMajority(Leader)]).await;
    }

    /// gRPC's libraries keep their connection, so the page tells them to use all addresses.
    #[tokio::test]
    #[ignore = "make test-long"]
    async fn our_clients_outlast_a_node_that_is_cut_off_behind_a_service() {
        table(&[CommandLine, TypeScript], &[CutOffBehindAService]).await;
    }

    #[tokio::test]
    #[ignore = "make test-long"]
    async fn all_clients_outlast_lost_replies_a_migration_and_new_addresses() {
        with_all(&[LostReplies, Migration, RestartWithNewAddresses]).await;
    }

    #[tokio::test]
    #[ignore = "make test-long"]
    async fn all_clients_outlast_an_outage_of_minutes() {
        with_all(&[Outage(130)]).await;
    }

    #[tokio::test]
    #[ignore = "make test-long"]
    async fn past_the_default_window_of_a_key_the_outcome_is_unknown() {
        past_the_window(&ALL, None).await;
    }
}

/// Replies are lost, and clients reach no node until the keys are forgotten. The nodes run, since
/// they keep keys longer after an outage.
async fn past_the_window(languages: &[Language], window: Option<Duration>) {
    let Some(mut stage) = Stage::new(window).await else { return };
    let Some(recipes) = stage.recipes(Way::List, languages).await else { return };
    stage.doors.open(0).await;
    let crowd = Crowd::of_clients(&recipes, languages, 0);
    crowd.puts_succeed().await;

    stage.doors.lose(Some(Loss::Whole));
    let lost = crowd.puts_are_applied(&stage.cluster).await;
    stage.doors.close(0).await;
    stage.doors.lose(None);
    // The TypeScript client rounds the nodes' time up, so its keys are up to a second ahead.
    let later = key_at(now() + Duration::from_secs(1));
    until_within(stage.window + TIMEOUT, "the keys are forgotten", async || {
        let put = ["call", "KvStore/Put", r#"{"key":"YQ=="}"#, "--idempotency-key", &later];
        stage.cluster.balsa(&put).await.err.contains("KEY_FORGOTTEN").then_some(())
    })
    .await;

    stage.doors.open(0).await;
    crowd.puts_end(&lost, Outcome::Unknown).await;
    crowd.check_puts(&stage.cluster, MayFail::All).await;
}

async fn table(languages: &[Language], faults: &[Fault]) {
    let Some(mut stage) = Stage::new(None).await else { return };
    let mut built: Option<Programs> = None;
    for &fault in faults {
        let way = Way::of(fault);
        if way == Way::Names && balsa_skip::lacks("unshare --map-root-user --mount true") {
            continue;
        }
        if built.as_ref().is_none_or(|built| built.way != way) {
            let Some(recipes) = stage.recipes(way, languages).await else { return };
            let released = released_clients(&recipes, way, languages).await;
            built = Some(Programs { way, recipes, released });
        }

        say(&format!("the clients meet the fault {fault:?}"));
        // A machine that pauses for two seconds also ends a lease of five.
        calm(&format!("`balsa lock --ttl 5s` loses its lease to {fault:?}"), async || {
            (0, stage.meet(fault, built.as_ref().unwrap(), languages).await)
        })
        .await;
    }
}

/// The programs that find the nodes in one way.
struct Programs {
    way: Way,
    recipes: Recipes,
    released: Vec<ReleasedClient>,
}

/// Builds the clients of the release's manual that differ from today's. They get a list of addresses.
async fn released_clients(
    today: &Recipes,
    way: Way,
    languages: &[Language],
) -> Vec<ReleasedClient> {
    let mut clients = Vec::new();
    for &language in languages.iter().filter(|_| way == Way::List) {
        if let Some(page) = ReleasedPage::with_other_client(language) {
            let commit = page.commit.clone();
            let recipes = today.released(page, language).await;
            clients.push(ReleasedClient { commit, language, recipes });
        }
    }
    clients
}

/// How clients find the nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    List,
    Service,
    Names,
}

impl Way {
    fn of(fault: Fault) -> Self {
        match fault {
            Fault::CutOffBehindAService => Self::Service,
            Fault::RestartWithNewAddresses => Self::Names,
            _ => Self::List,
        }
    }
}

struct Stage {
    cluster: Cluster,
    doors: Doors,
    /// How long nodes keep a key.
    window: Duration,
    /// The rows so far.
    rows: u32,
}

impl Stage {
    async fn new(window: Option<Duration>) -> Option<Self> {
        let names = ["kvstore-wasm", "lock", "queue"];
        let wasm = names.map(module_wasm);
        let modules = [0, 1, 2].map(|at| file(names[at], &wasm[at]));
        let limits = window.map(|it| it.as_millis());
        let limits =
            limits.map(|ms| format!("idempotency_window_ms = {ms}\nidempotency_keep_ms = {ms}"));
        let setup = Setup {
            raft: Some(DEFAULT_TIMINGS),
            limits: limits.as_deref().unwrap_or_default(),
            modules: Some(&modules),
            ..Setup::default()
        };
        let mut cluster = Cluster::with_faults(setup).await?;
        cluster.start_all();
        cluster.ready().await;
        for method in ["kvstore.v1.KvStore/List", "lock.v1.Lock/List", "queue.v1.Queue/ListQueues"]
        {
            let path = format!("/{method}");
            let serves =
                async || !cluster.nodes[2].post_json(&path, "{}").await.contains("\"code\"");
            until(&format!("{method} is served"), async || serves().await.then_some(())).await;
        }

        let history = json!({ "changes": 10_000, "maxBytes": 1 << 24 });
        call(&cluster, "kvstore.v1.KvStore/KeepHistory", history).await;
        let window = window.unwrap_or(Duration::from_secs(120));
        Some(Self { doors: Doors::to(&cluster), cluster, window, rows: 0 })
    }

    async fn recipes(&self, way: Way, languages: &[Language]) -> Option<Recipes> {
        let target = match way {
            Way::List => Target::List((0..3).map(|at| self.doors.address(at)).collect()),
            Way::Service => Target::List(vec![self.doors.address(0)]),
            Way::Names => Target::Names { port: self.doors.port },
        };
        let dir = self.cluster.dir().join(format!("clients-{}", self.rows));
        let recipes = Recipes::new(dir, target)?;
        for &language in languages {
            recipes.build(language).await;
        }
        Some(recipes)
    }

    /// One row of the table. Returns how many short leases were lost without an election.
    async fn meet(&mut self, fault: Fault, programs: &Programs, languages: &[Language]) -> u64 {
        use Fault::{CutOff, Frozen, Killed, LostMajority};
        let Programs { recipes, released, .. } = programs;

        self.rows += 1;
        let hits_leader = matches!(
            fault,
            Killed(it) | Frozen(it) | CutOff(it) | LostMajority(it) if it == Role::Leader
        );
        self.cluster.lead(if hits_leader { 0 } else { 1 }).await;
        self.publish(recipes, None);
        self.doors.open(0).await;
        let crowd = Crowd::gather(recipes, languages, released, self.rows, &self.cluster).await;
        for at in 1..3 {
            self.doors.open(at).await;
        }
        if fault == Fault::FrozenWhileQuiet {
            // Long enough for two pings.
            tokio::time::sleep(Duration::from_secs(25)).await;
        }

        let term = self.cluster.term().await;
        let inflicted = self.inflict(fault, recipes, &crowd);
        match fault {
            Fault::FrozenWhileQuiet => inflicted.await,
            _ => crowd.calls_during(inflicted).await,
        }
        // A node that restarts hands its leadership over.
        let has_elected = term != self.term().await && fault != Fault::RestartWithNewAddresses;
        let streams = crowd.streams_go_on(&self.cluster);
        let work = crowd.work_goes_on(&self.cluster);
        if fault == Fault::FrozenWhileQuiet {
            streams.await;
            crowd.calls_during(work).await;
        } else {
            crowd.calls_during(async { tokio::join!(streams, work) }).await;
        }
        crowd.check_puts(&self.cluster, fault.may_fail()).await;
        let lost = crowd.finish(&self.cluster).await;

        drop(crowd);
        self.heal().await;
        // The leader may outlast the loss of its majority, but no short lease does.
        if has_elected || matches!(fault, LostMajority(_)) { 0 } else { lost }
    }

    /// A node stays killed, frozen or cut off when this returns. The other faults are over.
    async fn inflict(&mut self, fault: Fault, recipes: &Recipes, crowd: &Crowd) {
        match fault {
            Fault::Killed(_) => self.kill(0).await,
            Fault::Frozen(_) | Fault::FrozenWhileQuiet => self.cluster.nodes[0].freeze(),
            Fault::CutOff(_) => self.cluster.network().hold(|way| way.touches(0)),
            Fault::CutOffBehindAService => {
                self.cluster.network().hold(|way| way.touches(0));
                self.doors.lead_to(0, self.cluster.nodes[2].address());
            }
            Fault::LostMajority(_) => self.lose_majority(crowd).await,
            Fault::LostReplies => {
                for loss in [Loss::Whole, Loss::Body] {
                    self.doors.lose(Some(loss));
                    crowd.puts_are_applied(&self.cluster).await;
                    self.doors.lose(None);
                    crowd.puts_succeed().await;
                }
            }
            Fault::Outage(seconds) => self.outage(Duration::from_secs(seconds), crowd).await,
            Fault::RestartWithNewAddresses => {
                for at in 0..3 {
                    self.restart_elsewhere(at, recipes).await;
                    crowd.puts_succeed().await;
                }
            }
            Fault::Migration => self.migrate(crowd).await,
        }
    }

    async fn lose_majority(&mut self, crowd: &Crowd) {
        for at in 1..3 {
            self.kill(at).await;
        }
        let end = Instant::now() + WITHOUT_MAJORITY;

        // Earlier puts may have been forwarded, and a node never rejects those.
        let is_unready = async || self.cluster.nodes[0].tells("/readyz").await.contains(" 503 ");
        until("node 0 is not ready", async || is_unready().await.then_some(())).await;
        crowd.begin_puts();
        tokio::time::sleep_until(end).await;

        self.cluster.start_all();
        self.cluster.ready().await;
        for at in 1..3 {
            self.doors.open(at).await;
        }
    }

    async fn outage(&mut self, duration: Duration, crowd: &Crowd) {
        self.doors.lose(Some(Loss::Whole));
        let lost = crowd.puts_are_applied(&self.cluster).await;
        for at in 0..3 {
            self.kill(at).await;
        }
        self.doors.lose(None);
        tokio::time::sleep(duration).await;

        self.cluster.start_all();
        for at in 0..3 {
            self.doors.open(at).await;
        }
        self.cluster.ready().await;
        crowd.puts_end(&lost, Outcome::Applied).await;
    }

    /// As with a pod: its name has no address until it is ready again.
    async fn restart_elsewhere(&mut self, at: usize, recipes: &Recipes) {
        self.publish(recipes, Some(at));
        assert!(self.cluster.nodes[at].terminate().await.success());
        self.doors.close(at).await;
        self.doors.relocate(at);
        self.cluster.start_all();
        self.cluster.ready().await;
        self.doors.open(at).await;
        self.publish(recipes, None);
    }

    async fn migrate(&self, crowd: &Crowd) {
        let mut wasm = module_wasm("kvstore-migrating").to_vec();
        append_section(&mut wasm, "row", &self.rows.to_le_bytes());
        self.cluster.put_all("kvstore-wasm.wasm", &wasm);

        // A call cannot tell when the migration has begun, since the node lets it wait.
        activated(&decided(&self.cluster, "kvstore-wasm", &wasm, 0).await);
        crowd.puts_succeed().await;
    }

    async fn kill(&mut self, at: usize) {
        self.cluster.nodes[at].kill().await;
        self.doors.close(at).await;
    }

    fn publish(&self, recipes: &Recipes, without: Option<usize>) {
        let nodes = (0..3).filter(|at| Some(*at) != without);
        recipes.publish(nodes.map(|at| (at, self.doors.address(at))));
    }

    /// The term of node 2, once it serves.
    async fn term(&self) -> u64 {
        let node = &self.cluster.nodes[2];
        until("a command is applied", async || {
            node.post_json("/kvstore.v1.KvStore/Put", r#"{"key":"YQ=="}"#)
                .await
                .contains("version")
                .then_some(())
        })
        .await;
        until("a node tells its term", async || node.metric("balsa_raft_term").await).await
    }

    async fn heal(&mut self) {
        self.cluster.network().release(|_| true);
        if self.cluster.nodes[0].runs() {
            self.cluster.nodes[0].thaw();
        }
        self.cluster.start_all();
        self.doors.lead_to(0, self.cluster.nodes[0].address());
        for at in 0..3 {
            self.doors.close(at).await;
        }
        self.cluster.ready().await;
    }
}

/// A call that must succeed, at node 2, which no lasting fault hits.
async fn call(cluster: &Cluster, method: &str, request: Value) -> Value {
    let answer = cluster.nodes[2].post_json(&format!("/{method}"), &request.to_string()).await;
    let answer: Value = serde_json::from_str(&answer).unwrap();
    assert!(answer["code"].is_null(), "{method}: {answer}");
    answer
}
