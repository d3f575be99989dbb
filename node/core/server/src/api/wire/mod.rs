//! What is sent and received, whoever calls and whatever the method.
//!
//! A request has a [`message`] or a stream of [`requests`], possibly in [`gzip`], or in [`json`]
//! within a [cost](balsa_protojson::cost). A response has messages, which may be [`large`], and a
//! [`status`]. The node can [`compress`] it. Both can have a module's [`metadata`]. The node's own
//! [`services`] leave their messages to tonic.

pub(super) mod compress;
pub(super) mod gzip;
pub(super) mod json;
pub(super) mod large;
pub(super) mod message;
pub(super) mod metadata;
pub(super) mod requests;
pub(super) mod services;
pub(super) mod status;

/// HTTP/2 window of one request: a request of the largest size needs a few round trips.
pub(super) const STREAM_WINDOW_BYTES: u32 = 256 * 1024;

/// `/service/method`
pub(super) fn split(path: &str) -> Option<(&str, &str)> {
    path.strip_prefix('/')?.split_once('/')
}
