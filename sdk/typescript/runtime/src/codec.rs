//! Converts between JavaScript values and protobuf, by tables that are made at the build.
//!
//! Values look as protobuf-es makes them. Bytes are those that prost writes, with maps in the order
//! of their keys, so a module in Rust has the same rows.

mod decode;
mod descriptors;
mod encode;
mod fault;
mod scalar;
mod table;
mod usual;
mod wire;

use self::fault::Cause;
use self::table::Message;
use crate::js::{Js, Thrown, range_error, type_error};

/// How deep messages may nest. It is prost's limit, so Rust can read all that is written here.
const DEPTH_MAX: u32 = 100;

/// The types of messages that a module knows.
#[derive(Default)]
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
    pub(crate) fn add(&mut self, set: &[u8]) -> Result<(), String> {
        let messages = descriptors::read(&self.messages, set);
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
    pub(crate) fn encode(&self, of: Type, value: &Js, out: &mut Vec<u8>) -> Result<(), Thrown> {
        let message = self.message(of)?;
        encode::encode(&self.messages, message, value, out).map_err(|fault| match fault.cause() {
            Cause::Type => type_error(&fault.text(&message.name)),
            Cause::Range => range_error(&fault.text(&message.name)),
            Cause::Thrown => Thrown,
        })
    }

    /// Unknown fields are dropped.
    pub(crate) fn decode(&self, of: Type, bytes: &[u8]) -> Result<Js, DecodeError> {
        let message = self.message(of).map_err(|Thrown| DecodeError::Thrown)?;
        if message.is_usual
            && let Some(value) = usual::decode(&self.messages, message, bytes)
        {
            return Ok(value);
        }
        match decode::decode(&self.messages, message, bytes, 0) {
            Ok(value) => Ok(value),
            Err(fault) if fault.cause() == Cause::Thrown => Err(DecodeError::Thrown),
            Err(fault) => Err(DecodeError::Invalid(fault.text(&message.name))),
        }
    }

    fn message(&self, of: Type) -> Result<&Message, Thrown> {
        self.messages.get(of.0 as usize).ok_or_else(|| type_error("not a type of message"))
    }
}
