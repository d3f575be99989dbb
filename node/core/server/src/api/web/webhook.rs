//! Requests for a method with the option `webhook`. The body is verified before it is parsed.

use std::sync::Arc;

use balsa_engine::clock::wall_clock_ms;
use balsa_protocol::limits::{CALL_BYTES, REQUEST_TEXT_BYTES_MAX};
use bytes::Bytes;
use http::{HeaderMap, Request};
use tokio::time::timeout;
use tonic::Status;

use super::SMALL_BYTES;
use super::unread::Sent;
use crate::api::auth::senders::{Senders, Signed};
use crate::api::wire::json;
use crate::api::wire::message::{self, RECEIVE_TIMEOUT, late};
use crate::transport::{Refusals, Share, Usage};

/// The same request with the extension [`Signed`]. Its call counts and logs a refusal.
pub(super) async fn verify(
    request: Request<Sent>,
    sender: String,
    senders: &Senders,
    usage: &Arc<Usage>,
) -> Request<Sent> {
    let (mut head, body) = request.into_parts();
    copy_svix_headers(&mut head.headers);
    let body =
        signed_body(head.headers.clone(), body, sender.clone(), senders.clone(), usage).await;
    head.extensions.insert(Signed(body.clone().map(|_| sender)));
    Request::from_parts(head, Sent::of(body.unwrap_or_default()))
}

/// Svix sends Standard Webhooks under other names. All three standard ones are replaced, so that a
/// module finds the signed id under `webhook-id`, and never an unsigned one.
fn copy_svix_headers(headers: &mut HeaderMap) {
    if headers.contains_key("webhook-signature") || !headers.contains_key("svix-signature") {
        return;
    }
    for (svix, standard) in [
        ("svix-id", "webhook-id"),
        ("svix-timestamp", "webhook-timestamp"),
        ("svix-signature", "webhook-signature"),
    ] {
        headers.remove(standard);
        for value in Vec::from_iter(headers.get_all(svix).iter().cloned()) {
            headers.append(standard, value);
        }
    }
}

async fn signed_body(
    headers: HeaderMap,
    body: Sent,
    sender: String,
    senders: Senders,
    usage: &Arc<Usage>,
) -> Result<Bytes, Status> {
    let held: usize = headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
    let mut charge = usage.take(Share::Bytes, CALL_BYTES + held)?;
    let body = message::collect(body, &mut charge, REQUEST_TEXT_BYTES_MAX);
    let body = timeout(RECEIVE_TIMEOUT, body).await.map_err(|_| late())??;
    json::convert(body.len() <= SMALL_BYTES, move || {
        senders.verify(&sender, &headers, &body, wall_clock_ms())?;
        Ok(body)
    })
    .await
}

/// Logs an event that is refused as invalid. Only its sender would see that, and give it up.
pub(super) fn log_unfit(sender: &str, answer: &HeaderMap) {
    static EVENTS: Refusals = Refusals::per_second(1);
    if let Some(status) = Status::from_header_map(answer)
        && status.code() == tonic::Code::InvalidArgument
        && EVENTS.may_log()
    {
        tracing::warn!(sender, why = status.message(), "an event does not fit its method");
    }
}
