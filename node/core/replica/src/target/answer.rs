//! Reads a target's response, and decides whether it is the answer.

use std::time::{Duration, SystemTime};

use balsa_engine::sending::{retries_grpc, retries_http};
use balsa_protocol::limits::ANSWER_BYTES_MAX;
use balsa_protocol::{KEY_FORGOTTEN_HEADER, SUCCEEDED_HEADER, code_name, command as pb};
use http::header::CONTENT_ENCODING;
use http::{HeaderMap, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use percent_encoding::percent_decode;
use tokio::time::{Instant, timeout_at};
use tonic::Code;

use super::inflate::inflate;
use super::{Failure, Options, Sent, cause, timed_out};

/// The headers that a module always gets.
const KEPT: [&str; 3] = ["content-type", "etag", "location"];
const RATE_LIMITED: [u32; 2] = [429, Code::ResourceExhausted as u32];
/// Another cluster refuses an attempt since it cannot tell whether it has applied an earlier one.
const KEY_FORGOTTEN: &str = "the target no longer knows keys of this age (KEY_FORGOTTEN)";
/// A message of gRPC begins with a flag for compression, and its length.
const PREFIX_BYTES: usize = 5;
/// The status of gRPC comes last. Without a handler, a message of its usual limit is skipped.
const SKIPPED_BYTES_MAX: usize = 4 * 1024 * 1024 + PREFIX_BYTES;

/// The delay that a service of gRPC asks for.
const PUSHBACK: &str = "grpc-retry-pushback-ms";

/// The rest of an attempt, once the headers have arrived.
pub(super) struct Reading<'a> {
    pub(super) target: &'a pb::Target,
    pub(super) options: &'a Options,
    pub(super) deadline: Instant,
    /// Without one, only the status counts.
    pub(super) has_handler: bool,
}

impl Reading<'_> {
    pub(super) async fn http(&self, response: Response<Incoming>) -> Sent {
        let (head, body) = response.into_parts();
        let status = u32::from(head.status.as_u16());
        // Also if it is not needed, so that the connection can be used again.
        let is_needed = self.has_handler || !head.status.is_success();
        let body = self.body(body, ANSWER_BYTES_MAX, is_needed).await.map(|(body, _)| body);
        let inflated = |body| inflate(head.headers.get(CONTENT_ENCODING), body);
        if let Some(sent) = self.of_forgotten_key(&head.headers, 200) {
            return sent;
        }
        if retries_http(self.target, status) {
            let body = body.and_then(inflated).unwrap_or_default();
            return retried(format!("HTTP status {status}"), status, &head.headers, &body);
        }
        if !self.has_handler {
            let body = body.and_then(inflated).unwrap_or_default();
            return answered(status, &head.headers, Vec::new(), body);
        }
        let body = if self.options.inflate { body.and_then(inflated) } else { body };
        let kept = self.kept(&head.headers);
        body.map_or_else(|sent| sent, |body| answered(status, &head.headers, kept, body))
    }

    /// The outcome if the target is a Balsa cluster that has no response for the effect's key. A
    /// handler needs that response, even if the target knows of the `success`.
    fn of_forgotten_key(&self, headers: &HeaderMap, success: u32) -> Option<Sent> {
        if headers.contains_key(SUCCEEDED_HEADER) && !self.has_handler {
            return Some(answered(success, headers, Vec::new(), Vec::new()));
        }
        headers.contains_key(KEY_FORGOTTEN_HEADER).then(|| Sent::Unknown(KEY_FORGOTTEN.into()))
    }

    /// The headers for the module. A named one can be a list in several lines, as `link` is.
    fn kept(&self, headers: &HeaderMap) -> Vec<pb::Header> {
        let named = self.options.answer_headers.iter().map(String::as_str);
        let named = named.filter(|name| !KEPT.contains(name)).map(|name| (name, usize::MAX));
        let header = |(name, lines): (&str, usize)| {
            let values = headers.get_all(name).iter().take(lines);
            let values: Vec<_> = values.map(|it| String::from_utf8_lossy(it.as_bytes())).collect();
            (!values.is_empty()).then(|| pb::Header { name: name.into(), value: values.join(", ") })
        };
        KEPT.into_iter().map(|name| (name, 1)).chain(named).filter_map(header).collect()
    }

    pub(super) async fn grpc(&self, response: Response<Incoming>) -> Sent {
        let (head, body) = response.into_parts();
        let bytes_max =
            if self.has_handler { ANSWER_BYTES_MAX + PREFIX_BYTES } else { SKIPPED_BYTES_MAX };
        let is_needed = self.has_handler || !head.status.is_success();
        let (body, trailers) = match self.body(body, bytes_max, is_needed).await {
            Ok(read) => read,
            Err(sent) if head.status.is_success() => return sent,
            Err(_) => Default::default(),
        };
        let end = trailers.as_ref().unwrap_or(&head.headers);
        if let Some(sent) = self.of_forgotten_key(end, Code::Ok as u32) {
            return sent;
        }
        let Some(code) = end.get("grpc-status").map(|code| Code::from_bytes(code.as_bytes()))
        else {
            // This is from a proxy or another server, and not from the service.
            let status = head.status.as_u16();
            return retried(
                format!("HTTP status {status} without a status of gRPC"),
                status.into(),
                end,
                &inflate(head.headers.get(CONTENT_ENCODING), body).unwrap_or_default(),
            );
        };
        let text = end.get("grpc-message").map_or(&[][..], |text| text.as_bytes());
        let text = percent_decode(text).decode_utf8_lossy().into_owned().into_bytes();
        if retries_grpc(self.target, code as u32) {
            return retried(format!("gRPC status {}", code_name(code)), code as u32, end, &text);
        }
        let body = match code {
            Code::Ok if self.has_handler => message(&head.headers, &body),
            Code::Ok => Ok(Vec::new()),
            _ => Ok(text),
        };
        body.map_or_else(|sent| sent, |body| answered(code as u32, end, Vec::new(), body))
    }

    /// Reads the data, which it keeps only if that `is_needed`, and the trailers.
    async fn body(
        &self,
        mut body: Incoming,
        bytes_max: usize,
        is_needed: bool,
    ) -> Result<(Vec<u8>, Option<HeaderMap>), Sent> {
        let cut =
            |why| retried(format!("the answer is incomplete: {why}"), 0, &HeaderMap::new(), &[]);
        let read = async {
            let (mut data, mut bytes, mut trailers) = (Vec::new(), 0, None);
            while let Some(frame) = body.frame().await {
                match frame.map_err(|error| cut(cause(&error)))?.into_data() {
                    Ok(part) if bytes + part.len() > bytes_max => {
                        return Err(too_large(bytes_max));
                    }
                    Ok(part) => {
                        bytes += part.len();
                        data.extend_from_slice(if is_needed { &part } else { &[] });
                    }
                    Err(frame) => trailers = frame.into_trailers().ok(),
                }
            }
            Ok((data, trailers))
        };
        timeout_at(self.deadline, read).await.map_err(|_| cut(timed_out(self.target.timeout_ms)))?
    }
}

fn answered(status: u32, headers: &HeaderMap, kept: Vec<pb::Header>, body: Vec<u8>) -> Sent {
    let delay = RATE_LIMITED.contains(&status).then(|| retry_after(headers).unwrap_or_default());
    Sent::Answered(pb::Response { status, headers: kept, body: body.into() }, delay)
}

/// The only message in the body of a gRPC call.
fn message(headers: &HeaderMap, body: &[u8]) -> Result<Vec<u8>, Sent> {
    let whole = body.split_first_chunk::<PREFIX_BYTES>().filter(|([_, length @ ..], message)| {
        u32::from_be_bytes(*length) as usize == message.len()
    });
    match (whole, headers.get("grpc-encoding").filter(|it| *it != "identity")) {
        (Some(([0, ..], message)), _) => Ok(message.to_vec()),
        (Some(([1, ..], message)), encoding @ Some(_)) => inflate(encoding, message.to_vec()),
        _ => Err(Sent::Unknown("the answer is not one valid message".into())),
    }
}

pub(super) fn too_large(bytes_max: usize) -> Sent {
    Sent::Unknown(format!("the answer is larger than {} KiB", bytes_max / 1024))
}

/// The excerpt is still the whole `body`: a secret that is cut would not be found.
fn retried(why: String, status: u32, headers: &HeaderMap, body: &[u8]) -> Sent {
    let retry_after = retry_after(headers).unwrap_or_default();
    let is_busy =
        [503, Code::Unavailable as u32].contains(&status) || headers.contains_key(PUSHBACK);
    let is_rate_limited = RATE_LIMITED.contains(&status) || is_busy && !retry_after.is_zero();
    let excerpt = String::from_utf8_lossy(body).into_owned();
    let is_unauthenticated = [401, Code::Unauthenticated as u32].contains(&status);
    Sent::Failed(Failure {
        why,
        excerpt,
        is_unreachable: false,
        is_unauthenticated,
        is_rate_limited,
        retry_after,
    })
}

fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = |name: &str| headers.get(name)?.to_str().ok();
    let number = |name| text(name)?.parse().ok();
    let date = |name| httpdate::parse_http_date(text(name)?).ok();
    // By the target's own clock, if it tells the time.
    let now = || date("date").unwrap_or_else(SystemTime::now);
    (number("retry-after").map(Duration::from_secs))
        .or_else(|| number(PUSHBACK).map(Duration::from_millis))
        .or_else(|| date("retry-after")?.duration_since(now()).ok())
}
