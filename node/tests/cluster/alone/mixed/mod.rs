//! Readers, writers and watchers run under a seeded mix of faults. Their history is linearizable,
//! no node is fenced, and the cluster serves whenever a majority of healthy nodes is connected.
//!
//! A failed test shows its seed and schedule. `BALSA_SEED` repeats the schedule, but not the timing
//! of the nodes.

mod clients;
mod schedule;

use self::clients::Clients;
use self::schedule::{Fault, Harm, Step, schedule};
use super::deposed::read_at_a_deposed_leader;
use crate::harness::{Cluster, DEFAULT_TIMINGS, Disk, Node, Setup, Way};
use crate::witness::Witness;

struct Run {
    cluster: Cluster,
    witness: Witness,
    clients: Clients,
    /// The run continues after these, because a wrong answer would matter more.
    standstills: Vec<String>,
}

fn given_seed() -> Option<u64> {
    std::env::var("BALSA_SEED").ok().map(|seed| seed.parse().expect("BALSA_SEED is a number"))
}

/// The short runs have one schedule, so that a failure is about the change under test. This one
/// has a leader whose answers are later than its lease.
const SEED: u64 = 3;

async fn run(replicas: u16, steps: usize, seed: u64) {
    let raft = format!("{DEFAULT_TIMINGS}snapshot_log_bytes = \"1 MiB\"\nkeep_log_bytes = 0\n");
    let setup = Setup { replicas, raft: Some(&raft), ..Setup::default() };
    let Some(mut cluster) = Cluster::with_faults(setup).await else { return };
    let seed = given_seed().unwrap_or(seed);
    let schedule = schedule(seed, replicas.into(), steps);
    println!("BALSA_SEED={seed} gives this schedule for {replicas} nodes:");
    schedule.iter().enumerate().for_each(|(number, step)| println!("{number:4}: {step:?}"));

    let witness = Witness::start(&mut cluster).await;
    let clients = Clients::start(&witness, seed);
    let mut run = Run { cluster, witness, clients, standstills: Vec::new() };
    for (number, step) in schedule.iter().enumerate() {
        run.step(number, step).await;
        run.heal(number).await;
    }
    run.clients.stop().await;
    let snapshots = |node: &Node| node.log().matches("receiving a snapshot").count();
    println!("{} snapshots were sent", run.cluster.nodes.iter().map(snapshots).sum::<usize>());
    run.witness.verify(&run.cluster).await;
    assert!(run.standstills.is_empty(), "BALSA_SEED={seed}: {:#?}", run.standstills);
}

impl Run {
    async fn step(&mut self, number: usize, step: &Step) {
        let leader = self.cluster.leader().await;
        let now = humantime::format_rfc3339_millis(std::time::SystemTime::now());
        println!("step {number} at {:.1?} ({now}): node {leader} leads", self.witness.now());
        match step {
            Step::DeposedLeader => {
                let _suspended = self.clients.suspend().await;
                read_at_a_deposed_leader(&self.cluster, &self.witness, leader).await;
            }
            Step::Brief(faults, time) => {
                self.inject(leader, faults).await;
                tokio::time::sleep(*time).await;
            }
            Step::Lasting(faults, time) => {
                self.inject(leader, faults).await;
                let late = tokio::time::Instant::now() + *time;
                self.expect_service(&format!("early in step {number}")).await;
                // Some faults stop a cluster only when a lease has ended.
                tokio::time::sleep_until(late).await;
                self.expect_service(&format!("late in step {number}")).await;
                for node in self.witness.falsely_ready(&self.cluster).await {
                    self.note(format!("in step {number}, node {node} is ready but does not serve"));
                }
            }
        }
    }

    async fn inject(&mut self, leader: usize, faults: &[(usize, Fault)]) {
        let count = self.cluster.nodes.len();
        let node_of = |rank: usize| (leader + rank) % count;
        for (rank, fault) in faults {
            let node = node_of(*rank);
            match fault {
                Fault::Kill => self.cluster.nodes[node].kill().await,
                Fault::Freeze => self.cluster.nodes[node].freeze(),
                Fault::Disk(disk) => self.cluster.nodes[node].set_disk(*disk),
                Fault::Links(peers, direction, harm) => {
                    let ways = |way: Way| {
                        way.touches(node)
                            && peers.iter().any(|peer| way.touches(node_of(*peer)))
                            && direction.includes(node, way)
                    };
                    match harm {
                        Harm::Delay(delay) => self.cluster.network().delay(*delay, ways),
                        Harm::Hold => self.cluster.network().hold(ways),
                        Harm::Cut => self.cluster.network().cut(ways),
                    }
                }
            }
        }
    }

    async fn heal(&mut self, number: usize) {
        self.cluster.network().heal();
        for node in &mut self.cluster.nodes {
            node.set_disk(Disk::Healthy);
            if node.runs() { node.thaw() } else { node.start() }
        }
        self.expect_service(&format!("after step {number}")).await;
        self.cluster.ready().await;
    }

    async fn expect_service(&mut self, when: &str) {
        let begun = self.witness.now();
        if self.witness.is_served().await {
            println!("    {when}: served in {:.1?}", self.witness.now() - begun);
        } else {
            self.note(format!("{when}, the cluster does not serve in time"));
        }
    }

    fn note(&mut self, standstill: String) {
        println!("    {standstill}");
        self.standstills.push(standstill);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_are_linearizable_and_serve_under_mixed_faults() {
    run(3, 9, SEED).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_nodes_are_linearizable_and_serve_under_mixed_faults() {
    run(5, 6, SEED).await;
}

mod long {
    /// The schedule of a short run is the start of the long one with its seed.
    async fn run_many(replicas: u16) {
        for _ in 0..super::given_seed().map_or(5, |_| 1) {
            super::run(replicas, 40, rand::random()).await;
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn three_nodes_are_linearizable_and_serve_with_many_seeds() {
        run_many(3).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn five_nodes_are_linearizable_and_serve_with_many_seeds() {
        run_many(5).await;
    }
}
