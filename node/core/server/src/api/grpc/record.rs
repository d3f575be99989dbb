//! What metrics, traces and the audit log learn of a call.

use std::net::IpAddr;
use std::sync::Arc;

use balsa_telemetry::traces::ActiveSpan;
use tokio::time::Instant;
use tonic::{Code, Status};

use crate::api::auth::access::log_refusal;
use crate::api::schema::routes::Route;

/// One call of a method. It is counted, timed and traced when this is dropped.
#[derive(Debug)]
pub(super) struct CallRecord {
    pub(super) route: Arc<Route>,
    pub(super) started: Instant,
    /// The client's address.
    from: Option<IpAddr>,
    /// If the call is traced.
    pub(super) span: Option<ActiveSpan>,
    /// The result; CANCELLED, if the client hung up or the deadline passed.
    code: Code,
    /// Whether it is counted. A stream of commands is not, because each command is.
    pub(super) counts: bool,
}

impl CallRecord {
    pub(super) fn new(
        route: Arc<Route>,
        started: Instant,
        from: Option<IpAddr>,
        span: Option<ActiveSpan>,
    ) -> Self {
        Self { route, started, from, span, code: Code::Cancelled, counts: true }
    }

    /// The call took effect, or reads, at this log index.
    pub(super) fn at(&mut self, index: u64, replayed: bool) {
        if let Some(span) = &mut self.span {
            span.at(index, replayed);
        }
        if replayed {
            self.route.meter.replayed();
        }
    }

    /// Records the result, and returns it as the clients of its service get it.
    pub(super) fn end<T>(mut self, result: Result<T, Status>) -> Result<T, Status> {
        self.code = result.as_ref().err().map_or(Code::Ok, Status::code);
        result.map_err(|error| {
            log_refusal(&self.route.method.path, self.from, &error);
            self.route.options.reword(error)
        })
    }
}

impl Drop for CallRecord {
    fn drop(&mut self) {
        if self.counts {
            self.route.meter.answered(self.code, self.started.elapsed());
        }
        if let Some(span) = self.span.take() {
            span.ended(self.code);
        }
    }
}
