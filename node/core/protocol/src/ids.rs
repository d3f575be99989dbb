//! Identifiers and hashes, each with a type of its own.

use std::fmt;
use std::str::FromStr;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A Raft node's identity: random, made once for a data directory and kept in its `node.meta`.
///
/// An ordinal or host name is *not* an identity: a volume that was lost and made anew has the same
/// name and an empty log, and must not be taken for the member that voted before. Shown as 16 hex
/// digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct NodeId(pub u64);

/// A cluster's identity: 16 random bytes, made by the node that bootstraps it. Shown as 32 hex
/// digits.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct ClusterId(pub [u8; 16]);

/// The blake3 hash of a module's uncompressed wasm bytes. Shown as 64 hex digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ModuleHash(pub [u8; 32]);

/// The rolling digest of everything applied so far; see `state_machine/digest.rs` for the formula.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Digest(pub [u8; 32]);

/// The blake3 hash of a log entry: its term, index and command. Shown as 64 hex digits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct EntryHash(pub [u8; 32]);

/// Text that is not an identifier.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("it does not have {digits} hex digits")]
pub struct NotHex {
    digits: usize,
}

impl NodeId {
    /// A new identity. Zero means "none" on the wire.
    pub fn random() -> Self {
        Self(rand::random_range(1..=u64::MAX))
    }
}

impl ClusterId {
    /// A new identity.
    pub fn random() -> Self {
        Self(rand::random())
    }

    /// A new identity for a cluster that is recovered from this one. Half of it is random, and the
    /// other half lets the old nodes tell it from that of an unrelated cluster.
    pub fn successor(self) -> Self {
        self.successor_like(Self::random())
    }

    /// Whether this is a [successor](Self::successor) of `old`.
    pub fn succeeds(self, old: Self) -> bool {
        old.successor_like(self) == self
    }

    /// The successor that has the first half of `other`.
    fn successor_like(self, Self(mut other): Self) -> Self {
        let hash = blake3::hash(&[&self.0[..], &other[..8]].concat());
        other[8..].copy_from_slice(&hash.as_bytes()[..8]);
        Self(other)
    }
}

impl ModuleHash {
    /// The hash of `wasm`.
    pub fn of(wasm: &[u8]) -> Self {
        Self(*blake3::hash(wasm).as_bytes())
    }
}

/// Lower-case hex digits of `bytes`.
pub fn hex(bytes: &[u8]) -> String {
    hex::encode(bytes)
}

/// The first 12 hex digits of a hash: enough for a table.
pub fn short(hash: &[u8]) -> String {
    hex(&hash[..hash.len().min(6)])
}

/// The bytes of pairs of hex digits.
pub fn unhex(text: &str) -> Option<Vec<u8>> {
    hex::decode(text).ok()
}

macro_rules! shown_as_hex {
    ($($name:ident),*) => {$(
        impl $name {
            /// See [`short`].
            pub fn short(&self) -> String {
                short(&self.0)
            }
        }
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&hex(&self.0))
            }
        }
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }
        impl TryFrom<&[u8]> for $name {
            type Error = std::array::TryFromSliceError;
            fn try_from(bytes: &[u8]) -> Result<Self, Self::Error> {
                bytes.try_into().map(Self)
            }
        }
        impl FromStr for $name {
            type Err = NotHex;
            fn from_str(text: &str) -> Result<Self, Self::Err> {
                let id = unhex(text).and_then(|bytes| Self::try_from(&bytes[..]).ok());
                id.ok_or(NotHex { digits: 2 * size_of::<Self>() })
            }
        }
    )*};
}
shown_as_hex!(ClusterId, ModuleHash, Digest, EntryHash);

/// Identifiers are text in files, too.
macro_rules! serde_as_text {
    ($($name:ident),*) => {$(
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }
        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
            }
        }
    )*};
}
serde_as_text!(NodeId, ClusterId, EntryHash);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl From<u64> for NodeId {
    fn from(id: u64) -> Self {
        Self(id)
    }
}

impl FromStr for NodeId {
    type Err = std::num::ParseIntError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        u64::from_str_radix(text, 16).map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_successor_is_new_and_succeeds_only_its_own_cluster() {
        let (old, unrelated) = (ClusterId::random(), ClusterId::random());
        let new = old.successor();
        assert!(new.succeeds(old) && new != old.successor());
        assert!(!new.succeeds(unrelated) && !old.succeeds(new) && !old.succeeds(old));
    }

    #[test]
    fn hex_is_read_back() {
        assert_eq!(unhex(&hex(b"\x00\xffbalsa")).as_deref(), Some(&b"\x00\xffbalsa"[..]));
        assert_eq!(unhex("0"), None);
        assert_eq!(unhex("zz"), None);
        assert_eq!(unhex("+f"), None);
    }
}
