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
    pub(super) from: Option<IpAddr>,
    /// If the call is traced.
    pub(super) span: Option<ActiveSpan>,
    /// The result; CANCELLED, if the client hung up or the deadline passed.
    pub(super) code: Code,
    /// Whether it is counted. A stream of commands is not, because each command is.
    pub(super) counts: bool,
}

impl CallRecord {
    /// The call took effect, or reads, at this log index.
    pub(super) fn at(&mut self, index: u64, replayed: bool) {
        if let Some(span) = &mut self.span {
            span.at(index, replayed);
        }
        if replayed {
            self.route.meter.replayed();
        }
    }

    /// Sets the result.
    pub(super) fn ends(&mut self, error: Option<&Status>) {
        self.code = error.map_or(Code::Ok, Status::code);
        if let Some(error) = error {
            log_refusal(&self.route.method.path, self.from, error);
        }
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
