//! The keys of a module that declares its collections ("Typed keys" in `sdk/ABI.md`), for people.
//!
//! A part of a key has its form in protobuf JSON: numbers of more than 32 bits are strings, and
//! bytes are base64. Neither keys nor declarations are trusted.

use std::time::{Duration, UNIX_EPOCH};

use balsa_sdk::abi::{self, Collection, Declaration, Kind};
use balsa_sdk::{AsKey, Key};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

/// The SDK's own collections.
pub const OWN: [(&str, Kind); 8] = [
    (abi::ALARM, Kind::Timer),
    (abi::FAILED, Kind::Map),
    (abi::MIGRATIONS, Kind::Map),
    (abi::RECORD, Kind::Item),
    (abi::RETRIES, Kind::Map),
    (abi::TIMES, Kind::Map),
    (abi::WORK, Kind::Map),
    (abi::YIELDING, Kind::Map),
];

/// The first millisecond of the year 10 000.
const DATES_END_MS: u64 = 253_402_300_800_000;

/// Why a key cannot be read, or looked up.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A stored key does not begin with the name of a collection.
    #[error("it is in no declared collection")]
    Undeclared,
    /// A stored key has other parts.
    #[error("its key does not have the declared type")]
    Malformed,
    /// A lookup names another collection.
    #[error("the module declares no collection '{0}'")]
    NoCollection(String),
    /// A lookup has more parts than the key.
    #[error("the key of {name} has {}", parts_in_words(.parts))]
    TooMany {
        /// Of the collection.
        name: String,
        /// Their types.
        parts: Vec<String>,
    },
    /// A part of a lookup has another type.
    #[error("'{text}' is not {}", type_in_words(.part))]
    NotOfType {
        /// As it was given.
        text: String,
        /// The type.
        part: String,
    },
}

fn parts_in_words(parts: &[String]) -> String {
    if parts.is_empty() { "no parts".into() } else { format!("only: {}", parts.join(", ")) }
}

fn type_in_words(part: &str) -> String {
    match Part::of(part) {
        Part::Number { .. } => format!("a number of the type {part}"),
        Part::Bool => "true or false".into(),
        Part::Array(length) => format!("{length} bytes in base64"),
        Part::Text | Part::Bytes | Part::Other => "bytes in base64".into(),
    }
}

/// What a stored key says.
#[derive(Debug)]
pub struct Typed<'a> {
    /// Of its collection.
    pub name: &'a str,
    /// `key`, and what else the stored key has, such as `entry` or `time_ms`.
    pub parts: Vec<(&'static str, Value)>,
    /// What is stored under it.
    pub holds: Holds<'a>,
}

/// The value of a row.
#[derive(Debug, Clone, Copy)]
pub enum Holds<'a> {
    /// It is empty.
    Nothing,
    /// The seed of a timer, if it has one.
    Seed,
    /// A value of this collection.
    Value(&'a Collection),
    /// The same, with the log index at which it began.
    Version(&'a Collection),
    /// Whether a version ended because its entry was removed.
    Removed,
    /// The lowest log index that can be read.
    FirstIndex,
    /// A part of a change in this journal or feed. The last part has the number 0.
    Change(&'a Collection, i8),
    /// An [`abi::Record`].
    Record,
    /// An [`abi::Migrated`].
    Migrated,
    /// An [`abi::Work`].
    Work,
    /// An [`abi::Failure`].
    Failure,
}

/// The type of a part of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// An integer.
    Number {
        /// In bytes.
        length: usize,
        /// Whether it can be negative.
        is_signed: bool,
    },
    /// One byte.
    Bool,
    /// UTF-8 of any length.
    Text,
    /// Of any length.
    Bytes,
    /// So many bytes.
    Array(usize),
    /// Its length is not known, so it stands for the whole rest of the key.
    Other,
}

/// The value of a part of a key.
#[derive(Debug)]
#[allow(missing_docs)]
pub enum PartValue {
    Signed(i128),
    Unsigned(u128),
    Bool(bool),
    Text(String),
    Bytes(Vec<u8>),
}

impl Part {
    /// The type with this name in a declaration.
    pub fn of(name: &str) -> Self {
        match name.split_at_checked(1) {
            Some((sign @ ("u" | "i"), bits @ ("8" | "16" | "32" | "64" | "128"))) => {
                let bits: usize = bits.parse().expect("it is one of these numbers");
                Self::Number { length: bits / 8, is_signed: sign == "i" }
            }
            _ if name == "bool" => Self::Bool,
            _ if name == "string" => Self::Text,
            _ if name == "bytes" => Self::Bytes,
            _ => (name.strip_prefix("bytes").and_then(|length| length.parse().ok()))
                .map_or(Self::Other, Self::Array),
        }
    }

    /// Removes a part from the start of `key`.
    pub fn take(self, key: &mut &[u8]) -> Option<PartValue> {
        Some(match self {
            Self::Number { length, is_signed } => {
                let bytes = key.split_off(..length)?.iter();
                let bits = bytes.fold(0, |bits: u128, byte| (bits << 8) | u128::from(*byte));
                match is_signed {
                    true => PartValue::Signed(bits.wrapping_sub(bias(length, true)).cast_signed()),
                    false => PartValue::Unsigned(bits),
                }
            }
            Self::Bool => PartValue::Bool(bool::read(key)?),
            Self::Text => PartValue::Text(String::read(key)?),
            Self::Bytes => PartValue::Bytes(Vec::<u8>::read(key)?),
            Self::Array(length) => PartValue::Bytes(key.split_off(..length)?.into()),
            Self::Other => PartValue::Bytes(std::mem::take(key).into()),
        })
    }

    fn read(self, key: &mut &[u8]) -> Option<Value> {
        let is_short = matches!(self, Self::Number { length: ..=4, .. });
        Some(match self.take(key)? {
            PartValue::Signed(number) if is_short => i64::try_from(number).ok()?.into(),
            PartValue::Unsigned(number) if is_short => i64::try_from(number).ok()?.into(),
            PartValue::Signed(number) => number.to_string().into(),
            PartValue::Unsigned(number) => number.to_string().into(),
            PartValue::Bool(flag) => flag.into(),
            PartValue::Text(text) => text.into(),
            PartValue::Bytes(bytes) if self == Self::Other => {
                json!({ "base64": STANDARD.encode(bytes) })
            }
            PartValue::Bytes(bytes) => STANDARD.encode(bytes).into(),
        })
    }

    /// Appends a part that is given like one that was read, without quotes. Bytes can also be
    /// spelled as in a table: `\x00ff`, or a UUID.
    pub fn write(self, text: &str, key: &mut Vec<u8>) -> Option<()> {
        let id = || uuid_bytes(text);
        let in_table = || text.strip_prefix("\\x").map_or_else(|| id().map(Vec::from), hex);
        let bytes = || STANDARD.decode(text).ok().or_else(in_table);
        match self {
            Self::Number { length: 16, is_signed: false } if id().is_some() => key.extend(id()?),
            Self::Number { length, is_signed } => {
                let bits = match is_signed {
                    true => text.parse::<i128>().ok()?.cast_unsigned(),
                    false => text.parse().ok()?,
                };
                let bytes = bits.wrapping_add(bias(length, is_signed)).to_be_bytes();
                let (above, own) = bytes.split_at(bytes.len() - length);
                above.iter().all(|byte| *byte == 0).then(|| key.extend(own))?;
            }
            Self::Bool => key.push(text.parse::<bool>().ok()?.into()),
            Self::Text => AsKey::<String>::write(&text.to_owned(), key),
            Self::Bytes => AsKey::<Vec<u8>>::write(&bytes()?, key),
            Self::Array(length) => key.extend(bytes().filter(|bytes| bytes.len() == length)?),
            Self::Other => key.extend(bytes()?),
        }
        Some(())
    }
}

/// The bytes of a UUID with hyphens, in any case.
pub fn uuid_bytes(text: &str) -> Option<[u8; 16]> {
    let is_grouped = text.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
    is_grouped.then(|| hex(&text.replace('-', "")))??.try_into().ok()
}

/// A UUID as databases print it.
pub fn uuid_text(id: [u8; 16]) -> String {
    let mut text = format!("{:032x}", u128::from_be_bytes(id));
    for at in [20, 16, 12, 8] {
        text.insert(at, '-');
    }
    text
}

/// The bytes of pairs of hexadecimal digits.
pub fn hex(digits: &str) -> Option<Vec<u8>> {
    let (pairs, []) = digits.as_bytes().as_chunks() else { return None };
    let digit = |it: u8| char::from(it).to_digit(16).map(|it| it as u8);
    pairs.iter().map(|&[high, low]| Some((digit(high)? << 4) | digit(low)?)).collect()
}

/// What is added to a number before it is stored.
fn bias(length: usize, is_signed: bool) -> u128 {
    u128::from(is_signed) << (8 * length - 1)
}

/// The names of the parts in the type of a key.
pub fn types(key: &str) -> impl Iterator<Item = &str> {
    key.split(", ").filter(|part| !part.is_empty())
}

/// Reads the parts of a stored key, from left to right.
struct Reader<'a> {
    rest: &'a [u8],
    parts: Vec<(&'static str, Value)>,
    /// Whether a part of an unknown type has taken the rest.
    is_cut: bool,
}

impl<'a> Reader<'a> {
    fn new(rest: &'a [u8]) -> Self {
        Self { rest, parts: Vec::new(), is_cut: false }
    }

    /// Reads parts of these types. Several are an array.
    fn take(&mut self, name: &'static str, key: &str) -> Option<()> {
        let mut values = Vec::new();
        for part in types(key).map(Part::of) {
            if self.is_cut {
                break;
            }
            values.push(part.read(&mut self.rest)?);
            self.is_cut = matches!(part, Part::Other);
        }
        match values.len() {
            0 => {}
            _ if types(key).nth(1).is_some() => self.parts.push((name, values.into())),
            _ => self.parts.push((name, values.pop()?)),
        }
        Some(())
    }

    /// Reads the key of an entry in a schedule.
    fn scheduled(&mut self, key: &str, is_running: bool) -> Option<()> {
        let time_ms = u64::read(&mut self.rest)?;
        self.take("key", key)?;
        self.parts.extend(date(time_ms).filter(|_| !is_running).map(|date| ("time", date.into())));
        self.parts.push((time_name(is_running), time_ms.to_string().into()));
        Some(())
    }

    fn failed(&mut self, declaration: &Declaration) -> Option<()> {
        let name = String::read(&mut self.rest)?;
        match declaration.get(&name) {
            Some(schedule) => self.scheduled(&schedule.key, schedule.running)?,
            None => self.scheduled(if self.rest.len() > 8 { "?" } else { "" }, false)?,
        }
        self.parts.push(("schedule", name.into()));
        Some(())
    }

    fn time_of_key(&mut self, declaration: &Declaration) -> Option<()> {
        let name = String::read(&mut self.rest)?;
        let time = self.rest.split_off(self.rest.len().checked_sub(8)?..)?;
        let schedule = declaration.get(&name);
        self.take("key", schedule.map_or("?", |it| &it.key))?;
        self.rest = self.rest.is_empty().then_some(time)?;
        self.scheduled("", schedule.is_some_and(|it| it.running))?;
        self.parts.push(("schedule", name.into()));
        Some(())
    }

    /// Reads a key of one of the SDK's own collections, other than its item.
    fn own(&mut self, name: &str, declaration: &Declaration) -> Option<Holds<'static>> {
        match name {
            abi::MIGRATIONS => self.take("key", "string").map(|()| Holds::Migrated),
            abi::WORK => self.take("key", "string").map(|()| Holds::Work),
            abi::FAILED => self.failed(declaration).map(|()| Holds::Failure),
            abi::RETRIES => {
                self.take("retry_ms", "u64")?;
                self.failed(declaration).map(|()| Holds::Nothing)
            }
            abi::TIMES => self.time_of_key(declaration).map(|()| Holds::Nothing),
            abi::YIELDING => {
                self.take("schedule", "string")?;
                self.scheduled("", false).map(|()| Holds::Nothing)
            }
            _ => self.scheduled("", false).map(|()| Holds::Seed),
        }
    }

    fn declared<'d>(&mut self, of: &'d Collection, all: &Declaration) -> Option<Holds<'d>> {
        match of.kind() {
            Kind::Item => Some(Holds::Value(of)),
            Kind::Map => self.take("key", &of.key).map(|()| Holds::Value(of)),
            Kind::Index => {
                self.take("key", &of.key)?;
                self.take("entry", key_of_map(all, of)).map(|()| Holds::Nothing)
            }
            Kind::Versions => self.version(of),
            Kind::Journal | Kind::Feed => {
                self.take("index", "u64")?;
                self.take("number", "u64")?;
                Some(Holds::Change(of, i8::read(&mut self.rest)?))
            }
            Kind::Schedule | Kind::Timer => {
                self.scheduled(&of.key, of.running).map(|()| Holds::Seed)
            }
            Kind::Unspecified => None,
        }
    }

    fn version<'d>(&mut self, of: &'d Collection) -> Option<Holds<'d>> {
        let (until, holds) = match u8::read(&mut self.rest)? {
            0 => (None, Holds::Version(of)),
            1 => {
                (Some(self.rest.split_off(self.rest.len().checked_sub(8)?..)?), Holds::Version(of))
            }
            2 => (Some(self.rest.split_off(..8)?), Holds::Removed),
            _ => return None,
        };
        self.take("key", &of.key)?;
        if let Some(mut until) = until {
            self.parts.push(("until", u64::read(&mut until)?.to_string().into()));
        }
        Some(holds)
    }
}

fn time_name(is_running: bool) -> &'static str {
    if is_running { "running_ms" } else { "time_ms" }
}

/// The type of the keys in the map of an index or a feed.
pub fn key_of_map<'a>(declaration: &'a Declaration, collection: &Collection) -> &'a str {
    declaration.get(&collection.map).map_or("?", |map| &map.key)
}

/// A log time as RFC 3339, up to the year 9999.
pub fn date(time_ms: u64) -> Option<String> {
    let time = (time_ms < DATES_END_MS).then(|| UNIX_EPOCH + Duration::from_millis(time_ms))?;
    Some(humantime::format_rfc3339_millis(time).to_string())
}

/// Reads a key of a module's state.
pub fn read<'a>(declaration: &'a Declaration, key: &[u8]) -> Result<Typed<'a>, Error> {
    let end = key.iter().position(|byte| *byte < 2).ok_or(Error::Undeclared)?;
    let (name, is_item, mut reader) = (&key[..end], key[end] == 0, Reader::new(&key[end + 1..]));
    let is_it = |own: &str, kind| own.as_bytes() == name && (kind == Kind::Item) == is_item;
    let find = |is: &dyn Fn(&Collection) -> bool| declaration.collections.iter().find(|it| is(it));
    let has_first_index = |it: &Collection| {
        is_item && it.name.as_bytes() == name && matches!(it.kind(), Kind::Versions | Kind::Feed)
    };
    let (name, holds) = if let Some((own, _)) = OWN.iter().find(|(own, kind)| is_it(own, *kind)) {
        (*own, if is_item { Some(Holds::Record) } else { reader.own(own, declaration) })
    } else if let Some(of) = find(&|it| is_it(&it.name, it.kind())) {
        (&*of.name, reader.declared(of, declaration))
    } else {
        (&*find(&has_first_index).ok_or(Error::Undeclared)?.name, Some(Holds::FirstIndex))
    };
    let holds = holds.filter(|_| reader.rest.is_empty()).ok_or(Error::Malformed)?;
    Ok(Typed { name, parts: reader.parts, holds })
}

/// Of the stored key of a row in an index, that of its entry in the map.
pub fn entry_key(declaration: &Declaration, key: &[u8]) -> Option<Vec<u8>> {
    let mut indexes = declaration.collections.iter().filter(|it| it.kind() == Kind::Index);
    indexes.find_map(|index| {
        let mut reader = Reader::new(key.strip_prefix(index.name.as_bytes())?.strip_prefix(&[1])?);
        reader.take("key", &index.key)?;
        (!reader.is_cut).then(|| [index.map.as_bytes(), &[1], reader.rest].concat())
    })
}

/// Reads the key of an [`abi::Change`] in `feed`. `None` if there are no parts.
pub fn read_changed(
    declaration: &Declaration,
    feed: &Collection,
    key: &[u8],
) -> Result<Option<Value>, Error> {
    let mut reader = Reader::new(key);
    let read = reader.take("key", key_of_map(declaration, feed));
    read.filter(|()| reader.rest.is_empty()).ok_or(Error::Malformed)?;
    Ok(reader.parts.pop().map(|(_, key)| key))
}

/// The parts by which the rows of a collection are sorted and looked up: the name and the type of
/// each. `None` if there is no such collection.
pub fn lookup_parts<'a>(
    declaration: &'a Declaration,
    name: &str,
) -> Option<Vec<(&'static str, &'a str)>> {
    let named = |name: &'static str, key: &'a str| types(key).map(move |part| (name, part));
    Some(match name {
        abi::RECORD => Vec::new(),
        abi::ALARM => vec![("time_ms", "u64")],
        abi::TIMES => vec![("schedule", "string")],
        abi::FAILED | abi::YIELDING => vec![("schedule", "string"), ("time_ms", "u64")],
        abi::WORK | abi::MIGRATIONS => vec![("key", "string")],
        abi::RETRIES => vec![("retry_ms", "u64"), ("schedule", "string")],
        _ => {
            let of = declaration.get(name)?;
            let key = named("key", &of.key);
            match of.kind() {
                Kind::Item | Kind::Unspecified => Vec::new(),
                Kind::Map | Kind::Versions => key.collect(),
                Kind::Index => key.chain(named("entry", key_of_map(declaration, of))).collect(),
                Kind::Journal | Kind::Feed => vec![("index", "u64"), ("number", "u64")],
                Kind::Schedule | Kind::Timer => {
                    named(time_name(of.running), "u64").chain(key).collect()
                }
            }
        }
    })
}

/// How the stored keys begin that have these first parts. If `is_start`, the last one is only the
/// start of a text or of bytes. In `Versions`, they are the keys of the newest versions.
pub fn prefix(
    declaration: &Declaration,
    name: &str,
    given: &[String],
    is_start: bool,
) -> Result<Vec<u8>, Error> {
    let parts = lookup_parts(declaration, name).ok_or_else(|| Error::NoCollection(name.into()))?;
    if given.len() > parts.len() {
        let parts = parts.iter().map(|(_, part)| (*part).to_owned()).collect();
        return Err(Error::TooMany { name: name.into(), parts });
    }
    let mut key = [name.as_bytes(), &[1]].concat();
    if declaration.get(name).is_some_and(|of| of.kind() == Kind::Versions) {
        key.push(0);
    }
    let mut has_end = false;
    for (text, (_, part)) in given.iter().zip(parts) {
        let wrong = || Error::NotOfType { text: text.clone(), part: part.into() };
        Part::of(part).write(text, &mut key).ok_or_else(wrong)?;
        has_end = matches!(Part::of(part), Part::Text | Part::Bytes);
    }
    key.truncate(key.len() - usize::from(is_start && has_end));
    Ok(key)
}

/// The kind of a collection, in a word.
pub fn kind_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Unspecified => "unknown",
        Kind::Item => "item",
        Kind::Map => "map",
        Kind::Index => "index",
        Kind::Versions => "versions",
        Kind::Journal => "journal",
        Kind::Feed => "feed",
        Kind::Schedule => "schedule",
        Kind::Timer => "timer",
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::shelf::{declaration, stored};

    fn map(key: &str) -> Declaration {
        let (name, key, kind) = ("m".into(), key.into(), Kind::Map.into());
        let collections = vec![Collection { name, key, kind, ..Collection::default() }];
        Declaration { collections, ..Declaration::default() }
    }

    proptest! {
        #[test]
        fn keys_of_the_sdk_are_read_and_looked_up_exactly(
            key in any::<((u8, i8, u32, i32, bool), (u64, i64, u128, i128), String, Vec<u8>)>()
        ) {
            let ((a, b, c, d, e), (f, g, h, i), text, bytes) = &key;
            let all = map("u8, i8, u32, i32, bool, u64, i64, u128, i128, string, bytes");
            let [f, g, h, i] = [f.to_string(), g.to_string(), h.to_string(), i.to_string()];
            let expected = json!([a, b, c, d, e, f, g, h, i, text, STANDARD.encode(bytes)]);
            let stored = stored("m", &key);
            let parts = read(&all, &stored).unwrap().parts;
            prop_assert_eq!(parts, [("key", expected.clone())]);
            let unquoted = |it: &Value| it.as_str().map_or_else(|| it.to_string(), Into::into);
            let given: Vec<_> = expected.as_array().unwrap().iter().map(unquoted).collect();
            prop_assert_eq!(prefix(&all, "m", &given, false).unwrap(), stored);
        }

        #[test]
        fn any_bytes_are_read_or_refused(rest in prop::collection::vec(0..4_u8, 0..40)) {
            let all = declaration();
            let names = all.collections.iter().map(|it| &*it.name).chain(OWN.map(|(it, _)| it));
            for name in names {
                match read(&all, &[name.as_bytes(), &rest].concat()) {
                    Ok(typed) => prop_assert_eq!(typed.name, name),
                    Err(error) => prop_assert!(error.to_string().starts_with("it")),
                }
            }
        }
    }

    #[test]
    fn the_index_of_timers_shows_key_and_time() {
        let row = stored(abi::TIMES, &("holds".to_owned(), "a".to_owned(), 7_u16, 5_u64));
        let parts = read(&declaration(), &row).unwrap().parts;
        assert_eq!(parts[0], ("key", json!(["a", 7])));
        assert_eq!(parts[2..], [("time_ms", json!("5")), ("schedule", json!("holds"))]);
    }

    #[test]
    fn a_part_of_an_unknown_type_stands_for_the_rest() {
        let all = map("bytes2, ?, u8");
        let parts = read(&all, b"m\x01abcde").unwrap().parts;
        assert_eq!(parts, [("key", json!(["YWI=", { "base64": "Y2Rl" }]))]);
    }

    #[test]
    fn bytes_are_also_looked_up_as_a_table_spells_them() {
        let (id, text) = ([0xab; 16], "ABABABAB-abab-abab-abab-abababababab");
        assert_eq!(uuid_text(id), text.to_lowercase());
        let given = [text, text, text, "\\x00ff"].map(String::from);
        let key = (id, id.to_vec(), u128::from_be_bytes(id), vec![0_u8, 0xff]);
        let found = prefix(&map("bytes16, bytes, u128, bytes"), "m", &given, false);
        assert_eq!(found.unwrap(), stored("m", &key));
    }

    #[test]
    fn a_lookup_with_other_parts_is_refused_with_the_cause() {
        for (key, given, why) in [
            ("u8", "256", "'256' is not a number of the type u8"),
            ("u64", "-1", "'-1' is not a number of the type u64"),
            ("i8", "128", "'128' is not a number of the type i8"),
            ("i8", "-129", "'-129' is not a number of the type i8"),
            ("bool", "1", "'1' is not true or false"),
            ("bytes2", "YQ==", "'YQ==' is not 2 bytes in base64"),
            ("string", "a b", "the key of m has only: string"),
        ] {
            let given: Vec<_> = given.split(' ').map(String::from).collect();
            assert_eq!(prefix(&map(key), "m", &given, false).unwrap_err().to_string(), why);
        }
        assert_eq!(prefix(&map("u8"), "n", &[], false), Err(Error::NoCollection("n".into())));
    }
}
