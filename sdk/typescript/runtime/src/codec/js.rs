//! The parts of QuickJS that the codec uses, with counted references.
//!
//! All `unsafe` here rests on two facts: a [`Js`], a [`Value`] or an [`Atom`] exists only once the
//! context is set, which is never freed; and the latter two each own one reference.

use std::cell::Cell;
use std::marker::PhantomData;
use std::mem::ManuallyDrop;
use std::ops::Deref;
use std::{ptr, slice};

use rquickjs_sys as q;

use super::wire;

/// QuickJS's first two classes.
const OBJECT: q::JSClassID = 1;
const ARRAY: q::JSClassID = 2;

thread_local! {
    static CONTEXT: Cell<*mut q::JSContext> = const { Cell::new(ptr::null_mut()) };
    static WORDS: Cell<Option<&'static Words>> = const { Cell::new(None) };
}

#[inline(always)]
fn ctx() -> *mut q::JSContext {
    CONTEXT.get()
}

/// An exception is pending.
#[derive(Debug)]
pub(crate) struct Thrown;

type Result<T> = std::result::Result<T, Thrown>;

#[inline(always)]
fn check(status: i32) -> Result<()> {
    if status < 0 { Err(Thrown) } else { Ok(()) }
}

/// The properties of a oneof.
#[derive(Debug)]
pub(super) struct Words {
    pub(super) case: Atom,
    pub(super) value: Atom,
}

/// Proves that this thread has a context.
#[derive(Debug, Clone, Copy)]
pub(super) struct Js(PhantomData<*mut ()>);

impl Js {
    /// # Safety
    /// `ctx` is never freed, and is the same in all calls.
    pub(super) unsafe fn new(ctx: *mut q::JSContext) -> Self {
        CONTEXT.set(ctx);
        Self(PhantomData)
    }

    /// # Safety
    /// `raw` is a live value of the context.
    pub(super) unsafe fn share(self, raw: q::JSValue) -> Value {
        Value(unsafe { q::JS_DupValue(ctx(), raw) }, self)
    }

    #[inline(always)]
    fn own(self, raw: q::JSValue) -> Result<Value> {
        if unsafe { q::JS_IsException(raw) } { Err(Thrown) } else { Ok(Value(raw, self)) }
    }

    pub(super) fn undefined(self) -> Value {
        Value(q::JS_UNDEFINED, self)
    }

    pub(super) fn null(self) -> Value {
        Value(q::JS_NULL, self)
    }

    pub(super) fn bool(self, value: bool) -> Value {
        Value(q::JS_MKVAL(q::JS_TAG_BOOL, value.into()), self)
    }

    pub(super) fn int(self, value: i32) -> Value {
        Value(q::JS_MKVAL(q::JS_TAG_INT, value), self)
    }

    pub(super) fn number(self, value: f64) -> Value {
        Value(q::JS_NewFloat64(value), self)
    }

    pub(super) fn bigint(self, value: i64) -> Result<Value> {
        self.own(unsafe { q::JS_NewBigInt64(ctx(), value) })
    }

    pub(super) fn biguint(self, value: u64) -> Result<Value> {
        self.own(unsafe { q::JS_NewBigUint64(ctx(), value) })
    }

    pub(super) fn string(self, text: &str) -> Result<Value> {
        self.own(unsafe { q::JS_NewStringLen(ctx(), text.as_ptr().cast(), text.len() as _) })
    }

    pub(super) fn bytes(self, bytes: &[u8]) -> Result<Value> {
        self.own(unsafe { q::JS_NewUint8ArrayCopy(ctx(), bytes.as_ptr(), bytes.len() as _) })
    }

    pub(super) fn object(self, prototype: Option<&Value>) -> Result<Value> {
        self.own(match prototype {
            Some(prototype) => unsafe { q::JS_NewObjectProto(ctx(), prototype.0) },
            None => unsafe { q::JS_NewObject(ctx()) },
        })
    }

    pub(super) fn array(self, mut items: Vec<Value>) -> Result<Value> {
        // SAFETY: a `Value` is laid out as a `JSValue`. QuickJS takes them, also if it fails.
        unsafe {
            let array = q::JS_NewArrayFrom(ctx(), items.len() as i32, items.as_ptr().cast());
            items.set_len(0);
            self.own(array)
        }
    }

    pub(super) fn atom(self, name: &str) -> Result<Atom> {
        self.string(name)?.to_atom()
    }

    pub(super) fn words(self) -> Result<&'static Words> {
        if let Some(words) = WORDS.get() {
            return Ok(words);
        }
        let words = Words { case: self.atom("case")?, value: self.atom("value")? };
        let words = &*Box::leak(Box::new(words));
        WORDS.set(Some(words));
        Ok(words)
    }

    pub(super) fn throw_type_error(self, text: &str) -> Thrown {
        self.throw(unsafe { q::JS_NewTypeError(ctx(), c"".as_ptr()) }, text)
    }

    pub(super) fn throw_range_error(self, text: &str) -> Thrown {
        self.throw(unsafe { q::JS_NewRangeError(ctx(), c"".as_ptr()) }, text)
    }

    /// Sets the message afterwards, since QuickJS's constructors cut it at 255 bytes.
    fn throw(self, error: q::JSValue, text: &str) -> Thrown {
        if let (Ok(error), Ok(text)) = (self.own(error), self.string(text)) {
            unsafe {
                q::JS_SetPropertyStr(ctx(), error.0, c"message".as_ptr(), text.into_raw());
                q::JS_Throw(ctx(), error.into_raw());
            }
        }
        Thrown
    }
}

#[derive(Debug)]
#[repr(transparent)]
pub(super) struct Value(q::JSValue, Js);

impl Drop for Value {
    #[inline(always)]
    fn drop(&mut self) {
        unsafe {
            if q::JS_VALUE_HAS_REF_COUNT(self.0) {
                q::JS_FreeValue(ctx(), self.0);
            }
        }
    }
}

impl Value {
    pub(super) fn into_raw(self) -> q::JSValue {
        ManuallyDrop::new(self).0
    }

    fn tag(&self) -> i32 {
        unsafe { q::JS_VALUE_GET_TAG(self.0) }
    }

    pub(super) fn is_undefined(&self) -> bool {
        self.tag() == q::JS_TAG_UNDEFINED
    }

    pub(super) fn is_null(&self) -> bool {
        self.tag() == q::JS_TAG_NULL
    }

    pub(super) fn is_string(&self) -> bool {
        unsafe { q::JS_IsString(self.0) }
    }

    pub(super) fn is_bigint(&self) -> bool {
        unsafe { q::JS_IsBigInt(self.0) }
    }

    /// Whether it is an object whose content is its properties.
    pub(super) fn is_plain(&self) -> bool {
        self.class() == OBJECT
    }

    pub(super) fn is_array(&self) -> bool {
        self.class() == ARRAY
    }

    /// Its class, or that of its target if it is a proxy.
    fn class(&self) -> q::JSClassID {
        let class = unsafe { q::JS_GetClassID(self.0) };
        if class <= ARRAY || !unsafe { q::JS_IsProxy(self.0) } {
            return class;
        }
        let target = self.1.own(unsafe { q::JS_GetProxyTarget(ctx(), self.0) });
        target.map_or(class, |target| unsafe { q::JS_GetClassID(target.0) })
    }

    pub(super) fn as_bool(&self) -> Option<bool> {
        (self.tag() == q::JS_TAG_BOOL).then(|| unsafe { q::JS_VALUE_GET_BOOL(self.0) })
    }

    pub(super) fn as_int(&self) -> Option<i32> {
        (self.tag() == q::JS_TAG_INT).then(|| unsafe { q::JS_VALUE_GET_INT(self.0) })
    }

    pub(super) fn as_number(&self) -> Option<f64> {
        match self.as_int() {
            Some(int) => Some(int.into()),
            None => unsafe { q::JS_IsNumber(self.0).then(|| q::JS_VALUE_GET_FLOAT64(self.0)) },
        }
    }

    pub(super) fn to_number(&self) -> Result<f64> {
        let mut number = 0.0;
        check(unsafe { q::JS_ToFloat64(ctx(), &mut number, self.0) })?;
        Ok(number)
    }

    /// The value of a bigint, if it fits an `i64` or a `u64`.
    pub(super) fn to_integer(&self) -> Result<Option<i128>> {
        if self.tag() == q::JS_TAG_SHORT_BIG_INT {
            return Ok(Some(unsafe { q::JS_VALUE_GET_INT(self.0) }.into()));
        }
        // QuickJS tells only the low 64 bits.
        let mut low = 0;
        check(unsafe { q::JS_ToBigInt64(ctx(), &mut low, self.0) })?;
        let equals = |other: Value| unsafe { q::JS_IsStrictEqual(ctx(), self.0, other.0) };
        if equals(self.1.bigint(low)?) {
            return Ok(Some(low.into()));
        }
        Ok(equals(self.1.biguint(low as u64)?).then_some((low as u64).into()))
    }

    /// `String(value)` in UTF-8, which is invalid if it has a lone surrogate.
    #[inline(always)]
    pub(super) fn utf8(&self) -> Result<Utf8> {
        let mut length = 0;
        let start = unsafe { q::JS_ToCStringLen(ctx(), &mut length, self.0) };
        if start.is_null() { Err(Thrown) } else { Ok(Utf8 { start, length }) }
    }

    /// Text for an error, which is empty if there is none.
    pub(super) fn to_text(&self) -> String {
        self.utf8().map(|text| String::from_utf8_lossy(&text).into_owned()).unwrap_or_default()
    }

    pub(super) fn stringified(&self) -> Result<Self> {
        self.1.own(unsafe { q::JS_ToString(ctx(), self.0) })
    }

    /// Names its type.
    pub(super) fn describe(&self) -> String {
        let name = match self.tag() {
            q::JS_TAG_UNDEFINED => "undefined",
            q::JS_TAG_NULL => "null",
            q::JS_TAG_BOOL => "a boolean",
            q::JS_TAG_SYMBOL => "a symbol",
            q::JS_TAG_OBJECT => {
                let name = unsafe { q::JS_GetClassName(q::JS_GetRuntime(ctx()), self.class()) };
                let name = Atom(name, self.1).to_value().to_text();
                let article = if name.starts_with(['A', 'E', 'I', 'O']) { "an" } else { "a" };
                return format!("{article} {name}");
            }
            _ if self.is_string() => "a string",
            _ if self.is_bigint() => "a bigint",
            _ => "a number",
        };
        name.to_owned()
    }

    /// If it is a `Uint8Array`, writes it and returns its length. Its bytes are not lent, since any
    /// JavaScript could free them.
    pub(super) fn put_bytes(&self, out: &mut Vec<u8>) -> Result<Option<usize>> {
        let kind = unsafe { q::JS_GetTypedArrayType(self.0) };
        if kind != q::JSTypedArrayEnum_JS_TYPED_ARRAY_UINT8 as i32 {
            return Ok(None);
        }
        let mut length = 0;
        let start = unsafe { q::JS_GetUint8Array(ctx(), &mut length, self.0) };
        if start.is_null() {
            return Err(Thrown);
        }
        wire::put_bytes(out, unsafe { slice::from_raw_parts(start, length as usize) });
        Ok(Some(length as usize))
    }

    pub(super) fn to_atom(&self) -> Result<Atom> {
        match unsafe { q::JS_ValueToAtom(ctx(), self.0) } {
            0 => Err(Thrown),
            atom => Ok(Atom(atom, self.1)),
        }
    }

    #[inline(always)]
    pub(super) fn get(&self, name: &Atom) -> Result<Self> {
        self.1.own(unsafe { q::JS_GetProperty(ctx(), self.0, name.0) })
    }

    /// Adds an own property, whatever the prototype has.
    #[inline(always)]
    pub(super) fn define(&self, name: &Atom, value: Self) -> Result<()> {
        let flags = q::JS_PROP_C_W_E as i32;
        check(unsafe { q::JS_DefinePropertyValue(ctx(), self.0, name.0, value.into_raw(), flags) })
    }

    pub(super) fn length(&self) -> Result<u32> {
        let mut length = 0;
        check(unsafe { q::JS_GetLength(ctx(), self.0, &mut length) })?;
        Ok(u32::try_from(length).unwrap_or(u32::MAX))
    }

    pub(super) fn item(&self, index: u32) -> Result<Self> {
        self.1.own(unsafe { q::JS_GetPropertyUint32(ctx(), self.0, index) })
    }

    /// `Object.keys(value)`.
    pub(super) fn keys(&self) -> Result<Keys> {
        let (mut start, mut count) = (ptr::null_mut(), 0);
        let flags = (q::JS_GPN_STRING_MASK | q::JS_GPN_ENUM_ONLY) as i32;
        check(unsafe { q::JS_GetOwnPropertyNames(ctx(), &mut start, &mut count, self.0, flags) })?;
        Ok(Keys { start, count, js: self.1 })
    }
}

/// The name of a property.
#[derive(Debug)]
pub(super) struct Atom(q::JSAtom, Js);

impl Atom {
    /// Its string. Only that of an integer takes memory, without which it is `undefined`.
    pub(super) fn to_value(&self) -> Value {
        self.1.own(unsafe { q::JS_AtomToString(ctx(), self.0) }).unwrap_or(self.1.undefined())
    }
}

impl PartialEq for Atom {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl Drop for Atom {
    fn drop(&mut self) {
        unsafe { q::JS_FreeAtom(ctx(), self.0) }
    }
}

#[derive(Debug)]
pub(super) struct Utf8 {
    start: *const q::c_char,
    length: usize,
}

impl Deref for Utf8 {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        // SAFETY: QuickJS leaves the bytes as they are until they are freed.
        unsafe { slice::from_raw_parts(self.start.cast(), self.length) }
    }
}

impl Drop for Utf8 {
    fn drop(&mut self) {
        unsafe { q::JS_FreeCString(ctx(), self.start) }
    }
}

#[derive(Debug)]
pub(super) struct Keys {
    start: *mut q::JSPropertyEnum,
    count: u32,
    js: Js,
}

impl Keys {
    fn all(&self) -> &[q::JSPropertyEnum] {
        // SAFETY: QuickJS allocates the table even if it is empty.
        unsafe { slice::from_raw_parts(self.start, self.len()) }
    }

    pub(super) fn len(&self) -> usize {
        self.count as usize
    }

    /// Looks at the position `likely` first.
    #[inline(always)]
    pub(super) fn contains(&self, name: &Atom, likely: usize) -> bool {
        let is_it = |key: &q::JSPropertyEnum| key.atom == name.0;
        self.all().get(likely).is_some_and(is_it) || self.all().iter().any(is_it)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Atom> {
        self.all().iter().map(|key| Atom(unsafe { q::JS_DupAtom(ctx(), key.atom) }, self.js))
    }
}

impl Drop for Keys {
    fn drop(&mut self) {
        unsafe { q::JS_FreePropertyEnum(ctx(), self.start, self.count) }
    }
}
