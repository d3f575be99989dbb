//! Values of JavaScript, with a safe interface.
//!
//! The `unsafe` calls are sound for one reason: there is one context, on one thread, which is never
//! freed, and each [`Js`] owns one reference to its value. QuickJS borrows its arguments, except
//! where [`Js::into_raw`] hands one over.

#![allow(unsafe_code)]

mod convert;
pub(crate) mod engine;
mod heap;
mod properties;

use std::marker::PhantomData;
use std::mem::ManuallyDrop;

use rquickjs_sys as q;

pub(crate) use convert::{Integer, SAFE_MAX};
use engine::context;
pub(crate) use properties::{Name, Shape};

/// The first two classes of QuickJS.
const OBJECT: q::JSClassID = 1;
const ARRAY: q::JSClassID = 2;

/// An exception is pending.
#[derive(Debug)]
pub(crate) struct Thrown;

/// With an error, an exception is pending.
pub(crate) type Result<T = Js, E = Thrown> = std::result::Result<T, E>;

/// A value.
#[repr(transparent)]
pub(crate) struct Js(q::JSValue, PhantomData<*const ()>);

impl Js {
    pub(crate) const UNDEFINED: Self = Self(q::JS_UNDEFINED, PhantomData);
    pub(crate) const NULL: Self = Self(q::JS_NULL, PhantomData);

    /// # Safety
    /// The caller owns a reference to `raw`, or it marks an exception.
    #[inline(always)]
    unsafe fn own(raw: q::JSValue) -> Result {
        if unsafe { q::JS_IsException(raw) } { Err(Thrown) } else { Ok(Self(raw, PhantomData)) }
    }

    /// `None` if a short way of quickjs-fuel.patch does not apply.
    ///
    /// # Safety
    /// The caller owns a reference to `raw`.
    #[inline(always)]
    unsafe fn found(raw: q::JSValue) -> Option<Self> {
        (raw != q::JS_UNINITIALIZED).then(|| Self(raw, PhantomData))
    }

    fn into_raw(self) -> q::JSValue {
        ManuallyDrop::new(self).0
    }

    #[inline(always)]
    fn tag(&self) -> i32 {
        unsafe { q::JS_VALUE_GET_TAG(self.0) }
    }

    pub(crate) fn global() -> Self {
        Self(unsafe { q::JS_GetGlobalObject(context()) }, PhantomData)
    }

    /// `None` for `undefined`.
    pub(crate) fn defined(&self) -> Option<&Self> {
        (self.tag() != q::JS_TAG_UNDEFINED).then_some(self)
    }

    pub(crate) fn is_undefined(&self) -> bool {
        self.tag() == q::JS_TAG_UNDEFINED
    }

    pub(crate) fn is_null(&self) -> bool {
        self.tag() == q::JS_TAG_NULL
    }

    pub(crate) fn is_text(&self) -> bool {
        unsafe { q::JS_IsString(self.0) }
    }

    pub(crate) fn is_array(&self) -> bool {
        self.class() == ARRAY
    }

    /// Whether it is an object whose content is its properties.
    pub(crate) fn is_plain(&self) -> bool {
        self.class() == OBJECT
    }

    /// Its class, or that of its target if it is a proxy.
    fn class(&self) -> q::JSClassID {
        let class = unsafe { q::JS_GetClassID(self.0) };
        if class <= ARRAY || !unsafe { q::JS_IsProxy(self.0) } {
            return class;
        }
        let target = unsafe { Self::own(q::JS_GetProxyTarget(context(), self.0)) };
        target.map_err(Self::catch).map_or(class, |it| unsafe { q::JS_GetClassID(it.0) })
    }

    pub(crate) fn is_promise(&self) -> bool {
        unsafe { q::JS_IsPromise(self.0) }
    }

    /// Makes `typeof` and conditions take this object for `undefined`, like `document.all`.
    pub(crate) fn disguised(&self) -> Self {
        unsafe { q::JS_SetIsHTMLDDA(context(), self.0) };
        self.clone()
    }

    pub(crate) fn is_truthy(&self) -> bool {
        unsafe { q::JS_ToBool(context(), self.0) > 0 }
    }

    pub(crate) fn is_instance_of(&self, class: &Self) -> Result<bool> {
        checked(unsafe { q::JS_IsInstanceOf(context(), self.0, class.0) })
    }

    pub(crate) fn object(properties: impl IntoIterator<Item = (&'static str, Self)>) -> Result {
        let object = Self::empty(None)?;
        properties.into_iter().try_for_each(|(name, value)| object.set(name, value))?;
        Ok(object)
    }

    pub(crate) fn set(&self, name: &str, value: Self) -> Result<()> {
        self.define(&Name::new(name), value)
    }

    pub(crate) fn get(&self, name: &str) -> Result {
        self.property(&Name::new(name))
    }

    /// Reads a property, unless it is `undefined`.
    pub(crate) fn optional<T>(
        &self,
        name: &str,
        read: fn(&Self) -> Result<T>,
    ) -> Result<Option<T>> {
        self.get(name)?.defined().map(read).transpose()
    }

    pub(crate) fn array(elements: impl IntoIterator<Item = Result>) -> Result {
        Self::array_of(&mut elements.into_iter())
    }

    fn array_of(elements: &mut dyn Iterator<Item = Result>) -> Result {
        let mut values = Vec::with_capacity(8);
        for element in elements {
            values.push(element?);
        }
        Self::list(values)
    }

    pub(crate) fn list(mut elements: Vec<Self>) -> Result {
        Self::list_from(&mut elements, 0)
    }

    /// An array that takes the values from `start` on.
    pub(crate) fn list_from(values: &mut Vec<Self>, start: usize) -> Result {
        let (first, count) = (values[start..].as_ptr(), values.len() - start);
        // SAFETY: `Js` is transparent, and the array owns the values that the list forgets.
        unsafe {
            values.set_len(start);
            Self::own(q::JS_NewArrayFrom(context(), count as _, first.cast()))
        }
    }

    pub(crate) fn pair(first: Self, second: Self) -> Result {
        let raw = [first.into_raw(), second.into_raw()];
        unsafe { Self::own(q::JS_NewArrayFrom(context(), 2, raw.as_ptr())) }
    }

    pub(crate) fn elements(&self) -> Result<Vec<Self>> {
        let mut elements = Vec::new();
        for at in 0..self.length()? {
            elements.push(self.element(at)?);
        }
        Ok(elements)
    }

    /// The elements of an array that has exactly two.
    pub(crate) fn to_pair(&self) -> Result<[Self; 2]> {
        self.elements()?.try_into().map_err(|_| self.is_not("a pair"))
    }

    pub(crate) fn to_function(&self) -> Result {
        match unsafe { q::JS_IsFunction(context(), self.0) } {
            true => Ok(self.clone()),
            false => Err(self.is_not("a function")),
        }
    }

    pub(crate) fn call<const N: usize>(&self, arguments: [&Self; N]) -> Result {
        let (mut raw, this) = (arguments.map(|it| it.0), q::JS_UNDEFINED);
        unsafe { Self::own(q::JS_Call(context(), self.0, this, N as _, raw.as_mut_ptr())) }
    }

    pub(crate) fn construct<const N: usize>(&self, arguments: [&Self; N]) -> Result {
        let mut raw = arguments.map(|it| it.0);
        unsafe { Self::own(q::JS_CallConstructor(context(), self.0, N as _, raw.as_mut_ptr())) }
    }

    pub(crate) fn throw(self) -> Thrown {
        unsafe { q::JS_Throw(context(), self.into_raw()) };
        Thrown
    }

    /// Takes the pending exception.
    pub(crate) fn catch(_: Thrown) -> Self {
        Self(unsafe { q::JS_GetException(context()) }, PhantomData)
    }
}

impl Clone for Js {
    fn clone(&self) -> Self {
        Self(unsafe { q::JS_DupValue(context(), self.0) }, PhantomData)
    }
}

impl Drop for Js {
    fn drop(&mut self) {
        if unsafe { q::JS_VALUE_HAS_REF_COUNT(self.0) } {
            unsafe { q::JS_FreeValue(context(), self.0) };
        }
    }
}

fn checked(result: i32) -> Result<bool> {
    if result < 0 { Err(Thrown) } else { Ok(result > 0) }
}

#[cold]
pub(crate) fn type_error(message: &str) -> Thrown {
    unsafe { q::JS_ThrowTypeError(context(), c"".as_ptr()) };
    Thrown.reworded(&|_| message.into())
}

#[cold]
pub(crate) fn range_error(message: &str) -> Thrown {
    unsafe { q::JS_ThrowRangeError(context(), c"".as_ptr()) };
    Thrown.reworded(&|_| message.into())
}

impl Thrown {
    /// Prepends `place` to the message of the pending error.
    #[cold]
    pub(crate) fn at(self, place: &str) -> Self {
        self.reworded(&|message| format!("{place}: {message}"))
    }

    fn reworded(self, reword: &dyn Fn(String) -> String) -> Self {
        let error = Js::catch(self);
        // What has no message that can be changed is thrown as it is.
        let message = error.get("message").and_then(|it| it.to_text());
        let _ = message.and_then(|it| error.set("message", Js::text(&reword(it))?));
        error.throw()
    }
}
