//! Where the REST paths of a service with the option `gateway` differ from others.

use balsa_protocol::Reason;
use bytes::Bytes;
use futures::stream::{self, StreamExt};
use http::{HeaderMap, Response, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt, BodyStream, StreamBody};
use serde::de::IgnoredAny;
use serde_json::{Deserializer, json};
use tonic::body::Body;
use tonic::{Code, Status};

use crate::api::wire::status::failure;

/// Requests in one body.
const REQUESTS_MAX: usize = 1024;

/// Whether a body counts as JSON, whatever its type. That of a browser does not: it sends forms to
/// any host without asking.
pub(super) fn takes_any_type(headers: &HeaderMap) -> bool {
    !["origin", "referer", "sec-fetch-site"].into_iter().any(|name| headers.contains_key(name))
}

/// The JSON values in the body of a stream of requests.
pub(super) fn requests(body: &Bytes) -> Result<Vec<Bytes>, Status> {
    let mut values = Deserializer::from_slice(body).into_iter::<IgnoredAny>();
    let (mut all, mut start) = (Vec::new(), 0);
    while let Some(value) = values.next() {
        value.map_err(|why| {
            failure(Reason::InvalidMessage, &format!("the body is not JSON: {why}"))
        })?;
        if all.len() == REQUESTS_MAX {
            let why = format!("the body has more than {REQUESTS_MAX} requests");
            return Err(failure(Reason::RequestTooLarge, &why));
        }
        all.push(body.slice(start..values.byte_offset()));
        start = values.byte_offset();
    }
    Ok(all)
}

/// Waits for the first message of a gRPC response. By then the requests were read, and an error
/// can still have a status of HTTP.
pub(super) async fn begun(response: Response<Body>) -> Response<Body> {
    let (head, mut body) = response.into_parts();
    let first = body.frame().await;
    let trailers = first.as_ref().and_then(|frame| frame.as_ref().ok()?.trailers_ref());
    match trailers.and_then(Status::from_header_map).filter(|it| it.code() != Code::Ok) {
        Some(status) => status.into_http(),
        None => {
            let frames = stream::iter(first).chain(BodyStream::new(body));
            Response::from_parts(head, Body::new(StreamBody::new(frames)))
        }
    }
}

/// Gives each line a chunk of its own: some clients parse chunks, not lines.
pub(super) fn in_chunks(body: Body) -> Body {
    let lines = |data: Result<Bytes, Status>| match data {
        Ok(data) => {
            let lines = data.split_inclusive(|byte| *byte == b'\n');
            lines.map(|line| Ok(Frame::data(data.slice_ref(line)))).collect()
        }
        Err(status) => vec![Err(status)],
    };
    Body::new(StreamBody::new(body.into_data_stream().map(lines).flat_map(stream::iter)))
}

/// An error, with the members that clients of versions 1 and 2 of grpc-gateway read.
pub(super) fn error(status: &Status, http: StatusCode, is_stream: bool) -> Vec<u8> {
    let (code, message) = (status.code() as i32, status.message());
    let error = match is_stream {
        false => json!({ "error": message, "code": code, "message": message }),
        true => json!({ "error": {
            "code": code,
            "grpc_code": code,
            "http_code": http.as_u16(),
            "http_status": http.canonical_reason().unwrap_or_default(),
            "message": message,
        }}),
    };
    format!("{error}\n").into()
}
