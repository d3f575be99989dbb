//! The properties of objects.

use std::ffi::c_void;
use std::marker::PhantomData;
use std::{ptr, slice};

use rquickjs_sys as q;

use super::engine::context;
use super::{Js, Result, Thrown, checked};

// From quickjs-fuel.patch.
unsafe extern "C" {
    fn JS_KeepShape(object: q::JSValue) -> *mut c_void;
    fn JS_NewObjectLike(
        context: *mut q::JSContext,
        shape: *mut c_void,
        values: *const q::JSValue,
    ) -> q::JSValue;
    fn JS_CountPlainProperties(value: q::JSValue) -> i32;
    fn JS_GetPlainProperty(object: q::JSValue, name: q::JSAtom, likely_at: usize) -> q::JSValue;
    fn JS_GetPlainLength(value: q::JSValue) -> i32;
    fn JS_GetPlainElement(value: q::JSValue, at: u32) -> q::JSValue;
}

/// The names of an object's properties, in their order. An object that is made from a shape needs
/// no lookup for its properties. A shape is never freed.
#[derive(Clone, Copy)]
pub(crate) struct Shape {
    raw: *mut c_void,
    properties: usize,
}

impl Shape {
    /// The names must be distinct.
    pub(crate) fn new<'a>(names: impl Iterator<Item = &'a Name>) -> Result<Self> {
        let object = Js::empty(None)?;
        for name in names {
            object.define(name, Js::UNDEFINED)?;
        }
        Ok(Self::of(&object))
    }

    /// The shape of a [`Record`].
    pub(crate) fn of(object: &Js) -> Self {
        let properties = object.as_record().expect("the object has only plain values").len();
        Self { raw: unsafe { JS_KeepShape(object.0) }, properties }
    }
}

/// An ordinary object whose properties are all enumerable, and have no getters.
#[derive(Clone, Copy)]
pub(crate) struct Record<'a> {
    object: &'a Js,
    properties: usize,
}

impl Record<'_> {
    /// The number of its properties, with those whose keys are symbols.
    pub(crate) fn len(self) -> usize {
        self.properties
    }

    /// The value of an own property. Looks at the position `likely` first.
    #[inline(always)]
    pub(crate) fn get(self, name: &Name, likely: usize) -> Option<Js> {
        unsafe { Js::found(JS_GetPlainProperty(self.object.0, name.0, likely)) }
    }
}

/// The name of a property, which is found with less fuel than a text. It owns one reference.
#[derive(PartialEq, Eq)]
pub(crate) struct Name(q::JSAtom, PhantomData<*const ()>);

impl Name {
    pub(crate) fn new(text: &str) -> Self {
        let atom = unsafe { q::JS_NewAtomLen(context(), text.as_ptr().cast(), text.len() as _) };
        Self(atom, PhantomData)
    }

    pub(super) fn of_class(class: q::JSClassID) -> Self {
        Self(unsafe { q::JS_GetClassName(q::JS_GetRuntime(context()), class) }, PhantomData)
    }

    /// Its string. Only a lack of memory could prevent that, which traps.
    pub(crate) fn to_value(&self) -> Js {
        Js(unsafe { q::JS_AtomToString(context(), self.0) }, PhantomData)
    }

    pub(crate) fn shown(&self) -> String {
        self.to_value().shown().unwrap_or_default()
    }
}

impl Drop for Name {
    fn drop(&mut self) {
        unsafe { q::JS_FreeAtom(context(), self.0) }
    }
}

impl Js {
    /// An object without properties, by default an ordinary one.
    pub(crate) fn empty(prototype: Option<&Self>) -> Result {
        match prototype {
            Some(prototype) => unsafe { Self::own(q::JS_NewObjectProto(context(), prototype.0)) },
            None => unsafe { Self::own(q::JS_NewObject(context())) },
        }
    }

    /// An object of this shape. It takes the values of its properties from the end of `values`.
    #[inline(always)]
    pub(crate) fn like(shape: Shape, values: &mut Vec<Self>) -> Result {
        let start = values.len().checked_sub(shape.properties).expect("each property has a value");
        // SAFETY: `Js` is transparent, and the new object owns the values that the list forgets.
        unsafe {
            values.set_len(start);
            Self::own(JS_NewObjectLike(context(), shape.raw, values.as_ptr().add(start).cast()))
        }
    }

    #[inline(always)]
    pub(crate) fn as_record(&self) -> Option<Record<'_>> {
        let properties = usize::try_from(unsafe { JS_CountPlainProperties(self.0) }).ok()?;
        Some(Record { object: self, properties })
    }

    pub(crate) fn to_name(&self) -> Result<Name> {
        match unsafe { q::JS_ValueToAtom(context(), self.0) } {
            0 => Err(Thrown),
            atom => Ok(Name(atom, PhantomData)),
        }
    }

    #[inline(always)]
    pub(crate) fn property(&self, name: &Name) -> Result {
        unsafe { Self::own(q::JS_GetProperty(context(), self.0, name.0)) }
    }

    /// Sets an own property, whatever the prototype has.
    #[inline(always)]
    pub(crate) fn define(&self, name: &Name, value: Self) -> Result<()> {
        let (value, flags) = (value.into_raw(), (q::JS_PROP_C_W_E | q::JS_PROP_THROW) as i32);
        checked(unsafe { q::JS_DefinePropertyValue(context(), self.0, name.0, value, flags) })
            .map(drop)
    }

    /// The length of an array.
    #[inline(always)]
    pub(crate) fn length(&self) -> Result<u32> {
        u32::try_from(unsafe { JS_GetPlainLength(self.0) }).or_else(|_| self.any_length())
    }

    #[cold]
    fn any_length(&self) -> Result<u32> {
        if !self.is_array() {
            return Err(self.is_not("an array"));
        }
        let mut len = 0;
        checked(unsafe { q::JS_GetLength(context(), self.0, &mut len) })?;
        Ok(u32::try_from(len).unwrap_or(u32::MAX))
    }

    #[inline(always)]
    pub(crate) fn element(&self, at: u32) -> Result {
        match unsafe { Self::found(JS_GetPlainElement(self.0, at)) } {
            Some(element) => Ok(element),
            None => unsafe { Self::own(q::JS_GetPropertyUint32(context(), self.0, at)) },
        }
    }

    /// `Object.keys(value)`.
    pub(crate) fn keys(&self) -> Result<Keys> {
        let (mut start, mut len) = (ptr::null_mut(), 0);
        let only = (q::JS_GPN_STRING_MASK | q::JS_GPN_ENUM_ONLY) as i32;
        checked(unsafe {
            q::JS_GetOwnPropertyNames(context(), &mut start, &mut len, self.0, only)
        })?;
        Ok(Keys { start, len })
    }
}

pub(crate) struct Keys {
    start: *mut q::JSPropertyEnum,
    len: u32,
}

impl Keys {
    fn all(&self) -> &[q::JSPropertyEnum] {
        // SAFETY: QuickJS allocates the table even if it is empty.
        unsafe { slice::from_raw_parts(self.start, self.len()) }
    }

    pub(crate) fn len(&self) -> usize {
        self.len as usize
    }

    /// Looks at the position `likely` first.
    pub(crate) fn contains(&self, name: &Name, likely: usize) -> bool {
        let is_it = |key: &q::JSPropertyEnum| key.atom == name.0;
        self.all().get(likely).is_some_and(is_it) || self.all().iter().any(is_it)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Name> {
        self.all()
            .iter()
            .map(|key| Name(unsafe { q::JS_DupAtom(context(), key.atom) }, PhantomData))
    }
}

impl Drop for Keys {
    fn drop(&mut self) {
        unsafe { q::JS_FreePropertyEnum(context(), self.start, self.len) }
    }
}
