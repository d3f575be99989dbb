//! `google.api.HttpBody`: at a REST path, a body of any content type.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::HeaderValue;
use prost::Message;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde_json::json;
use tonic::Status;

/// Its extensions have no place in HTTP.
#[derive(Clone, PartialEq, Message)]
struct HttpBody {
    #[prost(string, tag = "1")]
    content_type: String,
    #[prost(bytes = "bytes", tag = "2")]
    data: Bytes,
}

/// Whether `field`, or without one all of `message`, is an `HttpBody`.
pub(crate) fn is_raw(message: &MessageDescriptor, field: Option<&FieldDescriptor>) -> bool {
    let kind = field.map_or_else(|| Kind::Message(message.clone()), FieldDescriptor::kind);
    kind.as_message().is_some_and(|message| message.full_name() == "google.api.HttpBody")
        && !field.is_some_and(FieldDescriptor::is_list)
}

/// The body of a request, as an `HttpBody` in JSON.
pub(crate) fn to_json(content_type: &str, data: &[u8]) -> Bytes {
    json!({ "contentType": content_type, "data": STANDARD.encode(data) }).to_string().into()
}

/// The content type and the body of a response, which is an `HttpBody`, or has one in `field`.
pub(crate) fn of_response(
    mut message: Bytes,
    field: Option<&FieldDescriptor>,
) -> Result<(HeaderValue, Bytes), Status> {
    let mut body = HttpBody::default();
    let decoded = match field {
        None => body.merge(message),
        Some(field) => merge_field(&mut body, &mut message, field.number()),
    };
    decoded.map_err(|error| {
        Status::internal(format!("the call was successful, but its result is malformed: {error}"))
    })?;
    let content_type = HeaderValue::try_from(body.content_type).ok().filter(|it| !it.is_empty());
    Ok((content_type.unwrap_or(HeaderValue::from_static("application/octet-stream")), body.data))
}

fn merge_field(
    body: &mut HttpBody,
    message: &mut Bytes,
    number: u32,
) -> Result<(), prost::DecodeError> {
    use prost::encoding::{self, DecodeContext};
    while !message.is_empty() {
        let ((found, wire_type), context) =
            (encoding::decode_key(message)?, DecodeContext::default());
        match found == number {
            true => encoding::message::merge(wire_type, body, message, context)?,
            false => encoding::skip_field(wire_type, found, message, context)?,
        }
    }
    Ok(())
}
