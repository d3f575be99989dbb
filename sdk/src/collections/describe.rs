//! One collection of a declaration, with its types as constants.

#![allow(missing_docs)]

use std::fmt;
use std::marker::PhantomData;

use prost::bytes::Bytes;

use super::Upkeep;
use crate::abi::Kind;
use crate::context::Context;
use crate::key::KeyType;
use crate::map::{Due, Rebuild, Versioning};
use crate::name;
use crate::scan::Range;
use crate::status::Status;
use crate::value::{Value, Versioned};

/// The package and the name of a protobuf message. Both are empty if they are not known.
type MessageName = (&'static str, &'static str);

/// An element of [`collections!`](crate::collections!). [`abi::Collection`](crate::abi::Collection)
/// describes most fields.
#[doc(hidden)]
#[derive(Clone, Copy)]
pub struct Collection {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    pub(crate) key: KeyType,
    pub(crate) value: MessageName,
    pub(crate) version: u32,
    pub(crate) newest: u32,
    pub(crate) map: &'static str,
    pub(crate) unique: bool,
    pub(crate) running: bool,
    pub(crate) keyed: bool,
    pub(crate) job: bool,
    pub(crate) keeps_type: bool,
    /// Of a single timer: it recurs once it is set.
    pub(crate) recurs: bool,
    /// Of a map: how many it keeps up to date.
    pub(crate) indexes: usize,
    pub(crate) code: Code,
    #[cfg(all(feature = "dynamic", target_arch = "wasm32"))]
    pub(crate) owner: usize,
}

/// What the SDK runs for a collection by itself. A module contains only what it declares.
#[derive(Clone, Copy)]
pub(crate) enum Code {
    None,
    /// Converts a stored value to the current version.
    Rewrite(fn(Bytes) -> Result<Vec<u8>, Status>),
    /// The same for a map that has the version itself. That can be 0, which needs no rewrite.
    Convert(Versioning),
    Index(&'static dyn Rebuild, &'static Upkeep),
    Handler(&'static dyn Due),
    Feed {
        keep: u64,
        record: RecordChange,
    },
}

/// Takes the name of a feed, how many changes it keeps, and the key and value of an entry.
type RecordChange = fn(&mut Context, &'static str, u64, &[u8], Option<&[u8]>);

impl Collection {
    /// One without values.
    pub(crate) const fn new(name: &'static str, kind: Kind, key: KeyType) -> Self {
        Self {
            name,
            kind,
            key,
            value: ("", ""),
            version: 0,
            newest: 0,
            map: "",
            unique: false,
            running: false,
            keyed: false,
            job: false,
            keeps_type: false,
            recurs: false,
            indexes: 0,
            code: Code::None,
            #[cfg(all(feature = "dynamic", target_arch = "wasm32"))]
            owner: 0,
        }
    }

    /// The same with values of type `V`.
    pub(crate) const fn of<V: Value>(self, value: MessageName) -> Self {
        let is_rewritten = V::STORED_VERSION > 0 && matches!(self.kind, Kind::Item | Kind::Map);
        let rewrite = |stored| Ok(V::from_stored(stored)?.to_stored());
        Self {
            value,
            version: V::STORED_VERSION,
            newest: V::READABLE_VERSION,
            code: if is_rewritten { Code::Rewrite(rewrite) } else { Code::None },
            ..self
        }
    }

    /// Whether it can have values of an earlier version, which nodes rewrite.
    pub(super) fn is_rewritten(&self) -> bool {
        self.version > 0 && matches!(self.code, Code::Rewrite(_) | Code::Convert(_))
    }

    /// Whether it uses the item with its name, and the map.
    pub(super) const fn places(&self) -> (bool, bool) {
        match self.kind {
            Kind::Item => (true, false),
            Kind::Versions | Kind::Feed => (true, true),
            _ => (false, true),
        }
    }

    /// Whether this state key is one of its own.
    #[inline]
    pub(super) fn has(&self, stored_key: &[u8]) -> bool {
        // These two bytes rule out most collections, and each write looks at many.
        matches!(stored_key.get(self.name.len()), Some(&(name::ITEM | name::MAP)))
            && stored_key.first() == self.name.as_bytes().first()
            && self.has_place_of(stored_key)
    }

    /// The same for a state key whose name can have the length of its own.
    #[inline(never)]
    fn has_place_of(&self, stored_key: &[u8]) -> bool {
        let (has_item, has_map) = self.places();
        let is_item = stored_key.get(self.name.len()) == Some(&name::ITEM);
        (if is_item { has_item } else { has_map }) && name::begins(stored_key, self.name)
    }

    /// The state keys of its entries, or that of an item.
    pub(super) fn range(&self) -> Range {
        match self.kind {
            Kind::Item => Range::key(name::item_key(self.name)),
            _ => name::map_range(self.name),
        }
    }
}

impl fmt::Debug for Collection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}({})", self.kind, self.name)
    }
}

/// A collection, and the type of its values.
pub trait Stores {
    type Value;
}

macro_rules! stores {
    ($([$($parameter:ident),*] $collection:ty => $value:ty;)+) => {$(
        impl<$($parameter),*> Stores for $collection {
            type Value = $value;
        }
    )+};
}

stores! {
    [V, R] crate::effects::Handler<V, R> => V;
    [V] PhantomData<V> => V;
    [V] crate::Item<V> => V;
    [K, V] crate::Map<K, V> => V;
    [K, V] crate::IndexedMap<K, V> => V;
    [K, V] crate::Versions<K, V> => V;
    [V] crate::Journal<V> => V;
    [I, K, V] crate::Index<I, K, V> => NoName;
    [K] crate::Schedule<K> => NoName;
    [K, V] super::Feed<K, V> => NoName;
    [K] super::Timers<K> => NoName;
    [] super::Timer => NoName;
    [] super::Job => NoName;
}

impl<C: Stores> Stores for &C {
    type Value = C::Value;
}

/// A value whose message is known.
pub trait Named {
    const MESSAGE: MessageName;
}

impl<M: prost::Name> Named for M {
    const MESSAGE: MessageName = (M::PACKAGE, M::NAME);
}

impl<M: prost::Name> Named for Versioned<M> {
    const MESSAGE: MessageName = (M::PACKAGE, M::NAME);
}

#[derive(Debug)]
pub struct NoName;

impl Named for NoName {
    const MESSAGE: MessageName = ("", "");
}

/// Tells at compile time whether `V` is [`Named`]: its own `value_type` exists only then, and
/// takes precedence over that of [`Unnamed`].
#[derive(Debug)]
pub struct Probe<V>(PhantomData<V>);

impl<V: Named> Probe<V> {
    pub fn value_type(self) -> PhantomData<V> {
        PhantomData
    }
}

pub trait Unnamed: Sized {
    fn value_type(self) -> PhantomData<NoName> {
        PhantomData
    }
}

impl<V> Unnamed for Probe<V> {}

pub fn probe<C: Stores>(_: &C) -> Probe<C::Value> {
    Probe(PhantomData)
}

/// A constant cannot call the methods of a `Probe`, but it can know the type that they return.
pub const fn name_of<V: Named>(_: &impl Fn() -> PhantomData<V>) -> MessageName {
    V::MESSAGE
}
