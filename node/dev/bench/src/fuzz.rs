//! Measures what `balsa module fuzz` adds to the engine's work, and whether its memory grows.
//!
//! After each run of the search, the engine alone applies the same entries to the same state. The
//! invariant does not run.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use balsa_engine::wasm::{Engine, on_a_deep_stack};
use balsa_fuzz::{Plan, Search};
use balsa_host::{Activation, Code, Host};
use serde_json::{Value, json};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// A .wasm file
    module: PathBuf,
    /// The length of the search; memory is also measured after a tenth
    #[arg(long, default_value_t = 1_000_000)]
    steps: u64,
}

pub(crate) fn run(Args { module, steps }: &Args) -> Result<Value> {
    let wasm = fs::read(module).with_context(|| format!("cannot read {}", module.display()))?;
    on_a_deep_stack(|| measure(Engine::new(1)?, wasm, *steps))?
}

fn measure(engine: Engine, wasm: Vec<u8>, steps: u64) -> Result<Value> {
    let code = Code::load(&engine, wasm)?;
    let mut host = Host::new(engine, 0)?;
    host.activate(&code, &Activation::default())?;
    host.advance(0)?;
    host.take_runs();
    let start = host.mark()?;
    let plan = Plan { module: code.module.name().into(), skips_check: true, ..Plan::default() };
    let mut search = Search::new(&mut host, plan)?;
    // The compiler's peak would hide that of the search.
    fs::write("/proc/self/clear_refs", "5").context("cannot reset the peak of memory")?;

    let ([mut searching, mut applying], mut applied) = ([Duration::ZERO; 2], 0);
    let mut peaks = Vec::new();
    for end in [steps / 10, steps] {
        while search.tally().steps < end {
            host.record(true);
            let begun = Instant::now();
            if let Some(failure) = search.run(&mut host, u64::MAX)? {
                bail!("{}", failure.finding);
            }
            searching += begun.elapsed();
            let (inputs, digest) = (host.record(false), host.view().progress().digest());
            host.reset(&start)?;
            let begun = Instant::now();
            host.replay(&inputs)?;
            applying += begun.elapsed();
            applied += inputs.iter().filter(|input| input.is_entry()).count();
            host.take_runs();
            ensure!(host.view().progress().digest() == digest, "the digests differ");
        }
        peaks.push(peak_kib()?);
    }
    let steps = search.tally().steps;
    let search_rate = steps as f64 / searching.as_secs_f64();
    let engine_rate = applied as f64 / applying.as_secs_f64();
    Ok(json!({
        "module": code.module.name(), "steps": steps, "entries": applied,
        "steps_per_second": search_rate.round(), "engine_entries_per_second": engine_rate.round(),
        "ratio": search_rate / engine_rate,
        "peak_kib_after_a_tenth": peaks[0], "peak_kib": peaks[1],
    }))
}

fn peak_kib() -> Result<u64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.strip_suffix("kB"));
    Ok(peak.context("the kernel does not tell the peak of memory")?.trim().parse()?)
}

#[cfg(test)]
mod tests {
    use balsa_engine::testing::{engine, module_wasm};

    use super::*;

    #[test]
    fn the_engine_alone_reaches_the_states_of_the_search() {
        let figures = on_a_deep_stack(|| measure(engine(), module_wasm("lock"), 1000));
        assert!(figures.unwrap().unwrap()["entries"].as_u64().unwrap() > 100);
    }
}
