//! Calls that belong to a rehearsal.

use std::time::Instant;

use balsa_protocol::limits::Replicated;

use crate::command::Outcome;
use crate::testing::{Rows, Tape, map};
use crate::wasm::{Access, Call, Context, Engine, Module};

#[test]
fn a_rollback_runs_while_clients_and_other_rehearsals_have_all_their_slots() {
    let engine = Engine::new(1).unwrap();
    let module = Module::load(&engine, &Tape::default().wasm()).unwrap();

    let shared = &engine.shared;
    let mut taken = Vec::new();
    for slots in [&shared.streams, &shared.queries, &shared.commands, &shared.rehearsals[0]] {
        taken.extend(std::iter::from_fn(|| slots.take(&module.compiled, Some(Instant::now()))));
    }
    let rehearsal = module.rehearsal_engine(false);
    let slots = rehearsal.rehearsal_slots(0).unwrap();
    assert!(slots.take(&module.compiled, Some(Instant::now())).is_none());

    let rollback = module.in_rehearsal(&module.rehearsal_engine(true));
    let now = module.method("/tape.v1.Tape/Now").unwrap();
    let call = Call::new(now, <_>::default(), Context::default(), &Replicated::default());
    assert!(matches!(call.access, Access::Write { .. }));
    let result = rollback.call(call, map(Rows::new())).unwrap();
    assert!(matches!(result.outcome, Outcome::Ok(_)));
    assert_eq!(module.compiled.meters[now.index as usize].fuel.count(), 0, "no metric counts it");
}
