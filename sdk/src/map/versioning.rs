//! The version of a map's values, and the function that converts values of other versions.
//!
//! The stored bytes are those of [`Versioned`](crate::Versioned). But the version belongs to the
//! map, not to the type of its values, so the code that uses the map does not change.

use std::mem::transmute;

use prost::Message;
use prost::bytes::Bytes;

use super::Map;
use crate::fields::Fields;
use crate::status::Status;
use crate::value::{Value, take_known_version, with_version};

type Convert<V> = fn(u32, V) -> Result<V, Status>;
/// Takes a [`Convert`] without its types, a version, and an encoded value of that version.
type ConvertEncoded = fn(fn(), u32, Bytes) -> Result<Bytes, Status>;

/// What [`Map::versioned`] was given. It works on bytes, so that a declaration can hold it.
#[doc(hidden)]
#[derive(Debug, Clone, Copy)]
pub struct Versioning {
    /// The version that values are stored with.
    pub(crate) version: u32,
    /// The highest version that can be read.
    pub(crate) newest: u32,
    /// The module's function, without its types.
    convert: fn(),
    /// Calls `convert` with an encoded value, and encodes the result.
    upgrade: ConvertEncoded,
    /// Through this pointer, a module without versioned maps contains none of their code.
    code: &'static Code,
}

#[derive(Debug)]
struct Code {
    current: fn(&Versioning, Bytes) -> Result<Bytes, Status>,
    stamp: fn(u32, &[u8]) -> Vec<u8>,
}

impl Versioning {
    #[allow(unsafe_code)]
    const fn new<V: Value>(version: u32, convert: Convert<V>) -> Self {
        Self {
            version,
            newest: version,
            // SAFETY: it is only called in the next field, with its own type.
            convert: unsafe { transmute::<Convert<V>, fn()>(convert) },
            upgrade: |convert, version, encoded| {
                // SAFETY: that is the type which it had.
                let convert = unsafe { transmute::<fn(), Convert<V>>(convert) };
                Ok(convert(version, V::from_stored(encoded)?)?.to_stored().into())
            },
            code: &Code { current, stamp },
        }
    }

    /// Returns the encoded value in its current form, without the field that has its version.
    pub(crate) fn current(&self, stored: Bytes) -> Result<Bytes, Status> {
        (self.code.current)(self, stored)
    }

    /// Returns the bytes to store for an encoded value in the current form.
    pub(crate) fn stamp(&self, encoded: &[u8]) -> Vec<u8> {
        (self.code.stamp)(self.version, encoded)
    }
}

fn current(versioning: &Versioning, mut stored: Bytes) -> Result<Bytes, Status> {
    match take_known_version(&mut stored, versioning.newest)? {
        version if version == versioning.version => Ok(stored),
        version => (versioning.upgrade)(versioning.convert, version, stored),
    }
}

/// Version 0 is not stored, so that a module without versions can read the value.
fn stamp(version: u32, encoded: &[u8]) -> Vec<u8> {
    if version == 0 { encoded.to_vec() } else { with_version(version, encoded) }
}

/// Decodes a stored value of a map, and converts it if it has another version.
pub(super) fn decode<V: Value>(
    versioning: Option<&Versioning>,
    mut stored: Bytes,
) -> Result<V, Status> {
    if let Some(versioning) = versioning {
        stored = versioning.current(stored)?;
    }
    V::from_stored(stored)
}

/// The same for some fields. A conversion still gets the whole value.
pub(super) fn select<V: Message + Default, T>(
    versioning: Option<&Versioning>,
    mut stored: Bytes,
    fields: &Fields<V, T>,
) -> Result<T, Status> {
    if let Some(versioning) = versioning {
        stored = versioning.current(stored)?;
    }
    fields.decode(stored)
}

impl<K, V: Message + Default> Map<K, V> {
    /// Changes the stored values while the module serves. The code that reads and writes the map
    /// stays as it is.
    ///
    /// From now on, values are stored with `version`; earlier ones have version 0. Each read passes
    /// a value of another version to `convert`, with the number of that version. If the map is in
    /// [`collections!`](crate::collections!), nodes also rewrite all older values in the
    /// background.
    ///
    /// ```
    /// use balsa_sdk::Map;
    ///
    /// const IN_EUROS: Map<String, u64> = Map::new("prices");
    /// // The next version of the module has cents.
    /// const PRICES: Map<String, u64> =
    ///     Map::new("prices").versioned(1, |_, euros| Ok(euros * 100));
    ///
    /// let mut host = balsa_sdk::testing::Host::new();
    /// host.change(|ctx| IN_EUROS.insert(ctx, "tea", &3)).unwrap();
    /// host.change(|ctx| PRICES.insert(ctx, "cake", &250)).unwrap();
    /// assert_eq!(host.read(|ctx| PRICES.get(ctx, "tea")), Ok(Some(300)));
    /// assert_eq!(host.read(|ctx| PRICES.get(ctx, "cake")), Ok(Some(250)));
    /// ```
    ///
    /// `convert` can run many times for one row, so its result must depend only on its arguments.
    /// If it fails, so does the read. It gets the old value decoded as `V`, so the old fields must
    /// keep their numbers and types, which nodes check. For another type, use
    /// [`Versioned`](crate::Versioned) values.
    pub const fn versioned(self, version: u32, convert: fn(u32, V) -> Result<V, Status>) -> Self {
        Self { versioning: Some(Versioning::new(version, convert)), ..self }
    }

    /// Says that the function of [`versioned`](Self::versioned) also converts values of later
    /// versions, up to `version`. Release that first, so that operators can roll back to it:
    ///
    /// ```
    /// # use balsa_sdk::Map;
    /// // It writes euros, and can read the cents of the next release.
    /// const PRICES: Map<String, u64> =
    ///     Map::new("prices").versioned(0, |_, cents| Ok(cents / 100)).newest_version(1);
    /// ```
    ///
    /// # Panics
    /// Unless it follows `versioned`, or if `version` is below the map's own. In a constant, this
    /// is a compile error.
    pub const fn newest_version(self, version: u32) -> Self {
        let Some(versioning) = self.versioning else {
            panic!("`newest_version` must follow `versioned`");
        };
        assert!(version >= versioning.version, "`newest_version` is below the map's own version");
        Self { versioning: Some(Versioning { newest: version, ..versioning }), ..self }
    }
}

impl<K, V: Value> Map<K, V> {
    /// The value in one of its rows.
    pub(crate) fn decode(&self, stored: Bytes) -> Result<V, Status> {
        decode(self.versioning.as_ref(), stored)
    }

    /// The bytes to store for a value.
    pub(crate) fn encode(&self, value: &V) -> Vec<u8> {
        let encoded = value.to_stored();
        match &self.versioning {
            Some(versioning) => versioning.stamp(&encoded),
            None => encoded,
        }
    }

    /// The version that values are stored with, whether the map or their type has it.
    pub(super) fn stored_version(&self) -> u32 {
        self.versioning.map_or(V::STORED_VERSION, |versioning| versioning.version)
    }
}
