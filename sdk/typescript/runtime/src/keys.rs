//! Keys whose type is known at run time, encoded like those of the SDK.

use balsa_sdk::{AsKey, Key, Prefix, Start, Status};

use crate::declared;
use crate::js::{Integer, Js, Result, Thrown, range_error, type_error};

/// As in Rust, so that a module can move there.
const PARTS_MAX: usize = 6;

#[derive(Clone, Copy)]
enum Part {
    Integer(Integer),
    Bool,
    Text,
    Bytes,
    Fixed(usize),
}

/// The type of a collection's keys. Without parts, it has none.
#[derive(Clone, Copy, Default)]
pub(crate) struct KeyType {
    collection: &'static str,
    parts: &'static [Part],
    is_tuple: bool,
}

/// The encoded key of an entry, which ends its state key; or a prefix of any key.
pub(crate) struct RawKey(pub(crate) Vec<u8>);

/// An encoded key of the index that is in scope.
pub(crate) struct IndexKey(pub(crate) Vec<u8>);

impl KeyType {
    pub(crate) fn new(collection: &'static str, of: &Js) -> Result<Self> {
        let is_tuple = of.is_array();
        let parts = if is_tuple { of.elements()? } else { vec![of.clone()] };
        if !(1..=PARTS_MAX).contains(&parts.len()) {
            return Err(range_error("a key has 1 to 6 parts"));
        }
        let parts = parts.iter().map(Part::new).collect::<Result<Vec<_>>>()?.leak();
        Ok(Self { collection, parts, is_tuple })
    }

    /// As a declaration has it.
    pub(crate) fn name(&self) -> String {
        self.parts.iter().map(|part| part.name()).collect::<Vec<_>>().join(", ")
    }

    pub(crate) fn encode(&self, key: &Js) -> Result<RawKey> {
        let mut out = Vec::with_capacity(48);
        let written = match self.parts {
            [part] if !self.is_tuple => part.write(key, &mut out),
            parts => key.length().and_then(|given| match given as usize == parts.len() {
                true => self.write(key, given, &mut out),
                false => Err(self.miscounted(given)),
            }),
        };
        written.map(|()| RawKey(out)).map_err(|thrown| self.located(thrown))
    }

    /// Encodes the first parts of a key, and the start of the next one. Both can be `undefined`.
    pub(crate) fn encode_prefix(&self, parts: &Js, start: &Js) -> Result<RawKey> {
        let encode = || {
            let given = parts.defined().map_or(Ok(0), Js::length)?;
            if given as usize > self.parts.len() {
                return Err(self.miscounted(given));
            }
            let mut out = Vec::with_capacity(48);
            self.write(parts, given, &mut out)?;
            let start = match (start.defined(), self.parts.get(given as usize)) {
                (None, _) => return Ok(RawKey(out)),
                (Some(start), Some(Part::Text | Part::Bytes)) => start.to_text_or_bytes()?,
                _ => return Err(type_error("only a part that is a string or bytes has a start")),
            };
            Prefix::<Vec<u8>>::write_prefix(&Start(start), &mut out);
            Ok(RawKey(out))
        };
        encode().map_err(|thrown| self.located(thrown))
    }

    pub(crate) fn decode(&self, key: &RawKey) -> Result {
        let mut rest = key.0.as_slice();
        let mut read = |part: &Part| part.read(&mut rest).ok_or_else(|| self.invalid())?;
        let key = match self.parts {
            [part] if !self.is_tuple => read(part)?,
            parts => Js::array(parts.iter().map(read))?,
        };
        if rest.is_empty() { Ok(key) } else { Err(self.invalid()) }
    }

    /// Writes so many parts from an array.
    fn write(&self, array: &Js, count: u32, out: &mut Vec<u8>) -> Result<()> {
        for at in 0..count {
            self.parts[at as usize].write(&array.element(at)?, out)?;
        }
        Ok(())
    }

    #[cold]
    fn miscounted(&self, given: u32) -> Thrown {
        type_error(&format!("expected the parts [{}], but got {given}", self.name()))
    }

    #[cold]
    fn located(&self, thrown: Thrown) -> Thrown {
        thrown.at(&format!("a key of `{}`", self.collection))
    }

    #[cold]
    fn invalid(&self) -> Thrown {
        let name = self.collection;
        Status::data_loss(format!("map `{name}`: the stored key is not one of the map's type"))
            .into()
    }
}

impl Part {
    fn new(name: &Js) -> Result<Self> {
        if !name.is_text() {
            return Ok(Self::Fixed(name.to_u32()? as usize));
        }
        match name.to_text()?.as_str() {
            "bool" => Ok(Self::Bool),
            "string" => Ok(Self::Text),
            "bytes" => Ok(Self::Bytes),
            other => Integer::named(other)
                .map(Self::Integer)
                .ok_or_else(|| name.is_not("a type of keys")),
        }
    }

    fn name(self) -> String {
        match self {
            Self::Integer(of) => of.name(),
            Self::Bool => "bool".into(),
            Self::Text => "string".into(),
            Self::Bytes => "bytes".into(),
            Self::Fixed(len) => format!("bytes{len}"),
        }
    }

    #[inline(always)]
    fn write(&self, value: &Js, out: &mut Vec<u8>) -> Result<()> {
        // The usual numbers need neither a check of their range nor 128 bits.
        if let Self::Integer(Integer { is_signed: false, bits: bits @ (32 | 64) }) = *self
            && let Some(number @ 0..) = value.as_small()
        {
            let bytes = u64::from(number as u32).to_be_bytes();
            out.extend_from_slice(&bytes[8 - bits as usize / 8..]);
            return Ok(());
        }
        self.write_any(value, out)
    }

    #[inline(never)]
    fn write_any(self, value: &Js, out: &mut Vec<u8>) -> Result<()> {
        match self {
            Self::Integer(of) => {
                let bytes = &mut value.to_integer(of)?.to_be_bytes()[16 - of.bits as usize / 8..];
                bytes[0] ^= u8::from(of.is_signed) << 7;
                out.extend_from_slice(bytes);
            }
            Self::Bool => out.push(value.to_bool()?.into()),
            // Texts are written like their bytes.
            Self::Text => match value.as_ascii() {
                Some(text) => AsKey::<Vec<u8>>::write(text, out),
                None => AsKey::<String>::write(&value.to_text()?, out),
            },
            Self::Bytes => AsKey::<Vec<u8>>::write(&value.to_bytes()?, out),
            Self::Fixed(len) => match value.to_bytes()? {
                bytes if bytes.len() == len => out.extend(bytes),
                bytes => {
                    return Err(range_error(&format!(
                        "expected {len} bytes, but got {}",
                        bytes.len()
                    )));
                }
            },
        }
        Ok(())
    }

    /// `None` if the bytes are invalid.
    fn read(self, key: &mut &[u8]) -> Option<Result> {
        Some(match self {
            Self::Integer(Integer { is_signed: false, bits: 32 }) => {
                Ok(f64::from(u32::read(key)?).into())
            }
            Self::Integer(Integer { is_signed: false, bits: 64 }) => Js::big(u64::read(key)?),
            Self::Integer(of) => {
                let (first, rest) = self.take(key)?.split_first()?;
                let first =
                    if of.is_signed { (first ^ 0x80) as i8 as u128 } else { (*first).into() };
                Js::integer(of, rest.iter().fold(first, |high, low| high << 8 | u128::from(*low)))
            }
            Self::Bool => Ok(bool::read(key)?.into()),
            Self::Text => Js::text(&String::read(key)?),
            Self::Bytes => Js::bytes(&Vec::read(key)?),
            Self::Fixed(_) => Js::bytes(self.take(key)?),
        })
    }

    /// Splits this part off, without decoding it.
    fn take<'a>(self, key: &mut &'a [u8]) -> Option<&'a [u8]> {
        let len = match self {
            Self::Integer(of) => of.bits as usize / 8,
            Self::Bool => 1,
            Self::Text | Self::Bytes => key.iter().position(|byte| *byte == 0)? + 1,
            Self::Fixed(len) => len,
        };
        key.split_off(..len)
    }
}

impl AsKey<Self> for RawKey {
    fn write(&self, key: &mut Vec<u8>) {
        key.extend_from_slice(&self.0);
    }
}

impl<K> Prefix<K> for RawKey {
    fn write_prefix(&self, key: &mut Vec<u8>) {
        key.extend_from_slice(&self.0);
    }
}

impl Key for RawKey {
    fn read(key: &mut &[u8]) -> Option<Self> {
        Some(Self(std::mem::take(key).to_vec()))
    }
}

impl AsKey<Self> for IndexKey {
    fn write(&self, key: &mut Vec<u8>) {
        key.extend_from_slice(&self.0);
    }
}

impl Key for IndexKey {
    fn read(key: &mut &[u8]) -> Option<Self> {
        let whole = *key;
        for part in declared::in_scope().key.parts {
            part.take(key)?;
        }
        Some(Self(whole[..whole.len() - key.len()].to_vec()))
    }
}
