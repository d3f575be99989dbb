//! Seeded rows with all types of keys and fields are exported, and read back.

use balsa_engine::inspect::rows::Version;
use balsa_engine::inspect::typed_keys::Part;
use balsa_sdk::{AsKey, VERSION_FIELD, abi};
use prost::Message;
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, Value};

use super::{Style, read, table};
use crate::format::{Format, Lines};
use crate::{Layout, Row, Source, Table};

const KEY: &str =
    "u8, i8, u16, i16, u32, i32, u64, i64, u128, i128, bool, string, bytes, bytes3, ?";
const PIECES: &str = "a| |,|;|\t|\"|'|\n|\r|\r\n|\\|\n\\.\n|\\N|\0|\\u0000|\u{fdd0}|\u{fdd1}|\u{feff}|é|😀|=1|null|{";

struct Dice(blake3::OutputReader);

impl Dice {
    fn raw(&mut self) -> u64 {
        let mut bytes = [0; 8];
        self.0.fill(&mut bytes);
        u64::from_le_bytes(bytes)
    }

    fn below(&mut self, end: usize) -> usize {
        self.raw() as usize % end
    }

    fn one_of<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())]
    }

    fn number(&mut self) -> u64 {
        let any = self.raw();
        self.one_of(&[0, 1, u64::MAX, 1 << 63, 1 << 31, (1 << 53) + 1, any, any])
    }

    fn float(&mut self, any: f64) -> f64 {
        let any = if any.is_nan() { 0.1 } else { any };
        self.one_of(&[0.0, -0.0, f64::NAN, f64::INFINITY, f64::NEG_INFINITY, any, any, any])
    }

    fn text(&mut self) -> String {
        let pieces: Vec<_> = PIECES.split('|').collect();
        (0..self.below(4)).map(|_| self.one_of(&pieces)).collect()
    }

    fn bytes(&mut self, length: Option<usize>) -> Vec<u8> {
        (0..length.unwrap_or_else(|| self.below(4))).map(|_| self.number() as u8).collect()
    }

    fn value(&mut self, kind: &Kind, depth: usize) -> Value {
        let number = self.number();
        match kind {
            Kind::Double => Value::F64(self.float(f64::from_bits(number))),
            Kind::Float => Value::F32(self.float(f32::from_bits(number as u32).into()) as f32),
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => Value::I32(number as i32),
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => Value::I64(number as i64),
            Kind::Uint32 | Kind::Fixed32 => Value::U32(number as u32),
            Kind::Uint64 | Kind::Fixed64 => Value::U64(number),
            Kind::Bool => Value::Bool(number & 1 == 1),
            Kind::String => Value::String(self.text()),
            Kind::Bytes => Value::Bytes(self.bytes(None).into()),
            Kind::Enum(of) if of.name() == "NullValue" => Value::EnumNumber(0),
            Kind::Enum(_) => Value::EnumNumber(number as i32),
            Kind::Message(of) => Value::Message(self.message(of, depth + 1)),
        }
    }

    fn message(&mut self, of: &MessageDescriptor, depth: usize) -> DynamicMessage {
        let mut message = DynamicMessage::new(of.clone());
        if matches!(of.name(), "Timestamp" | "Duration") {
            let seconds = (self.number() % 315_537_897_600) as i64 - 62_135_596_800;
            let sign = if of.name() == "Duration" && seconds < 0 { -1 } else { 1 };
            let nanos = sign * (self.number() % 1_000_000_000) as i32;
            message.set_field_by_number(1, Value::I64(seconds));
            message.set_field_by_number(2, Value::I32(nanos));
            return message;
        }
        for field in of.fields() {
            let value = match field.kind() {
                _ if depth > 3 || self.below(2) == 0 => continue,
                // One entry, since the order of more is not defined.
                Kind::Message(entry) if field.is_map() => {
                    let key = self.value(&entry.map_entry_key_field().kind(), depth);
                    let value = self.value(&entry.map_entry_value_field().kind(), depth);
                    Value::Map([(key.into_map_key().unwrap(), value)].into())
                }
                kind if field.is_list() => {
                    Value::List((0..self.below(4)).map(|_| self.value(&kind, depth)).collect())
                }
                kind => self.value(&kind, depth),
            };
            message.set_field(&field, value);
        }
        message
    }

    fn key(&mut self, table: &Table) -> Vec<u8> {
        let mut key = table.prefix.clone();
        for column in table.key_columns() {
            match column.source {
                Source::Key(Part::Number { length, .. } | Part::Array(length)) => {
                    key.extend(self.bytes(Some(length)));
                }
                Source::Key(Part::Bool) => key.push(self.one_of(&[0, 1])),
                Source::Key(Part::Text) => AsKey::<String>::write(&self.text(), &mut key),
                Source::Key(Part::Bytes) => AsKey::<Vec<u8>>::write(&self.bytes(None), &mut key),
                _ => key.extend(self.bytes(None)),
            }
        }
        key
    }

    /// Now and then with another version, or an unknown field.
    fn stored(&mut self, table: &Table) -> Vec<u8> {
        let mut value = Vec::new();
        if table.layout == Layout::Timers {
            return value;
        }
        let version = table.collection.version + u32::from(self.below(20) == 0);
        if version > 0 {
            prost::encoding::uint32::encode(VERSION_FIELD, &version, &mut value);
        }
        value.extend(table.message.iter().flat_map(|of| self.message(of, 0).encode_to_vec()));
        if self.below(20) == 0 {
            prost::encoding::uint32::encode(99, &1, &mut value);
        }
        match table.layout {
            Layout::Versions => Version { since: 0, value: Some(value.into()) }.encode_to_vec(),
            _ => value,
        }
    }
}

fn round_trip(table: &Table, seed: u64) {
    let mut dice = Dice(blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof());
    let count = if table.layout == Layout::Item { 1 } else { 8 };
    let rows: Vec<_> = (0..count).map(|_| (dice.key(table), dice.stored(table))).collect();
    for (format, is_for_spreadsheets) in
        [(Format::Csv, false), (Format::Csv, true), (Format::Jsonl, false)]
    {
        let lines = Lines::new(table, format, is_for_spreadsheets);
        let mut file = String::new();
        lines.header(&mut file);
        let mut row = Row::default();
        for (key, value) in &rows {
            assert!(table.decode(key, value, &mut row));
            lines.push(&row, &mut file);
        }
        let style = Style { is_for_spreadsheets: Some(is_for_spreadsheets), ..Style::default() };
        let back = read(table, style, file.as_bytes());
        let back = back.unwrap_or_else(|error| panic!("seed {seed}: {error}\n{file}"));
        assert_eq!(back.len(), rows.len(), "seed {seed}\n{file}");
        for (back, (key, value)) in back.iter().zip(&rows) {
            table.decode(key, value, &mut row);
            assert_eq!(back.key, key, "seed {seed}, {format:?}: {:?}", row.text);
            assert_eq!(back.value, value, "seed {seed}, {format:?}: {:?}", row.text);
        }
    }
}

fn all_tables(seeds: std::ops::Range<u64>) {
    for table in [
        table(abi::Kind::Map, KEY, "t.All", 0),
        table(abi::Kind::Map, "string", "google.protobuf.Empty", 0),
        table(abi::Kind::Map, "bytes", "google.protobuf.StringValue", 0),
        table(abi::Kind::Map, "bool", "", 0),
        table(abi::Kind::Versions, "string", "t.Note", 200),
        table(abi::Kind::Schedule, "string, i8", "", 0),
        table(abi::Kind::Item, "", "google.protobuf.Empty", 0),
        table(abi::Kind::Item, "", "google.protobuf.DoubleValue", 0),
        table(abi::Kind::Item, "", "google.protobuf.Timestamp", 1),
        table(abi::Kind::Map, "u8", "t.Loose", 0),
    ] {
        seeds.clone().for_each(|seed| round_trip(&table, seed));
    }
}

#[test]
fn exported_rows_come_back_byte_for_byte() {
    all_tables(0..20);
}

mod long {
    #[test]
    #[ignore = "long"]
    fn exported_rows_come_back_byte_for_byte() {
        super::all_tables(20..500);
    }
}
