//! Values of an [`Item`](crate::Item) or a [`Map`](crate::Map): protobuf messages, optionally with
//! a version.
//!
//! Adding a field to a message does not affect stored values. Other changes, such as a new meaning
//! of a field, need a conversion. A migration converts all values before the module serves again.
//! [`Map::versioned`](crate::Map::versioned) and [`Versioned`] convert each value when it is read,
//! so the module keeps serving.
//!
//! The version is stored as a field of the message, with a number that `.proto` files cannot use:
//! [`VERSION_FIELD`]. A value without the field has version 0. A value with a version that the
//! module does not know is an error, also if it is not read as [`Versioned`].

use std::ops::{Deref, DerefMut};

use prost::Message;
use prost::bytes::{Buf, Bytes};
use prost::encoding::{encode_varint, encoded_len_varint};

use crate::outlined;
use crate::status::Status;

/// A value that can be stored. Implemented for all protobuf messages of prost, which include `u64`,
/// `i64`, `u32`, `i32`, `bool`, `f32`, `f64`, `String`, `Vec<u8>`, `Bytes` and `()`, and for
/// [`Versioned`] messages.
pub trait Value: Sized {
    /// The version that values are stored with.
    #[doc(hidden)]
    const STORED_VERSION: u32 = 0;
    /// The highest one that can be read.
    #[doc(hidden)]
    const READABLE_VERSION: u32 = 0;

    /// Encodes the value.
    fn to_stored(&self) -> Vec<u8>;

    /// Decodes a stored value.
    fn from_stored(stored: Bytes) -> Result<Self, Status>;
}

impl<M: Message + Default> Value for M {
    fn to_stored(&self) -> Vec<u8> {
        self.encode_to_vec()
    }

    fn from_stored(mut stored: Bytes) -> Result<Self, Status> {
        if stored.starts_with(&VERSION_TAG) {
            take_known_version(&mut stored, 0)?;
        }
        outlined::decode(stored).map_err(|error| undecodable(&error))
    }
}

/// Not generic, so a module contains it only once.
#[cold]
#[inline(never)]
fn undecodable(error: &prost::DecodeError) -> Status {
    Status::data_loss(format!("the stored value does not decode: {error}"))
}

/// A message that can be converted from older stored versions.
///
/// ```
/// use balsa_sdk::prost::{self, Message};
/// use balsa_sdk::{Bytes, Map, Status, Upgrade, Value, Versioned};
///
/// /// The value until now, which has version 0.
/// #[derive(Clone, PartialEq, Message)]
/// struct OldLease {
///     #[prost(uint64, tag = "1")]
///     expires_s: u64,
/// }
///
/// #[derive(Clone, PartialEq, Message)]
/// struct Lease {
///     #[prost(uint64, tag = "1")]
///     expires_ms: u64,
/// }
///
/// impl Upgrade for Lease {
///     const VERSION: u32 = 1;
///
///     fn upgrade(version: u32, stored: Bytes) -> Result<Self, Status> {
///         match version {
///             0 => {
///                 let old = OldLease::from_stored(stored)?;
///                 Ok(Self { expires_ms: old.expires_s * 1000 })
///             }
///             _ => Err(Status::data_loss(format!("unknown version {version}"))),
///         }
///     }
/// }
///
/// // This was a Map<String, OldLease>.
/// const LEASES: Map<String, Versioned<Lease>> = Map::new("leases");
///
/// let mut host = balsa_sdk::testing::Host::new();
/// let old = Map::<String, OldLease>::new("leases");
/// host.change(|ctx| old.insert(ctx, "a", &OldLease { expires_s: 7 })).unwrap();
/// let lease = host.read(|ctx| LEASES.get(ctx, "a")).unwrap().unwrap();
/// assert_eq!(lease.expires_ms, 7000);
/// ```
pub trait Upgrade: Message + Default {
    /// The current version, from 1. Increment it when the meaning of stored values changes.
    const VERSION: u32;

    /// The highest version that [`upgrade`](Self::upgrade) can convert. Raise it in a module that
    /// operators must be able to go back to from one with that version.
    const NEWEST_VERSION: u32 = Self::VERSION;

    /// Converts a value that was stored with another version. Values without a version have
    /// version 0.
    fn upgrade(version: u32, stored: Bytes) -> Result<Self, Status>;
}

/// A value that is stored with its version, and converted when it is read. See [`Upgrade`].
///
/// For a map whose values keep their type, [`Map::versioned`](crate::Map::versioned) is shorter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Versioned<T>(pub T);

/// The number of the field with the version. Protobuf reserves 19000 to 19999, so no `.proto` can
/// use it.
pub const VERSION_FIELD: u32 = 19_000;

/// The encoded tag of this field, a varint. It comes before all other fields.
const VERSION_TAG: [u8; 3] = {
    let tag = VERSION_FIELD << 3;
    [tag as u8 | 0x80, (tag >> 7) as u8 | 0x80, (tag >> 14) as u8]
};

impl<T: Upgrade> Value for Versioned<T> {
    const STORED_VERSION: u32 = T::VERSION;
    const READABLE_VERSION: u32 =
        if T::NEWEST_VERSION > T::VERSION { T::NEWEST_VERSION } else { T::VERSION };

    fn to_stored(&self) -> Vec<u8> {
        let version = u64::from(T::VERSION);
        let len = VERSION_TAG.len() + encoded_len_varint(version) + self.0.encoded_len();
        let mut stored = Vec::with_capacity(len);
        stored.extend_from_slice(&VERSION_TAG);
        encode_varint(version, &mut stored);
        self.0.encode(&mut stored).expect("a Vec takes everything");
        stored
    }

    fn from_stored(mut stored: Bytes) -> Result<Self, Status> {
        match take_known_version(&mut stored, Self::READABLE_VERSION)? {
            version if version == T::VERSION => T::from_stored(stored).map(Self),
            version => T::upgrade(version, stored).map(Self),
        }
    }
}

/// Puts the field with the version before an encoded value.
pub(crate) fn with_version(version: u32, encoded: &[u8]) -> Vec<u8> {
    let mut stored = Vec::with_capacity(VERSION_TAG.len() + 1 + encoded.len());
    stored.extend_from_slice(&VERSION_TAG);
    encode_varint(version.into(), &mut stored);
    stored.extend_from_slice(encoded);
    stored
}

/// Like [`take_version`], but fails above the version `known`.
#[inline(never)]
pub(crate) fn take_known_version(stored: &mut Bytes, known: u32) -> Result<u32, Status> {
    match take_version(stored)? {
        version if version <= known.into() => Ok(version as u32),
        newer => Err(from_the_future(newer, known)),
    }
}

/// Removes the version from the start of a stored value. Returns 0 if there is none.
pub(crate) fn take_version(stored: &mut Bytes) -> Result<u64, Status> {
    if !stored.starts_with(&VERSION_TAG) {
        return Ok(0);
    }
    stored.advance(VERSION_TAG.len());
    // The decoder of prost would add a kilobyte to each module.
    let mut version = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let Ok(byte) = stored.try_get_u8() else { break };
        version |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(version);
        }
    }
    Err(Status::data_loss("the version of the stored value does not decode"))
}

#[cold]
#[inline(never)]
fn from_the_future(found: u64, known: u32) -> Status {
    Status::failed_precondition(format!(
        "the stored value has version {found}, and this module reads up to {known}: a newer module \
         wrote it"
    ))
}

impl<T> Deref for Versioned<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> DerefMut for Versioned<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.0
    }
}

impl<T> From<T> for Versioned<T> {
    fn from(value: T) -> Self {
        Self(value)
    }
}

#[cfg(test)]
mod tests {
    use prost::bytes::Bytes;

    use super::*;
    use crate::status::Code;

    #[derive(Clone, PartialEq, Message)]
    struct Price {
        #[prost(uint64, tag = "1")]
        cents: u64,
    }

    impl Upgrade for Price {
        const VERSION: u32 = 200;

        fn upgrade(version: u32, stored: Bytes) -> Result<Self, Status> {
            let old = Self::from_stored(stored)?;
            Ok(Self { cents: if version == 0 { old.cents * 100 } else { old.cents } })
        }
    }

    fn with_version(version: u64, cents: u64) -> Bytes {
        let mut stored = VERSION_TAG.to_vec();
        encode_varint(version, &mut stored);
        stored.extend(Price { cents }.encode_to_vec());
        stored.into()
    }

    #[test]
    fn a_versioned_value_is_still_a_message_of_its_type() {
        let stored = Versioned(Price { cents: 5 }).to_stored();
        assert_eq!(stored, with_version(200, 5));
        assert_eq!(Price::decode(stored.as_slice()).unwrap(), Price { cents: 5 });
        assert_eq!(
            Versioned::<Price>::from_stored(stored.into()),
            Ok(Versioned(Price { cents: 5 }))
        );
    }

    #[test]
    fn the_tag_is_what_prost_writes_for_that_field() {
        let mut tag = Vec::new();
        prost::encoding::encode_key(VERSION_FIELD, prost::encoding::WireType::Varint, &mut tag);
        assert_eq!(tag, VERSION_TAG);
    }

    #[test]
    fn a_value_without_a_version_has_version_0() {
        let stored = Price { cents: 5 }.to_stored();
        assert_eq!(Versioned::<Price>::from_stored(stored.into()).unwrap().cents, 500);
        assert_eq!(Versioned::<Price>::from_stored(with_version(3, 5)).unwrap().cents, 5);
    }

    #[test]
    fn a_value_with_a_version_is_never_read_as_one_without() {
        let error = Price::from_stored(with_version(1, 2000)).unwrap_err();
        assert!(error.message().contains("version 1, and this module reads up to 0"), "{error}");
        assert!(u64::from_stored(with_version(1, 2000)).is_err());
    }

    #[test]
    fn a_value_of_a_newer_module_is_refused() {
        let error = Versioned::<Price>::from_stored(with_version(201, 5)).unwrap_err();
        assert_eq!(error.code(), Code::FailedPrecondition);
        assert!(
            error.message().contains("version 201") && error.message().contains("up to 200"),
            "{error}"
        );
        let error = Versioned::<Price>::from_stored(with_version(u64::MAX, 5)).unwrap_err();
        assert!(
            error.message().contains(&u64::MAX.to_string())
                && error.message().contains("up to 200"),
            "{error}"
        );
        assert!(Versioned::<Price>::from_stored(VERSION_TAG.to_vec().into()).is_err());
    }
}
