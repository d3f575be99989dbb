//! The limits that a module declares.

use std::sync::Arc;

use balsa_protocol::command::{self as pb, command::Kind};
use prost::Message;

use super::super::StateMachine;
use crate::state_machine::versions::Feature;
use crate::testing::harness::{apply, call, command, open};
use crate::testing::sim_disk::SimDisk;
use crate::testing::{install, module_wasm, on_a_wasm_thread};
use crate::wasm::{Member, Node, Reserved, Surroundings};

const NAME: &str = "balsa-sdk-large";

/// The fuel of commands and of queries in millions, and the memory in MiB, after these entries.
fn after(machine: &mut StateMachine, kinds: impl IntoIterator<Item = Kind>) -> [u64; 3] {
    for kind in kinds {
        let entry = command(machine.progress().index() + 1, 1_000, kind);
        apply(machine, &[entry]).unwrap();
    }
    let view = machine.reader().view();
    let limits = view.limits_of(view.registry().get(NAME).unwrap());
    [limits.command_fuel / 1_000_000, limits.query_fuel / 1_000_000, limits.memory_bytes >> 20]
}

#[test]
fn declared_limits_raise_the_clusters_once_all_members_know_them_and_yield_to_the_operator() {
    on_a_wasm_thread(|| {
        let mut machine = open(&SimDisk::default());
        assert_eq!(after(&mut machine, install(NAME, &module_wasm(NAME), 0)), [50, 200, 16]);
        let upgrade = pb::UseVersion { apply_version: Feature::OwnLimits.since() };
        assert_eq!(after(&mut machine, [Kind::UseVersion(upgrade)]), [300, 200, 32]);
        let row = machine.reader().registry().row(NAME).cloned().unwrap();
        let lower = pb::Activate {
            name: row.name,
            hash: row.hash,
            expected_generation: row.generation,
            limits: Some(pb::ModuleLimits { command_fuel: Some(7_000_000), ..Default::default() }),
            ..Default::default()
        };
        assert_eq!(after(&mut machine, [Kind::Activate(lower)]), [7, 200, 32]);
    });
}

/// A node with memory for one large message.
struct Tight(Arc<()>);

impl Surroundings for Tight {
    fn node(&self) -> Node {
        unreachable!("no query runs")
    }

    fn members(&self) -> Vec<Member> {
        unreachable!("no query runs")
    }

    fn reserve(&self, _: usize) -> Option<Reserved> {
        (Arc::strong_count(&self.0) == 1).then(|| Box::new(self.0.clone()) as Reserved)
    }
}

#[test]
fn a_large_reply_without_memory_is_left_for_a_retry() {
    on_a_wasm_thread(|| {
        let (mut machine, node) = (open(&SimDisk::default()), Arc::new(Tight(Arc::default())));
        machine.reader().set_surroundings(Arc::<Tight>::downgrade(&node));
        let upgrade =
            Kind::UseVersion(pb::UseVersion { apply_version: Feature::OwnLimits.since() });
        after(&mut machine, install(NAME, &module_wasm(NAME), 0).chain([upgrade]));
        let mut write = |mib: u32, key: &str| {
            let kind = call("/large.v1.Large/Write", mib.encode_to_vec().into(), key);
            let entry = command(machine.progress().index() + 1, 1_000, kind);
            apply(&mut machine, &[entry]).unwrap().remove(0)
        };
        let replies = [write(5, ""), write(5, "key"), write(3, "")];
        assert_eq!(replies.map(|reply| reply.outcome.len() >> 20), [5, 0, 3]);
        let retried = write(5, "key");
        assert_eq!((retried.replayed, retried.outcome.len() >> 20), (true, 5));
    });
}
