//! Converts between JavaScript values and protobuf, by tables that are made at the build.
//!
//! Values look as protobuf-es makes them. Bytes are those that prost writes, with maps in the order
//! of their keys, so a module in Rust has the same rows.
#![allow(unsafe_code)]

mod decode;
mod descriptors;
mod encode;
mod fault;
mod js;
mod scalar;
mod table;
mod wire;

use rquickjs_sys::{JSContext, JSValue};

use self::fault::Cause;
use self::js::Js;
pub(crate) use self::js::Thrown;
use self::table::Message;

/// How deep messages may nest. It is prost's limit, so Rust can read all that is written here.
const DEPTH_MAX: u32 = 100;

/// The types of messages that a module knows.
#[derive(Debug, Default)]
pub(crate) struct Schema {
    messages: Vec<Message>,
}

/// A type of a [`Schema`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Type(pub(crate) u32);

/// Why bytes were not decoded.
#[derive(Debug)]
pub(crate) enum DecodeError {
    /// They are not a message of the type.
    Invalid(String),
    /// An exception is pending.
    Thrown,
}

impl Schema {
    /// Adds the messages of a `FileDescriptorSet` that are not known yet.
    ///
    /// # Safety
    /// `ctx` is never freed, and is the same in all calls.
    pub(crate) unsafe fn add(&mut self, ctx: *mut JSContext, set: &[u8]) -> Result<(), String> {
        // SAFETY: the caller guarantees it.
        let js = unsafe { Js::new(ctx) };
        let messages = descriptors::read(js, &self.messages, set);
        self.messages.extend(messages.map_err(|fault| fault.text("the descriptors"))?);
        Ok(())
    }

    pub(crate) fn find(&self, full_name: &str) -> Option<Type> {
        let name = full_name.trim_start_matches('.');
        self.messages.iter().position(|message| message.name == name).map(|at| Type(at as u32))
    }

    pub(crate) fn name(&self, of: Type) -> Option<&str> {
        self.messages.get(of.0 as usize).map(|message| message.name.as_str())
    }

    /// Appends `value` to `out`, or throws an error that names the field. This may run getters.
    ///
    /// # Safety
    /// As for [`add`](Self::add), and `value` is a live value of `ctx`.
    pub(crate) unsafe fn encode(
        &self,
        ctx: *mut JSContext,
        of: Type,
        value: JSValue,
        out: &mut Vec<u8>,
    ) -> Result<(), Thrown> {
        // SAFETY: the caller guarantees both.
        let (js, value) = unsafe { (Js::new(ctx), Js::new(ctx).share(value)) };
        let message = self.message(js, of)?;
        encode::encode(js, &self.messages, message, &value, out).map_err(|fault| {
            match fault.cause() {
                Cause::Type => js.throw_type_error(&fault.text(&message.name)),
                Cause::Range => js.throw_range_error(&fault.text(&message.name)),
                Cause::Thrown => Thrown,
            }
        })
    }

    /// Returns a new value, which the caller owns. Unknown fields are dropped.
    ///
    /// # Safety
    /// As for [`add`](Self::add).
    pub(crate) unsafe fn decode(
        &self,
        ctx: *mut JSContext,
        of: Type,
        bytes: &[u8],
    ) -> Result<JSValue, DecodeError> {
        // SAFETY: the caller guarantees it.
        let js = unsafe { Js::new(ctx) };
        let message = self.message(js, of).map_err(|Thrown| DecodeError::Thrown)?;
        match decode::decode(js, &self.messages, message, bytes) {
            Ok(value) => Ok(value.into_raw()),
            Err(fault) if fault.cause() == Cause::Thrown => Err(DecodeError::Thrown),
            Err(fault) => Err(DecodeError::Invalid(fault.text(&message.name))),
        }
    }

    fn message(&self, js: Js, of: Type) -> Result<&Message, Thrown> {
        self.messages.get(of.0 as usize).ok_or_else(|| js.throw_type_error("not a type of message"))
    }
}
