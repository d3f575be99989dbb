//! Errors, and what they mean for the next attempt: may the call be retried, and may the command
//! have run?
//!
//! The evidence, strongest first: a `google.rpc.ErrorInfo` with the domain `balsa`; an error of
//! the transport; a log index in the trailers, which only outcomes have; the gRPC code. Without
//! evidence the command may have run.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use balsa_protocol::{DOMAIN, Reason, anonymous, code_name};
use balsa_tls::HandshakeError;
use prost::Message;
use prost_types::Any;
use tonic::Status;
use tonic_types::{ErrorInfo, StatusExt};

pub use tonic::Code;

use super::{Endpoint, raw};

/// How a call failed for good.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No node served the call in time, and it was not run.
    #[error("no node served the call (tried {}); last error: {last}", list(tried))]
    Unavailable {
        /// The addresses that were tried.
        tried: Vec<Endpoint>,
        /// Whether any of them ever answered.
        connected: bool,
        /// The last failure.
        last: String,
        /// The cause of the last failure.
        cause: Cause,
    },
    /// The command was sent, and whether it was run is not known.
    #[error(
        "the outcome is not known, so the command may or may not have been run ({last}){}",
        key_suffix(key)
    )]
    OutcomeUnknown {
        /// With this key the same command may be sent again, within the window that the cluster
        /// remembers keys for. Empty for a stream without a key.
        key: String,
        /// The last failure.
        last: String,
    },
    /// The module failed the call, or was stopped.
    #[error("rejected by the module: {}: {}", code_name(.0.code), .0.message)]
    Rejected(Box<Rejection>),
    /// The cluster will never serve this call as it is.
    #[error("refused: {} ({})", .0.message, .0.reason.as_deref().unwrap_or(code_name(.0.code)))]
    Refused(Box<Rejection>),
    /// A stream broke after it had begun.
    #[error("the stream ended early: {0}")]
    Interrupted(String),
    /// The response has another schema.
    #[error(
        "the reply to {path} cannot be decoded; the node's version may differ from this \
         program's: {source}"
    )]
    Undecodable {
        /// The method.
        path: String,
        /// Why.
        source: prost::DecodeError,
    },
    /// A file with a certificate or key of this client is missing or wrong.
    #[error(transparent)]
    Certificates(balsa_tls::Error),
    /// The file with the token is missing or wrong.
    #[error("cannot read the token in {}: {error}", .path.display())]
    Token {
        /// Which.
        path: PathBuf,
        /// Why.
        error: io::Error,
    },
    /// Others on the network could read the token.
    #[error("tokens are only sent with TLS: use https://{0}")]
    TokenWithoutTls(Endpoint),
}

impl Error {
    /// Whether it says nothing about earlier attempts. One with the same key may have been applied,
    /// for example before the key expired, the module changed or the caller's access was revoked.
    pub(super) fn is_of_this_attempt(&self) -> bool {
        matches!(
            self,
            Self::Refused(_)
                | Self::Certificates(_)
                | Self::Token { .. }
                | Self::TokenWithoutTls(_)
        )
    }
}

/// Why an attempt has failed, as far as programs act on that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The client uses TLS, and the server does not.
    NoTls,
    /// A `[[rate]]` has no room for the command.
    RateExceeded,
    /// The module calls another module, which is not active.
    CalleeMissing,
    /// Only the text of the failure says more.
    Other,
}

impl Cause {
    fn of_connection(error: &(dyn std::error::Error + 'static)) -> Self {
        match HandshakeError::behind(error) {
            Some(HandshakeError::NoTls) => Self::NoTls,
            _ => Self::Other,
        }
    }

    fn of_status(status: &Status) -> Self {
        let Some(info) = balsa_info(status) else { return Self::of_connection(status) };
        let has = |reason: Reason| info.reason == reason.name();
        if has(Reason::CalleeMissing) {
            Self::CalleeMissing
        } else if has(Reason::Overloaded) && status.metadata().contains_key("retry-after") {
            Self::RateExceeded
        } else {
            Self::Other
        }
    }
}

/// The final answer to a call that failed.
#[derive(Debug, Clone, PartialEq)]
pub struct Rejection {
    /// gRPC code.
    pub code: Code,
    /// In words.
    pub message: String,
    /// The node's reason, if it is from the node: `TRAP`, `KEY_REUSED`.
    pub reason: Option<String>,
    /// Whether the node has refused a caller that has proved no name.
    pub is_anonymous: bool,
    /// Whether the node knows that an earlier attempt has succeeded, but no longer has its response.
    pub has_succeeded: bool,
    /// The module's details.
    pub details: Vec<Any>,
    /// Whether this is the stored answer to an earlier attempt.
    pub replayed: bool,
    /// Text of a trap, for the module's author.
    pub trap_detail: Option<String>,
}

/// One attempt that failed.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) at: Endpoint,
    /// What the next attempt needs, or the error that ends the call.
    pub(super) verdict: Result<Retry, Error>,
    /// The connection is not to be used again.
    pub(super) broken: bool,
    pub(super) text: String,
    pub(super) cause: Cause,
}

/// Facts from a failed attempt for the next one.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Retry {
    /// The failed attempt may have run the command.
    pub(super) may_have_run: bool,
    /// The node said how long to wait.
    pub(super) pushback: Option<Duration>,
    /// The node said where the leader is.
    pub(super) leader: Option<Endpoint>,
}

impl Failure {
    /// The connection could not be made: nothing was sent.
    pub(super) fn not_connected(at: Endpoint, error: &(dyn std::error::Error + 'static)) -> Self {
        let text = format!("{at}: {}", innermost(error));
        let cause = Cause::of_connection(error);
        Self { at, verdict: Ok(Retry::default()), broken: true, text, cause }
    }

    /// The cause is on this machine, so other nodes are not tried. Nothing was sent.
    pub(super) fn local(at: Endpoint, error: Error) -> Self {
        let text = error.to_string();
        Self { at, verdict: Err(error), broken: false, text, cause: Cause::Other }
    }

    /// No answer within the attempt's share of the timeout.
    pub(super) fn silent(at: Endpoint, timeout: Duration) -> Self {
        let timeout = Duration::from_millis(timeout.as_millis() as u64);
        let text = format!("{at}: no answer within {}", humantime::format_duration(timeout));
        let verdict = Ok(Retry { may_have_run: true, ..Retry::default() });
        Self { at, verdict, broken: true, text, cause: Cause::Other }
    }

    /// The attempt ended with `status`.
    pub(super) fn of(at: Endpoint, status: &Status) -> Self {
        let text = format!("{at}: {}", describe(status));
        let cause = Cause::of_status(status);
        Self { at, verdict: judge(status), broken: is_transport(status), text, cause }
    }
}

/// What `status` means for its call.
fn judge(status: &Status) -> Result<Retry, Error> {
    let info = balsa_info(status);
    let fact = |name: &str| info.as_ref()?.metadata.get(name).cloned();
    let may_have_run = match (&info, fact("retry").as_deref()) {
        (_, Some("safe")) => false,
        (_, Some("same-key")) => true,
        (Some(ErrorInfo { reason, .. }), _) => {
            let stopped = ["TRAP", "RESULT_TOO_LARGE"].contains(&reason.as_str());
            let rejection = rejection(status, info);
            return Err(if stopped {
                Error::Rejected(rejection)
            } else {
                Error::Refused(rejection)
            });
        }
        // It has the headers of a reply whose body is lost, with their index.
        (None, _) if is_transport(status) => !has_cause::<tonic::ConnectError>(status),
        (None, _) if raw::index(status.metadata()).is_some() => {
            return Err(Error::Rejected(rejection(status, None)));
        }
        // From a library or a proxy, which knows the outcome only if it passed nothing on.
        (None, _) => match status.code() {
            Code::Unimplemented | Code::Unauthenticated | Code::PermissionDenied => {
                return Err(Error::Refused(rejection(status, None)));
            }
            _ => true,
        },
    };
    let pushback = raw::text(status.metadata(), "grpc-retry-pushback-ms");
    let pushback = pushback.and_then(|text| text.parse().ok()).map(Duration::from_millis);
    let leader = fact("leader").and_then(|leader| leader.parse().ok());
    Ok(Retry { may_have_run, pushback, leader })
}

fn rejection(status: &Status, info: Option<ErrorInfo>) -> Box<Rejection> {
    let trap_detail =
        status.metadata().get_bin("balsa-trap-detail-bin").and_then(|value| value.to_bytes().ok());
    let details = match info {
        // They are the node's, not the module's.
        Some(_) => Vec::new(),
        None => tonic_types::Status::decode(status.details()).unwrap_or_default().details,
    };
    let message = match status.message() {
        // What generated servers answer to an unknown method.
        "" if status.code() == Code::Unimplemented => {
            "the node does not have this method; its version may be older"
        }
        message => message,
    };
    let is_anonymous = info.as_ref().is_some_and(|info| {
        anonymous::is_refused(&info.reason, info.metadata.contains_key(anonymous::FACT))
    });
    let outcome = info.as_ref().and_then(|info| info.metadata.get("outcome"));
    let has_succeeded = outcome.is_some_and(|outcome| outcome == "succeeded");
    Box::new(Rejection {
        has_succeeded,
        code: status.code(),
        message: message.into(),
        reason: info.map(|info| info.reason),
        is_anonymous,
        details,
        replayed: raw::replayed(status.metadata()),
        trap_detail: trap_detail.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()),
    })
}

fn balsa_info(status: &Status) -> Option<ErrorInfo> {
    status.get_details_error_info().filter(|info| info.domain == DOMAIN)
}

/// A status that no server sent: it was made here from an error of the connection.
fn is_transport(status: &Status) -> bool {
    std::error::Error::source(status).is_some()
}

/// Whether the server answered but TLS failed, because its certificate is not valid or it does not
/// speak TLS.
pub(super) fn is_answer(error: &tonic::transport::Error) -> bool {
    use io::ErrorKind::{ConnectionReset, InvalidData, UnexpectedEof};
    let error = chain(error).find_map(|error| error.downcast_ref::<io::Error>());
    error.is_some_and(|error| matches!(error.kind(), InvalidData | UnexpectedEof | ConnectionReset))
}

/// The client library's own timeout: it reads `grpc-timeout`, too.
pub(super) fn is_timeout(status: &Status) -> bool {
    has_cause::<tonic::TimeoutExpired>(status)
}

fn has_cause<E: std::error::Error + 'static>(status: &Status) -> bool {
    chain(status).any(|error| error.is::<E>())
}

/// The error of a stream that ended with `status` after it had begun. It is not retried, because
/// another attempt would start from the beginning. `key` is the idempotency key of commands.
pub(super) fn in_mid_stream(status: &Status, key: Option<&str>) -> Error {
    let last = describe(status);
    match (judge(status), key) {
        (Err(error), _) => error,
        (Ok(Retry { may_have_run: true, .. }), Some(key)) => {
            Error::OutcomeUnknown { key: key.into(), last }
        }
        (Ok(_), _) => Error::Interrupted(last),
    }
}

fn key_suffix(key: &str) -> String {
    if key.is_empty() { String::new() } else { format!("; its idempotency key was {key}") }
}

/// `status` in one line.
pub(super) fn describe(status: &Status) -> String {
    match balsa_info(status) {
        Some(info) => format!("{} ({})", status.message(), info.reason),
        None if is_transport(status) => innermost(status),
        None if status.message().is_empty() => code_name(status.code()).into(),
        None => format!("{} ({})", status.message(), code_name(status.code())),
    }
}

fn chain<'a>(
    error: &'a (dyn std::error::Error + 'static),
) -> impl Iterator<Item = &'a (dyn std::error::Error + 'static)> {
    std::iter::successors(Some(error), |error| error.source())
}

/// The innermost error is the one that says something: "Connection refused", not "transport error".
fn innermost(error: &(dyn std::error::Error + 'static)) -> String {
    chain(error).last().map(ToString::to_string).unwrap_or_default()
}

fn list(endpoints: &[Endpoint]) -> String {
    endpoints.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use balsa_protocol::{Reason, Retry as Means};

    use super::*;
    use crate::fake::refuse;

    #[test]
    fn every_reason_is_retried_as_documented() {
        for reason in Reason::ALL {
            let understood = match judge(&refuse(reason.code(), reason.name(), &[])) {
                Ok(Retry { may_have_run: false, .. }) => Means::Safe,
                Ok(Retry { may_have_run: true, .. }) => Means::SameKey,
                Err(_) => Means::Never,
            };
            assert_eq!(understood, reason.retry(), "{}", reason.name());
        }
    }

    #[test]
    fn a_method_that_an_older_node_does_not_have_is_refused_with_the_reason() {
        let error = judge(&Status::unimplemented("")).unwrap_err().to_string();
        assert!(error.contains("its version may be older"), "{error}");
    }

    #[test]
    fn a_connection_that_breaks_after_the_headers_is_no_rejection() {
        let mut status = Status::from_error(io::Error::from(io::ErrorKind::ConnectionReset).into());
        status.metadata_mut().insert("balsa-index", 7.into());
        assert!(judge(&status).unwrap().may_have_run);
    }

    #[test]
    fn errors_of_proxies_leave_the_outcome_unknown() {
        for code in (1..=16).map(Code::from) {
            let verdict = judge(&Status::new(code, "from a proxy"));
            match code {
                Code::Unimplemented | Code::Unauthenticated | Code::PermissionDenied => {
                    assert!(matches!(verdict, Err(Error::Refused(_))), "{code:?}: {verdict:?}");
                }
                _ => assert!(verdict.unwrap().may_have_run, "{code:?}"),
            }
        }
    }
}
