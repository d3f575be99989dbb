//! Chains of faults that lead to states which independent ones hardly ever reach. The seed chooses
//! the chain, its nodes and its timing. Clients go on, and only the usual checks apply.

use std::time::Duration;

use balsa_consensus::heal::state_file;
use futures::future::join_all;
use rand::RngExt;
use rand::seq::SliceRandom;
use tokio::time::sleep;

use crate::cluster::{CLIENT_PORT, data_dir};
use crate::damage::{Harm, last_frame, segments};
use crate::faults::{Fault, OnLink, OnNode, between, span};
use crate::kernel::NODES_MAX;
use crate::module::SINGLE;
use crate::scenario::{Dice, pick};
use crate::world::{RECOVERY, World};
use crate::{clients, observer};

impl World {
    /// Does nothing in some runs. Its faults last until the next healing.
    pub(crate) async fn visit_a_corner(&self, dice: &mut Dice) {
        if self.replicas() == 1 || self.cluster.borrow().damaged_node().is_some() {
            return;
        }
        self.settle().await;
        let leader = observer::leader();
        let mut followers: Vec<_> = (0..self.replicas()).filter(|it| *it != leader).collect();
        followers.shuffle(dice);
        match dice.random_range(0..4) {
            0 | 1 => self.break_a_bare_majority(leader, &followers, dice).await,
            2 => self.damage_a_deposed_leader(leader, &followers, dice).await,
            _ if self.replicas() == 3 => self.grow_behind_the_leader(leader, &followers).await,
            _ => return,
        }
        sleep(span(dice, 5000..9000)).await;
    }

    /// Entries reach a bare majority. Then only one of those nodes is left, and it is damaged.
    async fn break_a_bare_majority(&self, leader: usize, followers: &[usize], dice: &mut Dice) {
        let (ahead, behind) = followers.split_at(followers.len() / 2);
        let witness = ahead[0];
        self.suffer(&between(&[leader], behind, OnLink::Cut));
        self.send_at_once(leader, 3).await;
        if dice.random() {
            // The last entries are acknowledged, but not known to be committed.
            self.suffer(&[Fault::Link(witness, leader, OnLink::Cut)]);
            self.send_at_once(leader, 3).await;
        }
        for node in ahead.iter().chain([&leader]) {
            self.cluster.borrow_mut().kill(*node);
            if *node != witness {
                self.suffer(&[Fault::Node(*node, OnNode::Down)]);
            }
        }
        match segments(witness).pop().filter(|_| dice.random()) {
            Some(newest) => {
                let at = dice.random_range(0..=last_frame(&newest).unwrap_or(0));
                let harm = pick(dice, &[Harm::ZeroedEnd, Harm::ShortFile, Harm::MissingFile]);
                self.damage(witness, &newest, harm, at, &[]);
            }
            None => self.destroy_state(witness),
        }
    }

    /// A leader that is cut off logs entries, and then heals from a successor that has others there.
    pub(crate) async fn damage_a_deposed_leader(
        &self,
        leader: usize,
        followers: &[usize],
        dice: &mut Dice,
    ) {
        self.suffer(&between(&[leader], followers, OnLink::Cut));
        self.send_at_once(leader, dice.random_range(20..120)).await;
        self.cluster.borrow_mut().kill(leader);
        self.destroy_state(leader);
        self.waits_for(RECOVERY, async || observer::leader() != leader).await;
        // Then they have applied an entry of the new term.
        join_all(followers.iter().map(|node| self.get(*node, RECOVERY))).await;
        self.heal();
        // So that the successor's log does not outgrow the old one.
        self.suffer(&between(followers, followers, OnLink::Cut));
    }

    /// New members meet a leader that knows neither of them nor of its successor.
    pub(crate) async fn grow_behind_the_leader(&self, leader: usize, followers: &[usize]) {
        let new = [3, 4];
        self.suffer(&new.map(|node| Fault::Node(node, OnNode::Down)));
        self.cluster.borrow_mut().desired.replicas = NODES_MAX;
        self.cluster.borrow_mut().was_resized = true;
        (0..NODES_MAX).for_each(|node| self.cluster.borrow().write_files(node));
        // The files are agreed on first, since a leader that is cut off soon stops saying it leads.
        sleep(Duration::from_secs(4)).await;
        self.suffer(&between(&[leader], &[followers, &new].concat(), OnLink::Rejects));
        self.waits_for(RECOVERY, async || observer::leader() != leader).await;
        self.faults.borrow_mut().heal(&new);
        self.waits_for(RECOVERY, async || new.into_iter().any(observer::is_member)).await;
        sleep(Duration::from_micros(200_000 + 4 * self.scenario.delay)).await;
        // The successor would tell them that they are members.
        self.suffer(&between(&new, followers, OnLink::Rejects));
        self.faults.borrow_mut().heal(&[&[leader][..], &new].concat());
    }

    /// Sends commands to a node, and gives them less time than an election.
    async fn send_at_once(&self, node: usize, count: usize) {
        let client = Self::client_of([node], CLIENT_PORT, Duration::from_millis(400));
        join_all((0..count).map(|_| clients::append(self, &client, SINGLE[1]))).await;
    }

    fn destroy_state(&self, node: usize) {
        self.damage(node, &state_file(&data_dir(node)), Harm::ZeroedEnd, 0, &[]);
    }
}
