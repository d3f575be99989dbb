//! The import `send`. It only collects effects: the state machine stores them if the command
//! succeeds. Modules get the texts in this file, so they cannot change.

use balsa_protocol::command as pb;
use balsa_sdk::abi::{Effect, Header};
use prost::Message;
use wasmtime::{Caller, Linker};

use super::invoke::reply;
use super::{ABI, Guest, Span, cost, host};
use crate::wasm::call::Context;
use crate::wasm::outcome::HostError;
use crate::wasm::run::Run;

/// gRPC's code.
const INVALID_ARGUMENT: u32 = 3;

pub(super) fn link(linker: &mut Linker<Run>) -> wasmtime::Result<()> {
    linker.func_wrap(ABI, "send", |mut caller: Caller<'_, Run>, ptr, len, buf, cap| {
        host(&mut caller, |guest| send(guest, Span::new(ptr, len), Span::new(buf, cap)))
    })?;
    Ok(())
}

fn send(guest: &mut Guest<'_>, encoded: Span, buf: Span) -> Result<i64, HostError> {
    guest.begun()?;
    let limits = guest.run.write_limits()?;
    guest.meter.charge(cost::SEND.call + cost::SEND.byte * encoded.bytes())?;
    guest.may_reach("send")?;
    let effect = match checked(encoded.of(guest.memory)?) {
        Ok(effect) => effect,
        Err(message) => {
            // Without details, it is encoded like a `google.rpc.Status`.
            let status = pb::Status { code: INVALID_ARGUMENT, message, ..pb::Status::default() };
            return reply(guest, INVALID_ARGUMENT, status.encode_to_vec(), buf);
        }
    };
    guest.run.count_write(encoded.bytes(), limits)?;
    let (context, effects) = (&guest.run.call.context, &mut guest.run.written.effects);
    let key = key(context, effects.len() as u64);
    let header = |Header { name, value }| pb::Header { name, value };
    effects.push(pb::Effect {
        key: key.clone(),
        index: context.index,
        time_ms: context.time_ms,
        target: effect.target,
        method: effect.method,
        path: effect.path,
        headers: effect.headers.into_iter().map(header).collect(),
        body: effect.body,
        handler: effect.handler,
        tag: effect.tag,
        ..pb::Effect::default()
    });
    reply(guest, 0, key.into_bytes(), buf)
}

/// Users' text can make an effect invalid, so that is an error and not a trap.
fn checked(encoded: &[u8]) -> Result<Effect, String> {
    if encoded.len() > Effect::ENCODED_BYTES_MAX {
        return Err("cannot send to the target: the request is larger than 1 MiB".into());
    }
    let effect = Effect::decode(encoded)
        .map_err(|_| "cannot send to the target: it is no Effect, or its text is not UTF-8")?;
    effect.check().map(|()| effect)
}

/// A UUID of version 4, which some services insist on. Each call has its own random bytes.
fn key(context: &Context, position: u64) -> String {
    let input = [&b"balsa.effect.1"[..], &context.index.to_le_bytes(), &position.to_le_bytes()];
    let mut bytes = *blake3::keyed_hash(&context.random, &input.concat()).as_bytes();
    (bytes[6], bytes[8]) = (bytes[6] & 0x0f | 0x40, bytes[8] & 0x3f | 0x80);
    let hex = blake3::Hash::from(bytes).to_hex();
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..32]].join("-")
}
