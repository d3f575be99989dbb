//! Single faults that show their harm only under a certain load. The seed chooses the fault, its
//! node and its timing. The usual clients have ended by then.

use std::cell::RefCell;
use std::time::Duration;

use futures::future::join_all;
use rand::RngExt;
use rand::seq::SliceRandom;
use tokio::time::{Instant, sleep};

use crate::archive::state_of;
use crate::cluster::CLIENT_PORT;
use crate::faults::{Fault, OnLink, OnNode, span};
use crate::kernel::{self, Hang, Micros, Part};
use crate::queues::{Gauges, log_bytes_max};
use crate::report::{count, fail};
use crate::scenario::{Dice, pick};
use crate::world::{RECOVERY, World};
use crate::{observer, scraps};

const SECOND: Duration = Duration::from_secs(1);
/// The size of each command of a flood, and the row that they all replace.
pub(crate) const FLOOD_BYTES: usize = 40_000;
const FLOOD_ROW: u64 = u64::MAX - 1;
/// Each segment takes a descriptor, and segments are a thousand times smaller than real ones.
const FLOOD_SEGMENTS_MAX: u64 = 100;
const FLOOD_TIME_MAX: Duration = Duration::from_secs(15);
/// The check that only a flood past the bound of the log can make. The summary lists it even if no
/// seed has made it.
pub(crate) const LOGS_BOUNDED: &str = "logs bounded beside a sick member";
/// How the delay of a deposed leader's answers grows.
const DELAY_STEPS: u32 = 10;
const DELAY_STEP_INTERVAL: Duration = Duration::from_millis(150);

/// How far a flood has got. Tiny segments or slow links can end it early.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub(crate) enum Flood {
    PastTheBound,
    /// Even a log that is never purged could have stayed within its bound, so nothing is proved.
    TooShort,
}

/// What can be wrong with a follower whose process goes on, and whose connections may.
pub(crate) fn sicknesses(leader: usize, follower: usize) -> [Fault; 6] {
    [
        Fault::Node(follower, OnNode::Hung(Part::All, Hang::Syncs)),
        Fault::Node(follower, OnNode::Hung(Part::Log, Hang::Syncs)),
        Fault::Node(follower, OnNode::Hung(Part::State, Hang::Syncs)),
        Fault::Node(follower, OnNode::Slow(Part::All, 8_000_000)),
        Fault::Node(follower, OnNode::Paused),
        // It still answers heartbeats.
        Fault::Link(leader, follower, OnLink::LosesLarge),
    ]
}

impl World {
    /// Does nothing in some runs. Begins and ends without faults.
    pub(crate) async fn undergo_an_ordeal(&self, dice: &mut Dice) {
        let leader = observer::leader();
        let mut followers: Vec<_> = (0..self.replicas()).filter(|it| *it != leader).collect();
        followers.shuffle(dice);

        match (dice.random_range(0..4), followers.first()) {
            (0, Some(&sick)) => {
                self.suffer(&[pick(dice, &sicknesses(leader, sick))]);
                if self.outgrow_the_log(sick).await == Flood::TooShort {
                    count("not checked", "flood too short to outgrow the log");
                }
            }
            (1, Some(_)) => {
                self.read_at_a_deposed_leader(leader, &followers, span(dice, 2500..4500)).await;
            }
            _ => return,
        }
        self.settle().await;
    }

    /// Logs about so many bytes, or what fits into [`FLOOD_TIME_MAX`]. The state hardly grows.
    /// Returns the bytes of the commands that were acknowledged.
    pub(crate) async fn flood(&self, bytes: u64) -> u64 {
        let begun = Instant::now();
        let commands = bytes.div_ceil(FLOOD_BYTES as u64);
        let client = Self::client_of([observer::leader()], CLIENT_PORT, RECOVERY);

        let mut logged = 0;
        for _ in (0..commands).take_while(|_| begun.elapsed() < FLOOD_TIME_MAX) {
            let command = scraps::command(FLOOD_ROW, FLOOD_BYTES, 0);
            if scraps::send(self, &client, &command).await.is_ok() {
                logged += FLOOD_BYTES as u64;
            }
        }
        logged
    }

    /// Tries to log more than a log may keep for the `sick` member, and checks the bounds of all
    /// other members. The check counts only if the flood has got past the bound.
    pub(crate) async fn outgrow_the_log(&self, sick: usize) -> Flood {
        let Some(state) = state_of(observer::leader()).await else { return Flood::TooShort };
        // With what rows take besides their bytes, and with the flood's row and keys.
        let state_bytes = state.bytes + 16 * state.keys + 2 * FLOOD_BYTES as u64;
        let limit = log_bytes_max(&self.scenario, state_bytes);

        let bytes_max = FLOOD_SEGMENTS_MAX * self.scenario.log.segment_bytes;
        let logged = self.flood((limit + limit / 4).min(bytes_max)).await;
        tracing::info!("the flood has logged {logged} bytes, and a log may keep {limit}");
        self.demand_bounded_logs(sick, limit).await;

        if logged <= limit {
            return Flood::TooShort;
        }
        count("checks", LOGS_BOUNDED);
        Flood::PastTheBound
    }

    /// Fails unless the log of each member but the `sick` one soon has at most `limit` bytes.
    async fn demand_bounded_logs(&self, sick: usize, limit: u64) {
        for node in (0..self.replicas()).filter(|node| *node != sick) {
            let bytes = RefCell::new(None);
            let is_bounded = async || {
                let Some(gauges) = Gauges::of(node).await else { return false };
                gauges.check(node, &self.scenario);
                bytes.replace(Some(gauges.stored("log")));
                gauges.stored("log") <= limit
            };
            if !self.waits_for(RECOVERY, is_bounded).await {
                let bytes = bytes.take();
                fail(format!(
                    "node {node} keeps {bytes:?} bytes of log for node {sick}, above {limit}"
                ));
            }
        }
    }

    /// Answers from before an election reach the old leader after it, while queries wait there.
    /// Returns when the new leader's command was answered, which these queries must not miss.
    pub(crate) async fn read_at_a_deposed_leader(
        &self,
        old: usize,
        followers: &[usize],
        delay: Duration,
    ) -> Duration {
        // The delay grows in steps, as in a queue that fills. After a gap in the answers, the leader
        // would log the time before it confirms a query, and so notice that it has lost its majority.
        for step in 1..=DELAY_STEPS {
            let late = OnLink::Delay((delay * step / DELAY_STEPS).as_micros() as Micros);
            followers.iter().for_each(|it| self.suffer(&[Fault::Link(*it, old, late)]));
            sleep(DELAY_STEP_INTERVAL).await;
        }
        followers.iter().for_each(|it| self.suffer(&[Fault::Link(old, *it, OnLink::Cut)]));

        self.demand("another node leads", async || observer::leader() != old).await;
        self.put(observer::leader(), RECOVERY).await;
        let overwritten = kernel::now();

        join_all((0..20).map(async |at| {
            sleep(at * SECOND / 6).await;
            self.get(old, SECOND).await
        }))
        .await;
        count("checks", "queries at a deposed leader");
        overwritten
    }
}
