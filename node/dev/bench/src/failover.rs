//! The first put that succeeds after the leader's death. The caller kills it, and takes the time.

use std::time::Duration;

use anyhow::{Result, ensure};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use serde_json::{Value, json};

use crate::target::Target;

/// Between attempts, which go to the nodes in turn. They do not wait for each other: a node may
/// hold one that it has forwarded to the dead leader for longer than the election takes.
const INTERVAL: Duration = Duration::from_millis(10);
const ATTEMPTS_MAX: usize = 3000;

pub(crate) async fn run(target: &Target) -> Result<Value> {
    let (load, connections) = (target.puts(), target.connect(target.connections).await?);
    let put =
        |at: usize| connections[at % connections.len()].call(load.store.put(0, load.value.clone()));
    for at in 0..connections.len() {
        put(at).await?;
    }
    // `node/dev/bench/scripts/bench` waits for this line.
    println!("connected");
    tokio::task::spawn_blocking(|| std::io::stdin().read_line(&mut String::new())).await??;

    let (mut pending, mut attempts) = (FuturesUnordered::new(), 0);
    let mut ticks = tokio::time::interval(INTERVAL);
    loop {
        tokio::select! {
            _ = ticks.tick() => {
                ensure!(attempts < ATTEMPTS_MAX, "none of {attempts} puts succeeded");
                pending.push(put(attempts));
                attempts += 1;
            }
            Some(result) = pending.next() => {
                if result.is_ok() {
                    return Ok(json!({ "attempts": attempts }));
                }
            }
        }
    }
}
