//! Idempotency keys that contain their time.

/// The 16 bytes of a UUIDv7. Our own parser: what counts as one must not change with a library.
pub(super) fn uuid_v7(text: &str) -> Option<[u8; 16]> {
    let text = text.as_bytes();
    let is_hyphen = |at: usize| matches!(at, 8 | 13 | 18 | 23);
    if text.len() != 36 || (0..36).any(|at| is_hyphen(at) != (text[at] == b'-')) {
        return None;
    }
    let mut digits =
        text.iter().filter(|byte| **byte != b'-').map(|byte| char::from(*byte).to_digit(16));
    let mut id = [0; 16];
    for byte in &mut id {
        *byte = (digits.next()?? << 4 | digits.next()??) as u8;
    }
    let (version, variant) = (id[6] >> 4, id[8] >> 6);
    (version == 7 && variant == 0b10).then_some(id)
}

/// The idempotency key of command `number` in a stream with this `key`. If that is a UUIDv7, so is
/// the result, with the same timestamp. Otherwise, the result is up to 21 bytes longer.
pub fn key_in_stream(key: &str, number: u64) -> String {
    /// All bits but those of the time, the version and the variant.
    const RANDOM: u128 = 0x0fff_3fff_ffff_ffff_ffff;
    let Some(id) = uuid_v7(key) else { return format!("{key}/{number}") };
    let hash = blake3::hash(&[&id[..], &number.to_le_bytes()].concat());
    let random = hash.as_bytes().first_chunk().map_or(0, |bytes| u128::from_le_bytes(*bytes));
    let id = format!("{:032x}", u128::from_be_bytes(id) & !RANDOM | random & RANDOM);
    [&id[..8], &id[8..12], &id[12..16], &id[16..20], &id[20..]].join("-")
}

/// The place of command `number` in a stream with this `key`, or 0 if that key is no UUIDv7.
///
/// The [keys](key_in_stream) of a stream look random, and all have one time. Places count up, so the
/// state can store the keys of neighbours together. Each attempt of a command has the same place.
pub fn place_in_stream(key: &str, caller: &str, number: u64) -> u64 {
    let Some(id) = uuid_v7(key) else { return 0 };
    let hash = blake3::Hasher::new().update(&id).update(caller.as_bytes()).finalize();
    let random = u64::from_le_bytes(*hash.as_bytes().first_chunk().expect("it has 32 bytes"));
    (random << 16 >> 2 | 1 << 62).wrapping_add(number)
}

/// When the UUIDv7 was made, if `key` is one in double quotes, or the [`key_in_stream`] of that.
pub fn quoted_key_ms(key: &str) -> Option<u64> {
    let (id, rest) = key.strip_prefix('"')?.split_once('"')?;
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|it| it.is_ascii_digit());
    let is_whole = rest.is_empty() || rest.strip_prefix('/').is_some_and(is_number);
    uuid_v7(id).filter(|_| is_whole).as_ref().map(minted_ms)
}

/// When a UUIDv7 was made: its first 48 bits.
pub(super) fn minted_ms(id: &[u8; 16]) -> u64 {
    id[..6].iter().fold(0, |time, byte| time << 8 | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Our parser agrees with the `uuid` crate about hyphenated UUIDs.
        #[test]
        fn a_uuid_v7_is_recognized(bytes: [u8; 16]) {
            let id = uuid::Uuid::from_bytes(bytes);
            let is_v7 = id.get_version_num() == 7 && id.get_variant() == uuid::Variant::RFC4122;
            let expected = is_v7.then_some(bytes);
            prop_assert_eq!(uuid_v7(&id.hyphenated().to_string()), expected);
            prop_assert_eq!(uuid_v7(&id.hyphenated().to_string().to_uppercase()), expected);
        }

        #[test]
        fn the_time_of_a_uuid_v7_is_read(millis in 0u64..1 << 48, random: [u8; 10]) {
            let id = uuid::Builder::from_unix_timestamp_millis(millis, &random).into_uuid();
            let parsed = uuid_v7(&id.to_string()).unwrap();
            prop_assert_eq!(minted_ms(&parsed), millis);
        }

        #[test]
        fn the_keys_of_a_stream_have_its_time(millis in 0u64..1 << 48, random: [u8; 10]) {
            let key = uuid::Builder::from_unix_timestamp_millis(millis, &random).into_uuid();
            let keys: std::collections::BTreeSet<_> =
                (0..100).map(|number| key_in_stream(&key.to_string(), number)).collect();
            prop_assert_eq!(keys.len(), 100);
            for key in keys {
                prop_assert_eq!(minted_ms(&uuid_v7(&key).unwrap()), millis);
            }
        }

        /// All that a client can send is a key of one kind or the other.
        #[test]
        fn text_that_is_no_uuid_v7_is_opaque(text in "\\PC{0,40}") {
            prop_assert_eq!(uuid_v7(&text), None);
        }
    }

    #[test]
    fn other_forms_of_a_uuid_are_opaque() {
        for text in [
            "0192f0c17a8b7cdeaf00112233445566",
            "{0192f0c1-7a8b-7cde-af00-112233445566}",
            "urn:uuid:0192f0c1-7a8b-7cde-af00-112233445566",
            "0192f0c1-7a8b-4cde-af00-112233445566",
            "0192f0c1-7a8b-7cde-cf00-112233445566",
            "0192f0c1-7a8b-7cde-af00-11223344556g",
        ] {
            assert_eq!(uuid_v7(text), None, "{text}");
        }
        assert!(uuid_v7("0192f0c1-7a8b-7cde-af00-112233445566").is_some());
    }
}
