//! Reads a target's response, and decides whether it is the answer.

use std::time::{Duration, SystemTime};

use balsa_protocol::limits::ANSWER_BYTES_MAX;
use balsa_protocol::{code_name, command as pb};
use http::{HeaderMap, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use percent_encoding::percent_decode;
use tokio::time::{Instant, timeout_at};
use tonic::Code;

use super::{Failure, Sent, cause, timed_out};

/// The headers that a module gets.
const KEPT: [&str; 3] = ["content-type", "etag", "location"];
/// Like 5xx, these leave open whether the target has acted.
const ALWAYS_RETRIED: [Code; 6] = [
    Code::Cancelled,
    Code::Unknown,
    Code::DeadlineExceeded,
    Code::Internal,
    Code::Unavailable,
    Code::DataLoss,
];
/// A message of gRPC begins with a flag for compression, and its length.
const PREFIX_BYTES: usize = 5;
/// The status of gRPC comes last. Without a handler, a message of its usual limit is skipped.
const SKIPPED_BYTES_MAX: usize = 4 * 1024 * 1024 + PREFIX_BYTES;

/// The rest of an attempt, once the headers have arrived.
pub(super) struct Reading<'a> {
    pub(super) target: &'a pb::Target,
    pub(super) deadline: Instant,
    /// Without one, only the status counts.
    pub(super) has_handler: bool,
}

impl Reading<'_> {
    pub(super) async fn http(&self, response: Response<Incoming>) -> Sent {
        let (head, body) = response.into_parts();
        let status = u32::from(head.status.as_u16());
        // Also if it is not needed, so that the connection can be used again.
        let body = self.body(body, ANSWER_BYTES_MAX).await;
        if !(200..500).contains(&status) || self.target.retry_on.contains(&status) {
            return retried(format!("HTTP status {status}"), status, &head.headers);
        }
        let header = |name: &&str| {
            let value = String::from_utf8_lossy(head.headers.get(*name)?.as_bytes()).into_owned();
            Some(pb::Header { name: (*name).into(), value })
        };
        match body {
            _ if !self.has_handler => answered(status, Vec::new(), Vec::new()),
            Ok((body, _)) => answered(status, KEPT.iter().filter_map(header).collect(), body),
            Err(sent) => sent,
        }
    }

    pub(super) async fn grpc(&self, response: Response<Incoming>) -> Sent {
        let (head, body) = response.into_parts();
        let bytes_max =
            if self.has_handler { ANSWER_BYTES_MAX + PREFIX_BYTES } else { SKIPPED_BYTES_MAX };
        let (body, trailers) = match self.body(body, bytes_max).await {
            Ok(read) => read,
            Err(sent) if head.status.is_success() => return sent,
            Err(_) => Default::default(),
        };
        let end = trailers.as_ref().unwrap_or(&head.headers);
        let Some(code) = end.get("grpc-status").map(|code| Code::from_bytes(code.as_bytes()))
        else {
            // This is from a proxy or another server, and not from the service.
            let status = head.status.as_u16();
            return retried(
                format!("HTTP status {status} without a status of gRPC"),
                status.into(),
                end,
            );
        };
        if ALWAYS_RETRIED.contains(&code) || self.target.retry_on.contains(&(code as u32)) {
            return retried(format!("gRPC status {}", code_name(code)), code as u32, end);
        }
        let body = match (code, body.split_first_chunk::<PREFIX_BYTES>()) {
            _ if !self.has_handler => Vec::new(),
            (Code::Ok, Some(([0, length @ ..], message)))
                if u32::from_be_bytes(*length) as usize == message.len() =>
            {
                message.to_vec()
            }
            (Code::Ok, _) => {
                return Sent::Unknown("the answer is not one uncompressed message".into());
            }
            _ => {
                let message = end.get("grpc-message").map_or(&[][..], |text| text.as_bytes());
                percent_decode(message).decode_utf8_lossy().into_owned().into()
            }
        };
        answered(code as u32, Vec::new(), body)
    }

    /// Reads the data, which only a handler needs, and the trailers.
    async fn body(
        &self,
        mut body: Incoming,
        bytes_max: usize,
    ) -> Result<(Vec<u8>, Option<HeaderMap>), Sent> {
        let cut = |why| retried(format!("the answer is incomplete: {why}"), 0, &HeaderMap::new());
        let read = async {
            let (mut data, mut bytes, mut trailers) = (Vec::new(), 0, None);
            while let Some(frame) = body.frame().await {
                match frame.map_err(|error| cut(cause(&error)))?.into_data() {
                    Ok(part) if bytes + part.len() > bytes_max => {
                        let kib = bytes_max / 1024;
                        return Err(Sent::Unknown(format!("the answer is larger than {kib} KiB")));
                    }
                    Ok(part) => {
                        bytes += part.len();
                        data.extend_from_slice(if self.has_handler { &part } else { &[] });
                    }
                    Err(frame) => trailers = frame.into_trailers().ok(),
                }
            }
            Ok((data, trailers))
        };
        timeout_at(self.deadline, read).await.map_err(|_| cut(timed_out(self.target.timeout_ms)))?
    }
}

fn answered(status: u32, headers: Vec<pb::Header>, body: Vec<u8>) -> Sent {
    Sent::Answered(pb::Response { status, headers, body: body.into() })
}

fn retried(why: String, status: u32, headers: &HeaderMap) -> Sent {
    let retry_after = retry_after(headers).unwrap_or_default();
    let is_rate_limited = [429, Code::ResourceExhausted as u32].contains(&status);
    Sent::Failed(Failure { why, is_unreachable: false, is_rate_limited, retry_after })
}

fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = |name: &str| headers.get(name)?.to_str().ok();
    let number = |name| text(name)?.parse().ok();
    let date = |name| httpdate::parse_http_date(text(name)?).ok();
    // By the target's own clock, if it tells the time.
    let now = || date("date").unwrap_or_else(SystemTime::now);
    (number("retry-after").map(Duration::from_secs))
        .or_else(|| number("grpc-retry-pushback-ms").map(Duration::from_millis))
        .or_else(|| date("retry-after")?.duration_since(now()).ok())
}
