//! The properties of objects.

use std::marker::PhantomData;
use std::{ptr, slice};

use rquickjs_sys as q;

use super::engine::context;
use super::{Js, Result, Thrown, checked};

// From quickjs.patch.
unsafe extern "C" {
    fn JS_NewObjectLike(
        context: *mut q::JSContext,
        model: q::JSValue,
        values: *const q::JSValue,
    ) -> q::JSValue;
    fn JS_GetPropertyLike(object: q::JSValue, model: q::JSValue, at: u32) -> q::JSValue;
}

/// An object that JavaScript never gets, and the number of its properties. Objects like it share its
/// shape, so their properties need no lookup.
pub(crate) struct Model(Js, usize);

impl Model {
    /// The names must be distinct.
    pub(crate) fn new<'a>(names: impl ExactSizeIterator<Item = &'a Name>) -> Result<Self> {
        let model = Self(Js::empty(None)?, names.len());
        for name in names {
            model.0.define(name, Js::UNDEFINED)?;
        }
        assert!(model.0.keys()?.len() == model.1, "each name has its own property");
        Ok(model)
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

    /// An object with the properties of `model`. It takes their values from the end of `values`.
    #[inline(always)]
    pub(crate) fn like(Model(model, count): &Model, values: &mut Vec<Self>) -> Result {
        let start = values.len().checked_sub(*count).expect("each property has a value");
        // SAFETY: `Js` is transparent, and the new object owns the values that the list forgets.
        unsafe {
            values.set_len(start);
            Self::own(JS_NewObjectLike(context(), model.0, values.as_ptr().add(start).cast()))
        }
    }

    /// The value of the property at this position, if it has exactly the properties of `model`.
    #[inline(always)]
    pub(crate) fn property_like(&self, Model(model, count): &Model, at: usize) -> Option<Self> {
        let raw = (at < *count).then(|| unsafe { JS_GetPropertyLike(self.0, model.0, at as u32) });
        Some(Self(raw?, PhantomData)).filter(|value| value.tag() != q::JS_TAG_UNINITIALIZED)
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

    pub(crate) fn length(&self) -> Result<u32> {
        let mut len = 0;
        checked(unsafe { q::JS_GetLength(context(), self.0, &mut len) })?;
        Ok(u32::try_from(len).unwrap_or(u32::MAX))
    }

    pub(crate) fn element(&self, at: u32) -> Result {
        unsafe { Self::own(q::JS_GetPropertyUint32(context(), self.0, at)) }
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
    #[inline(always)]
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
