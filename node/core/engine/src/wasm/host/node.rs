//! What a query can know about its node and the cluster.

use wasmtime::{Caller, Linker};

use super::cost::{self, Cost};
use super::{ABI, Guest, Span, bad_host_call, host};
use crate::wasm::outcome::HostError;
use crate::wasm::run::Run;
use crate::wasm::{Access, Call, Member, Node, Surroundings, Usage};

pub(super) fn link(linker: &mut Linker<Run>) -> wasmtime::Result<()> {
    type Calling<'a> = Caller<'a, Run>;
    linker.func_wrap(ABI, "node", |mut caller: Calling<'_>, ptr: u32, cap: u32| {
        host(&mut caller, |guest| tell(guest, cost::NODE, node, Span::new(ptr, cap)))
    })?;
    linker.func_wrap(ABI, "members", |mut caller: Calling<'_>, ptr: u32, cap: u32| {
        host(&mut caller, |guest| tell(guest, cost::MEMBERS, members, Span::new(ptr, cap)))
    })?;
    Ok(())
}

/// Writes as much as fits, and returns how much there is.
fn tell(
    guest: &mut Guest<'_>,
    cost: Cost,
    facts: fn(&Call, usize) -> Vec<u8>,
    to: Span,
) -> Result<u32, HostError> {
    guest.begun()?;
    guest.meter.charge(cost.call)?;
    // A query that a command has called has no surroundings, and so gets the same on all nodes.
    if let Access::Write { .. } = guest.run.call.access {
        return Err(bad_host_call("only a query can ask about its node: a command runs on all"));
    }
    guest.run.state.note_clock();
    let to = to.of_mut(guest.memory)?;
    let bytes = facts(&guest.run.call, to.len());
    let fits = to.len().min(bytes.len());
    to[..fits].copy_from_slice(&bytes[..fits]);
    Ok(bytes.len() as u32)
}

fn node(call: &Call, capacity: usize) -> Vec<u8> {
    let surroundings = call.surroundings.as_deref();
    let Node { cluster_id, id, leader, term, last_index, state_bytes } =
        surroundings.map(Surroundings::node).unwrap_or_default();
    let words = [id, leader.unwrap_or(0), term, last_index, state_bytes].map(u64::to_le_bytes);
    let (cluster_id, words) = (cluster_id.to_le_bytes(), words.as_flattened());
    let Usage { bytes, max_bytes } = match surroundings.zip(call.module) {
        // Within a command, the length is part of the outcome, so it cannot grow.
        None => return [&cluster_id, words].concat(),
        Some((node, module)) if capacity > cluster_id.len() + words.len() => node.usage(module),
        // That reads a row, which is spared if nothing of it fits.
        Some(_) => Usage::default(),
    };
    let usage = [bytes, max_bytes.unwrap_or(u64::MAX)].map(u64::to_le_bytes);
    [&cluster_id, words, usage.as_flattened()].concat()
}

fn members(call: &Call, _capacity: usize) -> Vec<u8> {
    let surroundings = call.surroundings.as_deref();
    let line = |member: Member| {
        let Member { id, name, peer_addr, client_addr, .. } = &member;
        let flags = u8::from(member.is_voter)
            | u8::from(member.peer_tls) << 1
            | u8::from(member.client_tls) << 2
            | u8::from(member.is_disk_full) << 3;
        format!("{id}\t{flags}\t{name}\t{peer_addr}\t{client_addr}\n").into_bytes()
    };
    surroundings.into_iter().flat_map(Surroundings::members).flat_map(line).collect()
}
