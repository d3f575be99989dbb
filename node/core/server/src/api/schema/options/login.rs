//! The messages of a method with the option `login`, and the metadata that has its token.

use balsa_engine::wasm::{Method, MethodKind};
use balsa_protocol::Reason;
use bytes::Bytes;
use http::header::{AUTHORIZATION, Entry};
use http::{HeaderMap, HeaderName, HeaderValue};
use prost::DecodeError;
use prost::encoding::{DecodeContext, decode_key, skip_field, string};
use prost_reflect::{Kind, MessageDescriptor};
use tonic::Status;

use super::is_plain;
use crate::api::wire::status::failure;

/// The largest request of a login.
const REQUEST_BYTES_MAX: usize = 16 * 1024;

/// The numbers of a login's fields.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Login {
    name: u32,
    password: u32,
    token: u32,
}

impl Login {
    pub(super) fn new(method: &Method) -> Result<Self, String> {
        // A node that does not know the option would write a command's password to the log.
        if method.kind != MethodKind::Query || !method.is_unary() {
            return Err("only a query without streams can be a login".into());
        }
        let number = |message: MessageDescriptor, name: &str| {
            let field = message.get_field_by_name(name);
            let field = field.filter(|it| it.kind() == Kind::String && is_plain(it));
            let missing = || format!("{} has no plain string {name}", message.full_name());
            field.map(|it| it.number()).ok_or_else(missing)
        };
        Ok(Self {
            name: number(method.descriptor.input(), "name")?,
            password: number(method.descriptor.input(), "password")?,
            token: number(method.descriptor.output(), "token")?,
        })
    }

    /// The name and the password in a request.
    pub(crate) fn read(self, request: &[u8]) -> Result<[String; 2], Status> {
        if request.len() > REQUEST_BYTES_MAX {
            let why = format!("a login has at most {REQUEST_BYTES_MAX} bytes");
            return Err(failure(Reason::RequestTooLarge, &why));
        }
        self.decode(request).map_err(|why| failure(Reason::InvalidMessage, &why.to_string()))
    }

    fn decode(self, mut request: &[u8]) -> Result<[String; 2], DecodeError> {
        let mut texts = [String::new(), String::new()];
        while !request.is_empty() {
            let ((number, kind), context) = (decode_key(&mut request)?, DecodeContext::default());
            match [self.name, self.password].iter().position(|it| *it == number) {
                Some(at) => string::merge(kind, &mut texts[at], &mut request, context)?,
                None => skip_field(kind, number, &mut request, context)?,
            }
        }
        Ok(texts)
    }

    pub(crate) fn response(self, token: String) -> Bytes {
        let mut response = Vec::new();
        string::encode(self.token, &token, &mut response);
        response.into()
    }
}

/// Turns a bare token, in the header `name` or else in `authorization`, into a bearer token. No
/// module gets that header.
pub(super) fn move_token(name: &HeaderName, headers: &mut HeaderMap) {
    if name != AUTHORIZATION
        && let Some(token) = headers.remove(name).filter(|token| !token.is_empty())
    {
        headers.insert(AUTHORIZATION, token);
    }
    if let Entry::Occupied(mut sent) = headers.entry(AUTHORIZATION) {
        let token = sent.get().as_bytes();
        if token.is_empty() {
            sent.remove();
        } else if !token.contains(&b' ')
            && let Ok(bearer) = HeaderValue::try_from([&b"Bearer "[..], token].concat())
        {
            *sent.get_mut() = bearer;
        }
    }
}
