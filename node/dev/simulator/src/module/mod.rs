//! The module that the simulated cluster serves: books, to which lines are appended.
//!
//! Each line says which command wrote it, and at which log index. So the books are the history, and
//! checking a reply needs no search.

use balsa_engine::testing::{COMMAND, MethodRow, ModuleSection, QUERY, append_section};
use balsa_engine::wasm::METADATA_SECTION;
use bytes::Bytes;
use prost::Message;
use protox::file::{File, FileResolver};

pub(crate) const APPEND: &str = "/books.v1.Books/Append";
pub(crate) const APPEND_MANY: &str = "/books.v1.Books/AppendMany";
pub(crate) const LAST: &str = "/books.v1.Books/Last";
pub(crate) const READ: &str = "/books.v1.Books/Read";
pub(crate) const FOLLOW: &str = "/books.v1.Books/Follow";
pub(crate) const SCRAP: &str = "/books.v1.Books/Replace";

/// A timer repeats each line of this book in [`ECHOES`], [`ECHO_MS`] later.
pub(crate) const TIMED: u64 = 0;
pub(crate) const ECHOES: u64 = 1;
pub(crate) const ECHO_MS: u64 = 700;
/// Each migration appends a line here.
pub(crate) const VERSIONS: u64 = 2;
/// The books for single commands.
pub(crate) const SINGLE: [u64; 3] = [TIMED, 3, 4];
/// The books for streams of commands.
pub(crate) const STREAMED: [u64; 2] = [5, 6];
pub(crate) const BOOKS: u64 = 7;
/// An append to this book fails after it has written. Only the shop uses it, and those above.
pub(crate) const CLOSED: u64 = BOOKS;

#[derive(Clone, Message)]
struct Request {
    #[prost(fixed64, required, tag = "1")]
    book: u64,
    #[prost(fixed64, required, tag = "2")]
    token: u64,
    #[prost(bytes = "vec", required, tag = "3")]
    padding: Vec<u8>,
}

/// A line of a book.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Line {
    #[prost(fixed64, required, tag = "1")]
    pub(crate) book: u64,
    /// From 1.
    #[prost(fixed64, required, tag = "2")]
    pub(crate) number: u64,
    /// Identifies the command.
    #[prost(fixed64, required, tag = "3")]
    pub(crate) token: u64,
    #[prost(fixed64, required, tag = "4")]
    pub(crate) index: u64,
    #[prost(fixed64, required, tag = "5")]
    pub(crate) time_ms: u64,
    /// Of the module.
    #[prost(fixed64, required, tag = "6")]
    pub(crate) version: u64,
}

/// The reply to a change of a row outside the books.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Scrap {
    #[prost(fixed64, required, tag = "1")]
    pub(crate) index: u64,
    #[prost(fixed64, required, tag = "2")]
    pub(crate) time_ms: u64,
    #[prost(bool, required, tag = "3")]
    pub(crate) had_row: bool,
    #[prost(bytes = "bytes", required, tag = "4")]
    padding: Bytes,
}

impl Line {
    pub(crate) fn of(message: &[u8]) -> Self {
        Self::decode(message).expect("the module sends only lines")
    }
}

/// An encoded request with so many bytes of padding.
pub(crate) fn request(book: u64, token: u64, padding: usize) -> Bytes {
    Request { book, token, padding: vec![b'.'; padding] }.encode_to_vec().into()
}

/// A version of the module. A faulty one traps for every fourth append.
pub(crate) fn wasm(version: u64, is_faulty: bool) -> Vec<u8> {
    let constants = [
        ("{IS_FAULTY}", is_faulty.into()),
        ("{VERSION}", version),
        ("{TIMED}", TIMED),
        ("{ECHOES}", ECHOES),
        ("{ECHO_MS}", ECHO_MS),
        ("{VERSIONS}", VERSIONS),
        ("{CLOSED}", CLOSED),
    ];
    let methods = [
        (APPEND, COMMAND),
        (APPEND_MANY, COMMAND),
        (LAST, QUERY),
        (READ, QUERY),
        (FOLLOW, QUERY),
        (SCRAP, COMMAND),
    ];
    let (wat, proto) = (include_str!("books.wat"), include_str!("books.proto"));
    Source { name: "books", wat, proto }.build(version, &constants, &methods)
}

/// The texts of a module.
#[derive(Clone, Copy)]
pub(crate) struct Source {
    pub(crate) name: &'static str,
    pub(crate) wat: &'static str,
    pub(crate) proto: &'static str,
}

impl FileResolver for Source {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        File::from_source(name, self.proto)
    }
}

impl Source {
    pub(crate) fn build(
        self,
        version: u64,
        constants: &[(&str, u64)],
        methods: &[(&str, u32)],
    ) -> Vec<u8> {
        let fill =
            |text: String, (name, value): &(&str, u64)| text.replace(name, &value.to_string());
        let text = constants.iter().fold(self.wat.into(), fill);
        let mut wasm = wat::parse_str(text).expect("it is a module");
        let mut protos = protox::Compiler::with_file_resolver(self);
        protos.open_file(format!("{}.proto", self.name)).expect("it is valid");
        let row = |&(path, kind): &(&str, u32)| MethodRow { path: path.into(), kind };
        let section = ModuleSection {
            abi: 1,
            name: self.name.into(),
            version: version.to_string(),
            file_descriptor_set: protos.encode_file_descriptor_set(),
            methods: methods.iter().map(row).collect(),
            declaration: None,
            request_metadata: Vec::new(),
            shares_index: true,
        };
        append_section(&mut wasm, METADATA_SECTION, &section.encode_to_vec());
        wasm
    }
}
