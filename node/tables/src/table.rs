//! The tables of a module, from its declaration and its descriptors.

use balsa_engine::inspect::rows;
use balsa_engine::inspect::typed_keys::{self, Part};
use balsa_engine::wasm::{Module, value_type};
use balsa_sdk::abi::{Collection, Declaration, Kind};
use prost_reflect::{DescriptorPool, FieldDescriptor, MessageDescriptor};

use crate::message::{self, Decoder};
use crate::names::{self, Names};

const RAW: &str = "_raw";
const STORED: &str = "_stored";

/// The tables of one module. The last one has [`Layout::Raw`].
#[derive(Debug, Clone)]
pub struct Tables {
    pub module: String,
    pub tables: Vec<Table>,
}

#[derive(Debug, Clone)]
pub struct Table {
    pub module: String,
    /// In SQL, for the module.
    pub schema: String,
    /// In SQL, for the collection.
    pub name: String,
    pub layout: Layout,
    /// Has only a name, unless it is declared. A feed has the type and version of its map's values.
    pub collection: Collection,
    /// The type of the values, if it is known.
    pub message: Option<MessageDescriptor>,
    /// What a stored key has before its parts.
    pub prefix: Vec<u8>,
    /// Those of the key come first.
    pub columns: Vec<Column>,
    pub(crate) decoder: Option<Decoder>,
}

/// How the rows of a table are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    Item,
    Map,
    Index,
    /// Only the newest version of each entry.
    Versions,
    Journal,
    Feed,
    /// A schedule or a timer, with the entries that wait for a retry.
    Timers,
    /// The keys of the built-in store.
    Store,
    /// The rows that fit no other table, as bytes.
    Raw,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Column {
    pub name: String,
    pub kind: Type,
    pub source: Source,
}

/// Where the cells of a column come from.
#[derive(Debug, Clone, PartialEq)]
pub enum Source {
    /// The next part of the stored key.
    Key(Part),
    /// A field of the value.
    Field(FieldDescriptor),
    /// The whole value: a well-known message such as a number, or bytes.
    Value,
    /// The value as it is stored, where the other cells do not have all of it.
    Stored,
    /// When a key of the built-in store ends, in milliseconds.
    Expires,
    /// In a feed: the next part of the key that has changed.
    Changed(Part),
    /// Something that an import does not set, such as a log index.
    Info,
}

/// The type of a column. [`cell`](crate::cell) says how each is spelled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Type {
    Bool,
    Integer { bits: usize, is_signed: bool },
    Float,
    Double,
    Text,
    Enum,
    Bytes,
    Time,
    Duration,
    Json,
}

impl Type {
    const U64: Self = Self::Integer { bits: 64, is_signed: false };

    fn of_part(part: Part) -> Self {
        match part {
            Part::Number { length, is_signed } => Self::Integer { bits: 8 * length, is_signed },
            Part::Bool => Self::Bool,
            Part::Text => Self::Text,
            Part::Bytes | Part::Array(_) | Part::Other => Self::Bytes,
        }
    }
}

impl Column {
    pub fn is_key(&self) -> bool {
        matches!(self.source, Source::Key(_))
    }
}

impl Tables {
    pub fn of(module: &Module) -> Self {
        Self::new(module.name(), module.declaration(), module.descriptors())
    }

    pub fn new(module: &str, declaration: Option<&Declaration>, pool: &DescriptorPool) -> Self {
        let mut tables = Vec::new();
        if let Some(all) = declaration {
            let declared = all.collections.iter();
            tables.extend(declared.filter_map(|of| Table::declared(module, of, all, pool)));
        }
        if tables.is_empty() && pool.get_service_by_name("kvstore.v1.KvStore").is_some() {
            tables.push(Table::store(module));
        }
        let mut raw = Table::empty(module, RAW, Layout::Raw);
        raw.add_parts("key", "?", Source::Key);
        raw.add("value", Type::Bytes, Source::Value);
        tables.push(raw);

        let mut names = Names::default();
        for table in &mut tables {
            table.name = names.take(&table.name);
            table.settle_names();
        }
        Self { module: module.into(), tables }
    }

    /// The table of a collection, or else the one with this name in SQL.
    pub fn get(&self, name: &str) -> Option<&Table> {
        let declared = self.tables.iter().find(|it| it.collection.name == name);
        declared.or_else(|| self.tables.iter().find(|it| it.name == name))
    }
}

impl Table {
    /// Such as `billing.invoices`.
    pub fn full_name(&self) -> String {
        format!("{}.{}", self.schema, self.name)
    }

    /// Whether the module computes it from another table.
    pub fn is_derived(&self) -> bool {
        matches!(self.layout, Layout::Index | Layout::Feed)
    }

    /// None for an item.
    pub fn key_columns(&self) -> &[Column] {
        &self.columns[..self.columns.partition_point(Column::is_key)]
    }

    fn empty(module: &str, name: &str, layout: Layout) -> Self {
        Self {
            module: module.into(),
            schema: names::schema(module),
            name: name.into(),
            layout,
            collection: Collection { name: name.into(), ..Collection::default() },
            message: None,
            prefix: Vec::new(),
            columns: Vec::new(),
            decoder: None,
        }
    }

    /// As in `key.rs` and `row.rs` of `kvstore-wasm`.
    fn store(module: &str) -> Self {
        let mut table = Self::empty(module, "entries", Layout::Store);
        table.prefix.push(b'k');
        table.add_parts("key", "?", Source::Key);
        table.add("value", Type::Bytes, Source::Value);
        for name in ["version", "create_index", "mod_index"] {
            table.add(name, Type::U64, Source::Info);
        }
        table.add("expires_ms", Type::U64, Source::Expires);
        table.add("expires", Type::Time, Source::Info);
        table.add(STORED, Type::Bytes, Source::Stored);
        table
    }

    fn declared(
        module: &str,
        of: &Collection,
        all: &Declaration,
        pool: &DescriptorPool,
    ) -> Option<Self> {
        let layout = match of.kind() {
            Kind::Item => Layout::Item,
            Kind::Map => Layout::Map,
            Kind::Index => Layout::Index,
            Kind::Versions => Layout::Versions,
            Kind::Journal => Layout::Journal,
            Kind::Feed => Layout::Feed,
            Kind::Schedule | Kind::Timer => Layout::Timers,
            Kind::Unspecified => return None,
        };
        let mut table = Self::empty(module, &of.name, layout);
        table.collection = of.clone();
        table.prefix = rows::prefix(of);
        table.add_key(of, all);
        match layout {
            Layout::Timers if !of.running => table.add("time", Type::Time, Source::Info),
            Layout::Versions => {
                table.prefix.push(0);
                table.add("since", Type::U64, Source::Info);
            }
            Layout::Feed => {
                table.add_parts("key", typed_keys::key_of_map(all, of), Source::Changed);
                table.add("removed", Type::Bool, Source::Info);
                let map = all.get(&of.map).unwrap_or(of);
                table.collection.value.clone_from(&map.value);
                table.collection.version = map.version;
            }
            _ => {}
        }
        if !matches!(layout, Layout::Index | Layout::Timers) {
            table.add_value(pool);
        }
        Some(table)
    }

    fn add_key(&mut self, of: &Collection, all: &Declaration) {
        let parts: &[(&str, &str)] = match self.layout {
            Layout::Item => &[],
            Layout::Index => &[("key", &of.key), ("entry", typed_keys::key_of_map(all, of))],
            Layout::Journal | Layout::Feed => &[("index", "u64"), ("number", "u64")],
            Layout::Timers if of.running => &[("running_ms", "u64"), ("key", &of.key)],
            Layout::Timers => &[("time_ms", "u64"), ("key", &of.key)],
            _ => &[("key", &of.key)],
        };
        for (name, key) in parts {
            self.add_parts(name, key, Source::Key);
        }
    }

    fn add_parts(&mut self, name: &str, key: &str, source: fn(Part) -> Source) {
        let is_tuple = typed_keys::types(key).nth(1).is_some();
        for (number, part) in (1..).zip(typed_keys::types(key).map(Part::of)) {
            // That part has taken the rest of the key.
            if self.columns.last().is_some_and(|last| last.source == source(Part::Other)) {
                return;
            }
            let name = if is_tuple { format!("{name}_{number}") } else { name.into() };
            self.add(&name, Type::of_part(part), source(part));
        }
    }

    fn add_value(&mut self, pool: &DescriptorPool) {
        self.message = value_type(pool, &self.collection);
        if let Some(message) = self.message.clone() {
            match message::type_of_whole(&message) {
                Some(kind) => self.add("value", kind, Source::Value),
                None => message.fields().for_each(|field| {
                    self.add(field.name(), message::type_of(&field), Source::Field(field.clone()));
                }),
            }
            self.decoder = Some(Decoder::new(&message));
        }
        self.add(STORED, Type::Bytes, Source::Stored);
    }

    fn add(&mut self, name: &str, kind: Type, source: Source) {
        self.columns.push(Column { name: name.into(), kind, source });
    }

    /// Fields keep their names. Another column with such a name gets `_` before it.
    fn settle_names(&mut self) {
        let mut names = Names::of_columns();
        let (mut fields, others): (Vec<_>, Vec<_>) =
            self.columns.iter_mut().partition(|it| matches!(it.source, Source::Field(_)));
        for field in &mut fields {
            field.name = names.take(&field.name);
        }
        for column in others {
            if fields.iter().any(|field| field.name.eq_ignore_ascii_case(&column.name)) {
                column.name.insert(0, '_');
            }
            column.name = names.take(&column.name);
        }
    }
}
