//! The metadata of a module: the custom section [`SECTION`].
//!
//! It is read without running anything. `sdk/ABI.md` documents it.

/// Name of the custom section. A module has exactly one.
pub const SECTION: &str = "balsa.module";
/// The ABI this host speaks, as the section states it.
pub(super) const ABI: u32 = 1;

/// `balsa.module.v1.Module`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Metadata {
    /// Version of the calling convention.
    #[prost(uint32, tag = "1")]
    pub abi: u32,
    /// The module's name, from its Cargo.toml.
    #[prost(string, tag = "2")]
    pub name: String,
    /// The module's version, from its Cargo.toml.
    #[prost(string, tag = "3")]
    pub version: String,
    /// An encoded `google.protobuf.FileDescriptorSet`, dependencies included.
    #[prost(bytes = "vec", tag = "4")]
    pub file_descriptor_set: Vec<u8>,
    /// The method table: `balsa_call` gets a position in it.
    #[prost(message, repeated, tag = "5")]
    pub methods: Vec<MethodEntry>,
    /// The tool that built the module; informative.
    #[prost(string, tag = "6")]
    pub sdk: String,
    /// The names of the metadata of requests that the module gets, as UTF-8.
    #[prost(bytes = "vec", repeated, tag = "7")]
    pub request_metadata: Vec<Vec<u8>>,
    /// An encoded `balsa.module.v1.Declaration`.
    #[prost(bytes = "vec", optional, tag = "8")]
    pub declaration: Option<Vec<u8>>,
    /// What the module needs.
    #[prost(message, optional, tag = "9")]
    pub limits: Option<Limits>,
    /// The names of its handlers, as UTF-8. No outcome of an entry depends on them.
    #[prost(bytes = "vec", repeated, tag = "10")]
    pub handlers: Vec<Vec<u8>>,
    /// Other modules may run several of its commands at one log index.
    #[prost(bool, tag = "11")]
    pub shares_index: bool,
    /// An encoded `balsa.module.v1.Declaration` of its handlers' tags.
    #[prost(bytes = "vec", tag = "12")]
    pub tags: Vec<u8>,
    /// An encoded `google.protobuf.FileDescriptorSet` of the services that it may call.
    #[prost(bytes = "vec", tag = "13")]
    pub callee_descriptor_set: Vec<u8>,
    /// An encoded `balsa.module.v1.Declaration` of the answers of its gRPC handlers.
    #[prost(bytes = "vec", tag = "14")]
    pub answers: Vec<u8>,
}

impl Metadata {
    /// The handlers that it lists.
    pub fn handler_names(&self) -> Vec<&str> {
        let names = self.handlers.iter().filter_map(|name| str::from_utf8(name).ok());
        names.filter(|name| !name.is_empty()).collect()
    }
}

/// `balsa.module.v1.Limits`.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Limits {
    #[prost(fixed64, tag = "1")]
    pub(crate) command_fuel: u64,
    #[prost(fixed64, tag = "2")]
    pub(crate) query_fuel: u64,
    #[prost(fixed64, tag = "3")]
    pub(crate) memory_bytes: u64,
    #[prost(fixed64, tag = "4")]
    pub(crate) command_write_bytes: u64,
    #[prost(fixed64, tag = "5")]
    pub(crate) response_bytes: u64,
    #[prost(fixed64, tag = "6")]
    pub(crate) stack_bytes: u64,
}

/// `balsa.module.v1.Method`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MethodEntry {
    /// Full gRPC path: `/package.Service/Method`.
    #[prost(string, tag = "1")]
    pub path: String,
    /// Command or query.
    #[prost(enumeration = "Kind", tag = "2")]
    pub kind: i32,
}

/// `balsa.module.v1.Kind`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Kind {
    /// Not a kind.
    Unspecified = 0,
    /// Goes through the log.
    Command = 1,
    /// Reads on one node.
    Query = 2,
}
