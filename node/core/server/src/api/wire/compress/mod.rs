//! Compresses larger responses with gzip, in the way of each protocol, if that is worth its time.
//!
//! Libraries accept gzip unasked, and on a fast link it takes longer than the bytes that it saves. So
//! by default, a near client gets only those live results compressed that other streams get too.
//!
//! Each part of a response is compressed alone ([`parts`]), and a [`member`] joins them. So a stream
//! keeps no compressor, holds nothing back, and can share its parts. And no result is in the
//! dictionary of another, where its size could give that one away.

mod member;
mod parts;

use std::sync::Arc;
use std::time::Duration;

use balsa_engine::wasm::is_reserved;
use balsa_protocol::LIVE_WATCH;
use bytes::Bytes;
use futures::stream::{self, StreamExt};
use http::header::VARY;
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt, Full, StreamBody};
use tonic::Status;
use tonic::body::Body;

use self::member::Member;
use self::parts::{Content, PART_BYTES_MIN, Recent};
use super::message::{self, PREFIX_BYTES};
use crate::config::Compression;
use crate::transport::{Share, Usage};

/// Within a region of a cloud, a round trip takes less.
const FAR: Duration = Duration::from_millis(3);
/// Browsers and proxies send these. The link behind a proxy is not known.
const FAR_HEADERS: [&str; 4] = ["origin", "sec-fetch-site", "forwarded", "x-forwarded-for"];

/// How a protocol compresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Way {
    /// HTTP's encoding, of a single message.
    Whole,
    /// HTTP's encoding, of a stream. Browsers know no other way.
    Stream,
    /// Each message, with a flag in its prefix.
    Grpc,
    Connect,
}

impl Way {
    /// The header of the request, and that of the response.
    fn headers(self) -> [&'static str; 2] {
        match self {
            Self::Whole | Self::Stream => ["accept-encoding", "content-encoding"],
            Self::Grpc => ["grpc-accept-encoding", "grpc-encoding"],
            Self::Connect => ["connect-accept-encoding", "connect-content-encoding"],
        }
    }

    fn is_accepted(self, headers: &HeaderMap) -> bool {
        let lists = headers.get_all(self.headers()[0]).iter().filter_map(|it| it.to_str().ok());
        lists.flat_map(|list| list.split(',')).any(|item| {
            let (name, weight) = item.split_once(';').unwrap_or((item, ""));
            let weight = weight.split_once('=').and_then(|(_, it)| it.trim().parse::<f32>().ok());
            name.trim().eq_ignore_ascii_case("gzip") && weight != Some(0.0)
        })
    }
}

/// Compresses the responses of one port.
#[derive(Clone)]
pub(crate) struct Compressor {
    setting: Compression,
    recent: Arc<Recent>,
}

/// How one response will be compressed.
pub(crate) struct Offer {
    way: Way,
    content: Content,
    /// Whether only parts are compressed that another response has had.
    is_near: bool,
    recent: Arc<Recent>,
    usage: Arc<Usage>,
}

impl Compressor {
    pub(crate) fn new(setting: Compression) -> Self {
        Self { setting, recent: Arc::default() }
    }

    /// For a call of `path`, in the first of these ways that its client accepts.
    pub(crate) fn offer(
        &self,
        (path, headers): (&str, &HeaderMap),
        ways: &[Way],
        is_json: bool,
        usage: &Arc<Usage>,
    ) -> Option<Box<Offer>> {
        let way = *ways.iter().find(|way| way.is_accepted(headers))?;
        let is_near = match self.setting {
            Compression::Off => return None,
            Compression::Always => false,
            Compression::Auto => {
                usage.connection().round_trip < FAR
                    && !headers.keys().any(|name| FAR_HEADERS.contains(&name.as_str()))
            }
        };
        let content = match path {
            LIVE_WATCH if is_json => Content::LiveJson,
            LIVE_WATCH => Content::LiveProtobuf,
            // What operators get has secrets beside texts of others.
            _ if is_near || is_reserved(path) => return None,
            _ => Content::Any,
        };
        let (recent, usage) = (Arc::clone(&self.recent), Arc::clone(usage));
        Some(Box::new(Offer { way, content, is_near, recent, usage }))
    }
}

type Frames = Vec<Result<Frame<Bytes>, Status>>;

impl Offer {
    /// Compresses a response that has one message, for [`Way::Whole`]. Otherwise as [`Self::stream`].
    pub(crate) async fn apply(self: Box<Self>, response: Response<Body>) -> Response<Body> {
        if self.way != Way::Whole || !has_messages(&response) {
            return self.stream(response);
        }
        let (mut head, body) = response.into_parts();
        let plain = body.collect().await.expect("it is in memory").to_bytes();
        let mut member = Member::new();
        let mut sent = plain.clone();
        if self.add(&mut member, &plain).await {
            let joined = Bytes::from(member.finish().concat());
            if let Ok(charge) = self.usage.take(Share::Bytes, joined.len()) {
                sent = message::charged(joined, charge);
                self.announce(&mut head.headers);
            }
        }
        Response::from_parts(head, Body::new(Full::new(sent)))
    }

    /// Compresses each frame of a response as it comes.
    pub(crate) fn stream(self: Box<Self>, response: Response<Body>) -> Response<Body> {
        if !has_messages(&response) {
            return response;
        }
        let (mut head, body) = response.into_parts();
        self.announce(&mut head.headers);
        let member = (self.way == Way::Stream).then(Member::new);
        let frames = stream::unfold(Some((self, body, member)), async |open| {
            let (offer, mut body, mut member) = open?;
            let Some(frame) = body.frame().await else {
                return Some((frames(member?.finish(), ()), None));
            };
            // Boxed, because each waiting stream would have room for these.
            let frames = match (frame.map(Frame::into_data), &mut member) {
                (Ok(Ok(data)), Some(member)) => Box::pin(offer.flushed(member, data)).await,
                (Ok(Ok(data)), None) => Box::pin(offer.messages(data, &mut body)).await,
                (Ok(Err(trailers)), _) => vec![Ok(trailers)],
                (Err(status), _) => vec![Err(status)],
            };
            Some((frames, Some((offer, body, member))))
        });
        Response::from_parts(head, Body::new(StreamBody::new(frames.flat_map(stream::iter))))
    }

    fn announce(&self, headers: &mut HeaderMap) {
        let [accepts, encoding] = self.way.headers();
        headers.insert(encoding, HeaderValue::from_static("gzip"));
        if matches!(self.way, Way::Whole | Way::Stream) {
            headers.append(VARY, HeaderValue::from_static(accepts));
        }
    }

    /// Adds `data` to `member`, and returns whether any of it is compressed.
    async fn add(&self, member: &mut Member, data: &Bytes) -> bool {
        let mut stored_from = 0;
        for place in self.content.parts(data) {
            let part = data.slice(place.clone());
            if let Some(deflated) = self.recent.deflate(&part, self.is_near, &self.usage).await {
                member.store(data.slice(stored_from..place.start));
                member.add_deflated(&part, deflated);
                stored_from = place.end;
            }
        }
        member.store(data.slice(stored_from..));
        stored_from > 0
    }

    /// All that a client needs to read `data`.
    async fn flushed(&self, member: &mut Member, data: Bytes) -> Frames {
        self.add(member, &data).await;
        frames(member.flush(), data)
    }

    /// The messages that begin in the frame `first`. The last one can go on in further frames.
    async fn messages(&self, first: Bytes, body: &mut Body) -> Frames {
        let (mut sent, mut read) = (Vec::new(), vec![first.clone()]);
        // What is before `unsent` is in `sent`.
        let (mut unsent, mut start) = (0, 0);
        while let Some([flag, length @ ..]) = first.get(start..).and_then(<[u8]>::first_chunk::<5>)
        {
            let (flag, length) = (*flag, u32::from_be_bytes(*length) as usize);
            let (prefix, end) = (start, start + PREFIX_BYTES + length);
            let mut pieces = vec![first.slice(prefix + PREFIX_BYTES..end.min(first.len()))];
            let mut missing = length - pieces[0].len();
            while missing > 0 {
                let piece = match body.frame().await.map(|it| it.map(Frame::into_data)) {
                    Some(Ok(Ok(piece))) if piece.len() <= missing => piece,
                    _ => return vec![Err(Status::internal("a message is cut off"))],
                };
                missing -= piece.len();
                pieces.push(piece.clone());
                read.push(piece);
            }
            start = end;

            let is_large = flag == 0 && length >= PART_BYTES_MIN;
            if is_large && let Some(compressed) = self.message(&pieces).await {
                sent.push(first.slice(unsent..prefix));
                sent.extend(compressed);
                unsent = end;
            }
        }
        if unsent <= first.len() {
            sent.push(first.slice(unsent..));
            sent.extend_from_slice(&read[1..]);
        }
        frames(sent, read)
    }

    /// A compressed message with its prefix, unless none of its pieces gets smaller.
    async fn message(&self, pieces: &[Bytes]) -> Option<Vec<Bytes>> {
        let (mut member, mut is_smaller) = (Member::new(), false);
        for piece in pieces {
            is_smaller |= self.add(&mut member, piece).await;
        }
        let mut all = Some(member).filter(|_| is_smaller)?.finish();
        let length = u32::try_from(all.iter().map(Bytes::len).sum::<usize>()).ok()?;
        all[0] = [&[1][..], &length.to_be_bytes(), &all[0]].concat().into();
        Some(all)
    }
}

fn has_messages(response: &Response<Body>) -> bool {
    response.status() == StatusCode::OK && !response.headers().contains_key(Status::GRPC_STATUS)
}

/// The last frame keeps what these pieces replace. That has their client's charge, and a live stream
/// goes on only once it is dropped.
fn frames(mut pieces: Vec<Bytes>, replaced: impl Send + 'static) -> Frames {
    pieces.retain(|piece| !piece.is_empty());
    let last = pieces.pop().map(|last| message::charged(last, replaced));
    pieces.into_iter().chain(last).map(|piece| Ok(Frame::data(piece))).collect()
}
