//! Checks that what is stored on a full disk stays within its budget.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use balsa_client::Read;
use balsa_protocol::command::Command;
use balsa_protocol::raft::{Entry, entry::Payload};
use prost::Message;

use crate::cluster::{CLIENT_PORT, RESERVE_BYTES};
use crate::faults::{Fault, OnNode};
use crate::module::SINGLE;
use crate::queues::Gauges;
use crate::report::{count, fail};
use crate::world::{RECOVERY, World};
use crate::{clients, kernel, scraps};

/// What the manual promises.
const BUDGET_BYTES: u64 = RESERVE_BYTES / 8;
const REPLY_BYTES: u64 = BUDGET_BYTES / 5;
/// No client writes it, so deleting it frees nothing.
const ABSENT_ROW: u64 = u64::MAX;

/// The index of the last applied command without a budget, and of the last with one.
static LAST: [AtomicU64; 2] = [const { AtomicU64::new(0) }; 2];

/// Takes an entry that a node applies.
pub(crate) fn note(entry: &Entry) {
    if let Some(Payload::Command(command)) = &entry.payload {
        let has_budget = Command::decode(command.clone()).is_ok_and(|it| it.budget_bytes > 0);
        LAST[usize::from(has_budget)].fetch_max(entry.index, Ordering::Relaxed);
    }
}

/// The index after which all commands have had a budget, if the last one has.
fn full_since() -> Option<u64> {
    let [without, with] = LAST.each_ref().map(|index| index.load(Ordering::Relaxed));
    (with > without).then_some(without)
}

impl World {
    /// Lets other files take a part of a node's reserve, and asks for more replies than its budget
    /// holds. No other client may delete rows meanwhile. `None` if the disk has not stayed full, as
    /// after a compaction.
    pub(crate) async fn squeeze(&self, node: usize) -> Option<()> {
        let full = OnNode::Full(kernel::volume_bytes(node) + RESERVE_BYTES * 3 / 4);
        self.faults.borrow_mut().add(&[Fault::Node(node, full)], Duration::MAX);
        let client = Self::client_of([node], CLIENT_PORT, RECOVERY);
        let delete = async |reply_bytes| {
            scraps::send(self, &client, &scraps::command(ABSENT_ROW, 0, reply_bytes)).await
        };
        let stored = async || {
            clients::last(self, &client, SINGLE[1], Read::Linearizable).await?;
            Some(Gauges::of(node).await?.session_bytes())
        };
        let is_full = async || delete(0).await.is_ok() && full_since().is_some();
        self.waits_for(RECOVERY / 3, is_full).await;
        let (since, before) = (full_since()?, stored().await?);
        for _ in 0..2 * BUDGET_BYTES / REPLY_BYTES {
            let _ = delete(REPLY_BYTES).await;
            let added = stored().await?.saturating_sub(before);
            full_since().filter(|now| *now == since)?;
            if added > BUDGET_BYTES {
                fail(format!("replies have added {added} bytes to the full disk of node {node}"));
            }
        }
        count("checks", "replies within the budget");
        Some(())
    }
}
