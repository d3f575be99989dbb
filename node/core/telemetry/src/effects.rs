//! Metrics, spans and log lines of the attempts to send an effect.

use std::fmt::Display;
use std::time::Instant;

use balsa_engine::measure::Histogram;
use opentelemetry::trace::SpanKind;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;

use crate::measure::{LATENCY_NS, OwnedLabels};
use crate::metrics::Shown;
use crate::traces::{ActiveSpan, Parent, Traces};

/// The target of log lines with paths and bodies. These are clients' data, so no log level shows
/// them: only `balsa dev` does.
pub const CONTENTS: &str = "effect";
/// Bytes of a body in such a line.
const BODY_SHOWN: usize = 1000;

/// Counts what this node has sent as a leader. Clones share the counts.
#[derive(Debug, Clone)]
pub struct EffectMeter {
    pub(crate) attempts: Family<OwnedLabels<2>, Counter>,
    pub(crate) given_up: Family<OwnedLabels, Counter>,
    pub(crate) latency: Family<OwnedLabels, Shown>,
}

/// An effect, as its module has made it.
#[derive(Debug, Clone, Copy, Default)]
pub struct Request<'a> {
    /// Its idempotency key.
    pub key: &'a str,
    /// The name of its module.
    pub module: &'a str,
    /// The name of its target.
    pub target: &'a str,
    /// Of HTTP, or `GRPC`.
    pub method: &'a str,
    /// Below the URL of the target.
    pub path: &'a str,
    /// Its body.
    pub body: &'a [u8],
    /// Of its command; empty: not traced.
    pub traceparent: &'a str,
}

/// A request that has no answer yet.
#[derive(Debug)]
pub struct Attempt {
    meter: EffectMeter,
    key: String,
    target: String,
    traceparent: String,
    span: Option<ActiveSpan>,
    begun: Instant,
}

impl Default for EffectMeter {
    fn default() -> Self {
        let new: fn() -> Shown = || Shown::seconds(&Histogram::new(LATENCY_NS));
        let latency = Family::new_with_constructor(new);
        Self { attempts: Family::default(), given_up: Family::default(), latency }
    }
}

impl EffectMeter {
    /// Begins an attempt.
    pub fn attempt(&self, traces: &Traces, request: Request<'_>) -> Attempt {
        let Request { key, module, target, method, path, body, traceparent } = request;
        tracing::debug!(
            target: CONTENTS, key, "{module} -> {target}: {method} {path}{}", shown(body)
        );
        let parent = Some(traceparent).filter(|it| !it.is_empty()).and_then(Parent::parse);
        let mut span = traces.begin(parent.as_ref(), "effect", SpanKind::Client);
        if let Some(span) = &mut span {
            span.set("balsa.module", module.to_owned());
            span.set("balsa.target", target.to_owned());
            span.set("balsa.key", key.to_owned());
        }
        // A leader without a collector still passes the trace on.
        let parent = span.as_ref().map(ActiveSpan::parent).or(parent);
        let traceparent = parent.as_ref().map(Parent::header).unwrap_or_default();
        let (meter, begun) = (self.clone(), Instant::now());
        Attempt { meter, key: key.into(), target: target.into(), traceparent, span, begun }
    }

    /// Counts an effect that is not sent again, and whose outcome is unknown.
    pub fn given_up(&self, target: &str) {
        self.given_up.get_or_create(&[("target", target.into())]).inc();
    }
}

impl Attempt {
    /// The header for the request; empty: none.
    pub fn traceparent(&self) -> &str {
        &self.traceparent
    }

    /// Ends it with the final answer, from which secrets were removed.
    pub fn answered(self, status: u32, body: &[u8]) {
        let Self { key, target, .. } = &self;
        tracing::debug!(target: CONTENTS, key, "{target} answers: {status}{}", shown(body));
        if let Some(mut span) = self.end("answered") {
            span.set("balsa.status", i64::from(status));
        }
    }

    /// Ends it without a final answer.
    pub fn failed(self, why: &dyn Display) {
        let Self { key, target, .. } = &self;
        tracing::debug!(target: CONTENTS, key, "{target} fails: {why}");
        if let Some(span) = self.end("failed") {
            span.failed(why);
        }
    }

    fn end(self, outcome: &str) -> Option<ActiveSpan> {
        let target = ("target", self.target);
        let labels = [target.clone(), ("outcome", outcome.into())];
        self.meter.attempts.get_or_create(&labels).inc();
        self.meter.latency.get_or_create(&[target]).histogram.took(self.begun.elapsed());
        self.span
    }
}

/// A space and the start of a body, on one line.
fn shown(body: &[u8]) -> String {
    let mut text = String::from(if body.is_empty() { "" } else { " " });
    for chunk in body[..body.len().min(BODY_SHOWN)].utf8_chunks() {
        for c in chunk.valid().chars() {
            if c.is_control() { text.extend(c.escape_default()) } else { text.push(c) }
        }
        text += &chunk.invalid().escape_ascii().to_string();
    }
    if body.len() > BODY_SHOWN {
        text += &format!("... ({} bytes)", body.len());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_is_one_short_line() {
        assert_eq!(shown(b"{\"a\":\n\x1b[2J\xff}"), r#" {"a":\n\u{1b}[2J\xff}"#);
        assert!(shown("木".repeat(400).as_bytes()).ends_with(r"木\xe6... (1200 bytes)"));
    }

    #[test]
    fn a_leader_without_a_collector_passes_a_valid_trace_on() {
        let valid = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
        for (traceparent, sent) in [(valid, valid), ("", ""), ("a\r\nb", "")] {
            let request = Request { traceparent, ..Request::default() };
            assert_eq!(EffectMeter::default().attempt(&Traces::off(), request).traceparent(), sent);
        }
    }
}
