//! What the runtime of TypeScript needs to declare collections at run time. No public interface.
//!
//! That runtime has one Rust type for all keys, one for all values, and one function for all timers.
//! These tell by [`owner`] for which collection or migration they are called. So the rest of the
//! SDK keeps its plain types and function pointers, which cost Rust modules least.

#![allow(missing_docs)]

use std::cell::Cell;
use std::sync::OnceLock;

use prost::Message;
use prost::bytes::Bytes;

use crate::abi::{Declaration, Effect, Work};
use crate::collections::copying::RowsOf;
use crate::collections::private::Editor;
use crate::collections::{Code, Collection, Collections, MapCopy, Migration};
use crate::effects::request;
use crate::key::{KeyType, Parts};
use crate::map::{Due, IndexOf, IndexRow, Rebuild};
use crate::{Context, Index, IndexedMap, Key, Sender, Status, Value, View};
use crate::{imports, local, name, value};

thread_local! {
    static OWNER: Cell<usize> = const { Cell::new(usize::MAX) };
    /// Whether the allocator fills freed blocks with zeros, so that they add nothing to the size of
    /// a snapshot. The runtime turns it off before its snapshot.
    pub static CLEARS_FREED: Cell<bool> = const { Cell::new(true) };
}

/// The number of the innermost [`Scope`].
pub fn owner() -> usize {
    OWNER.get()
}

/// Sets the [`owner`] until it is dropped.
#[derive(Debug)]
#[must_use]
pub struct Scope(usize);

impl Scope {
    pub fn of(owner: usize) -> Self {
        Self(OWNER.replace(owner))
    }
}

impl Drop for Scope {
    fn drop(&mut self) {
        OWNER.set(self.0);
    }
}

/// Code that the SDK calls by itself, and its owner.
struct Owned<T>(usize, T);

impl<T> Owned<T> {
    fn with<R>(&self, run: impl FnOnce(&T) -> R) -> R {
        let _scope = Scope::of(self.0);
        run(&self.1)
    }
}

impl Due for Owned<&dyn Due> {
    fn run(&self, ctx: &mut Context, stored_key: &[u8]) -> Result<(), Status> {
        self.with(|it| it.run(ctx, stored_key))
    }

    fn activate(&self, ctx: &mut Context) -> Result<(), Status> {
        self.with(|it| it.activate(ctx))
    }

    fn index(&self, ctx: &mut Context, work: Option<Work>) -> Result<(), Status> {
        self.with(|it| it.index(ctx, work))
    }

    fn audit(&self, view: &View) -> Result<(), Status> {
        self.with(|it| it.audit(view))
    }
}

impl Rebuild for Owned<&dyn Rebuild> {
    fn rows_of(&self, stored_key: &[u8], value: Bytes) -> Result<Vec<Vec<u8>>, Status> {
        self.with(|it| it.rows_of(stored_key, value))
    }

    fn has_entry(&self, view: &View, row: &[u8]) -> Result<bool, Status> {
        self.with(|it| it.has_entry(view, row))
    }

    fn key_of<'a>(&self, row: &'a [u8]) -> &'a [u8] {
        self.with(|it| it.key_of(row))
    }
}

/// The place of an index, which can only be created after its map.
pub type Later<I, K, V> = &'static OnceLock<Index<I, K, V>>;

fn created<I, K, V>(index: Later<I, K, V>) -> &'static Index<I, K, V> {
    index.get().expect("an index is created before its map is used")
}

impl<I: Key, K: Key, V: Value> IndexOf<K, V> for Owned<Later<I, K, V>> {
    fn name(&self) -> &'static str {
        created(self.1).name()
    }

    fn rows(&self, key: &K, value: &V) -> Vec<IndexRow> {
        self.with(|it| created(it).rows(key, value))
    }

    fn is_current(&self, view: &View, stored_key: &[u8]) -> Result<bool, Status> {
        self.with(|it| created(it).is_current(view, stored_key))
    }
}

/// Creates a map from the owner and the place of each index.
pub fn indexed_map<I: Key + 'static, K: Key, V: Value>(
    name: &'static str,
    indexes: impl Iterator<Item = (usize, Later<I, K, V>)>,
) -> IndexedMap<K, V> {
    let indexes = indexes.map(|(owner, index)| leak(Owned(owner, index)) as &dyn IndexOf<K, V>);
    IndexedMap::new(name, indexes.collect::<Vec<_>>().leak())
}

pub fn leak<T>(value: T) -> &'static T {
    Box::leak(Box::new(value))
}

impl Collection {
    /// Sets its owner, and the type of its keys as a declaration has it.
    pub fn owned(self, owner: usize, key: &'static str) -> Self {
        let code = match self.code {
            Code::Index(index, upkeep) => Code::Index(leak(Owned(owner, index)), upkeep),
            Code::Handler(handler) => Code::Handler(leak(Owned(owner, handler))),
            other => other,
        };
        Self { owner, code, key: KeyType(Parts::One(key)), ..self }
    }

    /// Sets the version of its values, and the highest one that can be read.
    pub fn versioned<V: Value>(mut self, version: u32, newest: u32) -> Self {
        if version > 0 {
            self.code = Code::Rewrite(|stored| Ok(V::from_stored(stored)?.to_stored()));
        }
        Self { version, newest, ..self }
    }

    /// Says whether values of other versions are decoded as today's type.
    pub fn keeping_type(self, keeps_type: bool) -> Self {
        Self { keeps_type, ..self }
    }
}

impl Editor {
    /// Sets the functions that know the types of its owner.
    pub fn typed(
        mut self,
        is_key: fn(&[u8]) -> bool,
        normal: fn(Bytes) -> Result<Vec<u8>, Status>,
    ) -> Self {
        self.is_key = is_key;
        self.normal = normal;
        self
    }
}

impl Migration {
    #[doc(hidden)]
    pub fn owned(mut self, owner: usize) -> Self {
        self.owner = owner;
        self
    }
}

impl MapCopy {
    /// Sets its owner, and the function that knows the types of both maps.
    #[doc(hidden)]
    pub fn owned(mut self, owner: usize, rows_of: RowsOf) -> Self {
        self.owner = owner;
        self.rows_of = rows_of;
        self
    }
}

pub fn sender<M: Message>() -> Sender<M> {
    Sender::new()
}

/// Makes the call fail with this status, whatever it returns, and send no more messages.
pub fn doom(status: Status) {
    local::UNREAD.set(Some(status));
}

/// Ends the call like a panic, with exactly this text.
pub fn trap(text: &str) -> ! {
    imports::report(text);
    core::arch::wasm32::unreachable()
}

/// Makes private functions of the SDK public.
macro_rules! forward {
    ($($name:ident($($input:ident: $type:ty),*) $(-> $output:ty)? = $function:path;)+) => {$(
        #[inline]
        pub fn $name($($input: $type),*) $(-> $output)? {
            $function($($input),*)
        }
    )+};
}

forward! {
    caller() -> Option<String> = imports::caller;
    origin() -> Option<String> = imports::origin;
    claims() -> Option<String> = imports::claims;
    metadata() -> Option<String> = imports::metadata;
    config() -> Option<String> = imports::config;
    has_input() -> bool = imports::has_input;
    kept() -> Option<Vec<u8>> = imports::kept;
    keep(bytes: &[u8]) = imports::keep;
    output(bytes: &[u8]) = imports::output;
    log(level: crate::Level, text: &str) = imports::log;
    invoke(path: &str, request: &[u8]) -> Result<Vec<u8>, Status> = imports::invoke;
    send(effect: Effect) -> Result<String, Status> = request::send_named;
    send_keyed(effect: Effect, key: &str) -> Result<String, Status> = imports::send_keyed;
    withdraw(target: &str, key: &str) = imports::withdraw;
    percent_encode(out: &mut String, text: &str) = request::encode;
    admit_read(name: &[u8]) -> Result<(), Status> = local::admit_read;
    check_name(text: &str) = name::check;
    code(number: u32) -> crate::Code = crate::Code::from_number;
    status_at(status: Status, place: &str) -> Status = Status::at;
    declaration(collections: &Collections) -> Declaration = Collections::declaration;
    take_version(stored: &mut Bytes, known: u32) -> Result<u32, Status> = value::take_known_version;
}
