//! Errors of a method: a gRPC code, a message for people, and details for programs.
//!
//! If a command returns a status, the host undoes its writes. To keep writes in spite of a negative
//! answer, return that answer in the response message. A status is stored like a response, so a
//! retry gets the same one.
//!
//! Clients should act on the details, not on the message. See [`Status::invalid_field`] and
//! [`Status::with_error_info`].

mod decode;
mod details;

use std::borrow::Cow;
use std::fmt;

use prost::Message;
use prost_types::Any;

use crate::limits::STATUS_BYTES_MAX;

pub use details::{
    BadRequest, ErrorInfo, FieldViolation, PreconditionFailure, PreconditionViolation, RetryInfo,
};

/// The gRPC codes for errors.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(u32)]
#[expect(missing_docs, reason = "gRPC documents its codes")]
pub enum Code {
    Cancelled = 1,
    Unknown = 2,
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    NotFound = 5,
    AlreadyExists = 6,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    FailedPrecondition = 9,
    Aborted = 10,
    OutOfRange = 11,
    Unimplemented = 12,
    Internal = 13,
    Unavailable = 14,
    DataLoss = 15,
    Unauthenticated = 16,
}

/// `google.rpc.Status`
#[derive(Clone, PartialEq, Message)]
struct Wire {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
    #[prost(message, repeated, tag = "3")]
    details: Vec<Any>,
}

/// The error of a method.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    code: Code,
    message: Cow<'static, str>,
    details: Vec<Any>,
}

impl Status {
    /// Creates a status.
    pub fn new(code: Code, message: impl Into<Cow<'static, str>>) -> Self {
        Self { code, message: message.into(), details: Vec::new() }
    }

    /// The request is invalid, regardless of the state.
    pub fn invalid_argument(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Code::InvalidArgument, message)
    }

    /// The requested entity does not exist.
    pub fn not_found(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Code::NotFound, message)
    }

    /// The entity to create already exists.
    pub fn already_exists(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Code::AlreadyExists, message)
    }

    /// The caller lacks a permission.
    pub fn permission_denied(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Code::PermissionDenied, message)
    }

    /// A limit or quota is exceeded.
    pub fn resource_exhausted(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Code::ResourceExhausted, message)
    }

    /// The state does not allow the operation.
    pub fn failed_precondition(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Code::FailedPrecondition, message)
    }

    /// The operation conflicts with another one. The caller should start again.
    pub fn aborted(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Code::Aborted, message)
    }

    /// A value is beyond the valid range.
    pub fn out_of_range(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Code::OutOfRange, message)
    }

    /// The module does not support the operation.
    pub fn unimplemented(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Code::Unimplemented, message)
    }

    /// The module has a bug.
    pub fn internal(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Code::Internal, message)
    }

    /// The operation is temporarily impossible. Client libraries may retry it automatically, but
    /// get the same status again if they use the same idempotency key.
    pub fn unavailable(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Code::Unavailable, message)
    }

    /// Stored data is invalid.
    pub fn data_loss(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Code::DataLoss, message)
    }

    /// The caller is not authenticated.
    pub fn unauthenticated(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Code::Unauthenticated, message)
    }

    /// Adds a message as a detail, such as one from `google/rpc/error_details.proto`.
    pub fn with_detail<M: prost::Name>(self, detail: &M) -> Self {
        self.with_any(Any { type_url: details::type_url::<M>(), value: detail.encode_to_vec() })
    }

    /// Adds a detail that is already packed.
    pub fn with_any(mut self, detail: Any) -> Self {
        self.details.push(detail);
        self
    }

    /// The gRPC code.
    pub fn code(&self) -> Code {
        self.code
    }

    /// The message.
    pub fn message(&self) -> &str {
        &self.message
    }

    /// The details.
    pub fn details(&self) -> &[Any] {
        &self.details
    }

    /// Prepends `place` to the message.
    pub(crate) fn at(mut self, place: &str) -> Self {
        self.message = format!("{place}: {}", self.message).into();
        self
    }

    /// Encodes the status as `google.rpc.Status`. If it is above the host's limit, drops the
    /// details, and then truncates the message.
    pub fn encode(self) -> Vec<u8> {
        let mut wire = Wire {
            code: self.code as i32,
            message: self.message.into_owned(),
            details: self.details,
        };
        if wire.encoded_len() > STATUS_BYTES_MAX {
            wire.details.clear();
        }
        // The code and the tags take less than 16 bytes.
        let room = STATUS_BYTES_MAX - 16;
        if wire.message.len() > room {
            wire.message.truncate(wire.message.floor_char_boundary(room));
        }
        wire.encode_to_vec()
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.code, self.message)
    }
}

impl std::error::Error for Status {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodes_as_google_rpc_status() {
        let detail = Any { type_url: "type.googleapis.com/a.B".into(), value: vec![1] };
        let status = Status::not_found("no such key").with_any(detail.clone());
        let wire = Wire::decode(status.encode().as_slice()).unwrap();
        assert_eq!(wire, Wire { code: 5, message: "no such key".into(), details: vec![detail] });
    }

    #[test]
    fn details_that_do_not_fit_are_dropped() {
        let detail =
            Any { type_url: "type.googleapis.com/a.B".into(), value: vec![1; STATUS_BYTES_MAX] };
        let wire =
            Wire::decode(Status::aborted("lost").with_any(detail).encode().as_slice()).unwrap();
        assert_eq!((wire.message.as_str(), wire.details.len()), ("lost", 0));
    }

    #[test]
    fn a_long_message_is_truncated_between_characters() {
        let encoded = Status::internal("ä".repeat(STATUS_BYTES_MAX)).encode();
        assert!(encoded.len() <= STATUS_BYTES_MAX);
        assert!(Wire::decode(encoded.as_slice()).unwrap().message.ends_with('ä'));
    }
}
