//! The query of a URL: `?name=value&name=value`.

use balsa_protocol::Reason;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http::Uri;
use percent_encoding::percent_decode;
use prost_reflect::{FieldDescriptor, MessageDescriptor};
use tonic::Status;

use crate::api::schema::fields;
use crate::api::wire::status::failure;

/// The parameters of a GET request of Connect.
const CONNECT: [&str; 5] = ["message", "encoding", "base64", "compression", "connect"];

/// Decoded parameters, which need not be UTF-8.
#[derive(Default)]
pub(super) struct Query(Vec<(Vec<u8>, Vec<u8>)>);

impl Query {
    pub(super) fn of(uri: &Uri) -> Self {
        let decode = |text: &str| percent_decode(text.replace('+', " ").as_bytes()).collect();
        let parameters = uri.query().unwrap_or_default().split('&').filter(|text| !text.is_empty());
        let parameters = parameters.map(|text| text.split_once('=').unwrap_or((text, "")));
        Self(parameters.map(|(name, value)| (decode(name), decode(value))).collect())
    }

    pub(super) fn get(&self, name: &str) -> Option<&[u8]> {
        let found = self.0.iter().find(|(found, _)| found == name.as_bytes());
        found.map(|(_, value)| &**value)
    }

    /// The fields in a request to a REST path.
    pub(super) fn fields(&self) -> Result<Vec<(String, String)>, Status> {
        self.texts(|_| true)
    }

    /// The fields in a GET request to the path of a method, whose request is `input`.
    ///
    /// A misspelt field must not go unnoticed. Other parameters are ignored: Connect prescribes it,
    /// and clients add them to bypass caches. For a stream, whose cursor may be meant, only those
    /// are ignored that begin with `_`.
    pub(super) fn fields_of(
        &self,
        input: &MessageDescriptor,
        is_stream: bool,
    ) -> Result<Vec<(String, String)>, Status> {
        let has_message = self.get("message").is_some();
        let is_strict = !has_message && self.get("connect").is_none();
        let fields = self.texts(|name| {
            let first = name.split('.').next().unwrap_or(name);
            let is_misspelt = || field_named_by(input, name).is_some() || resembles(input, first);
            let is_meant = fields::find(input, first).is_ok()
                || is_strict && (is_misspelt() || is_stream && !name.starts_with('_'));
            is_meant && !CONNECT.contains(&name)
        })?;
        match fields.first().filter(|_| has_message) {
            Some((name, _)) => {
                let why = format!("the URL has both `message` and the field {name}");
                Err(failure(Reason::InvalidMessage, &why))
            }
            None => Ok(fields),
        }
    }

    /// Fails if a parameter names a field of a request that is all in the body. To ignore
    /// `?ifAbsent=true` would turn a command into another one.
    pub(super) fn expect_no_field_of(&self, input: &MessageDescriptor) -> Result<(), Status> {
        for (name, _) in &self.0 {
            if let Some(field) = field_named_by(input, &String::from_utf8_lossy(name)) {
                let why = format!(
                    "a parameter of the URL names the field {}, but a POST takes all fields from \
                     its body; move it there",
                    field.json_name()
                );
                return Err(failure(Reason::InvalidMessage, &why));
            }
        }
        Ok(())
    }

    /// The chosen parameters, without those by which Google's clients ask for JSON.
    fn texts(&self, is_chosen: impl Fn(&str) -> bool) -> Result<Vec<(String, String)>, Status> {
        let chosen = self.0.iter().filter(|(name, value)| {
            let asks_for_json =
                name == b"$prettyPrint" || (name == b"$alt" && value.starts_with(b"json"));
            !asks_for_json && is_chosen(&String::from_utf8_lossy(name))
        });
        chosen.map(|(name, value)| Ok((text(name)?.into(), text(value)?.into()))).collect()
    }

    /// The message of a Connect request. Without one, it is empty.
    pub(super) fn message(&self) -> Result<Bytes, Status> {
        if self.0.iter().filter(|(name, _)| name == b"message").count() > 1 {
            return Err(failure(Reason::InvalidMessage, "`message` appears twice in the URL"));
        }

        let message = self.get("message").unwrap_or_default();
        if self.get("base64") != Some(b"1") {
            return Ok(Bytes::copy_from_slice(message));
        }
        let digits = message.split(|byte| *byte == b'=').next().unwrap_or_default();
        let message = URL_SAFE_NO_PAD.decode(digits);
        message.map(Bytes::from).map_err(|error| {
            failure(Reason::InvalidMessage, &format!("`message` is not URL-safe base64: {error}"))
        })
    }
}

fn text(bytes: &[u8]) -> Result<&str, Status> {
    std::str::from_utf8(bytes).map_err(|error| {
        failure(Reason::InvalidMessage, &format!("the URL's query is not UTF-8: {error}"))
    })
}

/// The field that a parameter such as `page_size`, `PageSize`, `page.size` or `tags[]` means.
fn field_named_by(message: &MessageDescriptor, parameter: &str) -> Option<FieldDescriptor> {
    let name = parameter.split(['.', '[']).next().unwrap_or(parameter);
    let exact = fields::find(message, name).ok();
    // Clients add such names to bypass caches.
    if exact.is_some() || name.starts_with('_') {
        return exact;
    }

    let letters = || name.bytes().filter(|byte| !b"_-".contains(byte));
    message.fields().find(|field| {
        let own = field.name().bytes().filter(|byte| *byte != b'_');
        own.map(|byte| byte.to_ascii_lowercase())
            .eq(letters().map(|byte| byte.to_ascii_lowercase()))
    })
}

/// Whether a field has nearly this name.
fn resembles(message: &MessageDescriptor, name: &str) -> bool {
    let name = name.to_lowercase();
    message.fields().any(|field| {
        field.name().len().abs_diff(name.len()) <= 3
            && strsim::normalized_damerau_levenshtein(field.name(), &name) > 0.7
    })
}
