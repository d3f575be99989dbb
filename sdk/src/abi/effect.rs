//! The messages of effects, and which requests a module may send.
//!
//! The outcome of log entries depends on [`Effect::check`], with its words. So it never changes
//! within an apply version, and uses no library that could.

use prost::Message;
use prost::bytes::Bytes;

use crate::limits::{EFFECT_BODY_BYTES_MAX, EFFECT_TAG_BYTES_MAX};

/// The method of a unary gRPC call.
pub const GRPC: &str = "GRPC";

const METHODS: [&str; 6] = ["GET", "POST", "PUT", "PATCH", "DELETE", GRPC];
const NAME_BYTES_MAX: usize = 64;
/// Common servers accept 8 KiB for the request line, and as much for a header.
const PATH_BYTES_MAX: usize = 4 * 1024;
const HEADERS_BYTES_MAX: usize = 8 * 1024;
const HEADERS_MAX: usize = 32;
const KEY_BYTES_MAX: usize = 128;
const EFFECT_NAME_BYTES_MAX: usize = 1024;

/// Headers that route or frame a request, override its method, carry credentials, or are set by the
/// node. `*` stands for any text.
const RESERVED_HEADERS: &str = "accept-encoding authorization balsa-* connection content-encoding \
    content-length cookie destination expect forwarded grpc-* host http2-settings idempotency-key \
    keep-alive l5d-* max-forwards proxy proxy-* te traceparent tracestate trailer \
    transfer-encoding upgrade user-agent via x-envoy-* x-forwarded x-forwarded-* x-host x-http-* \
    x-method-override x-original-* x-real-ip x-rewrite-*";

/// A request to a target.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Effect {
    #[prost(string, tag = "1")]
    pub target: String,
    #[prost(string, tag = "2")]
    pub method: String,
    /// Percent-encoded, with the query. It is empty, or begins with `/` or `?`.
    #[prost(string, tag = "3")]
    pub path: String,
    #[prost(message, repeated, tag = "4")]
    pub headers: Vec<Header>,
    #[prost(bytes = "bytes", tag = "5")]
    pub body: Bytes,
    /// Empty: no code gets the answer.
    #[prost(string, tag = "6")]
    pub handler: String,
    #[prost(bytes = "bytes", tag = "7")]
    pub tag: Bytes,
    /// The idempotency key is derived from it, unless the module chooses the key.
    #[prost(string, tag = "8")]
    pub name: String,
}

/// The value in the row of a timer.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Seed {
    #[prost(bytes = "vec", tag = "1")]
    pub seed: Vec<u8>,
    #[prost(enumeration = "Timing", tag = "2")]
    pub timing: i32,
}

/// Where the time of a timer is from. After a restore, it tells which runs may be repeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
pub enum Timing {
    /// From the module, which may have counted from the present time.
    Chosen = 0,
    /// From the timer's period.
    Regular = 1,
    /// The same, but the run that has set it was so late that times are left out.
    AfterAGap = 2,
}

#[derive(Clone, PartialEq, Eq, Message)]
#[prost(prost_path = "crate::outlined")]
pub struct Header {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub value: String,
}

/// The input of `balsa_answer`.
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(prost_path = "crate::outlined")]
pub struct Answer {
    #[prost(string, tag = "1")]
    pub key: String,
    #[prost(string, tag = "2")]
    pub handler: String,
    #[prost(bytes = "bytes", tag = "3")]
    pub tag: Bytes,
    /// `None`: the outcome is unknown.
    #[prost(message, optional, tag = "4")]
    pub response: Option<Response>,
    /// Why it is unknown.
    #[prost(string, tag = "5")]
    pub reason: String,
    /// No attempt can have arrived, except the one that `response` answers.
    #[prost(bool, tag = "6")]
    pub is_certain: bool,
}

#[derive(Clone, PartialEq, Eq, Message)]
#[prost(prost_path = "crate::outlined")]
pub struct Response {
    /// The status of HTTP, or the code of gRPC.
    #[prost(uint32, tag = "1")]
    pub status: u32,
    #[prost(message, repeated, tag = "2")]
    pub headers: Vec<Header>,
    /// For gRPC: the encoded message, or that of an error as UTF-8.
    #[prost(bytes = "bytes", tag = "3")]
    pub body: Bytes,
}

/// The input of `balsa_check_effects`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SentEffects {
    #[prost(message, repeated, tag = "1")]
    pub effects: Vec<Sent>,
}

#[derive(Clone, PartialEq, Eq, Message)]
#[prost(prost_path = "crate::outlined")]
pub struct Sent {
    #[prost(string, tag = "1")]
    pub key: String,
    #[prost(message, optional, tag = "2")]
    pub effect: Option<Effect>,
    #[prost(bool, tag = "3")]
    pub has_ended: bool,
    /// This and the next two: as in its [`Answer`].
    #[prost(message, optional, tag = "4")]
    pub response: Option<Response>,
    #[prost(string, tag = "5")]
    pub reason: String,
    #[prost(bool, tag = "6")]
    pub is_certain: bool,
    #[prost(bool, tag = "7")]
    pub is_withdrawn: bool,
    /// It has ended, and no handler has yet to take its answer.
    #[prost(bool, tag = "8")]
    pub is_handled: bool,
}

impl Sent {
    pub fn has_succeeded(&self) -> bool {
        self.response.as_ref().is_some_and(|it| matches!(it.status, 0 | 200..300))
    }

    pub fn may_have_acted(&self) -> bool {
        self.has_succeeded() || !self.is_certain
    }
}

impl Effect {
    /// No valid effect needs more bytes. Hosts check this before they decode one.
    pub const ENCODED_BYTES_MAX: usize = EFFECT_BODY_BYTES_MAX + 32 * 1024;
    /// Modules get this text, so it cannot change.
    pub fn name_is_taken(name: &str) -> String {
        format!(
            "cannot send to the target: this run has already sent an effect named {name:?}; let the \
             name say who or what each effect is for"
        )
    }

    pub fn is_grpc(&self) -> bool {
        self.method == GRPC
    }

    /// Fails with the message of INVALID_ARGUMENT, which has no path and no value of a header.
    pub fn check(&self) -> Result<(), String> {
        self.check_parts().map_err(|why| format!("cannot send to the target: {why}"))
    }

    /// Checks the name that an SDK gives an effect without a key. To a node, an empty name is none.
    pub fn check_name(&self) -> Result<(), &'static str> {
        let fits = (1..=EFFECT_NAME_BYTES_MAX).contains(&self.name.len());
        require(fits, "cannot send to the target: the name of an effect has 1 to 1024 bytes")
    }

    /// Checks a key that a module has named, and fails like [`check`](Self::check). A valid one
    /// needs no quotes in a header or a shell, and has no `.`, which signatures use as a separator.
    pub fn named_key(key: &[u8]) -> Result<String, String> {
        const WHY: &str = "cannot send to the target: a key is 1 to 128 letters, digits or -_:, \
            and begins with a letter or digit";
        let fits = key.len() <= KEY_BYTES_MAX && key.first().is_some_and(u8::is_ascii_alphanumeric);
        let valid = str::from_utf8(key).ok().filter(|key| fits && is_made_of(key, b"-_:"));
        valid.map(String::from).ok_or_else(|| WHY.into())
    }

    fn check_parts(&self) -> Result<(), String> {
        let has_names =
            is_name(&self.target) && (self.handler.is_empty() || is_name(&self.handler));
        require(has_names, "a target or a handler is named by 1 to 64 letters, digits or -_.")?;
        let is_method = METHODS.contains(&self.method.as_str());
        require(is_method, "the method is not GET, POST, PUT, PATCH, DELETE or GRPC")?;
        require(self.body.len() <= EFFECT_BODY_BYTES_MAX, "the body is larger than 1 MiB")?;
        // A server that does not read it would take it for the next request.
        require(self.method != "GET" || self.body.is_empty(), "GET cannot have a body")?;
        require(self.tag.len() <= EFFECT_TAG_BYTES_MAX, "the tag is larger than 16 KiB")?;
        check_path(&self.path)?;
        let fits_method = !self.is_grpc() || is_grpc_path(&self.path);
        require(fits_method, "the path is not /package.Service/Method")?;
        self.check_headers()
    }

    fn check_headers(&self) -> Result<(), String> {
        require(self.headers.len() <= HEADERS_MAX, "there are more than 32 headers")?;
        let bytes: usize = self.headers.iter().map(|it| it.name.len() + it.value.len()).sum();
        require(bytes <= HEADERS_BYTES_MAX, "the headers are larger than 8 KiB")?;
        for (position, Header { name, value }) in self.headers.iter().enumerate() {
            // Some servers read `_` and `.` as `-`.
            let is_letter = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
            let is_named = is_name(name) && name.bytes().all(is_letter);
            require(is_named, "a header is named by 1 to 64 lower-case letters, digits or -")?;
            let is_printable = value.bytes().all(|byte| matches!(byte, b' '..=b'~'));
            let why = if is_reserved(name) || self.is_grpc() && name == "content-type" {
                "is reserved"
            } else if self.headers[..position].iter().any(|other| other.name == *name) {
                "is given twice"
            } else if !is_printable || value.trim_ascii() != value {
                "must be printable ASCII, without a space at either end"
            } else {
                continue;
            };
            return Err(format!("the header {name} {why}"));
        }
        Ok(())
    }
}

fn require(holds: bool, why: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(why) }
}

fn is_made_of(text: &str, marks: &[u8]) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || marks.contains(&byte))
}

fn is_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len()) && is_made_of(name, b"-_.")
}

fn is_reserved(header: &str) -> bool {
    RESERVED_HEADERS.split(' ').any(|reserved| match reserved.strip_suffix('*') {
        Some(start) => header.starts_with(start),
        None => header == reserved,
    })
}

fn is_grpc_path(path: &str) -> bool {
    let parts = path.strip_prefix('/').and_then(|rest| rest.split_once('/'));
    parts.is_some_and(|(service, method)| {
        is_made_of(service, b"_.") && is_made_of(method, b"_") && !method.is_empty()
    })
}

fn check_path(whole: &str) -> Result<(), &'static str> {
    require(whole.len() <= PATH_BYTES_MAX, "the path is larger than 4 KiB")?;
    let (path, query) = whole.split_once('?').unwrap_or((whole, ""));
    let is_encoded =
        is_made_of(path, b"-._~!$&'()*+,=:%/") && is_made_of(query, b"-._~!$&'()*+,=:%/?@");
    require(is_encoded, "the path has a character that must be percent-encoded")?;
    require(path.is_empty() || path.starts_with('/'), "the path does not begin with /")?;
    decode(query)?;
    path.split_terminator('/').skip(1).try_for_each(check_segment)
}

/// Refuses what some server reads as another number of segments. Servers differ in how often they
/// decode, where they end a segment, and whether they trim it.
fn check_segment(encoded: &str) -> Result<(), &'static str> {
    let segment = decode(encoded)?;
    let is_separator = |byte: &u8| byte.is_ascii_control() || b"/\\".contains(byte);
    let is_text = str::from_utf8(&segment).is_ok() && !segment.iter().any(is_separator);
    require(is_text, "a segment of the path has /, \\ or a control character, or is not UTF-8")?;
    let is_escape = |it: &[u8]| {
        it[0] == b'%'
            && (it[1].is_ascii_hexdigit() || b"uU".contains(&it[1]))
            && it[2].is_ascii_hexdigit()
    };
    require(!segment.windows(3).any(is_escape), "a segment of the path is percent-encoded twice")?;
    let mut name = segment.iter().take_while(|byte| !b";?#".contains(byte));
    let is_dots = name.clone().any(|byte| *byte == b'.') && name.all(|byte| b". +".contains(byte));
    require(!segment.is_empty() && !is_dots, "a segment of the path is empty, or only dots")
}

fn decode(text: &str) -> Result<Vec<u8>, &'static str> {
    let (mut bytes, mut decoded) = (text.bytes(), Vec::new());
    while let Some(byte) = bytes.next() {
        let mut digit = || {
            let digit = bytes.next().and_then(|digit| char::from(digit).to_digit(16));
            digit.ok_or("the path has a % without two hexadecimal digits")
        };
        decoded.push(if byte == b'%' { (digit()? << 4 | digit()?) as u8 } else { byte });
    }
    Ok(decoded)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn effect(method: &str, path: &str, headers: &[(&str, &str)]) -> Effect {
        let header = |it: &(&str, &str)| Header { name: it.0.into(), value: it.1.into() };
        let (target, headers) = ("mail".into(), headers.iter().map(header).collect());
        Effect { target, method: method.into(), path: path.into(), headers, ..Effect::default() }
    }

    #[test]
    fn common_paths_are_accepted() {
        let paths = " / ?a=1 /a/ /v1/a:cancel /.well-known/a..b /a%40b.c /%C3%A4 /50%25%20off \
                     /%23general /a?next=https://b/../c&d=%0A@";
        for path in paths.split(' ') {
            assert_eq!(effect("GET", path, &[]).check(), Ok(()), "{path}");
        }
    }

    #[test]
    fn no_path_leaves_the_url_of_its_target() {
        let paths = "a .b :1 @b /@b http://b //b /a//b /a// /.. /. /a/../b /..?a /%2e%2E /.%2e/ \
                     /a%2f.. /a%5C.. /a\\b /..;/ /a;b /..%3Bb /..%3F /..%20 /%252e%252e \
                     /%25%32%65 /%25u002e /%c0%ae /..%00 /a#b /a?b#c /a\r\nb /a?\n /%0d /a\tb /ä \
                     /% /%2 /%+1 /a?%";
        for path in paths.split(' ').chain(["/a b"]) {
            assert!(effect("GET", path, &[]).check().is_err(), "{path}");
        }
    }

    #[test]
    fn a_grpc_request_names_one_method() {
        assert_eq!(effect(GRPC, "/a.v1.B/C", &[("x-a", "b")]).check(), Ok(()));
        for path in ["", "/a.B", "/a.B/", "//C", "/../C", "/a.B/C/D", "/a.B/C?d"] {
            assert!(effect(GRPC, path, &[]).check().is_err(), "{path}");
        }
        assert!(effect(GRPC, "/a.B/C", &[("content-type", "a")]).check().is_err());
    }

    #[test]
    fn headers_cannot_route_or_frame() {
        let check = |headers: &[_]| effect("POST", "", headers).check();
        assert_eq!(check(&[("content-type", "a/b; c=\"d\""), ("x-empty", "")]), Ok(()));
        let names = " host Host :path content_length x-http-method-override idempotency-key";
        for name in names.split(' ') {
            assert!(check(&[(name, "a")]).is_err(), "{name}");
        }
        for value in ["a\r\nhost: b", " a", "ä", "\0"] {
            assert!(check(&[("x-a", value)]).is_err(), "{value}");
        }
        assert!(check(&[("x-a", "1"), ("x-a", "2")]).is_err());
    }

    #[test]
    fn the_document_has_the_reserved_headers() {
        let document = include_str!("../../ABI.md").replace("\n> ", " ").replace(['\\', ','], "");
        assert!(document.contains(RESERVED_HEADERS));
    }

    #[test]
    fn the_largest_effect_is_accepted_and_no_other() {
        let header = |n| Header { name: format!("{n:064}"), value: "a".repeat(192) };
        let largest = Effect {
            target: "a".repeat(NAME_BYTES_MAX),
            method: "DELETE".into(),
            path: "/a".repeat(PATH_BYTES_MAX / 2),
            headers: (0..HEADERS_MAX).map(header).collect(),
            body: vec![0; EFFECT_BODY_BYTES_MAX].into(),
            handler: "a".repeat(NAME_BYTES_MAX),
            tag: vec![0; EFFECT_TAG_BYTES_MAX].into(),
            name: "a".repeat(EFFECT_NAME_BYTES_MAX),
        };
        assert_eq!(largest.check(), Ok(()));
        assert!(largest.encoded_len() <= Effect::ENCODED_BYTES_MAX);
        let changes: [fn(&mut Effect); 8] = [
            |it| it.target.push('a'),
            |it| it.method = "CONNECT".into(),
            |it| it.method = "GET".into(),
            |it| it.path.push('a'),
            |it| it.headers[0].value.push('a'),
            |it| it.body = vec![0; EFFECT_BODY_BYTES_MAX + 1].into(),
            |it| it.handler.push('a'),
            |it| it.tag = vec![0; EFFECT_TAG_BYTES_MAX + 1].into(),
        ];
        for (n, change) in changes.into_iter().enumerate() {
            let mut effect = largest.clone();
            change(&mut effect);
            assert!(effect.check().is_err(), "{n}");
        }
    }
}
