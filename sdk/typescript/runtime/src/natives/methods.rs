//! Runs a method, and sends its responses.

use std::cell::{Cell, RefCell};

use balsa_sdk::bytes::{Buf, BufMut};
use balsa_sdk::collections::Event;
use balsa_sdk::{Bytes, Code, Context, Range, Reply, Sender, Status, dynamic, private};
use prost::encoding::{self, DecodeContext, WireType};
use prost::{DecodeError, Message};

use super::entries;
use crate::call::{self, Mode, reading};
use crate::declared::{self, Kind};
use crate::definition;
use crate::js::engine::Arguments;
use crate::js::{Js, Result, type_error};
use crate::keys::RawKey;
use crate::protos::{self, Method};
use crate::values::{Format, Stored};

thread_local! {
    static RUNNING: Cell<Option<&'static Method>> = const { Cell::new(None) };
    static SENDER: RefCell<Sender<Encoded>> = RefCell::new(dynamic::sender());
}

/// The input of a method that gets all requests of a stream.
#[derive(Message)]
struct Requests {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    all: Vec<Bytes>,
}

pub(crate) fn dispatch(_: &mut Context, position: u32, input: Bytes) -> Result<Reply, Status> {
    let module = definition::get();
    let (method, run) =
        module.methods.get(position as usize).ok_or_else(private::unknown_method)?;
    RUNNING.set(Some(method));
    let decode =
        |it: &[u8]| protos::decode(method.request, it, Code::InvalidArgument, "the request");
    let request = match (method.takes_stream, method.returns_stream) {
        (true, false) => {
            let requests = Requests::decode(input).expect("the host has encoded them");
            Js::array(requests.all.iter().map(|request| Ok(decode(request)?)))?
        }
        (true, true) if method.is_query && !dynamic::has_input() => Js::UNDEFINED,
        _ => decode(&input)?,
    };
    if method.is_query && method.returns_stream {
        let result = call::run(Mode::Query, run, [&module.context, &request, &module.sender])?;
        if result.is_truthy() {
            let why = "a stream sends its messages with its third parameter, and returns nothing";
            dynamic::trap(&format!("{}: {why}", method.path));
        }
        return Ok(Reply::Streamed);
    }
    let mode = if method.is_query { Mode::Query } else { Mode::Command };
    let response = call::run(mode, run, [&module.context, &request])?;
    let encoded = encode(method, &response)?;
    // Freeing memory would be wasted work, because the instance ends with the call.
    std::mem::forget((request, response));
    Ok(Reply::Message(encoded.0))
}

fn encode(method: &Method, response: &Js) -> Result<Encoded> {
    let encoded = protos::encode(method.response, response).map(Encoded);
    encoded.map_err(|thrown| thrown.at(&format!("the response of {}", method.path)))
}

/// The running method, if it is a streaming query.
fn streaming() -> Result<&'static Method> {
    reading()?;
    let method = RUNNING.get().filter(|method| method.is_query && method.returns_stream);
    method.ok_or_else(|| type_error("only a streaming query can do this"))
}

pub(super) fn append([part, ..]: &Arguments) -> Result {
    let method = RUNNING.get().ok_or_else(|| type_error("only a method has a response"))?;
    reading()?.append_encoded(&encode(method, part)?.0);
    Ok(Js::UNDEFINED)
}

pub(super) fn send([response, ..]: &Arguments) -> Result {
    let message = encode(streaming()?, response)?;
    SENDER.with_borrow_mut(|out| out.send(message));
    Ok(Js::UNDEFINED)
}

pub(super) fn wait_for([id, selection, ..]: &Arguments) -> Result {
    streaming()?;
    let (of, _scope) = declared::enter(id)?;
    let range: Range = match &of.kind {
        Kind::Item(item) => item.into(),
        _ => entries::select(of, selection)?.into(),
    };
    SENDER.with_borrow_mut(|out| out.wait_for(range));
    Ok(Js::UNDEFINED)
}

pub(super) fn wait_until([time_ms, ..]: &Arguments) -> Result {
    streaming()?;
    let time_ms = time_ms.to_bound()?;
    SENDER.with_borrow_mut(|out| out.wait_until(time_ms));
    Ok(Js::UNDEFINED)
}

pub(super) fn keep([of, value, ..]: &Arguments) -> Result {
    streaming()?;
    dynamic::keep(&Format::new(of)?.encode(value)?);
    Ok(Js::UNDEFINED)
}

pub(super) fn kept([of, ..]: &Arguments) -> Result {
    streaming()?;
    dynamic::kept().map_or(Ok(Js::UNDEFINED), |kept| Ok(Format::new(of)?.decode(&kept.into())?))
}

pub(super) fn seen(_: &Arguments) -> Result {
    streaming()?;
    Js::big(SENDER.with_borrow(Sender::seen))
}

pub(super) fn follow([id, selection, cursor, function]: &Arguments) -> Result {
    let (method, view, (of, _scope)) = (streaming()?, &reading()?, declared::enter(id)?);
    let Kind::Feed(feed) = &of.kind else { return Err(of.unfit()) };
    let (cursor, out, keys) = (cursor.to_bytes()?, &mut dynamic::sender(), of.map().key);
    let prefix = keys.encode_prefix(&selection.get("prefix")?, &selection.get("start")?)?;
    let message = |cursor: Bytes, event: Event<RawKey, Stored>| {
        let (kind, key, value) = match event {
            Event::Entry(key, stored) => ("entry", keys.decode(&key)?, stored.value()?),
            Event::Current => ("current", Js::UNDEFINED, Js::UNDEFINED),
            Event::Inserted(key, stored) => ("inserted", keys.decode(&key)?, stored.value()?),
            Event::Removed(key) => ("removed", keys.decode(&key)?, Js::UNDEFINED),
        };
        let (cursor, kind) = (Js::bytes(&cursor)?, Js::text(kind)?);
        let response = call::run(Mode::Query, function, [&cursor, &kind, &key, &value])?;
        response.defined().map(|response| encode(method, response)).transpose()
    };
    let mut failure = None;
    let followed = feed.follow_prefix(view, &prefix, &cursor, out, |cursor, event| match failure {
        Some(_) => None,
        None => message(cursor, event).unwrap_or_else(|thrown| {
            failure = Some(Status::from(thrown));
            None
        }),
    });
    // The cursor has passed changes that were not sent, so no `catch` may keep the stream open.
    failure.inspect(|status| dynamic::doom(status.clone())).map_or(followed, Err)?;
    Ok(Js::UNDEFINED)
}

/// A message that is encoded already, for the SDK's [`Sender`].
struct Encoded(Vec<u8>);

impl Message for Encoded {
    fn encode_raw(&self, out: &mut impl BufMut) {
        out.put_slice(&self.0);
    }

    fn encoded_len(&self) -> usize {
        self.0.len()
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        input: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        encoding::skip_field(wire_type, tag, input, context)
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}
