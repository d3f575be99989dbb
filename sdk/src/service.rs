//! Dispatch of encoded requests to the methods of a module.
//!
//! Each service of the `.proto` files has a generated [`Service`]. `export!` combines them into one
//! method table, which is the same as the one in the metadata section.

use prost::Message;
use prost::bytes::{Buf, Bytes};

use crate::context::Context;
use crate::imports;
use crate::outlined;
use crate::sender::Sender;
use crate::status::Status;

/// The kind of a method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Runs on every node, in the order of the log, and can write.
    Command,
    /// Runs on one node, and only reads. `idempotency_level = NO_SIDE_EFFECTS` in the `.proto`.
    Query,
}

/// A row of the method table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Method {
    /// The gRPC path: `/kvstore.v1.KvStore/Put`.
    pub path: &'static str,
    /// Command or query.
    pub kind: Kind,
    /// Whether the method returns a stream. Only queries do.
    pub streaming: bool,
}

/// The result of a method that succeeded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// The encoded response of a unary method.
    Message(Vec<u8>),
    /// The end of a stream. Its messages have been sent.
    Streamed,
}

/// A gRPC service. Implemented by generated code: `KvStoreServer<T>` for the service `KvStore`.
pub trait Service {
    /// The full name: `kvstore.v1.KvStore`.
    const NAME: &'static str;
    /// The module that contains the service.
    const MODULE: Module;
    /// The position of the first method in the module's method table.
    const FIRST: u32;
    /// The service's part of the method table.
    const METHODS: &'static [Method];

    /// Decodes `input` and runs the method at `position` of [`METHODS`](Self::METHODS). Encodes the
    /// response, or sends the messages of the stream.
    fn call(context: &mut Context, position: u32, input: Bytes) -> Result<Reply, Status>;
}

/// The services of a module, and its metadata.
#[derive(Debug)]
pub struct Module {
    /// All services that the `.proto` files define.
    pub services: &'static [ServiceEntry],
    /// The content of the custom section `balsa.module`, without the package's name and version.
    pub metadata: &'static [u8],
}

impl Module {
    /// The `name` in the project's settings, or else that of its `package`.
    pub const fn name(&self, package: &'static str) -> &'static str {
        // Code that 0.6.0 has generated begins with this field. If that hid the name, the module
        // would get another name, and not find its rows.
        const EDITION: u8 = 15 << 3;
        const NAME: u8 = (2 << 3) | 2;
        let ([EDITION, _, NAME, len, rest @ ..] | [NAME, len, rest @ ..]) = self.metadata else {
            return package;
        };
        match std::str::from_utf8(rest.split_at(*len as usize).0) {
            Ok(name) => name,
            Err(_) => panic!("the generated code is damaged; run `balsa module generate`"),
        }
    }
}

/// The name of a service, and the compile error if `export!` does not list it.
type ServiceEntry = (&'static str, &'static str);

/// The content of the custom section, of `N` bytes: the metadata, and the package's name (field 2)
/// and version (field 3).
pub const fn section<const N: usize>(metadata: &[u8], name: &str, version: &str) -> [u8; N] {
    let mut section = [0; N];
    let (head, rest) = section.split_at_mut(metadata.len());
    head.copy_from_slice(metadata);
    let rest = put_string(rest, 2, name);
    assert!(put_string(rest, 3, version).is_empty());
    section
}

/// The bytes of [`names_section`].
pub const fn names_len(names: &[&str]) -> usize {
    match names {
        [] => 0,
        [name, others @ ..] => 2 + name.len() + names_len(others),
    }
}

/// More of the custom section: the names of the metadata that the module reads (field 7).
pub const fn names_section<const N: usize>(mut names: &[&str]) -> [u8; N] {
    let mut section = [0; N];
    let mut rest = section.as_mut_slice();
    while let [name, others @ ..] = names {
        (rest, names) = (put_string(rest, 7, name), others);
    }
    section
}

/// Encodes a field, and returns the rest of `output`.
pub(crate) const fn put_string<'a>(output: &'a mut [u8], number: u8, text: &str) -> &'a mut [u8] {
    assert!(text.len() < 128, "a name or the package's version is longer than 127 bytes");
    let (field, rest) = output.split_at_mut(2 + text.len());
    (field[0], field[1]) = ((number << 3) | 2, text.len() as u8);
    field.split_at_mut(2).1.copy_from_slice(text.as_bytes());
    rest
}

/// Runs a unary method on encoded messages. Called by generated code. Fields of type `bytes` share
/// the memory of `input`.
pub fn answer<Request, Response>(
    input: Bytes,
    method: impl FnOnce(Request) -> Result<Response, Status>,
) -> Result<Reply, Status>
where
    Request: Message + Default,
    Response: Message,
{
    let response = method(decode(input)?)?;
    let output = response.encode_to_vec();
    // Freeing memory would be wasted work, because the instance ends with the call.
    #[cfg(target_arch = "wasm32")]
    std::mem::forget(response);
    Ok(Reply::Message(output))
}

/// The same for a method that gets all requests of a stream, each as a field with the number 1.
pub fn answer_all<Request, Response>(
    mut input: Bytes,
    method: impl FnOnce(Vec<Request>) -> Result<Response, Status>,
) -> Result<Reply, Status>
where
    Request: Message + Default,
    Response: Message,
{
    let mut requests = Vec::new();
    while input.try_get_u8().is_ok() {
        let request = Request::decode_length_delimited(&mut input);
        requests.push(request.map_err(|error| undecodable(&error))?);
    }
    Ok(Reply::Message(method(requests)?.encode_to_vec()))
}

/// Runs a streaming query on encoded messages. Called by generated code.
pub fn stream<Request, Response>(
    input: Bytes,
    method: impl FnOnce(Request, &mut Sender<Response>) -> Result<(), Status>,
) -> Result<Reply, Status>
where
    Request: Message + Default,
    Response: Message,
{
    method(decode(input)?, &mut Sender::new())?;
    Ok(Reply::Streamed)
}

/// The same for a query with a stream of requests. It gets `None` if there is no new request.
pub fn listen<Request, Response>(
    input: Bytes,
    method: impl FnOnce(Option<Request>, &mut Sender<Response>) -> Result<(), Status>,
) -> Result<Reply, Status>
where
    Request: Message + Default,
    Response: Message,
{
    let request = imports::has_input().then(|| decode(input)).transpose()?;
    method(request, &mut Sender::new())?;
    Ok(Reply::Streamed)
}

/// Hides a pointer to the author's function from the compiler, which then cannot inline that
/// function. So backtraces name it. Generated code does the same for methods.
pub(crate) fn with_frame<Pointer: Copy>(function: Pointer) -> Pointer {
    std::hint::black_box(function)
}

fn decode<Request: Message + Default>(input: Bytes) -> Result<Request, Status> {
    outlined::decode(input).map_err(|error| undecodable(&error))
}

/// Not generic, so a module contains it only once.
#[cold]
#[inline(never)]
fn undecodable(error: &prost::DecodeError) -> Status {
    Status::invalid_argument(format!("the request does not decode: {error}"))
}

/// The error for an invalid position in the method table, which the host never uses.
#[cold]
pub fn unknown_method() -> Status {
    Status::unimplemented("no such method")
}

/// Compares the services in `export!` with those in the `.proto` files, at compile time.
pub const fn check(listed: &[&str], defined: &[ServiceEntry]) {
    let mut i = 0;
    while i < defined.len() {
        match count(listed, defined[i].0) {
            0 => panic!("{}", defined[i].1),
            1 => {}
            _ => panic!("export! lists a service twice"),
        }
        i += 1;
    }
    assert!(
        listed.len() == defined.len(),
        "export! lists a service that this module's .proto files do not define"
    );
}

const fn count(listed: &[&str], name: &str) -> usize {
    let (mut i, mut found) = (0, 0);
    while i < listed.len() {
        if equal(listed[i].as_bytes(), name.as_bytes()) {
            found += 1;
        }
        i += 1;
    }
    found
}

/// `==` for slices is not const.
pub(crate) const fn equal(a: &[u8], b: &[u8]) -> bool {
    if a.len() != b.len() {
        return false;
    }
    let mut i = 0;
    while i < a.len() {
        if a[i] != b[i] {
            return false;
        }
        i += 1;
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFINED: &[ServiceEntry] = &[("a.A", "A is missing"), ("a.B", "B is missing")];

    #[test]
    fn services_can_be_listed_in_any_order() {
        check(&["a.B", "a.A"], DEFINED);
    }

    #[test]
    fn a_name_in_the_metadata_replaces_that_of_the_package() {
        let name = |metadata| Module { services: &[], metadata }.name("package");
        assert_eq!(name(b"\x08\x01"), "package");
        assert_eq!(name(b"x\x03\x08\x01"), "package");
        assert_eq!(name(b"\x12\x04till\x08\x01"), "till");
        assert_eq!(name(b"x\x03\x12\x04till\x08\x01"), "till");
    }

    #[test]
    #[should_panic(expected = "B is missing")]
    fn a_missing_service_is_reported() {
        check(&["a.A"], DEFINED);
    }

    #[test]
    #[should_panic(expected = "twice")]
    fn a_service_listed_twice_is_refused() {
        check(&["a.A", "a.B", "a.B"], DEFINED);
    }

    #[test]
    #[should_panic(expected = "do not define")]
    fn an_unknown_service_is_refused() {
        check(&["a.A", "a.B", "c.C"], DEFINED);
    }
}
