//! Messages above [`RESULT_BYTES_MAX`], which modules make in parts.
//!
//! To copy one would stall the node's async thread, so its prefix has a frame of its own. That of a
//! query holds memory of the node until it is dropped. In its client's share, it counts only like
//! the largest usual message, so that the client's other calls go on.

use std::future::ready;
use std::sync::Arc;

use balsa_engine::wasm::MethodKind;
use balsa_protocol::limits::RESULT_BYTES_MAX;
use balsa_replica::service::ServiceError;
use bytes::Bytes;
use futures::TryStreamExt;
use http_body::Frame;
use http_body_util::{BodyExt, BodyStream, StreamBody};
use tonic::Status;
use tonic::body::Body;

use super::json;
use super::message::{self, PREFIX_BYTES, charged};
use super::status::of_error;
use crate::transport::{Charge, Share, Usage};

/// A larger frame is not kept beside its conversion.
const KEPT_BYTES_MAX: usize = 4 * 1024;

/// The prefix of `message`, if that is a large one.
pub(crate) fn prefix(message: &[u8]) -> Option<Bytes> {
    (message.len() > RESULT_BYTES_MAX).then(|| message::prefix(message))
}

/// What any message takes of its client's share.
pub(crate) fn share(message: &[u8], kind: MethodKind) -> usize {
    match kind {
        MethodKind::Command => message.len(),
        MethodKind::Query => message.len().min(RESULT_BYTES_MAX),
    }
}

/// The whole messages that begin with the frame `first` of a stream, to be converted. One in pieces
/// is joined once its client has room for the copies. Also returns that room, and what the converted
/// message must keep, so that the next one is not made before it is written.
pub(crate) async fn join_pieces(
    first: Bytes,
    body: &mut Body,
    usage: &Arc<Usage>,
) -> Result<(Bytes, Option<Charge>, Option<Bytes>), Status> {
    let prefix = first.get(1..PREFIX_BYTES).and_then(|len| len.try_into().ok());
    let len = prefix.map_or(0, |len| PREFIX_BYTES + u32::from_be_bytes(len) as usize);
    if len <= first.len() {
        let kept = Some(first.clone()).filter(|it| it.len() <= KEPT_BYTES_MAX);
        return Ok((first, None, kept));
    }
    let room = usage.room(Share::Bytes, 3 * len).await?;
    let mut whole = Vec::with_capacity(len);
    whole.extend_from_slice(&first);
    let mut last = first;
    while whole.len() < len {
        let piece = body.frame().await.transpose()?.and_then(|frame| frame.into_data().ok());
        last = piece.ok_or_else(|| Status::internal("a message is cut off"))?;
        whole.extend_from_slice(&last);
    }
    Ok((whole.into(), Some(room), Some(last)))
}

/// `body` with whole messages in each frame, to be converted. The copies count in full.
pub(crate) fn joined(body: Body, usage: Arc<Usage>, kind: MethodKind, is_json: bool) -> Body {
    let mut prefix = None::<Bytes>;
    let mut join = move |frame: Frame<Bytes>| match (prefix.take(), frame.data_ref()) {
        // Not OVERLOADED, which clients would retry in vain.
        (Some(_), Some(data)) if is_json && data.len() > json::bytes_max(&usage) => {
            Err(json::too_large(json::bytes_max(&usage)))
        }
        (Some(prefix), Some(data)) => {
            let charge = usage.take(Share::Bytes, data.len()).map_err(|full| match kind {
                MethodKind::Command => of_error(ServiceError::OutcomeUnknown),
                MethodKind::Query => full.into(),
            })?;
            Ok(Some(Frame::data(charged([&prefix[..], data].concat().into(), charge))))
        }
        (_, Some(data)) if data.len() == PREFIX_BYTES && data[..] != [0; PREFIX_BYTES] => {
            prefix = Some(data.clone());
            Ok(None)
        }
        _ => Ok::<_, Status>(Some(frame)),
    };
    Body::new(StreamBody::new(BodyStream::new(body).try_filter_map(move |it| ready(join(it)))))
}
