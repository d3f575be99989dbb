//! Compares the built-in store with another build of it: puts and gets on the state machine, in
//! alternating batches. There is no Raft and no network, so a difference is at its largest.

use std::path::Path;
use std::time::Instant;

use anyhow::{Result, ensure};
use balsa_client::load::key;
use balsa_engine::command::Outcome;
use balsa_engine::state_machine::StateMachine;
use balsa_engine::wasm::{embedded, on_a_deep_stack};
use balsa_protocol::kvstore::GetRequest;
use bytes::Bytes;
use prost::Message;
use serde_json::{Value, json};

use crate::apply::{BATCH, BATCHES, KEYS, puts, store};

/// Returns the median microseconds of a put and a get, with each module.
pub(crate) fn run(other: &Path) -> Result<Value> {
    let modules = [Bytes::from_static(embedded::KVSTORE), std::fs::read(other)?.into()];
    on_a_deep_stack(|| {
        let mut stores: Vec<_> = modules.into_iter().map(store).collect::<Result<_>>()?;
        let mut times = [const { [Vec::new(), Vec::new()] }; 2];
        // Each goes first as often as the other.
        for which in [0, 1, 1, 0].repeat(BATCHES as usize) {
            let batch = batch(&mut stores[which].0)?;
            times[which].iter_mut().zip(batch).for_each(|(times, time)| times.push(time));
        }
        let [built_in, other] = times.map(|times| {
            let [put_us, get_us] = times.map(|mut times| {
                times.sort_by(f64::total_cmp);
                times[times.len() / 2]
            });
            json!({ "put_us": put_us, "get_us": get_us })
        });
        Ok(json!({ "built_in": built_in, "other": other }))
    })?
}

/// Returns the microseconds for each put of a batch, and for each get.
fn batch(machine: &mut StateMachine) -> Result<[f64; 2]> {
    let get = |_| GetRequest { key: key(rand::random_range(0..KEYS)) }.encode_to_vec().into();
    let (puts, gets): (_, Vec<Bytes>) = (puts(machine), (0..BATCH).map(get).collect());
    let begin = Instant::now();
    machine.apply(&puts, &mut |_, _| ())?;
    let (middle, view) = (Instant::now(), machine.reader().view());
    for request in gets {
        let got = view.query("/kvstore.v1.KvStore/Get", "", request, None)?;
        ensure!(matches!(got.outcome, Outcome::Ok(_)), "a get has failed");
    }
    Ok([middle - begin, middle.elapsed()].map(|time| time.as_secs_f64() * 1e6 / f64::from(BATCH)))
}
