//! The tables of a module, from its declaration and its descriptors.

use balsa_engine::inspect::key_names::{Form, KeyNames, Label};
use balsa_engine::inspect::rows;
use balsa_engine::inspect::typed_keys::{self, Part};
use balsa_engine::wasm::{Module, value_type};
use balsa_protojson::Plain;
use balsa_sdk::abi::{Collection, Declaration, Kind};
use prost_reflect::{DescriptorPool, FieldDescriptor, MessageDescriptor};

use crate::message::{self, Decoder, plain};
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
    /// The columns of the key come first.
    pub columns: Vec<Column>,
    /// Only [`Tables::of_json_export`] makes a table without them.
    has_sql_types: bool,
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
    /// Of a named part of a key: what it is called by its position, such as `key_2`.
    pub(crate) alias: Option<String>,
    /// The type of an amount, a day or a time of day in the value, also if its cells are JSON.
    pub(crate) plain: Option<(Plain, MessageDescriptor)>,
}

/// Where the cells of a column come from.
#[derive(Debug, Clone, PartialEq)]
pub enum Source {
    /// The next part of the stored key.
    Key(Part),
    /// A field of the value.
    Field(FieldDescriptor),
    /// The currency of the money in the column before.
    Currency,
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
    Decimal,
    Date,
    TimeOfDay,
    Uuid,
    Json,
}

impl Type {
    const U64: Self = Self::Integer { bits: 64, is_signed: false };

    fn of_part(part: Part, form: Option<Form>) -> Self {
        match (part, form) {
            (_, Some(Form::Uuid)) => Self::Uuid,
            (_, Some(Form::Date)) => Self::Date,
            (_, Some(Form::Time)) => Self::TimeOfDay,
            (Part::Number { length, is_signed }, _) => {
                Self::Integer { bits: 8 * length, is_signed }
            }
            (Part::Bool, _) => Self::Bool,
            (Part::Text, _) => Self::Text,
            (Part::Bytes | Part::Array(_) | Part::Other, _) => Self::Bytes,
        }
    }
}

impl Column {
    pub fn is_key(&self) -> bool {
        matches!(self.source, Source::Key(_))
    }
}

/// What decides the columns of a module's declared collections.
struct Schema<'a> {
    module: &'a str,
    all: &'a Declaration,
    pool: &'a DescriptorPool,
    keys: KeyNames,
    has_sql_types: bool,
}

impl Tables {
    pub fn of(module: &Module) -> Self {
        Self::new(module.name(), module.declaration(), module.descriptors())
    }

    pub fn new(module: &str, declaration: Option<&Declaration>, pool: &DescriptorPool) -> Self {
        Self::build(module, declaration, pool, true)
    }

    /// The tables of an export whose manifest lacks `sql_types`. There, amounts, days and times of
    /// day are JSON like other messages, and Google's UUIDs are text. Only imports read these.
    pub(crate) fn of_json_export(
        module: &str,
        declaration: Option<&Declaration>,
        pool: &DescriptorPool,
    ) -> Self {
        Self::build(module, declaration, pool, false)
    }

    fn build(
        module: &str,
        declaration: Option<&Declaration>,
        pool: &DescriptorPool,
        has_sql_types: bool,
    ) -> Self {
        let mut tables = Vec::new();
        if let Some(all) = declaration {
            let keys = KeyNames::new(declaration, pool);
            let schema = Schema { module, all, pool, keys, has_sql_types };
            tables.extend(all.collections.iter().filter_map(|of| Table::declared(of, &schema)));
        }
        if tables.is_empty() && pool.get_service_by_name("kvstore.v1.KvStore").is_some() {
            tables.push(Table::store(module));
        }
        let mut raw = Table::empty(module, RAW, Layout::Raw);
        raw.add_parts("key", "?", &[], Source::Key);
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
        matches!(self.layout, Layout::Index | Layout::Feed) || !self.collection.copy_of.is_empty()
    }

    /// None for an item.
    pub fn key_columns(&self) -> &[Column] {
        &self.columns[..self.columns.partition_point(Column::is_key)]
    }

    /// Whether the column after this one has its currency.
    pub(crate) fn has_currency(&self, at: usize) -> bool {
        self.columns.get(at + 1).is_some_and(|it| it.source == Source::Currency)
    }

    /// The position of the column with this name, or else with this alias.
    pub(crate) fn column(&self, name: &str) -> Option<usize> {
        let by_alias = || self.columns.iter().position(|it| it.alias.as_deref() == Some(name));
        self.columns.iter().position(|it| it.name == name).or_else(by_alias)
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
            has_sql_types: true,
            decoder: None,
        }
    }

    fn store(module: &str) -> Self {
        let mut table = Self::empty(module, "entries", Layout::Store);
        table.prefix.push(crate::store::KEY_PREFIX);
        table.add_parts("key", "?", &[], Source::Key);
        table.add("value", Type::Bytes, Source::Value);
        for name in ["version", "create_index", "mod_index"] {
            table.add(name, Type::U64, Source::Info);
        }
        table.add("expires_ms", Type::U64, Source::Expires);
        table.add("expires", Type::Time, Source::Info);
        table.add(STORED, Type::Bytes, Source::Stored);
        table
    }

    fn declared(of: &Collection, schema: &Schema<'_>) -> Option<Self> {
        let &Schema { module, all, pool, has_sql_types, .. } = schema;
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
        table.has_sql_types = has_sql_types;
        table.add_key(of, schema);
        match layout {
            Layout::Timers if !of.running => table.add("time", Type::Time, Source::Info),
            Layout::Versions => {
                table.prefix.push(0);
                table.add("since", Type::U64, Source::Info);
            }
            Layout::Feed => {
                let labels = schema.keys.of(of, "key");
                table.add_parts("key", typed_keys::key_of_map(all, of), labels, Source::Changed);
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

    fn add_key(&mut self, of: &Collection, Schema { all, keys, .. }: &Schema<'_>) {
        let parts: &[(&str, &str)] = match self.layout {
            Layout::Item => &[],
            Layout::Index => &[("key", &of.key), ("entry", typed_keys::key_of_map(all, of))],
            Layout::Journal | Layout::Feed => &[("index", "u64"), ("number", "u64")],
            Layout::Timers if of.running => &[("running_ms", "u64"), ("key", &of.key)],
            Layout::Timers => &[("time_ms", "u64"), ("key", &of.key)],
            _ => &[("key", &of.key)],
        };
        for (name, key) in parts {
            self.add_parts(name, key, keys.of(of, name), Source::Key);
        }
    }

    fn add_parts(&mut self, name: &str, key: &str, labels: &[Label], source: fn(Part) -> Source) {
        let is_tuple = typed_keys::types(key).nth(1).is_some();
        for (at, part) in typed_keys::types(key).map(Part::of).enumerate() {
            // That part has taken the rest of the key.
            if self.columns.last().is_some_and(|last| last.source == source(Part::Other)) {
                return;
            }
            let mut name = if is_tuple { format!("{name}_{}", at + 1) } else { name.into() };
            let label = labels.get(at);
            let alias = label.map(|it| std::mem::replace(&mut name, it.name.clone()));
            let kind = Type::of_part(part, label.and_then(|it| it.form));
            self.columns.push(Column { name, kind, source: source(part), alias, plain: None });
        }
    }

    fn add_value(&mut self, pool: &DescriptorPool) {
        self.message = value_type(pool, &self.collection);
        if let Some(message) = self.message.clone() {
            let plain = Plain::of(&message).filter(|_| self.has_sql_types);
            match (plain, message::type_of_whole(&message)) {
                (Some(plain), _) => {
                    self.add_plain("value", (plain, message.clone()), Source::Value)
                }
                (_, Some(kind)) => self.add("value", kind, Source::Value),
                _ => message.fields().for_each(|field| self.add_field(&field)),
            }
            self.decoder = Some(Decoder::new(&message, &self.columns));
        }
        self.add(STORED, Type::Bytes, Source::Stored);
    }

    fn add_field(&mut self, field: &FieldDescriptor) {
        let (name, source) = (field.name(), Source::Field(field.clone()));
        match plain::of_field(field) {
            Some(plain) => self.add_plain(name, plain, source),
            None if plain::is_uuid(field, self.has_sql_types) => self.add(name, Type::Uuid, source),
            None => self.add(name, message::type_of(field), source),
        }
    }

    fn add_plain(&mut self, name: &str, plain: (Plain, MessageDescriptor), source: Source) {
        let has_currency = self.has_sql_types && plain.0 == Plain::Money;
        let kind = if self.has_sql_types { plain::type_of(plain.0) } else { Type::Json };
        self.columns.push(Column {
            name: name.into(),
            kind,
            source,
            alias: None,
            plain: Some(plain),
        });
        if has_currency {
            self.add(&format!("{name}_currency"), Type::Text, Source::Currency);
        }
    }

    fn add(&mut self, name: &str, kind: Type, source: Source) {
        self.columns.push(Column { name: name.into(), kind, source, alias: None, plain: None });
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
