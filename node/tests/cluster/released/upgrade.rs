//! A cluster of the release is upgraded node by node, under load, and taken back.

use std::fs;

use balsa_client::{Error, Read};
use balsa_engine::command::APPLY_VERSION;
use balsa_protocol::kvstore::put_request::Condition;
use balsa_protocol::kvstore::{GetRequest, PutRequest};
use prost::Message;

use super::traffic::{Change, GET, PUT, Round, Traffic, put};
use super::{Release, balsa_at};
use crate::harness::{Access, Cluster, Setup, calm, until};

/// Logs are trimmed early. Elections are slow, so that the test decides which version leads.
const RAFT: &str = "snapshot_log_bytes = \"1 MiB\"\nkeep_log_bytes = 0\n\
    heartbeat_interval_ms = 200\nelection_timeout_min_ms = 1500\nelection_timeout_max_ms = 2500\n";
/// No idempotency key expires during the test.
const LIMITS: &str = "idempotency_window_ms = 3600000";
const HOLD: &str = "BALSA_HOLD_APPLY_VERSION";

fn setup(security: &str) -> Setup<'_> {
    Setup { raft: Some(RAFT), limits: LIMITS, security, ..Setup::default() }
}

/// Access rules: a member may do everything, and a guest sometimes may call the store.
struct Rules {
    tokens: String,
    guest: Access,
    admits_guest: bool,
}

impl Rules {
    /// Gives the rules to a cluster that does not run yet. Its clients are the member.
    async fn give(release: &Release, cluster: &mut Cluster) -> Self {
        let mut tokens = String::new();
        let mut token = async |name: &str| {
            let made = balsa_at(&release.binary, cluster.dir(), &["token", "new", name]).await;
            tokens += &made.err;
            let file = cluster.dir().join(format!("{name}.token"));
            fs::write(&file, made.ends(0)).unwrap();
            Access { token: Some(file), tls: None }
        };
        let (member, guest) = (token("member").await, token("guest").await);
        let rules = Self { tokens, guest, admits_guest: false };
        cluster.configure(setup(&rules.toml()));
        cluster.connect_with(&member);
        rules
    }

    fn toml(&self) -> String {
        let member = "[[allow]]\nwho = [\"token:member\"]\ncall = [\"*\"]\noperate = [\"*\"]\n";
        let guest = "[[allow]]\nwho = [\"token:guest\"]\ncall = [\"kvstore.v1.KvStore/*\"]\n";
        format!("{}{member}{}", self.tokens, if self.admits_guest { guest } else { "" })
    }

    /// Admits the guest or locks it out, and checks that all nodes act on it.
    async fn change(&mut self, cluster: &Cluster) {
        self.admits_guest = !self.admits_guest;
        cluster.configure(setup(&self.toml()));
        let is_admitted = |result| match result {
            Ok(_) => true,
            Err(Error::Refused(why)) if why.reason.as_deref() == Some("NOT_ALLOWED") => false,
            Err(other) => panic!("the guest was told {other}"),
        };
        for node in cluster.running() {
            let guest = node.client_with(&self.guest);
            until(&format!("{} has the new rules", node.name), async || {
                let request = GetRequest { key: "guest".into() }.encode_to_vec();
                let read = guest.query(GET, request, Read::Linearizable).await;
                (is_admitted(read) == self.admits_guest).then_some(())
            })
            .await;
            let written = guest.command(PUT, put("guest", "").encode_to_vec()).await;
            assert_eq!(is_admitted(written), self.admits_guest, "a command at {}", node.name);
        }
    }
}

struct Upgrade {
    cluster: Cluster,
    rules: Rules,
    traffic: Traffic,
    /// Commands of each earlier stage, with their first outcomes.
    sent: Vec<(Round, Vec<Change>)>,
}

impl Upgrade {
    /// A cluster of the release, under load.
    async fn begin(release: &Release) -> Self {
        let mut cluster = release.cluster(setup("")).await;
        let rules = Rules::give(release, &mut cluster).await;
        cluster.start_all();
        cluster.ready().await;
        let traffic = Traffic::start(&cluster).await;
        Self { cluster, rules, traffic, sent: Vec::new() }
    }

    /// Restarts each node with `release`, or else with this version. The leader is killed, and the
    /// last node stays away until the others have trimmed their logs.
    async fn replace_all(&mut self, release: Option<&Release>) {
        let leader = self.cluster.leader().await;
        for turn in 0..3 {
            let at = (leader + turn) % 3;
            let node = &mut self.cluster.nodes[at];
            match turn {
                0 => node.kill().await,
                _ => assert!(node.terminate().await.success()),
            }
            node.program = release.map(|it| it.binary.clone());
            match turn {
                2 => self.start_behind(at).await,
                _ => node.start(),
            }
            self.cluster.ready().await;
        }
    }

    /// Waits until `balsa status` prints `text`.
    async fn status_says(&self, text: &str) {
        until(&format!("the status says {text:?}"), async || {
            self.cluster.balsa(&["status"]).await.out.contains(text).then_some(())
        })
        .await;
    }

    /// Lets the node at `leader` lead, and checks all that clients can do.
    async fn stage(&mut self, what: &str, leader: usize) {
        eprintln!("--- {what}");
        let Self { cluster, rules, traffic, sent } = self;
        cluster.ready().await;
        calm("the leader does not stay", async || {
            cluster.lead(leader).await;
            let term = cluster.term().await;
            tokio::join!(traffic.goes_on(), rules.change(cluster));
            (term, cluster.term().await)
        })
        .await;

        let nodes = cluster.nodes.iter().cycle().skip(sent.len());
        for ((round, first), node) in sent.iter().zip(nodes) {
            let client = node.client();
            assert_eq!(round.send(&client).await, *first, "a retry at {}", node.name);
            round.assert_kept(&client).await;
        }
        let round = Round::new(&format!("stage/{}", sent.len()), 0);
        let changes = round.send(&cluster.client()).await;
        sent.push((round, changes));
        assert_agreed(cluster).await;
    }

    /// Starts the stopped node at `at` once only a snapshot can bring it up to date.
    async fn start_behind(&mut self, at: usize) {
        let cluster = &mut self.cluster;
        // An entry that the stopped node lacks.
        let known = cluster.client().command(PUT, put("away", "").encode_to_vec()).await;
        let known = known.unwrap().index.unwrap();
        // It fills the log, and changes nothing: the key must exist, and does not.
        let large = PutRequest {
            condition: Some(Condition::IfAbsent(false)),
            ..put("absent", vec![0; 512 * 1024])
        };
        let (client, large) = (cluster.client(), large.encode_to_vec());
        until("the others have purged what it needs", async || {
            client.command(PUT, large.clone()).await.unwrap();
            cluster.has_purged(known).await.then_some(())
        })
        .await;
        cluster.nodes[at].start();
        until("it has received a snapshot", async || {
            let received = "balsa_snapshots_total{direction=\"received\"}";
            cluster.nodes[at].metric(received).await.filter(|count| *count > 0)
        })
        .await;
    }
}

/// All nodes have the same state and history, and none is fenced.
async fn assert_agreed(cluster: &Cluster) {
    cluster.assert_same_state().await;
    for node in &cluster.nodes {
        assert_eq!(node.tells_own_status().await.fenced, "", "{} is fenced", node.name);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upgrade_from_the_release_fails_no_call_and_fences_no_node() {
    let Some(release) = Release::newest() else { return };
    let mut upgrade = Upgrade::begin(&release).await;
    upgrade.stage("all nodes are old", 1).await;

    eprintln!("--- node 0 is upgraded, and gets a snapshot of an old node");
    assert!(upgrade.cluster.nodes[0].terminate().await.success());
    upgrade.cluster.nodes[0].program = None;
    upgrade.start_behind(0).await;
    upgrade.stage("a new leader with two old followers", 0).await;
    upgrade.stage("an old leader with a new and an old follower", 1).await;

    eprintln!("--- node 1 is killed, both versions elect a leader, and node 1 is upgraded");
    upgrade.cluster.nodes[1].kill().await;
    upgrade.traffic.goes_on().await;
    upgrade.cluster.nodes[1].program = None;
    upgrade.cluster.nodes[1].start();
    upgrade.stage("an old leader with two new followers", 2).await;

    // While it is away, all running nodes are new. It must still understand what they write.
    eprintln!("--- node 2 stops, stays old, and gets a snapshot of a new node");
    assert!(upgrade.cluster.nodes[2].terminate().await.success());
    upgrade.traffic.goes_on().await;
    upgrade.start_behind(2).await;
    upgrade.stage("a new leader with a new and an old follower", 1).await;

    eprintln!("--- node 2 is upgraded");
    assert!(upgrade.cluster.nodes[2].terminate().await.success());
    upgrade.cluster.nodes[2].program = None;
    upgrade.cluster.nodes[2].start();
    for node in &upgrade.cluster.nodes {
        until(&format!("{} uses the newest apply version", node.name), async || {
            let known = node.own_status().await?.known_apply_version;
            (node.status().await?.apply_version == known).then_some(())
        })
        .await;
    }
    upgrade.stage("all nodes are new, under the same leader", 1).await;
    upgrade.stage("all nodes are new, under the last one", 2).await;

    upgrade.traffic.stop().await;
    assert_agreed(&upgrade.cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_release_returns_while_an_upgrade_is_held() {
    let Some(release) = Release::newest() else { return };
    let mut upgrade = Upgrade::begin(&release).await;
    let held = upgrade.cluster.nodes[0].tells_own_status().await.known_apply_version;
    for node in &mut upgrade.cluster.nodes {
        node.environment.push((HOLD, held.to_string()));
    }
    upgrade.replace_all(None).await;
    upgrade.status_says(&format!("apply version {held} by balsa-0, balsa-1, balsa-2")).await;
    upgrade.stage("all nodes are new, and hold the upgrade", 0).await;
    assert_eq!(upgrade.cluster.status().await.apply_version, held);

    upgrade.replace_all(Some(&release)).await;
    upgrade.stage("all nodes are old again", 1).await;

    // One node is enough to hold it.
    upgrade.cluster.nodes[1..].iter_mut().for_each(|node| node.environment.clear());
    upgrade.replace_all(None).await;
    upgrade.stage("all nodes are new again", 2).await;
    assert_eq!(upgrade.cluster.status().await.apply_version, held);

    let last = &mut upgrade.cluster.nodes[0];
    assert!(last.terminate().await.success());
    last.environment.clear();
    last.start();
    until("the upgrade is finished", async || {
        (last.status().await?.apply_version == APPLY_VERSION).then_some(())
    })
    .await;
    assert!(last.terminate().await.success());
    last.environment.push((HOLD, (APPLY_VERSION - 1).to_string()));
    last.start();
    upgrade.status_says("is already in use").await;
    upgrade.stage("the upgrade is finished, and a hold comes too late", 0).await;
    upgrade.traffic.stop().await;
    assert_agreed(&upgrade.cluster).await;
    for node in &upgrade.cluster.nodes {
        let log = node.log();
        assert!(!log.contains("has lost") && !log.contains("is damaged"), "{}", node.name);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_hold_is_rejected_before_anything_is_converted() {
    let mut cluster = Cluster::stopped(Setup::default()).await;
    let node = &mut cluster.nodes[0];
    let meta = "version = 2\nname = \"balsa-0\"\nnode_id = \"c7419cd70bfa362e\"\n";
    fs::create_dir_all(&node.data_dir).unwrap();
    fs::write(node.data_dir.join("node.meta"), meta).unwrap();
    for value in ["true", "", "99", "13"] {
        node.environment = vec![(HOLD, value.into())];
        node.start();
        assert_eq!(node.exited().await.code(), Some(2));
        assert!(node.log().contains(&format!("{HOLD} is {value:?}")), "{value:?}");
    }
    assert_eq!(fs::read_to_string(node.data_dir.join("node.meta")).unwrap(), meta);
    assert!(!node.data_dir.join("log").exists());
}
