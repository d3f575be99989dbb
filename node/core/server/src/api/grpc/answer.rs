//! The way out for each call of a module's method.

use balsa_protocol::command::Metadatum;
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use http::{HeaderMap, HeaderName, HeaderValue, Response};
use http_body::Frame;
use http_body_util::StreamBody;
use tonic::Status;
use tonic::body::Body;

use super::record::CallRecord;
use crate::api::wire::message;

const BALSA_INDEX: HeaderName = HeaderName::from_static("balsa-index");
const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");

/// What a call has come to, unless it has failed before its headers.
pub(super) struct Answer {
    /// The headers that the module has set.
    pub(super) headers: HeaderMap,
    /// The call's index in the log, if that is known yet.
    pub(super) index: Option<u64>,
    /// Whether the content is a stored reply.
    pub(super) replayed: bool,
    pub(super) content: Content,
}

pub(super) enum Content {
    /// One message, and the trailers of a success.
    Whole(Body),
    Streamed(Parts),
}

pub(super) type Parts = BoxStream<'static, Part>;

/// A part of a stream of responses.
pub(super) enum Part {
    /// Messages with their prefixes.
    Data(Bytes),
    /// The call's index in the log, for its trace, if the headers were sent without it.
    At(u64),
    /// The trailers of a success, or the error.
    End(Result<Vec<Metadatum>, Status>),
}

impl Answer {
    pub(super) fn streamed(index: Option<u64>, parts: Parts) -> Self {
        Self {
            headers: HeaderMap::new(),
            index,
            replayed: false,
            content: Content::Streamed(parts),
        }
    }
}

/// The response to a call. Its `record` ends with the result: at once, or with its stream.
pub(super) fn respond(
    record: CallRecord,
    answer: Result<Answer, Status>,
) -> Result<Response<Body>, Status> {
    let Answer { mut headers, index, replayed, content } = match answer {
        Ok(answer) => answer,
        Err(status) => return record.end(Err(status)),
    };

    headers.insert(http::header::CONTENT_TYPE, GRPC);
    if let Some(index) = index {
        let mut index = HeaderValue::from(index);
        // Otherwise, `h2` keeps the last 80 indexes for reuse, and compares each new one with them.
        index.set_sensitive(true);
        headers.insert(BALSA_INDEX, index);
    }
    if replayed {
        headers.insert("balsa-replayed", HeaderValue::from_static("true"));
    }

    let mut response = Response::new(match content {
        Content::Whole(body) => record.end(Ok(body))?,
        Content::Streamed(parts) => frames(Some(record), parts),
    });
    *response.headers_mut() = headers;
    Ok(response)
}

/// The response to a stream that belongs to no single method of a module.
pub(super) fn unrecorded(index: u64, parts: Parts) -> Response<Body> {
    let mut response = Response::new(frames(None, parts));
    response
        .headers_mut()
        .extend([(http::header::CONTENT_TYPE, GRPC), (BALSA_INDEX, index.into())]);
    response
}

fn frames(record: Option<CallRecord>, parts: Parts) -> Body {
    let frames = stream::unfold(Some((record, parts)), async |open| {
        let (mut record, mut parts) = open?;
        let ended = loop {
            match parts.next().await? {
                Part::Data(data) => return Some((Frame::data(data), Some((record, parts)))),
                Part::At(index) => {
                    if let Some(record) = &mut record {
                        record.at(index, false);
                    }
                }
                Part::End(ended) => break ended,
            }
        };

        let ended = if let Some(record) = record { record.end(ended) } else { ended };
        let end = match ended {
            Ok(trailers) => message::success(&trailers),
            Err(status) => message::trailers(Some(status)),
        };
        Some((end, None))
    });
    Body::new(StreamBody::new(frames.map(Ok::<_, Status>)))
}
