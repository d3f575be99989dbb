//! Statuses that a module gets: from another module, the host, or a target.

use prost::Message;

use super::{Code, Status, Wire};

impl Code {
    /// The code of an error. As in gRPC, a number without a name is UNKNOWN.
    pub(crate) fn from_number(number: u32) -> Self {
        match number {
            1 => Self::Cancelled,
            3 => Self::InvalidArgument,
            4 => Self::DeadlineExceeded,
            5 => Self::NotFound,
            6 => Self::AlreadyExists,
            7 => Self::PermissionDenied,
            8 => Self::ResourceExhausted,
            9 => Self::FailedPrecondition,
            10 => Self::Aborted,
            11 => Self::OutOfRange,
            12 => Self::Unimplemented,
            13 => Self::Internal,
            14 => Self::Unavailable,
            15 => Self::DataLoss,
            16 => Self::Unauthenticated,
            _ => Self::Unknown,
        }
    }
}

impl Status {
    /// `encoded` is a `google.rpc.Status`, or empty.
    #[cold]
    pub(crate) fn decode(code: u32, encoded: &[u8]) -> Self {
        let Wire { message, details, .. } = Wire::decode(encoded).unwrap_or_default();
        Self { code: Code::from_number(code), message: message.into(), details }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_keeps_its_code_and_details() {
        assert!((1..=16).all(|number| Status::decode(number, &[]).code() as u32 == number));
        let status = Status::aborted("lost").with_detail(&7_u64);
        assert_eq!(Status::decode(10, &status.clone().encode()), status);
    }
}
