//! The idempotency keys of effects.
//!
//! A key is a hash of the effect's name and of the call's [cause](crate::wasm::Cause). So a call that
//! runs again after a restore gives each effect its first key, whatever the requests and their
//! order. Modules from before SDK 0.7.0 give no names, and [their keys](unnamed) are only guessed.

use balsa_sdk::abi::{Effect, GRPC};

use crate::fail_point::FailPoint;
use crate::wasm::call::Call;
use crate::wasm::has_new_id;

/// What an author has called an effect.
#[derive(Debug, Clone, Copy)]
pub(super) enum Name<'a> {
    /// It is unique within its call.
    Local(&'a str),
    /// The target gets this key. The derived key only tells the causes of handlers apart.
    Global(&'a str),
}

/// The key of the effect at `position` in its call, and whether the key survives a restore.
pub(super) fn named(call: &Call, position: u64, effect: &Effect, name: Name<'_>) -> (String, bool) {
    let Some(cause) = &call.cause else {
        return (uuid(hash(call, position, effect)), false);
    };
    let (kind, name) = match name {
        _ if FailPoint::KeyByPosition.is_on() => ("balsa.name.1", ""),
        Name::Local(name) => ("balsa.name.1", name),
        Name::Global(key) => ("balsa.key.1", key),
    };
    let mut hasher = blake3::Hasher::new_keyed(&cause.of_module);
    for part in [kind, &call.salt, name] {
        hasher.update(&(part.len() as u64).to_le_bytes()).update(part.as_bytes());
    }
    if FailPoint::KeyByRequest.is_on() {
        hasher.update(&hash(call, 0, effect));
    }

    // Each call of a callee may use the name. Only their order then tells the effects apart.
    let earlier = cause.count_name(hasher.finalize().into());
    let survives = earlier == 0 && !has_new_id(name.as_bytes(), &call.situation.gaps);
    (uuid(hasher.update(&earlier.to_le_bytes()).finalize().into()), survives)
}

/// The key of an effect without a name. Without a cause, each call has its own random bytes.
///
/// A timer or a handler that runs again gets the same key if it asks for the same request. So does
/// a lost command that its client retries, if it asks for the same [kind](kind_of) of request.
pub(super) fn unnamed(call: &Call, position: u64, effect: &Effect) -> String {
    uuid(match &call.cause {
        Some(cause) if cause.is_command => {
            let kind = kind_of(effect);
            hash(call, cause.count(hash(call, 0, &kind)), &kind)
        }
        Some(cause) if call.counts_equal_effects => {
            hash(call, cause.count(hash(call, 0, effect)), effect)
        }
        _ => hash(call, position, effect),
    })
}

/// A UUID of version 4, which some services insist on.
fn uuid(mut bytes: [u8; 32]) -> String {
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

    use balsa_sdk::abi::Header;

    use super::*;
    use crate::wasm::Cause;

    #[test]
    fn each_call_of_a_callee_gives_a_name_its_own_key_whatever_else_was_sent_or_undone() {
        // Each letter is a call that uses it as a name. After a capital letter, the call fails.
        let keys = |names: &str| -> Vec<_> {
            let mut cause = Cause::of_command([7; 32]);
            cause.pass_to("callee", None);
            let in_own_call = |name: char| {
                let (used, call) =
                    (cause.used_names(), Call { cause: Some(cause.clone()), ..Call::none() });
                let key = named(
                    &call,
                    0,
                    &Effect::default(),
                    Name::Local(&name.to_lowercase().to_string()),
                );
                if name.is_uppercase() {
                    used.restore();
                }
                name.is_lowercase().then_some(key)
            };
            names.chars().filter_map(in_own_call).collect()
        };
        let all = keys("abb");
        assert_eq!(BTreeSet::from_iter(all.iter().map(|(key, _)| key)).len(), 3);
        assert_eq!(Vec::from_iter(all.iter().map(|(_, survives)| *survives)), [true, true, false]);
        assert_eq!(keys("Bba"), [all[1].clone(), all[0].clone()]);
    }

    #[test]
    fn handlers_of_effects_with_one_chosen_key_give_a_name_different_keys() {
        let key = |salt: &str| {
            let call = Call { cause: Some(Cause::new([7; 32])), salt: salt.into(), ..Call::none() };
            named(&call, 0, &Effect::default(), Name::Local("pay")).0
        };
        assert_ne!(key("first"), key("second"));
    }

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
            unnamed(&call, 0, &effect)
        });
        assert_eq!((BTreeSet::from_iter(&keys).len(), &keys[7]), (7, &keys[0]));
    }

    #[test]
    fn the_key_of_a_commands_effect_depends_on_no_id_or_time_and_on_no_other_kind_of_request() {
        let last_key = |requests: &[(&str, &str)]| {
            let call = Call { cause: Some(Cause::of_command([7; 32])), ..Call::none() };
            let send = |(position, (path, body)): (u64, &(&str, &str))| {
                let (path, body) = ((*path).into(), body.as_bytes().to_vec().into());
                unnamed(&call, position, &Effect { path, body, ..Effect::default() })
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
                cause.pass_to("callee", None);
                let call =
                    Call { cause: Some(cause.clone()), counts_equal_effects, ..Call::none() };
                unnamed(&call, position, &Effect { path: path.into(), ..Effect::default() })
            };
            (0..).zip(paths.chars()).map(in_own_call).collect()
        };
        assert_eq!(keys(true, "abcb")[1..], keys(true, "bcb"));
        assert_eq!(BTreeSet::from_iter(keys(true, "abcb")).len(), 4);
        assert_ne!(keys(false, "ab")[1..], keys(false, "b"));
    }
}
