//! The imports `send`, `send_keyed` and `withdraw`. They only collect: the state machine acts if
//! the command succeeds. Modules get the texts in this file, so they cannot change.

use balsa_protocol::command::{self as pb, Unchanged};
use balsa_sdk::abi::{Effect, Header};
use prost::Message;
use wasmtime::{Caller, Linker};

use super::effect_key::{self, Name};
use super::invoke::reply;
use super::{ABI, Guest, Span, bad_host_call, cost, host};
use crate::wasm::Cause;
use crate::wasm::call::{Call, Export};
use crate::wasm::outcome::HostError;
use crate::wasm::run::Run;

/// gRPC's code.
const INVALID_ARGUMENT: u32 = 3;
const SEED_BYTES: usize = 16;

pub(super) fn link(linker: &mut Linker<Run>) -> wasmtime::Result<()> {
    linker.func_wrap(ABI, "send", |mut caller: Caller<'_, Run>, ptr, len, buf, cap| {
        host(&mut caller, |guest| send(guest, Span::new(ptr, len), None, Span::new(buf, cap)))
    })?;
    linker.func_wrap(
        ABI,
        "send_keyed",
        |mut caller: Caller<'_, Run>, ptr, len, key, key_len, buf, cap| {
            let (effect, key) = (Span::new(ptr, len), Span::new(key, key_len));
            host(&mut caller, |guest| send(guest, effect, Some(key), Span::new(buf, cap)))
        },
    )?;
    linker.func_wrap(
        ABI,
        "withdraw",
        |mut caller: Caller<'_, Run>, target, len, key, key_len| {
            host(&mut caller, |guest| {
                withdraw(guest, Span::new(target, len), Span::new(key, key_len))
            })
        },
    )?;
    Ok(())
}

fn send(
    guest: &mut Guest<'_>,
    encoded: Span,
    chosen: Option<Span>,
    buf: Span,
) -> Result<i64, HostError> {
    guest.begun()?;
    let limits = guest.run.write_limits()?;
    let bytes = encoded.bytes() + chosen.map_or(0, Span::bytes);
    guest.meter.charge(cost::SEND.call + cost::SEND.byte * bytes)?;
    guest.may_reach("send")?;
    let effect = checked(encoded.of(guest.memory)?);
    let chosen = chosen.map(|key| key.of(guest.memory)).transpose()?.map(Effect::named_key);
    let (effect, chosen) = match effect.and_then(|effect| {
        let chosen = chosen.transpose()?;
        if guest.run.call.uses_names && chosen.is_none() && !effect.name.is_empty() {
            let is_new = guest.run.names.insert(blake3::hash(effect.name.as_bytes()).into());
            is_new.then_some(()).ok_or_else(|| Effect::name_is_taken(&effect.name))?;
        }
        Ok((effect, chosen))
    }) {
        Ok(valid) => valid,
        Err(message) => {
            // Without details, it is encoded like a `google.rpc.Status`.
            let status = pb::Status { code: INVALID_ARGUMENT, message, ..pb::Status::default() };
            return reply(guest, INVALID_ARGUMENT, status.encode_to_vec(), buf);
        }
    };
    guest.run.count_write(bytes, limits)?;
    let (call, effects) = (&guest.run.call, &mut guest.run.written.effects);
    let (context, keyed) = (&call.context, keyed(call, effects.len() as u64, &effect, chosen));
    let key = keyed.key.clone();
    let header = |Header { name, value }| pb::Header { name, value };
    effects.push(pb::Effect {
        index: context.index,
        time_ms: context.time_ms,
        target: effect.target,
        method: effect.method,
        path: effect.path,
        headers: effect.headers.into_iter().map(header).collect(),
        body: effect.body,
        handler: effect.handler,
        tag: effect.tag,
        ..keyed
    });
    reply(guest, 0, key.into_bytes(), buf)
}

/// A row with only the key of `effect`, and what follows from the kind of key. The state machine
/// later lowers `unchanged` and `has_stable_key` to what it knows of the cause.
fn keyed(call: &Call, position: u64, effect: &Effect, chosen: Option<String>) -> pb::Effect {
    let (is_withdrawable, has_handler) = (chosen.is_some(), !effect.handler.is_empty());
    let name = match &chosen {
        _ if !call.uses_names => None,
        Some(key) => Some(Name::Global(key)),
        None => Some(Name::Local(&effect.name)).filter(|_| !effect.name.is_empty()),
    };

    if let Some(name) = name {
        let (derived, survives) = effect_key::named(call, position, effect, name);
        let (key, salt) = match chosen {
            Some(key) => (key, if has_handler { derived } else { String::new() }),
            None => (derived, String::new()),
        };
        let unchanged = if survives { Unchanged::KeyAndCause } else { Unchanged::Nothing }.into();
        return pb::Effect { key, salt, is_withdrawable, unchanged, ..pb::Effect::default() };
    }

    let derived = || effect_key::unnamed(call, position, effect);
    let needs_salt = is_withdrawable && call.situation.has_seeds && has_handler;
    pb::Effect {
        salt: if needs_salt { derived() } else { String::new() },
        key: chosen.unwrap_or_else(derived),
        is_withdrawable,
        has_stable_key: Some(is_withdrawable || call.cause.is_some() && call.counts_equal_effects),
        ..pb::Effect::default()
    }
}

fn withdraw(guest: &mut Guest<'_>, target: Span, key: Span) -> Result<(), HostError> {
    guest.begun()?;
    let (limits, bytes) = (guest.run.write_limits()?, target.bytes() + key.bytes());
    guest.meter.charge(cost::SEND.call + cost::SEND.byte * bytes)?;
    guest.may_reach("withdraw")?;
    let texts = [target.of(guest.memory)?, key.of(guest.memory)?];
    guest.run.count_write(bytes, limits)?;
    let [target, key] = texts.map(|text| str::from_utf8(text).unwrap_or_default().to_owned());
    let like = pb::Effect { target, key, is_withdrawn: true, ..pb::Effect::default() };
    guest.run.written.effects.push(like);
    Ok(())
}

/// The import `keep` in an alarm: names the timer from which the keys of effects are derived.
///
/// Seeds have no imports of their own: they use the imports of streams.
pub(super) fn name_cause(guest: &mut Guest<'_>, from: Span) -> Result<(), HostError> {
    guest.begun()?;
    guest.meter.charge(cost::RANDOM.call + cost::RANDOM.byte * from.bytes())?;
    if guest.run.call.export != Export::Alarm {
        return Err(bad_host_call("keep: only a stream or an alarm can call this"));
    }
    let cause = blake3::derive_key("balsa.timer.1", from.of(guest.memory)?);
    guest.run.call.cause = Some(Cause::new(cause));
    Ok(())
}

/// The import `kept` in a command: a seed, which only a call with the same cause gets again.
pub(super) fn seed(guest: &mut Guest<'_>, to: Span) -> Result<i32, HostError> {
    guest.begun()?;
    guest.meter.charge(cost::RANDOM.call)?;
    let call = &guest.run.call;
    let seed = match &call.cause {
        Some(cause) => {
            blake3::keyed_hash(&cause.hash, &[b"balsa.seed.1", call.salt.as_bytes()].concat())
        }
        None => blake3::keyed_hash(&call.context.random, &call.context.index.to_le_bytes()),
    };
    let to = to.of_mut(guest.memory)?;
    let fits = to.len().min(SEED_BYTES);
    to[..fits].copy_from_slice(&seed.as_bytes()[..fits]);
    Ok(SEED_BYTES as i32)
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
