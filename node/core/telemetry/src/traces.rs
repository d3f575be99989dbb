//! OpenTelemetry traces of calls.
//!
//! A call is traced if its W3C header `traceparent` says so. Calls without that header are traced
//! with the probability `sample_ratio`. A follower sends its span with a forwarded command, and the
//! leader replicates its own next to the entry, so that the spans of all nodes form one trace:
//!
//! ```text
//! kvstore.v1.KvStore/Put        on the node that received the call
//! ├ forward                     one for each attempt to forward it to the leader
//! │ └ propose                   on the leader: from admission until it is applied
//! │   ├ log flush               on each node: writing and syncing the batch with its entry
//! │   └ apply                   on each node: its turn on the apply thread
//! │     └ wasm                  execution in the module, with its fuel
//! │       └ a.v1.B/C            a call to another module
//! ├ effect                      later, on the leader: one attempt to send an effect
//! └ answer                      on the leader: the run of its handler
//! ```
//!
//! Replication takes place between `log flush` and `apply`. A follower may apply an entry before
//! its own log is flushed; then it has no span of that.
//!
//! The log and the apply thread measure all commands ([`crate::measure`]). Spans are created
//! afterwards, and only for traced ones: on the leader when the reply arrives, on followers by the
//! apply thread. So calls that are not traced cost next to nothing.
//!
//! Spans are never stored, so a restart does not trace entries again. Queries have one span, until
//! the end of their stream. The SDK sends spans in batches from its own thread, and drops them if
//! the collector is too slow.

use std::borrow::Cow;
use std::collections::HashMap;
use std::time::{Duration, Instant, SystemTime};

use balsa_engine::command::{Nested, Ran, Timing};
use balsa_engine::measure::Span;
use balsa_engine::state_machine::{EffectEvent, Fate};
use http::HeaderMap;
use opentelemetry::propagation::TextMapPropagator;
use opentelemetry::trace::{
    Span as _, SpanBuilder, SpanContext, SpanKind, Status, TraceContextExt, TracerProvider,
};
use opentelemetry::{Context, KeyValue};
use opentelemetry_otlp::{SpanExporter, WithExportConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{Sampler, SdkTracer, SdkTracerProvider, Span as SdkSpan};
use tonic::Code;

/// The header with the parent span.
pub const HEADER: &str = "traceparent";
/// For sending the last spans when the node stops.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// Creates spans, unless traces are off. Clones share the exporter.
#[derive(Debug, Clone, Default)]
pub struct Traces(Option<(SdkTracerProvider, SdkTracer)>);

/// The parent of a span, which may be on another node.
#[derive(Debug, Clone, PartialEq)]
pub struct Parent(SpanContext);

/// A span that ends when it is dropped. Boxed, because it is large and most calls have none.
#[derive(Debug)]
pub struct ActiveSpan(Box<SdkSpan>);

impl Traces {
    /// Creates no spans.
    pub fn off() -> Self {
        Self(None)
    }

    /// Sends the spans of the node called `node` to the collector at `endpoint`. Needs a tokio
    /// runtime.
    pub fn start(endpoint: &str, sample_ratio: f64, node: &str) -> Result<Self, String> {
        let exporter = SpanExporter::builder().with_tonic().with_endpoint(endpoint);
        let exporter = exporter.build().map_err(|error| error.to_string())?;
        let resource = Resource::builder_empty().with_service_name("balsa").with_attributes([
            KeyValue::new("service.instance.id", node.to_owned()),
            KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
        ]);
        let sampler = Sampler::ParentBased(Box::new(Sampler::TraceIdRatioBased(sample_ratio)));
        let provider = SdkTracerProvider::builder()
            .with_batch_exporter(exporter)
            .with_resource(resource.build())
            .with_sampler(sampler)
            .build();
        Ok(Self::on(provider))
    }

    /// Sends spans to `provider`.
    pub fn on(provider: SdkTracerProvider) -> Self {
        let tracer = provider.tracer("balsa");
        Self(Some((provider, tracer)))
    }

    /// Begins the span of a client's call of the method at `path`, if the call is traced.
    pub fn call(&self, path: &str, headers: &HeaderMap, started: Instant) -> Option<ActiveSpan> {
        self.0.as_ref()?;
        let parent = headers.get(HEADER).and_then(|value| Parent::parse(value.to_str().ok()?));
        let path = path.trim_start_matches('/');
        let mut span = self.span(parent.as_ref(), path.to_owned(), SpanKind::Server, started)?;
        let (service, method) = path.split_once('/').unwrap_or((path, ""));
        let attributes = [("rpc.system", "grpc"), ("rpc.service", service), ("rpc.method", method)];
        span.0.set_attributes(attributes.map(|(key, value)| KeyValue::new(key, value.to_owned())));
        Some(span)
    }

    /// Begins a span, if its parent is traced.
    pub fn begin(
        &self,
        parent: Option<&Parent>,
        name: &'static str,
        kind: SpanKind,
    ) -> Option<ActiveSpan> {
        self.span(Some(parent?), name, kind, Instant::now())
    }

    fn span(
        &self,
        parent: Option<&Parent>,
        name: impl Into<Cow<'static, str>>,
        kind: SpanKind,
        from: Instant,
    ) -> Option<ActiveSpan> {
        let (_, tracer) = self.0.as_ref()?;
        let builder = SpanBuilder::from_name(name).with_kind(kind);
        let builder = builder.with_start_time(wall_clock(from));
        let span = builder.start_with_context(tracer, &context(parent));
        span.is_recording().then(|| ActiveSpan(Box::new(span)))
    }

    /// Creates the spans of an applied command. `flush` is when its batch of log records was
    /// written and the number of entries in it.
    pub fn applied(&self, parent: &Parent, flush: Option<(Span, u64)>, timing: Timing) {
        if let Some((time, entries)) = flush {
            self.past(parent, "log flush", time, |it| {
                it.set("balsa.entries", entries.cast_signed())
            });
        }
        let apply = timing.applied.and_then(|time| self.past(parent, "apply", time, |_| ()));
        if let (Some(apply), Some(ran)) = (apply, timing.ran)
            && let Some(wasm) = self.ran(&apply, "wasm", ran, |_| ())
        {
            self.nested(wasm, &timing.nested);
        }
    }

    /// Creates the spans of a handler, in the trace of its effect.
    pub fn handled(&self, EffectEvent { effect, fate, timing, .. }: &EffectEvent) {
        let Some(ran) = timing.ran.filter(|_| !effect.traceparent.is_empty()) else { return };
        let Some(parent) = Parent::parse(&effect.traceparent) else { return };
        let answer = self.ran(&parent, "answer", ran, |span| {
            span.set("balsa.module", effect.module.clone());
            span.set("balsa.handler", effect.handler.clone());
            span.set("balsa.key", effect.key.clone());
            if matches!(fate, Fate::Held | Fate::Failed) {
                span.0.set_status(Status::error("the handler has not taken the answer"));
            }
        });
        if let Some(answer) = answer {
            self.nested(answer, &timing.nested);
        }
    }

    /// Creates the spans of calls between modules, each below that of its caller.
    pub fn nested(&self, outermost: Parent, calls: &[Nested]) {
        let mut callers = vec![outermost];
        for call in calls {
            callers.truncate(call.depth);
            let Some(caller) = callers.last() else { return };
            let name = call.method.trim_start_matches('/').to_owned();
            let span = self.ran(caller, name, call.ran, |span| span.set("balsa.ok", call.is_ok));
            callers.extend(span);
        }
    }

    /// The span of a module's run.
    fn ran(
        &self,
        parent: &Parent,
        name: impl Into<Cow<'static, str>>,
        (time, fuel): Ran,
        describe: impl FnOnce(&mut ActiveSpan),
    ) -> Option<Parent> {
        self.past(parent, name, time, |span| {
            span.set("balsa.fuel", fuel.cast_signed());
            describe(span);
        })
    }

    /// A span that has ended.
    fn past(
        &self,
        parent: &Parent,
        name: impl Into<Cow<'static, str>>,
        time: Span,
        describe: impl FnOnce(&mut ActiveSpan),
    ) -> Option<Parent> {
        let mut span = self.span(Some(parent), name, SpanKind::Internal, time.from)?;
        describe(&mut span);
        span.0.end_with_timestamp(wall_clock(time.to));
        Some(span.parent())
    }

    /// Sends the last spans.
    pub async fn stop(&self) {
        let Some((provider, _)) = self.0.clone() else { return };
        // Blocks until the SDK's thread has sent them, which needs the runtime.
        let shutdown = move || provider.shutdown_with_timeout(SHUTDOWN_TIMEOUT);
        if let Ok(Err(error)) = tokio::task::spawn_blocking(shutdown).await {
            tracing::warn!(%error, "cannot send the last spans");
        }
    }
}

impl ActiveSpan {
    /// This span as the parent of others.
    pub fn parent(&self) -> Parent {
        Parent(self.0.span_context().clone())
    }

    /// Sets the log index of the command, and whether the reply is that of an earlier attempt.
    pub fn at(&mut self, index: u64, replayed: bool) {
        self.0.set_attributes([
            KeyValue::new("balsa.index", index.cast_signed()),
            KeyValue::new("balsa.replayed", replayed),
        ]);
    }

    /// Sets an attribute.
    pub fn set(&mut self, key: &'static str, value: impl Into<opentelemetry::Value>) {
        self.0.set_attribute(KeyValue::new(key, value));
    }

    /// Ends the span of a call.
    pub fn ended(mut self, code: Code) {
        use Code::{DataLoss, DeadlineExceeded, Internal, Unavailable, Unimplemented, Unknown};
        self.0.set_attribute(KeyValue::new("rpc.grpc.status_code", i64::from(code as i32)));
        // OpenTelemetry defines these codes as errors of the server.
        if let Unknown | DeadlineExceeded | Unimplemented | Internal | Unavailable | DataLoss = code
        {
            self.0.set_status(Status::error(balsa_protocol::code_name(code)));
        }
    }

    /// Ends the span with an error.
    pub fn failed(mut self, why: &dyn std::fmt::Display) {
        self.0.set_status(Status::error(why.to_string()));
    }
}

impl Parent {
    /// Parses the header; `None` if it is invalid.
    pub fn parse(text: &str) -> Option<Self> {
        let carrier = HashMap::from([(HEADER.to_owned(), text.to_owned())]);
        let sent = TraceContextPropagator::new().extract_with_context(&Context::new(), &carrier);
        let parent = sent.span().span_context().clone();
        parent.is_valid().then_some(Self(parent))
    }

    /// The value of the header.
    pub fn header(&self) -> String {
        let mut carrier = HashMap::new();
        TraceContextPropagator::new().inject_context(&context(Some(self)), &mut carrier);
        carrier.remove(HEADER).unwrap_or_default()
    }
}

fn context(parent: Option<&Parent>) -> Context {
    parent.map_or_else(Context::new, |Parent(parent)| {
        Context::new().with_remote_span_context(parent.clone())
    })
}

#[allow(clippy::disallowed_methods)]
fn wall_clock(then: Instant) -> SystemTime {
    let now = SystemTime::now();
    now.checked_sub(then.elapsed()).unwrap_or(now)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLED: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    #[test]
    fn a_traceparent_is_preserved() {
        assert_eq!(Parent::parse(SAMPLED).unwrap().header(), SAMPLED);
        let later =
            Parent::parse("01-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-03-more").unwrap();
        assert_eq!(later.header(), SAMPLED, "unknown flags and fields are dropped");
    }

    #[test]
    fn invalid_traceparents_are_ignored() {
        for text in [
            "",
            "00",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01-more",
            "ff-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
            "00-4BF92F3577B34DA6A3CE929D0E0E4736-00f067aa0ba902b7-01",
            "00-00000000000000000000000000000000-00f067aa0ba902b7-01",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-0000000000000000-01",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-0x",
        ] {
            assert_eq!(Parent::parse(text), None, "{text}");
        }
    }

    // Another thread runs the exporter while this one waits for it to stop.
    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn the_header_decides_whether_a_call_is_traced_else_the_sample_ratio() {
        let traces =
            |sample_ratio| Traces::start("http://127.0.0.1:1", sample_ratio, "balsa-0").unwrap();
        let headers =
            |text: &str| HeaderMap::from_iter([(HEADER.parse().unwrap(), text.parse().unwrap())]);
        let (none, all) = (traces(0.0), traces(1.0));
        let is_traced = |traces: &Traces, headers: &HeaderMap| {
            traces.call("/a.B/C", headers, Instant::now()).is_some()
        };
        assert!(!is_traced(&none, &HeaderMap::new()) && is_traced(&all, &HeaderMap::new()));
        assert!(is_traced(&none, &headers(SAMPLED)));
        assert!(!is_traced(&all, &headers(&SAMPLED.replace("-01", "-00"))));
        assert!(!is_traced(&none, &headers("nonsense")));
        assert!(!is_traced(&Traces::off(), &headers(SAMPLED)));
        let open = none.call("/a.B/C", &headers(SAMPLED), Instant::now()).unwrap();
        assert_eq!(
            open.parent().header().split('-').nth(1),
            SAMPLED.split('-').nth(1),
            "it is the client's trace"
        );
    }
}
