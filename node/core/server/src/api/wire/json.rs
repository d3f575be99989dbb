//! Messages and errors in JSON.
//!
//! Messages have the form that protobuf defines, so 64-bit integers are strings, bytes are base64,
//! and fields with their default value are left out. Unknown fields in a request are errors.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::LazyLock;

use balsa_protocol::limits::{CALLS_BYTES_MAX, JSON_BYTES_MAX, JSON_OBJECTS_MAX};
use balsa_protocol::{Reason, code_name, text};
use balsa_protojson::{Plan, Room, Shown, bounded, cost};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use bytes::{Bytes, BytesMut};
use http::HeaderMap;
use prost::Message;
use prost_reflect::{DescriptorPool, Kind, MessageDescriptor};
use serde::Serialize;
use serde_json::Value;
use tokio::sync::Semaphore;
use tonic::{Code, Status};
use tonic_types::{StatusExt, pb};

use super::message::{self, PREFIX_BYTES};
use super::status::failure;
use crate::transport::{Share, Usage};

/// Larger messages are never converted on the network thread.
const SMALL_BYTES: usize = 64 * 1024;
/// What a plan may do on that thread: a third of a millisecond.
const SMALL_ROOM: Room = Room { values: 6000, bytes: 4 * SMALL_BYTES };
/// Values that a plan takes at all. The limit of [`cost`] would allow as many of any kind.
const PLANNED_VALUES_MAX: usize = JSON_OBJECTS_MAX / 2;

/// The types of the details that errors usually have.
static DETAILS: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(pb::FILE_DESCRIPTOR_SET).expect("a test decodes these descriptors")
});

/// Converts a request from JSON to protobuf. Without any text, it is an empty message.
pub(crate) async fn read(text: Bytes, plan: &Plan) -> Result<Bytes, Status> {
    if text.len() <= SMALL_BYTES
        && let Some(message) = plan.read(&text, SMALL_ROOM)
    {
        return Ok(message.into());
    }
    let descriptor = plan.descriptor().clone();
    parse(text, Some(Kind::Message(descriptor.clone())), move |text| {
        let text = if text.is_empty() { &b"{}"[..] } else { text };
        let mut json = serde_json::Deserializer::from_slice(text);
        let message = balsa_protojson::read(&descriptor, &mut json)
            .and_then(|message| json.end().map(|()| message));
        message.map(Bytes::from).map_err(|error| {
            let fields = descriptor.fields().map(|field| field.json_name().to_owned());
            let (name, fields) = (descriptor.full_name(), fields.collect::<Vec<_>>().join(", "));
            let why = format!("the request is not a {name} in JSON: {error}; its fields: {fields}");
            failure(Reason::InvalidMessage, &why)
        })
    })
    .await
}

/// Runs `work` on JSON of this kind, in UTF-8, unless that would cost too much.
pub(crate) async fn parse(
    text: Bytes,
    kind: Option<Kind>,
    work: impl FnOnce(&[u8]) -> Result<Bytes, Status> + Send + 'static,
) -> Result<Bytes, Status> {
    let is_cheap = text.len() <= SMALL_BYTES
        && cost::json_fits(decode(&text)?.as_bytes(), kind.clone(), cost::CHEAP);
    convert(is_cheap, move || {
        let text = decode(&text)?;
        if is_cheap || cost::json_fits(text.as_bytes(), kind, cost::MAX) {
            return work(text.as_bytes());
        }
        let why = format!(
            "the request has too many values for JSON, whose limit is that of {JSON_OBJECTS_MAX} \
             objects; use protobuf"
        );
        Err(failure(Reason::RequestTooLarge, &why))
    })
    .await
}

fn decode(body: &[u8]) -> Result<Cow<'_, str>, Status> {
    text::decode(body)
        .map_err(|why| failure(Reason::InvalidMessage, &format!("the request is not JSON: {why}")))
}

/// The longest text of a response. It grows with the budgets of the client's port.
pub(crate) fn bytes_max(usage: &Usage) -> usize {
    let grown = (usage.budget(Share::Bytes) >> 20) * JSON_BYTES_MAX / (CALLS_BYTES_MAX >> 20);
    grown.max(JSON_BYTES_MAX)
}

/// Turns messages with prefixes into JSON with prefixes, of at most `bytes_max` each.
pub(crate) async fn write(
    mut data: Bytes,
    plan: &Plan,
    has_proto_names: bool,
    bytes_max: usize,
) -> Result<Bytes, Status> {
    let is_small = data.len() <= SMALL_BYTES;
    let room = Room { bytes: bytes_max.min(SMALL_ROOM.bytes), ..SMALL_ROOM };
    if is_small && let Some(json) = by_plan(data.clone(), plan, has_proto_names, room) {
        return Ok(json);
    }
    let (plan, descriptor, whole) = (plan.clone(), plan.descriptor().clone(), data.clone());
    let messages: Vec<_> = std::iter::from_fn(|| message::next(&mut data)).collect();
    let all = messages.iter().map(|message| &message[..]);
    let is_cheap = is_small && cost::check_messages(all, &descriptor, cost::CHEAP).is_ok();
    convert(is_cheap, move || {
        let room = Room { values: PLANNED_VALUES_MAX, bytes: bytes_max };
        if !is_cheap && let Some(json) = by_plan(whole, &plan, has_proto_names, room) {
            return Ok(json);
        }
        let mut json = BytesMut::new();
        for message in messages {
            let fits =
                is_cheap || cost::check_messages([&message[..]], &descriptor, cost::MAX).is_ok();
            let text = match fits {
                true => bounded::at_once(message, &descriptor, bytes_max, |it| Shown {
                    has_proto_names,
                    ..Shown::of(it)
                }),
                false => bounded::in_parts(message, &descriptor, bytes_max, has_proto_names),
            };
            message::frame(
                &text.map_err(|error| failed(error, &descriptor, bytes_max))?,
                &mut json,
            );
        }
        Ok(json.freeze())
    })
    .await
}

/// Does the work of [`write()`] in one pass, unless the plan declines a message.
fn by_plan(mut data: Bytes, plan: &Plan, has_proto_names: bool, mut room: Room) -> Option<Bytes> {
    let mut json = Vec::with_capacity(data.len() * 3 / 2 + 64);
    while let Some(message) = message::next(&mut data) {
        json.extend([0; PREFIX_BYTES]);
        let start = json.len();
        plan.write(&message, has_proto_names, &mut room, &mut json)?;
        let length = u32::try_from(json.len() - start).ok()?;
        json[start - size_of::<u32>()..start].copy_from_slice(&length.to_be_bytes());
    }
    Some(json.into())
}

/// The error of a call whose result cannot be written as JSON.
fn failed(error: bounded::Error, descriptor: &MessageDescriptor, bytes_max: usize) -> Status {
    let name = descriptor.full_name();
    match error {
        bounded::Error::TooLarge => too_large(bytes_max),
        bounded::Error::Invalid(why) => Status::internal(format!(
            "the call was successful, but its {name} cannot be JSON: {why}"
        )),
    }
}

pub(super) fn too_large(bytes_max: usize) -> Status {
    let why = format!(
        "the call was successful, but as JSON its result has more than {bytes_max} bytes (an \
         eighth of node.client_memory_bytes), or too many values or levels; ask for less, or use \
         protobuf"
    );
    failure(Reason::ResultTooLarge, &why)
}

/// Runs a conversion. Those that are not cheap run on a blocking thread, so that they do not delay
/// heartbeats, and one at a time, because each needs many times its size in memory.
pub(crate) async fn convert<T: Send + 'static>(
    is_cheap: bool,
    work: impl FnOnce() -> Result<T, Status> + Send + 'static,
) -> Result<T, Status> {
    static TURN: Semaphore = Semaphore::const_new(1);
    if is_cheap {
        return work();
    }
    let turn = TURN.acquire().await;
    let converted = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        work()
    });
    converted.await.unwrap_or_else(|error| Err(Status::internal(error.to_string())))
}

/// An error of the Connect protocol.
#[derive(Serialize)]
struct Error<'a> {
    code: String,
    message: &'a str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    details: Vec<Detail>,
}

#[derive(Serialize)]
struct Detail {
    r#type: String,
    /// For programs, in base64.
    value: String,
    /// For people.
    #[serde(skip_serializing_if = "Option::is_none")]
    debug: Option<Value>,
}

impl<'a> Error<'a> {
    fn of(status: &'a Status) -> Self {
        let code = match status.code() {
            Code::Cancelled => "canceled".to_owned(),
            code => code_name(code).to_lowercase(),
        };
        let details = pb::Status::decode(status.details()).unwrap_or_default().details;
        let details = details.iter().map(|detail| Detail::of(&detail.type_url, &detail.value));
        Self { code, message: status.message(), details: details.collect() }
    }
}

impl Detail {
    fn of(url: &str, value: &[u8]) -> Self {
        let name = url.rsplit('/').next().unwrap_or_default();
        let descriptor = DETAILS.get_message_by_name(name);
        let json = descriptor.and_then(|known| {
            let value = Bytes::copy_from_slice(value);
            bounded::at_once(value, &known, JSON_BYTES_MAX, |it| Shown::of(it)).ok()
        });
        let debug = json.and_then(|json| serde_json::from_slice(&json).ok());
        Self { r#type: name.to_owned(), value: STANDARD_NO_PAD.encode(value), debug }
    }
}

/// The body of a failed call.
pub(crate) fn error(status: &Status) -> Vec<u8> {
    serde_json::to_vec(&Error::of(status)).expect("it has only text")
}

/// The end of a stream.
#[derive(Serialize)]
struct End<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<Error<'a>>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    metadata: BTreeMap<String, Vec<String>>,
}

/// The end of a stream with these trailers.
pub(crate) fn end(trailers: &HeaderMap) -> Vec<u8> {
    let status = Status::from_header_map(trailers).unwrap_or_else(|| Status::ok(""));
    let mut metadata = BTreeMap::<_, Vec<_>>::new();
    for (name, value) in &status.metadata().clone().into_headers() {
        let value = String::from_utf8_lossy(value.as_bytes()).into_owned();
        metadata.entry(name.as_str().to_owned()).or_default().push(value);
    }
    let error = Some(&status).filter(|status| status.code() != Code::Ok).map(Error::of);
    serde_json::to_vec(&End { error, metadata }).expect("it has only text")
}

/// Whether an error of the node itself has this reason.
pub(crate) fn has_reason(status: &Status, reason: Reason) -> bool {
    status.get_details_error_info().is_some_and(|info| info.reason == reason.name())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn google(name: &str) -> MessageDescriptor {
        DescriptorPool::global().get_message_by_name(&format!("google.protobuf.{name}")).unwrap()
    }

    fn text(message: Bytes, descriptor: MessageDescriptor) -> Result<Vec<u8>, Status> {
        bounded::at_once(message, &descriptor, JSON_BYTES_MAX, |it| Shown::of(it))
            .map_err(|error| failed(error, &descriptor, JSON_BYTES_MAX))
    }

    fn plan(name: &str) -> Plan {
        balsa_protojson::Plans::new(&DescriptorPool::global()).of(&google(name))
    }

    #[tokio::test]
    async fn a_request_is_read_as_windows_saves_it() {
        let read = async |json: Vec<u8>| read(json.into(), &plan("StringValue")).await;
        for json in text::saved_forms("\"é\"\n") {
            assert_eq!(read(json).await.unwrap(), "\n\x02é");
        }
        let refused = read(b"\"\xe9\"".into()).await.unwrap_err();
        assert!(refused.message().contains("line 1 is not UTF-8"), "{refused:?}");
    }

    #[tokio::test]
    async fn requests_have_a_limit_of_depth() {
        const EMPTY: &str = r#"{"@type":"/google.protobuf.Empty","value":{}}"#;
        for (name, [begin, inner, end]) in [
            ("DescriptorProto", [r#"{"nestedType":["#, "{}", "]}"]),
            ("Value", ["[", "7", "]"]),
            ("Value", [r#"{"a":"#, "7", "}"]),
            ("Any", [r#"{"@type":"/google.protobuf.Any","value":"#, EMPTY, "}"]),
            ("Any", [r#"{"value":"#, EMPTY, r#","@type":"/google.protobuf.Any"}"#]),
        ] {
            let read = async |levels| {
                let json = begin.repeat(levels) + inner + &end.repeat(levels);
                read(json.into(), &plan(name)).await
            };
            read(50).await.unwrap();
            let refused = read(1000).await.unwrap_err();
            assert!(has_reason(&refused, Reason::InvalidMessage));
            assert!(refused.message().contains("recursion limit exceeded"), "{refused:?}");
        }
    }

    #[tokio::test]
    async fn a_list_of_messages_can_be_longer_than_what_is_converted_at_once() {
        let mut list = BytesMut::new();
        message::frame(&b"\x0a\x00".repeat(JSON_OBJECTS_MAX), &mut list);
        let convert = async |name, max| write(list.clone().freeze(), &plan(name), false, max).await;
        let json = convert("SourceCodeInfo", JSON_BYTES_MAX).await.unwrap();
        let expected = format!(r#"{{"location":[{}]}}"#, vec!["{}"; JSON_OBJECTS_MAX].join(","));
        assert!(message::finish(json).unwrap() == expected);
        for (name, max) in [("SourceCodeInfo", 100_000), ("ListValue", JSON_BYTES_MAX)] {
            assert!(has_reason(&convert(name, max).await.unwrap_err(), Reason::ResultTooLarge));
        }
    }

    #[test]
    fn responses_have_a_limit_of_depth() {
        // Each level has these fields, the innermost first.
        for (name, fields) in
            [("DescriptorProto", &[3][..]), ("Value", &[1, 6]), ("Value", &[2, 1, 5])]
        {
            let convert = |levels| {
                let around = |inner: Vec<u8>, field: &u32| {
                    let mut outer = Vec::new();
                    prost::encoding::bytes::encode(*field, &inner, &mut outer);
                    outer
                };
                let message = fields.repeat(levels).iter().fold(Vec::new(), around);
                text(message.into(), google(name))
            };
            assert!(convert(33).is_ok(), "{name} {fields:?}");
            for levels in [101, 1000] {
                let refused = convert(levels).unwrap_err();
                assert!(has_reason(&refused, Reason::ResultTooLarge), "{refused:?}");
            }
        }
    }

    /// An error whose details have another error, and so on, this many times.
    fn nested_errors(levels: usize) -> Vec<u8> {
        let around = |status: Vec<u8>, _| {
            let any = prost_types::Any { type_url: "/google.rpc.Status".into(), value: status };
            pb::Status { details: vec![any], ..pb::Status::default() }.encode_to_vec()
        };
        (0..levels).fold(Vec::new(), around)
    }

    #[test]
    fn messages_in_an_any_have_a_limit_of_depth() {
        let descriptor = DETAILS.get_message_by_name("google.rpc.Status").unwrap();
        let convert = |levels| text(nested_errors(levels).into(), descriptor.clone());
        assert!(convert(99).is_ok());
        assert!(has_reason(&convert(1000).unwrap_err(), Reason::ResultTooLarge));
        let shown = |levels| Detail::of("/google.rpc.Status", &nested_errors(levels)).debug;
        assert!(shown(1).is_some() && shown(1000).is_none());
    }
}
