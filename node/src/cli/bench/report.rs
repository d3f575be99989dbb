//! The figures of a benchmark, together with what was measured.

use std::collections::BTreeMap;

use balsa_client::Endpoint;
use balsa_client::load::{Answer, Latencies, Load};
use serde_json::{Value, json};

use super::Args;
use crate::common::output::BAD;
use crate::common::{Error, Terminal};

pub(super) struct Report<'a> {
    args: &'a Args,
    load: &'a Load,
    /// Those that have a connection.
    endpoints: Vec<String>,
    connections: usize,
    puts: Latencies,
    gets: Latencies,
    errors: BTreeMap<&'static str, u64>,
}

impl<'a> Report<'a> {
    pub(super) fn new(
        args: &'a Args,
        load: &'a Load,
        endpoints: &[Endpoint],
        connections: usize,
    ) -> Self {
        let endpoints = endpoints.iter().take(connections).map(ToString::to_string).collect();
        let (puts, gets, errors) = Default::default();
        Self { args, load, endpoints, connections, puts, gets, errors }
    }

    pub(super) fn record(&mut self, answer: &Answer) {
        match answer.error {
            Some(name) => *self.errors.entry(name).or_default() += 1,
            None if answer.is_put => self.puts.record(answer.received - answer.sent),
            None => self.gets.record(answer.received - answer.sent),
        }
    }

    /// `swap` is the report of a swap, as JSON and as text. Fails if no request succeeded.
    pub(super) fn print(
        &self,
        swap: Option<(Value, String)>,
        terminal: &mut Terminal,
    ) -> Result<(), Error> {
        let errors = self.errors.iter().map(|(name, count)| format!("{name} {count}"));
        let errors = errors.collect::<Vec<_>>().join(", ");
        if self.puts.count() + self.gets.count() == 0 {
            let why = if errors.is_empty() { "none was answered".into() } else { errors };
            return Err(super::Error::Nothing(why).into());
        }
        let (setup, mut text) = self.setup();
        let mut json = json!({ "setup": setup, "errors": self.errors });
        text += "\n\n        requests      per s    p50 ms    p99 ms  p99.9 ms    max ms";
        let puts = self.load.puts;
        let kinds = [("put", &self.puts, puts > 0), ("get", &self.gets, puts < 100)];
        for (name, latencies, _) in kinds.into_iter().filter(|(_, _, is_sent)| *is_sent) {
            let requests = latencies.count();
            let rate = round(requests as f64 / self.args.duration.as_secs_f64());
            let [p50, p99, p999, max] = latencies.percentiles_ms().map(round);
            json[name] = json!({
                "requests": requests, "per_second": rate, "p50_ms": p50, "p99_ms": p99,
                "p99_9_ms": p999, "max_ms": max,
            });
            text += &format!(
                "\n{name:<5}{requests:>11}{rate:>11.0}{p50:>10.2}{p99:>10.2}{p999:>10.2}{max:>10.2}"
            );
        }
        if let Some((figures, lines)) = swap {
            json["swap"] = figures;
            text += &format!("\n{lines}");
        }
        terminal.result(&json, text)?;
        if !errors.is_empty() && !terminal.is_json() {
            terminal.styled(BAD, format!("errors: {errors}"))?;
        }
        Ok(())
    }

    /// What was measured, as JSON and as text.
    fn setup(&self) -> (Value, String) {
        let Self { args, load, endpoints, connections, .. } = self;
        let (Load { keys, in_flight, stale, idempotency_keys, .. }, size) = (load, args.value_size);
        let (warmup, duration) = (args.warmup.as_secs_f64(), args.duration.as_secs_f64());
        let mix = match load.puts {
            100 => "put".into(),
            0 => "get".into(),
            puts => format!("{puts} % put, {} % get", 100 - puts),
        };
        let json = json!({
            "mix": mix, "endpoints": endpoints, "connections": connections, "in_flight": in_flight,
            "value_size": size, "keys": keys, "idempotency_keys": idempotency_keys,
            "stale_reads": stale, "warmup_seconds": warmup, "duration_seconds": duration,
        });
        let text = format!(
            "{mix} ({} reads, idempotency keys {}); {in_flight} in flight on {connections} \
             connection{} to {}; {keys} keys, values of {size} bytes; {duration} s after \
             {warmup} s of warm-up",
            if *stale { "stale" } else { "linearizable" },
            if *idempotency_keys { "on" } else { "off" },
            if *connections == 1 { "" } else { "s" },
            endpoints.join(", "),
        );
        (json, text)
    }
}

/// To three decimals; further digits are noise.
pub(super) fn round(number: f64) -> f64 {
    (number * 1000.0).round() / 1000.0
}
