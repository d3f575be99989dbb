//! The imports `send`, `send_keyed` and `withdraw`. They only collect: the state machine acts if
//! the command succeeds. Modules get the texts in this file, so they cannot change.

use balsa_protocol::command as pb;
use balsa_sdk::abi::{Effect, GRPC, Header};
use prost::Message;
use wasmtime::{Caller, Linker};

use super::invoke::reply;
use super::{ABI, Guest, Span, bad_host_call, cost, host};
use crate::fail_point::FailPoint;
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
    named: Option<Span>,
    buf: Span,
) -> Result<i64, HostError> {
    guest.begun()?;
    let limits = guest.run.write_limits()?;
    let bytes = encoded.bytes() + named.map_or(0, Span::bytes);
    guest.meter.charge(cost::SEND.call + cost::SEND.byte * bytes)?;
    guest.may_reach("send")?;
    let effect = checked(encoded.of(guest.memory)?);
    let named = named.map(|key| key.of(guest.memory)).transpose()?.map(Effect::named_key);
    let (effect, named) = match effect.and_then(|effect| Ok((effect, named.transpose()?))) {
        Ok(valid) => valid,
        Err(message) => {
            // Without details, it is encoded like a `google.rpc.Status`.
            let status = pb::Status { code: INVALID_ARGUMENT, message, ..pb::Status::default() };
            return reply(guest, INVALID_ARGUMENT, status.encode_to_vec(), buf);
        }
    };
    guest.run.count_write(bytes, limits)?;
    let (call, effects) = (&guest.run.call, &mut guest.run.written.effects);
    let (is_withdrawable, context) = (named.is_some(), &call.context);
    let derived = || key(call, effects.len() as u64, &effect);
    let needs_salt = named.is_some() && call.situation.has_seeds && !effect.handler.is_empty();
    let salt = if needs_salt { derived() } else { String::new() };
    let has_stable_key = named.is_some() || call.cause.is_some() && call.counts_equal_effects;
    let key = named.unwrap_or_else(derived);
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
        is_withdrawable,
        salt,
        has_stable_key: Some(has_stable_key),
        ..pb::Effect::default()
    });
    reply(guest, 0, key.into_bytes(), buf)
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

/// A UUID of version 4, which some services insist on. Each call has its own random bytes.
///
/// A restore can bring back a timer or a handler that has run. If that asks for the same request
/// again, it gets the same key, so that the target does not act twice. So does a lost command that
/// its client retries, if it asks for the same [kind](kind_of) of request.
fn key(call: &Call, position: u64, effect: &Effect) -> String {
    let mut bytes = match &call.cause {
        Some(cause) if cause.is_command => {
            let kind = kind_of(effect);
            hash(call, cause.count(hash(call, 0, &kind)), &kind)
        }
        Some(cause) if call.counts_equal_effects && !FailPoint::KeyByPosition.is_on() => {
            hash(call, cause.count(hash(call, 0, effect)), effect)
        }
        _ => hash(call, position, effect),
    };

    (bytes[6], bytes[8]) = (bytes[6] & 0x0f | 0x40, bytes[8] & 0x3f | 0x80);
    let hex = blake3::Hash::from(bytes).to_hex();
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..32]].join("-")
}

/// What a command asks for again when it runs with new ids and a new time: the target, the method,
/// and the parts of the path without a digit. A path of gRPC has no ids.
fn kind_of(effect: &Effect) -> Effect {
    let path = effect.path.split('?').take(1).flat_map(|path| path.split('/'));
    let is_id = |part: &str| effect.method != GRPC && part.contains(|it: char| it.is_ascii_digit());
    let words: Vec<_> = path.filter(|part| !is_id(part)).collect();
    Effect {
        target: effect.target.clone(),
        method: effect.method.clone(),
        path: words.join("/"),
        ..Effect::default()
    }
}

fn hash(call: &Call, position: u64, effect: &Effect) -> [u8; 32] {
    let base = call.cause.as_ref().map_or(&call.context.random, |cause| &cause.hash);
    let mut hasher = blake3::Hasher::new_keyed(base);
    hasher.update(b"balsa.effect.1").update(&position.to_le_bytes());
    if call.cause.is_some() {
        let Effect { target, method, path, headers, body, .. } = effect;
        let headers = headers.iter().flat_map(|header| [&header.name, &header.value]);
        let texts = [target, method, path].into_iter().chain(headers).map(String::as_bytes);
        for part in texts.chain([&body[..]]) {
            hasher.update(&(part.len() as u64).to_le_bytes()).update(part);
        }
    } else {
        hasher.update(&call.context.index.to_le_bytes());
    }
    hasher.finalize().into()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_key_of_a_handlers_effect_depends_on_all_that_the_target_gets() {
        let call = Call { cause: Some(Cause::new([7; 32])), ..Call::none() };
        let changes: [fn(&mut Effect); 8] = [
            |_| (),
            |it| it.target = "a".into(),
            |it| it.method = "a".into(),
            |it| it.path = "a".into(),
            |it| it.headers.push(Header { name: "a".into(), value: String::new() }),
            |it| it.headers.push(Header { name: String::new(), value: "a".into() }),
            |it| it.body = "a".into(),
            |it| (it.handler, it.tag) = ("a".into(), "a".into()),
        ];
        let keys = changes.map(|change| {
            let mut effect = Effect::default();
            change(&mut effect);
            key(&call, 0, &effect)
        });
        assert_eq!((BTreeSet::from_iter(&keys).len(), &keys[7]), (7, &keys[0]));
    }

    #[test]
    fn the_key_of_a_commands_effect_depends_on_no_id_or_time_and_on_no_other_kind_of_request() {
        let last_key = |requests: &[(&str, &str)]| {
            let call = Call { cause: Some(Cause::of_command([7; 32])), ..Call::none() };
            let send = |(position, (path, body)): (u64, &(&str, &str))| {
                let (path, body) = ((*path).into(), body.as_bytes().to_vec().into());
                key(&call, position, &Effect { path, body, ..Effect::default() })
            };
            (0..).zip(requests).map(send).collect::<Vec<_>>().pop()
        };
        let first = last_key(&[("/orders/17/charge?at=1", "order 17")]);
        assert_eq!(last_key(&[("/customers", ""), ("/orders/90/charge", "order 90")]), first);
        assert_ne!(last_key(&[("/orders/17/refund?at=1", "order 17")]), first);
        assert_ne!(last_key(&[("/orders/17/charge", ""), ("/orders/18/charge", "")]), first);
    }

    #[test]
    fn only_equal_requests_count_for_a_new_module_also_across_its_calls() {
        let keys = |counts_equal_effects, paths: &str| -> Vec<_> {
            let mut cause = Cause::new([7; 32]);
            let in_own_call = |(position, path): (u64, char)| {
                cause.pass_to_module("callee");
                let call =
                    Call { cause: Some(cause.clone()), counts_equal_effects, ..Call::none() };
                key(&call, position, &Effect { path: path.into(), ..Effect::default() })
            };
            (0..).zip(paths.chars()).map(in_own_call).collect()
        };
        assert_eq!(keys(true, "abcb")[1..], keys(true, "bcb"));
        assert_eq!(BTreeSet::from_iter(keys(true, "abcb")).len(), 4);
        assert_ne!(keys(false, "ab")[1..], keys(false, "b"));
    }
}
