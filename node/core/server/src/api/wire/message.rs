//! Requests and replies on the wire: metadata, length-prefixed messages, and their limits.
//!
//! Unknown headers are ignored, as gRPC's specification says. A malformed one of ours is an error:
//! ignoring a consistency level or a key would break a promise. A query ignores an
//! `idempotency-key`, and a command the read options, so an interceptor may set them on every call.
//!
//! The body of a unary call has five bytes (a compression flag and a big-endian length) and the
//! message. A request in one DATA frame is a slice of that frame's buffer, and is not copied. Every
//! byte is charged to a budget that all calls of the port share ([`Charge`]).

use std::cmp::Ordering;
use std::error::Error;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use balsa_engine::state_machine::SequenceKey;
use balsa_protocol::Reason;
use balsa_protocol::command::Metadatum;
use balsa_protocol::limits::{IDEMPOTENCY_KEY_BYTES_MAX, REQUEST_BYTES_MAX, RESULT_BYTES_MAX};
use balsa_replica::service::Consistency;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::future::BoxFuture;
use futures::{FutureExt, stream};
use http::{HeaderMap, HeaderValue};
use http_body::Frame;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Either, StreamBody};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::MetadataValue;

use super::status::failure;
use super::{gzip, metadata};
use crate::transport::{Charge, Incoming, Share, Usage};

/// How long a request message may take to arrive, whatever the client's deadline: the largest one
/// over a 1 Mbit/s line takes eleven seconds, and until then it holds memory.
pub(crate) const RECEIVE_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 5 } else { 30 });
/// Requests to the node's own services have a second more for as many bytes: a module is large.
const RECEIVE_BYTES_PER_SECOND: u32 = 32 * 1024;

/// The header that says how messages are compressed.
pub(crate) const ENCODING: &str = "grpc-encoding";

/// The body of a gRPC request, as received or as translated by `web`.
pub(crate) type ClientBody = Either<Incoming, UnsyncBoxBody<Bytes, Status>>;

/// An extension of a request. Its live stream has an empty frame whenever it has caught up.
#[derive(Clone)]
pub(crate) struct WantsMarks;

/// The value of a header that may be sent once, by its name in lower case. Other text than ASCII
/// becomes an invalid value.
pub(crate) fn once<'a>(
    headers: &'a HeaderMap,
    name: &'static str,
    reason: Reason,
) -> Result<Option<&'a str>, Status> {
    // A request has few headers, and `get_all` would parse and hash the name each time.
    let mut values = headers.iter().filter(|(sent, _)| sent.as_str() == name);
    let value = values.next().map(|(_, value)| value.to_str().unwrap_or("\0"));
    match values.next() {
        None => Ok(value),
        Some(_) => Err(failure(reason, &format!("{name} was sent more than once"))),
    }
}

/// The deadline of a call that `started` then.
pub(crate) fn deadline(headers: &HeaderMap, started: Instant) -> Result<Option<Instant>, Status> {
    let Some(text) = once(headers, "grpc-timeout", Reason::InvalidMetadata)? else {
        return Ok(None);
    };
    let timeout = parse_timeout(text).ok_or_else(|| {
        let message = "grpc-timeout is not one to eight digits and a unit of H, M, S, m, u or n";
        failure(Reason::InvalidMetadata, message)
    })?;
    Ok(started.checked_add(timeout))
}

/// The idempotency key: a UUIDv7, or any other text.
pub(crate) fn key(headers: &HeaderMap) -> Result<Option<String>, Status> {
    let key = once(headers, "idempotency-key", Reason::KeyInvalid)?;
    let is_valid = |key: &str| {
        (1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&key.len())
            && key.bytes().all(|byte| byte.is_ascii_graphic())
    };
    if key.is_none_or(is_valid) {
        return Ok(key.map(str::to_owned));
    }
    let message =
        format!("idempotency-key is not 1 to {IDEMPOTENCY_KEY_BYTES_MAX} bytes of visible ASCII");
    Err(failure(Reason::KeyInvalid, &message))
}

/// The same for a single command, whose key can also belong to a sequence.
pub(crate) fn key_of_one(headers: &HeaderMap) -> Result<Option<String>, Status> {
    match once(headers, "idempotency-key", Reason::KeyInvalid)? {
        Some(text) if SequenceKey::parse(text).is_some() => Ok(Some(text.to_owned())),
        _ => key(headers),
    }
}

/// When the client first sent the call's idempotency key; 0 if it does not tell.
pub(crate) fn first_sent_ms(headers: &HeaderMap) -> Result<u64, Status> {
    let name = balsa_protocol::FIRST_SENT_HEADER;
    let Some(text) = once(headers, name, Reason::InvalidMetadata)? else { return Ok(0) };
    // The client relies on its key, and each of its attempts would run.
    if !headers.contains_key("idempotency-key") {
        let why = format!("{name} needs idempotency-key; check the sender's `key_header`");
        return Err(failure(Reason::KeyInvalid, &why));
    }
    parse_number(text).map(|ms| ms.max(1)).ok_or_else(|| {
        failure(Reason::InvalidMetadata, &format!("{name} is not a time in ms since 1970"))
    })
}

/// The consistency of a query.
pub(crate) fn consistency(headers: &HeaderMap) -> Result<Consistency, Status> {
    let invalid = |message| failure(Reason::InvalidMetadata, message);
    let min_index = once(headers, "balsa-min-index", Reason::InvalidMetadata)?.unwrap_or("0");
    let min_index = parse_number(min_index).ok_or_else(|| {
        invalid("balsa-min-index is not a log index: a number from a reply's balsa-index")
    })?;
    match once(headers, "balsa-consistency", Reason::InvalidMetadata)? {
        // A linearizable read sees every index that was ever acknowledged.
        None | Some("linearizable") => Ok(Consistency::Linearizable),
        Some("stale") => Ok(Consistency::Stale { min_index }),
        Some(_) => {
            Err(invalid("balsa-consistency is neither `linearizable` (the default) nor `stale`"))
        }
    }
}

/// Whether this is gRPC with protobuf messages.
pub(crate) fn is_grpc(headers: &HeaderMap) -> bool {
    let content_type = headers.get(http::header::CONTENT_TYPE).map(HeaderValue::as_bytes);
    let rest = content_type.and_then(|value| value.strip_prefix(b"application/grpc"));
    rest.is_some_and(|rest| rest.is_empty() || rest[0] == b';' || rest.starts_with(b"+proto"))
}

/// Decimal digits; `u64::from_str` alone would take a plus sign.
fn parse_number(digits: &str) -> Option<u64> {
    digits.parse().ok().filter(|_| !digits.starts_with('+'))
}

/// `100m`: a number of at most eight digits and its unit, as gRPC's protocol defines it.
fn parse_timeout(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let number = parse_number(digits).filter(|_| digits.len() <= 8)?;
    Some(match unit {
        "H" => Duration::from_secs(number * 3600),
        "M" => Duration::from_secs(number * 60),
        "S" => Duration::from_secs(number),
        "m" => Duration::from_millis(number),
        "u" => Duration::from_micros(number),
        "n" => Duration::from_nanos(number),
        _ => return None,
    })
}

/// Flag and length before a message.
pub(crate) const PREFIX_BYTES: usize = 5;

/// Whether messages of this request may be compressed, with gzip.
pub(crate) fn is_gzip(headers: &HeaderMap) -> bool {
    headers.get(ENCODING).is_some_and(|name| name.as_bytes().eq_ignore_ascii_case(b"gzip"))
}

/// Reads the one message of a unary request.
pub(crate) async fn read(
    body: &mut ClientBody,
    headers: &HeaderMap,
    charge: &mut Charge,
) -> Result<Bytes, Status> {
    let framed = only(collect(body, charge, REQUEST_BYTES_MAX).await?)?;
    if framed[0] == 0 {
        return Ok(framed.slice(PREFIX_BYTES..));
    }
    let message = Box::pin(inflate(framed, is_gzip(headers))).await?;
    charge.add(message.len())?;
    Ok(message)
}

/// The message in these bytes, whose prefix says that it is compressed.
pub(crate) async fn inflate(framed: Bytes, is_gzip: bool) -> Result<Bytes, Status> {
    match is_gzip {
        true => gzip::inflate(framed.slice(PREFIX_BYTES..), REQUEST_BYTES_MAX).await,
        false => Err(compressed()),
    }
}

fn compressed() -> Status {
    let mut status = Status::unimplemented("the request message is compressed, and not with gzip");
    let accepted = MetadataValue::from_static("identity,gzip");
    status.metadata_mut().insert("grpc-accept-encoding", accepted);
    status
}

/// Reads all of a request, whose message has at most `max` bytes.
pub(crate) async fn collect<E: Into<Box<dyn Error + Send + Sync>>>(
    mut body: impl http_body::Body<Data = Bytes, Error = E> + Unpin,
    charge: &mut Charge,
    max: usize,
) -> Result<Bytes, Status> {
    let mut held = Bytes::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| of_body(error.into()))?;
        // Trailers have no meaning in a request.
        if let Ok(chunk) = frame.into_data() {
            charge.add(chunk.len())?;
            held = append(held, chunk);
            check_size(held.len().saturating_sub(PREFIX_BYTES), max)?;
        }
    }
    Ok(held)
}

/// The error of a request's body. One that is translated has a status of its own.
pub(crate) fn of_body(error: Box<dyn Error + Send + Sync>) -> Status {
    match error.downcast::<Status>() {
        Ok(status) => *status,
        Err(_) => Status::cancelled("the request body ended early"),
    }
}

/// Appends a chunk to the first part of a request. A single chunk is not copied.
pub(crate) fn append(held: Bytes, chunk: Bytes) -> Bytes {
    if held.is_empty() {
        return chunk;
    }
    let mut all = BytesMut::from(held);
    all.extend_from_slice(&chunk);
    all.freeze()
}

fn check_size(message: usize, max: usize) -> Result<(), Status> {
    if message <= max {
        return Ok(());
    }
    let message = format!("the request message has more than {max} bytes");
    Err(failure(Reason::RequestTooLarge, &message))
}

/// The only message in a body, which is not compressed.
pub(crate) fn finish(body: Bytes) -> Result<Bytes, Status> {
    let framed = only(body)?;
    if framed[0] == 0 { Ok(framed.slice(PREFIX_BYTES..)) } else { Err(compressed()) }
}

/// The body, if it is one message. For none or several, gRPC prescribes UNIMPLEMENTED.
fn only(body: Bytes) -> Result<Bytes, Status> {
    let not_one = || Status::unimplemented("the call takes one message, and got none or several");
    match length(&body)?.map(|length| (body.len() - PREFIX_BYTES).cmp(&length)) {
        Some(Ordering::Equal) => Ok(body),
        Some(Ordering::Greater) => Err(not_one()),
        None if body.is_empty() => Err(not_one()),
        _ => Err(malformed()),
    }
}

/// The length in the prefix of a message, once the prefix is there.
pub(crate) fn length(bytes: &[u8]) -> Result<Option<usize>, Status> {
    match bytes {
        [0 | 1, a, b, c, d, ..] => Ok(Some(u32::from_be_bytes([*a, *b, *c, *d]) as usize)),
        [] | [0 | 1, ..] => Ok(None),
        _ => Err(malformed()),
    }
}

/// Takes the next message of `data`, which has only complete ones.
pub(crate) fn next(data: &mut Bytes) -> Option<Bytes> {
    let length = length(data).ok()??;
    data.advance(PREFIX_BYTES);
    Some(data.split_to(data.len().min(length)))
}

fn malformed() -> Status {
    Status::internal("the request body is not one message with a valid prefix")
}

/// Takes the first message out of `held`, with its prefix, if all of it is there.
pub(crate) fn first(held: &mut Bytes) -> Result<Option<Bytes>, Status> {
    let Some(length) = length(held)? else { return Ok(None) };
    check_size(length, REQUEST_BYTES_MAX)?;
    if held.len() - PREFIX_BYTES < length {
        return Ok(None);
    }
    Ok(Some(held.split_to(PREFIX_BYTES + length)))
}

/// Appends `message` behind its prefix.
pub(crate) fn frame(message: &[u8], buffer: &mut BytesMut) {
    buffer.put_u8(0);
    buffer.put_u32(u32::try_from(message.len()).expect("a result's limit is below 4 GiB"));
    buffer.put_slice(message);
}

/// Bytes of a reply. Their charge ends when they are written, or the call is over.
pub(crate) fn charged(bytes: Bytes, charge: impl Send + 'static) -> Bytes {
    balsa_replica::stream::holding(bytes, charge)
}

/// The body of a success, with the trailers among the module's `metadata`.
pub(crate) fn reply(message: &Bytes, metadata: &[Metadatum], charge: Charge) -> Body {
    if message.len() > RESULT_BYTES_MAX {
        return reply_in_pieces(message.clone(), metadata, charge);
    }
    let end = success(metadata.iter().filter(|it| it.is_trailer));
    let mut framed = BytesMut::with_capacity(PREFIX_BYTES + message.len());
    frame(message, &mut framed);
    let frames = [Frame::data(charged(framed.freeze(), charge)), end];
    Body::new(StreamBody::new(stream::iter(frames.map(Ok::<_, Status>))))
}

/// The same without a copy of `message`: its prefix has a frame of its own.
pub(crate) fn reply_in_pieces(message: Bytes, metadata: &[Metadatum], charge: Charge) -> Body {
    let end = success(metadata.iter().filter(|it| it.is_trailer));
    let frames = [Frame::data(prefix(&message)), Frame::data(charged(message, charge)), end];
    Body::new(StreamBody::new(stream::iter(frames.map(Ok::<_, Status>))))
}

/// What precedes `message`, which is not compressed.
pub(crate) fn prefix(message: &[u8]) -> Bytes {
    let len = u32::try_from(message.len()).expect("a result's limit is below 4 GiB");
    [&[0][..], &len.to_be_bytes()].concat().into()
}

/// The last frame of a success, with these trailers of its module.
pub(crate) fn success<'a>(set: impl IntoIterator<Item = &'a Metadatum>) -> Frame<Bytes> {
    let mut end = trailers(None);
    metadata::append(end.trailers_mut().expect("they are trailers"), set);
    end
}

/// The last frame of a response.
pub(crate) fn trailers(error: Option<Status>) -> Frame<Bytes> {
    let ok = (Status::GRPC_STATUS, HeaderValue::from_static("0"));
    let mut trailers = HeaderMap::from_iter([ok]);
    if let Some(error) = error {
        error.add_header(&mut trailers).expect("`status` makes valid headers");
    }
    Frame::trailers(trailers)
}

/// A request to one of the node's own services, whose messages tonic collects. What has come is
/// charged until the service has read the request.
pub(crate) struct RequestBody {
    body: ClientBody,
    /// `None`: the request has neither a budget nor a deadline.
    charge: Option<Charge>,
    /// When all of it must have come. Each part that comes extends it.
    deadline: Instant,
    stopping: CancellationToken,
    /// While nothing comes: how the request ends.
    end: Option<BoxFuture<'static, Option<Status>>>,
}

impl RequestBody {
    /// A request that ends when the node stops, so that an open stream does not delay it.
    pub(crate) fn new(body: ClientBody, usage: &Arc<Usage>, stopping: CancellationToken) -> Self {
        let (charge, deadline) = (usage.charge(Share::Bytes), Instant::now() + RECEIVE_TIMEOUT);
        Self { body, charge: Some(charge), deadline, stopping, end: None }
    }

    /// A stream that may be long and idle.
    pub(crate) fn unlimited(body: ClientBody) -> Self {
        let (deadline, stopping) = (Instant::now(), CancellationToken::new());
        Self { body, charge: None, deadline, stopping, end: None }
    }
}

impl http_body::Body for RequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Self { body, charge, deadline, stopping, end } = &mut *self;
        let frame = Pin::new(body).poll_frame(context);
        let Some(charge) = charge else {
            return frame.map_err(Status::from_error);
        };
        if let Poll::Ready(frame) = frame {
            *end = None;
            return Poll::Ready(frame.map(|frame| {
                let frame = frame.map_err(Status::from_error)?;
                let bytes = frame.data_ref().map_or(0, Bytes::len);
                *deadline += Duration::from_secs(1) * bytes as u32 / RECEIVE_BYTES_PER_SECOND;
                charge.receive(bytes)?;
                Ok(frame)
            }));
        }
        let end = end.get_or_insert_with(|| {
            let (stopping, deadline) = (stopping.clone().cancelled_owned(), *deadline);
            let end = async move {
                tokio::select! {
                    () = stopping => None,
                    () = sleep_until(deadline) => Some(late()),
                }
            };
            end.boxed()
        });
        end.as_mut().poll(context).map(|end| end.map(Err))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

/// The status of a call whose message did not arrive in time.
pub(crate) fn late() -> Status {
    failure(Reason::Deadline, "the request message did not arrive in time")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tonic::Code;

    use super::super::status::reason_of;
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        let value = |text: &str| HeaderValue::from_bytes(text.as_bytes()).unwrap();
        pairs.iter().map(|(name, text)| (name.parse().unwrap(), value(text))).collect()
    }

    #[track_caller]
    fn is_refused<T: std::fmt::Debug>(read: Result<T, Status>, reason: &str) {
        let status = read.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument);
        assert_eq!(reason_of(&status).unwrap().0, reason);
    }

    #[test]
    fn a_key_is_visible_ascii_of_at_most_128_bytes() {
        let key = |value: &str| key(&headers(&[("idempotency-key", value)]));
        for valid in ["0197a0c2-5b1e-7abc-8def-001122334455", "order-17/pay", &"k".repeat(128)] {
            assert_eq!(key(valid).unwrap().as_deref(), Some(valid));
        }
        for invalid in ["", "two words", "schlüssel", &"k".repeat(129)] {
            is_refused(key(invalid), "KEY_INVALID");
        }
    }

    #[test]
    fn duplicate_headers_are_errors() {
        let twice = |name| headers(&[(name, "1"), (name, "1")]);
        is_refused(key(&twice("idempotency-key")), "KEY_INVALID");
        is_refused(consistency(&twice("balsa-min-index")), "INVALID_METADATA");
    }

    #[test]
    fn a_read_is_linearizable_by_default() {
        let read = |pairs: &[_]| consistency(&headers(pairs));
        let (name, min_index) = ("balsa-consistency", ("balsa-min-index", "7"));
        assert_eq!(read(&[]).unwrap(), Consistency::Linearizable);
        assert_eq!(read(&[(name, "linearizable"), min_index]).unwrap(), Consistency::Linearizable);
        assert_eq!(read(&[(name, "stale")]).unwrap(), Consistency::Stale { min_index: 0 });
        let stale = read(&[(name, "stale"), min_index]).unwrap();
        assert_eq!(stale, Consistency::Stale { min_index: 7 });
        is_refused(read(&[(name, "eventual")]), "INVALID_METADATA");
        for bad in ["", "-1", "+1", "1.5", "99999999999999999999"] {
            is_refused(read(&[("balsa-min-index", bad)]), "INVALID_METADATA");
        }
    }

    #[test]
    fn timeouts_follow_the_grpc_specification() {
        for (text, expected) in [
            ("1H", Some(Duration::from_secs(3600))),
            ("2M", Some(Duration::from_secs(120))),
            ("3S", Some(Duration::from_secs(3))),
            ("4m", Some(Duration::from_millis(4))),
            ("5u", Some(Duration::from_micros(5))),
            ("99999999n", Some(Duration::from_nanos(99_999_999))),
            ("99999999H", Some(Duration::from_secs(99_999_999 * 3600))),
            ("123456789n", None),
            ("1", None),
            ("S", None),
            ("", None),
            ("+1S", None),
            ("1s", None),
        ] {
            assert_eq!(parse_timeout(text), expected, "{text}");
        }
    }

    #[test]
    fn only_grpc_with_protobuf_is_grpc() {
        let is_grpc = |value| is_grpc(&headers(&[("content-type", value)]));
        assert!(is_grpc("application/grpc"));
        assert!(is_grpc("application/grpc+proto"));
        assert!(is_grpc("application/grpc;charset=utf-8"));
        assert!(!is_grpc("application/grpc-web"));
        assert!(!is_grpc("application/grpc+json"));
        assert!(!is_grpc("text/html"));
    }

    fn framed(message: &[u8]) -> Vec<u8> {
        let mut framed = BytesMut::new();
        frame(message, &mut framed);
        framed.into()
    }

    fn assemble<'a>(chunks: impl IntoIterator<Item = &'a [u8]>) -> Result<Bytes, Code> {
        let mut chunks = chunks.into_iter().map(Bytes::copy_from_slice);
        let join = |held, chunk| {
            let held = append(held, chunk);
            check_size(held.len().saturating_sub(PREFIX_BYTES), REQUEST_BYTES_MAX).map(|()| held)
        };
        chunks.try_fold(Bytes::new(), join).and_then(finish).map_err(|status| status.code())
    }

    #[test]
    fn a_message_in_one_chunk_is_not_copied() {
        let chunk = Bytes::from(framed(b"balsa"));
        let message = finish(append(Bytes::new(), chunk.clone())).unwrap();
        assert_eq!(message.as_ptr(), chunk[PREFIX_BYTES..].as_ptr());
    }

    #[test]
    fn a_body_must_be_one_message() {
        for (body, code) in [
            (&b""[..], Code::Unimplemented),
            (b"\0\0\0", Code::Internal),
            (b"\0\0\0\0\x02a", Code::Internal),
            (b"\0\0\0\0\x01ab", Code::Unimplemented),
            (b"\x01\0\0\0\x01a", Code::Unimplemented),
            (b"\x02", Code::Internal),
            (b"\0\xff\xff\xff\xff", Code::Internal),
        ] {
            assert_eq!(assemble([body]), Err(code), "{body:?}");
        }
    }

    #[test]
    fn a_message_of_a_stream_above_the_limit_is_an_error_before_it_comes() {
        let code = |mut held: Bytes| first(&mut held).map_err(|status| status.code());
        assert_eq!(code(Bytes::from(framed(&vec![7; REQUEST_BYTES_MAX])).slice(..9)), Ok(None));
        let larger = framed(&vec![7; REQUEST_BYTES_MAX + 1]);
        assert_eq!(code(Bytes::from(larger).slice(..9)), Err(Code::ResourceExhausted));
    }

    #[test]
    fn a_message_above_the_limit_is_an_error() {
        let largest = vec![7; REQUEST_BYTES_MAX];
        assert_eq!(assemble([&framed(&largest)[..]]).unwrap(), largest);
        let larger = framed(&vec![7; REQUEST_BYTES_MAX + 1]);
        assert_eq!(assemble(larger.chunks(16_384)), Err(Code::ResourceExhausted));
    }

    proptest! {
        #[test]
        fn random_values_never_panic(
            name in 0usize..5,
            value in prop::collection::vec(32u8..=255, 0..40),
        ) {
            let names = [
                "grpc-timeout",
                "idempotency-key",
                "balsa-consistency",
                "balsa-min-index",
                "content-type",
            ];
            let Ok(value) = HeaderValue::from_bytes(&value) else { return Ok(()) };
            let headers = HeaderMap::from_iter([(names[name].parse().unwrap(), value)]);
            let _ = (deadline(&headers, Instant::now()), key(&headers));
            let _ = (consistency(&headers), is_grpc(&headers));
        }

        #[test]
        fn a_message_may_come_in_any_chunks(
            message in prop::collection::vec(any::<u8>(), 0..300),
            cut in 1usize..40,
        ) {
            let wire = framed(&message);
            prop_assert_eq!(assemble(wire.chunks(cut)).unwrap(), message);
        }

        #[test]
        fn messages_of_a_stream_may_come_in_any_chunks(
            messages in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..40), 0..20),
            cut in 1usize..60,
        ) {
            let wire: Vec<_> = messages.iter().flat_map(|message| framed(message)).collect();
            let (mut held, mut taken) = (Bytes::new(), Vec::new());
            for chunk in wire.chunks(cut) {
                held = append(held, Bytes::copy_from_slice(chunk));
                while let Some(message) = first(&mut held).unwrap() {
                    taken.push(message[PREFIX_BYTES..].to_vec());
                }
            }
            prop_assert_eq!((taken, held.len()), (messages, 0));
        }

        #[test]
        fn random_bytes_never_panic(
            wire in prop::collection::vec(any::<u8>(), 0..64),
            cut in 1usize..8,
        ) {
            let _ = assemble(wire.chunks(cut));
            let mut held = Bytes::from(wire);
            while let Ok(Some(_)) = first(&mut held) {}
        }
    }
}
