//! The metadata that a module gets with a request, and gives its response.

use balsa_protocol::Reason;
use balsa_protocol::command::Metadatum;
use balsa_protocol::limits::METADATA_BYTES_MAX;
use http::{HeaderMap, HeaderName, HeaderValue};
use tonic::Status;

use super::status::failure;

/// The headers with these names, as a module gets them: a line for each name, with each of its
/// values after a tab. By the lines without values, replicas see that this node has looked.
pub(crate) fn of_request(names: &[String], headers: &HeaderMap) -> Result<String, Status> {
    let invalid = |why: String| failure(Reason::InvalidMetadata, &why);
    let mut lines = Vec::new();
    for name in names {
        let mut line = name.clone();
        for value in headers.get_all(name) {
            let value = value.to_str().ok().filter(|value| !value.contains('\t'));
            let value = value.ok_or_else(|| invalid(format!("{name} is not printable ASCII")))?;
            line.extend(["\t", value]);
        }
        lines.push(line);
    }
    let lines = lines.join("\n");
    match lines.len() {
        0..=METADATA_BYTES_MAX => Ok(lines),
        _ => Err(invalid(format!(
            "the metadata {} have more than {METADATA_BYTES_MAX} bytes",
            names.join(", ")
        ))),
    }
}

/// Adds what a module has set to the headers or the trailers of a response.
pub(crate) fn append<'a>(to: &mut HeaderMap, set: impl IntoIterator<Item = &'a Metadatum>) {
    for Metadatum { name, value, .. } in set {
        // The wasm host has checked both.
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::try_from(value)) {
            to.append(name, value);
        }
    }
}
