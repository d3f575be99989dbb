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
use http_body_util::{BodyStream, StreamBody};
use tonic::Status;
use tonic::body::Body;

use super::json;
use super::message::{PREFIX_BYTES, charged};
use super::status::of_error;
use crate::transport::{Share, Usage};

/// The prefix of `message`, if that is a large one.
pub(crate) fn prefix(message: &[u8]) -> Option<Bytes> {
    let len = u32::try_from(message.len()).expect("a result's limit is below 4 GiB");
    (message.len() > RESULT_BYTES_MAX).then(|| [&[0][..], &len.to_be_bytes()].concat().into())
}

/// What any message takes of its client's share.
pub(crate) fn share(message: &[u8], kind: MethodKind) -> usize {
    match kind {
        MethodKind::Command => message.len(),
        MethodKind::Query => message.len().min(RESULT_BYTES_MAX),
    }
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
