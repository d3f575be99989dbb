//! Makes one line of a failed request. Its URL and the whole answer may contain tokens.

use std::error::Error as StdError;
use std::iter::successors;

use object_store::RetryError;

use crate::store::{Error, Kind};

const MESSAGE_CHARS: usize = 300;
/// How Google, Azure and Cloudflare refuse to change a file for a time. A legal hold stays an error.
const RETAINED: [&str; 3] =
    ["RetentionPolicyNotMet", "BlobImmutableDueToPolicy", "ObjectLockedByBucketPolicy"];
pub(super) const NEEDS_CONDITIONS: &str = "; it must support conditional writes (If-None-Match), \
    unless you set AWS_CONDITIONAL_PUT=disabled and accept that writers can replace each other's files";

fn causes<'a>(
    error: &'a (dyn StdError + 'static),
) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    successors(Some(error), |&error| error.source())
}

pub(super) fn root_cause(error: &(dyn StdError + 'static)) -> String {
    causes(error).last().unwrap_or(error).to_string()
}

/// The status of the server's answer, if there was one.
pub(super) fn status(error: &object_store::Error) -> Option<u16> {
    let request = causes(error).find_map(|cause| cause.downcast_ref::<RetryError>())?;
    Some(request.status()?.as_u16())
}

pub(super) fn explain(error: &object_store::Error) -> Error {
    if let Some(own) = causes(error).find_map(|cause| cause.downcast_ref::<Error>()) {
        return own.clone();
    }
    let request = causes(error).find_map(|cause| cause.downcast_ref::<RetryError>());
    let Some(status) = request.and_then(RetryError::status) else {
        return match error {
            object_store::Error::NotFound { .. } => Error::missing(),
            // Azure deletes in batches, of whose answers `object_store` keeps only the text.
            _ if root_cause(error).contains("immutable due to a policy") => {
                Error::new(Kind::Retained, root_cause(error))
            }
            _ => Error::failed(root_cause(error)),
        };
    };
    let body = request.and_then(RetryError::body).unwrap_or_default();
    let code = element(body, "Code");
    let (kind, hint) = match (error, status.as_u16(), code) {
        (_, _, Some("NoSuchBucket" | "ContainerNotFound")) => (Kind::Unusable, ""),
        (_, _, Some("AuthorizationHeaderMalformed")) => (Kind::Unusable, "; check AWS_REGION"),
        (_, _, Some(code)) if RETAINED.iter().any(|it| it.eq_ignore_ascii_case(code)) => {
            (Kind::Retained, "")
        }
        (_, _, Some("NoSuchUpload")) => (Kind::Failed, ""),
        (object_store::Error::NotFound { .. }, ..) => return Error::missing(),
        (object_store::Error::AlreadyExists { .. }, ..) => return Error::exists(),
        (_, 401 | 403, _) => (Kind::Denied, "; check the credentials and their permissions"),
        (_, 501, _) => (Kind::Unusable, NEEDS_CONDITIONS),
        _ => (Kind::Failed, ""),
    };
    let details = [code, element(body, "Message")].into_iter().flatten();
    let details = details.flat_map(|it| ": ".chars().chain(it.chars())).take(MESSAGE_CHARS);
    Error::new(kind, format!("the server answers {status}{}{hint}", String::from_iter(details)))
}

/// The first line of an element's text.
fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let text = xml.split_once(&format!("<{name}>"))?.1;
    Some(text.split(|it: char| it == '<' || it.is_control()).next()?.trim_end_matches('.'))
}
