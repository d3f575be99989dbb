//! The files in `tests/fixtures/releases`, and the checks of a cluster that has opened them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use balsa_engine::command::APPLY_VERSION;
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use tokio::process::Command;

use crate::harness::{Act, Cluster, Node, Setup, Target, run, until};

/// Each node's clock is at least this far past the freezing. All timers are then due, and the
/// tests give the same results in any year.
const LATER: Duration = Duration::from_secs(400 * 24 * 3600);

/// What the release has told about its data. The README beside the files describes the fields.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Facts {
    pub(super) answers: Vec<Answer>,
    #[serde(default)]
    pub(super) later: Vec<Answer>,
    #[serde(default)]
    pub(super) effects: BTreeMap<String, String>,
    pub(super) skipped_index: Option<u64>,
    pub(super) backup_index: Option<u64>,
    pub(super) state_hash: Option<String>,
    pub(super) port: u16,
    frozen_s: u64,
}

#[derive(Deserialize)]
pub(super) struct Answer {
    method: String,
    pub(super) request: Value,
    #[serde(deserialize_with = "response")]
    pub(super) response: Value,
}

fn response<'de, D: Deserializer<'de>>(json: D) -> Result<Value, D::Error> {
    Value::deserialize(json).map(without_zeros)
}

/// Protobuf's JSON may print a 64-bit field that is zero, or leave it out.
fn without_zeros(json: Value) -> Value {
    let Value::Object(fields) = json else { return json };
    let set = fields.into_iter().filter(|(_, value)| value != "0");
    set.map(|(name, value)| (name, without_zeros(value))).collect()
}

impl Answer {
    pub(super) fn is_of(&self, package: &str) -> bool {
        self.method.starts_with(package)
    }

    /// What `node` answers today.
    pub(super) async fn of(&self, node: &Node) -> Value {
        let body = node.post_json(&format!("/{}", self.method), &self.request.to_string()).await;
        without_zeros(body.parse().unwrap_or_else(|error| panic!("{error}: {body}")))
    }

    pub(super) async fn assert_same_at(&self, node: &Node) {
        let Self { method, request, response } = self;
        assert_eq!(self.of(node).await, *response, "{method} {request} at {}", node.name);
    }

    /// Waits until `node` gives this answer.
    pub(super) async fn comes_from(&self, node: &Node) {
        let what = format!("{} {} gives {}", self.method, self.request, self.response);
        until(&what, async || (self.of(node).await == self.response).then_some(())).await;
    }
}

/// The unpacked data of a release, and a cluster for it that does not run yet.
pub(super) struct Frozen {
    pub(super) facts: Facts,
    /// The release's files are in its directory.
    pub(super) cluster: Cluster,
    bank: Target,
}

pub(super) fn fixture(name: &str, extension: &str) -> PathBuf {
    let file = format!("tests/fixtures/releases/{name}.{extension}");
    Path::new(env!("CARGO_MANIFEST_DIR")).join(file)
}

impl Frozen {
    pub(super) async fn unpack(name: &str, replicas: u16) -> Self {
        eprintln!("--- {name}");
        let facts = fs::read(fixture(name, "json")).unwrap();
        let facts: Facts = serde_json::from_slice(&facts).unwrap();
        let bank = Target::start(|_| Act::answer(200, "")).await;
        let security = targets(&bank);
        let cluster = Cluster::stopped(setup(replicas, &security)).await;

        let tar = cluster.dir().join("frozen.tar");
        let packed = File::open(fixture(name, "tar.zst")).unwrap();
        zstd::stream::copy_decode(packed, File::create(&tar).unwrap()).unwrap();
        let mut unpack = Command::new("tar");
        // By the creation time of `origin`, a node would see that its directory is a copy, and wait
        // for `balsa recover`. These tests are about the original directory.
        unpack.arg("--exclude=origin").arg("-xmf").arg(tar).current_dir(cluster.dir());
        run(unpack).await.ends(0);
        Self { facts, cluster, bank }
    }

    /// Gives the nodes the addresses that their data directories name.
    pub(super) async fn take_old_addresses(&mut self) {
        let port = self.facts.port;
        until("no other test has the ports", async || crate::harness::reserve(port).then_some(()))
            .await;
        let replicas = self.cluster.nodes.len().try_into().unwrap();
        self.cluster.move_to(port, setup(replicas, &targets(&self.bank)));
    }

    /// Returns once all nodes are ready, and the cluster uses today's apply version.
    pub(super) async fn start(&mut self) {
        let later = UNIX_EPOCH + Duration::from_secs(self.facts.frozen_s) + LATER;
        let ahead = later.duration_since(std::time::SystemTime::now()).unwrap_or_default();
        self.cluster.nodes.iter().for_each(|node| node.set_clock(ahead));
        self.cluster.start_all();
        self.cluster.ready().await;
        until("the newest apply version is in use", async || {
            (self.cluster.status().await.apply_version == APPLY_VERSION).then_some(())
        })
        .await;
    }

    /// The migration ends, the timers fire, the effects are sent with their old keys, and all other
    /// rows are as the release has shown them. The skipped command is among those rows.
    pub(super) async fn assert_goes_on(&self) {
        for node in &self.cluster.nodes {
            for answer in &self.facts.later {
                answer.comes_from(node).await;
            }
            for answer in &self.facts.answers {
                answer.assert_same_at(node).await;
            }
        }

        let received = self.bank.received();
        let sent = received.iter().map(|request| {
            (request.key().to_owned(), String::from_utf8(request.body.clone()).unwrap())
        });
        assert_eq!(sent.collect::<BTreeMap<_, _>>(), self.facts.effects);

        let put = r#"{"key":"bmV3","value":"bmV3"}"#;
        self.cluster.nodes[0].post_json("/kvstore.v1.KvStore/Put", put).await;
        assert_eq!(self.cluster.balsa(&["get", "new"]).await.ends(0), "new");
    }
}

fn targets(bank: &Target) -> String {
    // The frozen effects are years old, and must arrive.
    let for_ever = "key_lifetime_ms = 3153600000000";
    format!("[[target]]\nname = 'bank'\nmodules = ['shop']\nurl = {:?}\n{for_ever}\n", bank.url())
}

fn setup(replicas: u16, security: &str) -> Setup<'_> {
    Setup { replicas, security, clocks: true, ..Setup::default() }
}
