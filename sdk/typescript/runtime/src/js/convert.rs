//! Numbers, texts and bytes. Nothing is coerced: a value of another type is an error.

use std::marker::PhantomData;
use std::ops::Deref;
use std::slice;

use rquickjs_sys as q;

use super::engine::context;
use super::{Js, Name, Result, Thrown, checked, range_error, type_error};

// From quickjs-fuel.patch.
unsafe extern "C" {
    fn JS_NewAscii(context: *mut q::JSContext, text: *const u8, len: usize) -> q::JSValue;
    fn JS_GetAscii(value: q::JSValue) -> u64;
}

/// `Number.MAX_SAFE_INTEGER`
pub(crate) const SAFE_MAX: f64 = ((1_u64 << 53) - 1) as f64;

/// A type of integers. Its values are passed in two's complement, extended to 128 bits.
#[derive(Clone, Copy)]
pub(crate) struct Integer {
    pub(crate) is_signed: bool,
    pub(crate) bits: u32,
}

impl Integer {
    pub(crate) const U64: Self = Self { is_signed: false, bits: 64 };

    /// From a name such as `u32`.
    pub(crate) fn named(name: &str) -> Option<Self> {
        let bits = name.strip_prefix(['u', 'i'])?.parse().ok()?;
        matches!(bits, 8 | 16 | 32 | 64 | 128)
            .then_some(Self { is_signed: name.starts_with('i'), bits })
    }

    pub(crate) fn name(self) -> String {
        format!("{}{}", if self.is_signed { 'i' } else { 'u' }, self.bits)
    }

    fn has(self, number: i64) -> bool {
        let high = number >> (self.bits - u32::from(self.is_signed)).min(63);
        high == 0 || self.is_signed && high == -1
    }
}

impl From<bool> for Js {
    fn from(value: bool) -> Self {
        Self(if value { q::JS_TRUE } else { q::JS_FALSE }, PhantomData)
    }
}

impl From<f64> for Js {
    fn from(value: f64) -> Self {
        Self(q::JS_NewFloat64(value), PhantomData)
    }
}

impl From<usize> for Js {
    fn from(value: usize) -> Self {
        Self::from(value as f64)
    }
}

impl Js {
    pub(crate) fn int(value: i32) -> Self {
        Self(q::JS_MKVAL(q::JS_TAG_INT, value), PhantomData)
    }

    pub(crate) fn as_bool(&self) -> Option<bool> {
        (self.tag() == q::JS_TAG_BOOL).then_some(self.0 as i32 != 0)
    }

    pub(crate) fn to_bool(&self) -> Result<bool> {
        self.as_bool().ok_or_else(|| self.is_not("a boolean"))
    }

    /// A number that QuickJS keeps as an integer, which most small ones are.
    pub(crate) fn as_int(&self) -> Option<i32> {
        (self.tag() == q::JS_TAG_INT).then_some(self.0 as i32)
    }

    /// The same, or a `bigint` that has 32 bits.
    #[inline(always)]
    pub(crate) fn as_small(&self) -> Option<i32> {
        matches!(self.tag(), q::JS_TAG_INT | q::JS_TAG_SHORT_BIG_INT).then_some(self.0 as i32)
    }

    pub(crate) fn as_number(&self) -> Option<f64> {
        match self.as_int() {
            Some(int) => Some(int.into()),
            None => unsafe { q::JS_IsNumber(self.0).then(|| q::JS_VALUE_GET_FLOAT64(self.0)) },
        }
    }

    pub(crate) fn to_number(&self) -> Result<f64> {
        self.as_number().ok_or_else(|| self.is_not("a number"))
    }

    /// A `number` up to 32 bits, and otherwise a `bigint`.
    pub(crate) fn integer(of: Integer, value: u128) -> Result {
        let text = match (of.bits, of.is_signed) {
            (..=32, _) => return Ok((value as i64 as f64).into()),
            (64, true) => return Self::signed_big(value as i64),
            (64, false) => return Self::big(value as u64),
            (_, true) => (value as i128).to_string(),
            (_, false) => value.to_string(),
        };
        Self::global().get("BigInt")?.call([&Self::text(&text)?])
    }

    pub(crate) fn big(value: u64) -> Result {
        unsafe { Self::own(q::JS_NewBigUint64(context(), value)) }
    }

    pub(crate) fn signed_big(value: i64) -> Result {
        unsafe { Self::own(q::JS_NewBigInt64(context(), value)) }
    }

    /// The value of a `bigint`, or `i128::MAX` if it fits neither an `i64` nor a `u64`.
    #[inline]
    pub(crate) fn as_big(&self) -> Result<Option<i128>> {
        match self.tag() {
            q::JS_TAG_SHORT_BIG_INT => Ok(Some((self.0 as i32).into())),
            q::JS_TAG_BIG_INT => Ok(Some(match self.big_as_i64()? {
                Some(number) => number.into(),
                None => self.shown()?.parse::<u64>().map_or(i128::MAX, i128::from),
            })),
            _ => Ok(None),
        }
    }

    /// Accepts a `bigint` or a safe integer.
    pub(crate) fn to_integer(&self, of: Integer) -> Result<u128> {
        let small = |number| of.has(number).then_some(number as u128);
        let found = match self.tag() {
            q::JS_TAG_INT | q::JS_TAG_SHORT_BIG_INT => small((self.0 as i32).into()),
            q::JS_TAG_BIG_INT => match (self.big_as_i64()?, of.bits, of.is_signed) {
                (Some(number), ..) => small(number),
                (_, 64, false) => self.shown()?.parse::<u64>().ok().map(u128::from),
                (_, 128, false) => self.shown()?.parse().ok(),
                (_, 128, true) => self.shown()?.parse().ok().map(i128::cast_unsigned),
                _ => None,
            },
            _ => {
                let number = self.to_number()?;
                if number.trunc() != number || number.abs() > SAFE_MAX {
                    return Err(range_error(&format!("{} is not a safe integer", self.shown()?)));
                }
                small(number as i64)
            }
        };
        match found {
            Some(found) => Ok(found),
            None => Err(range_error(&format!("{} does not fit {}", self.shown()?, of.name()))),
        }
    }

    fn big_as_i64(&self) -> Result<Option<i64>> {
        let mut low = 0;
        checked(unsafe { q::JS_ToBigInt64(context(), &mut low, self.0) })?;
        let again = Self::signed_big(low)?;
        Ok(unsafe { q::JS_IsStrictEqual(context(), self.0, again.0) }.then_some(low))
    }

    pub(crate) fn to_u64(&self) -> Result<u64> {
        self.to_integer(Integer::U64).map(|it| it as u64)
    }

    pub(crate) fn to_u32(&self) -> Result<u32> {
        if self.tag() == q::JS_TAG_INT && self.0 as i32 >= 0 {
            return Ok(self.0 as u32);
        }
        self.to_integer(Integer { is_signed: false, bits: 32 }).map(|it| it as u32)
    }

    /// A limit or a time, which can be `Infinity`.
    pub(crate) fn to_bound(&self) -> Result<u64> {
        if self.0 == q::JS_NewFloat64(f64::INFINITY) { Ok(u64::MAX) } else { self.to_u64() }
    }

    /// Milliseconds since 1970.
    pub(crate) fn time(time_ms: Option<u64>) -> Self {
        time_ms.map_or(Self::UNDEFINED, |it| (it as f64).into())
    }

    pub(crate) fn text(text: &str) -> Result {
        unsafe { Self::own(q::JS_NewStringLen(context(), text.as_ptr().cast(), text.len() as _)) }
    }

    /// The same for bytes, unless they are not UTF-8.
    #[inline(always)]
    pub(crate) fn utf8(bytes: &[u8]) -> Option<Result> {
        match unsafe { JS_NewAscii(context(), bytes.as_ptr(), bytes.len()) } {
            q::JS_UNINITIALIZED => str::from_utf8(bytes).ok().map(Self::text),
            raw => Some(unsafe { Self::own(raw) }),
        }
    }

    /// The bytes of a string that QuickJS keeps as ASCII in one piece, as it does with most.
    #[inline(always)]
    pub(crate) fn as_ascii(&self) -> Option<&[u8]> {
        let found = unsafe { JS_GetAscii(self.0) };
        let (start, len) = (found as u32 as *const u8, (found >> 32) as usize);
        // SAFETY: a string does not change while this value refers to it.
        (found != 0).then(|| unsafe { slice::from_raw_parts(start, len) })
    }

    pub(crate) fn to_text(&self) -> Result<String> {
        if !self.is_text() {
            return Err(self.is_not("a string"));
        }
        String::from_utf8(self.wtf8()?.to_vec())
            .map_err(|_| type_error("the text has half of a surrogate pair, such as half an emoji"))
    }

    pub(crate) fn to_texts(&self) -> Result<Vec<String>> {
        self.elements()?.iter().map(Self::to_text).collect()
    }

    /// Any value as text, with U+FFFD for half of a surrogate pair.
    pub(crate) fn shown(&self) -> Result<String> {
        let bytes = match String::from_utf8(self.wtf8()?.to_vec()) {
            Ok(text) => return Ok(text),
            Err(error) => error.into_bytes(),
        };
        // Each of the three bytes of a surrogate ends a chunk.
        let mark = |invalid: &[u8]| if invalid == [0xed] { "\u{fffd}" } else { "" };
        Ok(bytes.utf8_chunks().flat_map(|it| [it.valid(), mark(it.invalid())]).collect())
    }

    /// UTF-8, in which a lone surrogate is encoded like a character.
    pub(crate) fn wtf8(&self) -> Result<Wtf8> {
        let mut len = 0;
        let start = unsafe { q::JS_ToCStringLen2(context(), &mut len, self.0, false) };
        if start.is_null() { Err(Thrown) } else { Ok(Wtf8 { start, len: len as usize }) }
    }

    pub(crate) fn bytes(bytes: &[u8]) -> Result {
        unsafe { Self::own(q::JS_NewUint8ArrayCopy(context(), bytes.as_ptr(), bytes.len() as _)) }
    }

    /// A copy, if it is a `Uint8Array`.
    pub(crate) fn as_bytes(&self) -> Option<Vec<u8>> {
        let mut len = 0;
        let start = unsafe { q::JS_GetUint8Array(context(), &mut len, self.0) };
        if start.is_null() {
            drop(Self::catch(Thrown));
            return None;
        }
        // SAFETY: no JavaScript, which could resize the array, runs before it is copied.
        Some(unsafe { slice::from_raw_parts(start, len as usize) }.to_vec())
    }

    pub(crate) fn to_bytes(&self) -> Result<Vec<u8>> {
        self.as_bytes().ok_or_else(|| self.is_not("a Uint8Array"))
    }

    pub(crate) fn to_text_or_bytes(&self) -> Result<Vec<u8>> {
        if self.is_text() { self.to_text().map(String::into_bytes) } else { self.to_bytes() }
    }

    #[cold]
    pub(crate) fn is_not(&self, expected: &str) -> Thrown {
        type_error(&self.mismatch(expected))
    }

    /// Says which type it has instead.
    #[cold]
    pub(crate) fn mismatch(&self, expected: &str) -> String {
        let found = match self.tag() {
            q::JS_TAG_UNDEFINED => "undefined",
            q::JS_TAG_NULL => "null",
            q::JS_TAG_BOOL => "a boolean",
            q::JS_TAG_SYMBOL => "a symbol",
            q::JS_TAG_BIG_INT | q::JS_TAG_SHORT_BIG_INT => "a bigint",
            _ if self.is_text() => "a string",
            _ if self.is_array() => "an array",
            _ if self.is_plain() => "an object",
            q::JS_TAG_OBJECT => &format!("an instance of {}", Name::of_class(self.class()).shown()),
            _ => "a number",
        };
        format!("expected {expected}, but got {found}")
    }
}

/// See [`Js::wtf8`].
pub(crate) struct Wtf8 {
    start: *const q::c_char,
    len: usize,
}

impl Deref for Wtf8 {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        // SAFETY: QuickJS leaves the bytes as they are until they are freed.
        unsafe { slice::from_raw_parts(self.start.cast(), self.len) }
    }
}

impl Drop for Wtf8 {
    fn drop(&mut self) {
        unsafe { q::JS_FreeCString(context(), self.start) }
    }
}
