//! Protobuf messages, identifiers and limits shared by all crates.
//!
//! Messages are generated from `proto/` and `kvstore-wasm/proto/`, which document them.

#[cfg(feature = "grpc")]
pub mod anonymous;
#[cfg(feature = "grpc")]
mod code;
pub mod ids;
pub mod limits;
#[cfg(feature = "grpc")]
pub mod liveness;
mod log;
mod opaque;
#[cfg(feature = "grpc")]
mod reason;
pub mod socket;
mod stage;
mod status;
#[cfg(feature = "grpc")]
mod stream;
pub mod text;

#[cfg(feature = "grpc")]
pub use code::code_name;
pub use generated::balsa::{
    admin::v1 as admin, command::v1 as command, peer::v1 as peer, raft::v1 as raft,
};
pub use opaque::Opaque;
#[cfg(feature = "grpc")]
pub use reason::{
    DOMAIN, FIRST_SENT_HEADER, KEY_FORGOTTEN_HEADER, Reason, Retry, SUCCEEDED_HEADER,
};
pub use stage::Stage;
#[cfg(feature = "grpc")]
pub use stream::Coalesced;

#[allow(missing_docs, missing_debug_implementations, unreachable_pub, clippy::all)]
mod generated {
    include!(concat!(env!("OUT_DIR"), "/protos.rs"));
}

/// `kvstore.v1`, the messages of the default module, for the command line's short forms.
#[allow(missing_docs, missing_debug_implementations, unreachable_pub, clippy::all)]
pub mod kvstore {
    include!(concat!(env!("OUT_DIR"), "/kvstore.v1.rs"));
}

/// `balsa.live.v1`, the messages of live queries.
#[allow(missing_docs, missing_debug_implementations, unreachable_pub, clippy::all)]
pub mod live {
    include!(concat!(env!("OUT_DIR"), "/balsa.live.v1.rs"));
}

/// The path of the method for live queries.
pub const LIVE_WATCH: &str = "/balsa.live.v1.Live/Watch";

/// The file descriptors of [`live`].
pub const LIVE_DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/live.bin"));

/// The file descriptors of `admin.proto`, for reflection.
pub const ADMIN_DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/admin.bin"));

/// A `google.protobuf.FileDescriptorSet` whose files stay encoded: decoding them would lose options
/// that are extensions.
#[derive(Clone, PartialEq, prost::Message)]
pub struct FileSet {
    /// Encoded `FileDescriptorProto`s.
    #[prost(bytes = "vec", repeated, tag = "1")]
    pub files: Vec<Vec<u8>>,
}

/// The file descriptors of [`kvstore`].
pub const KVSTORE_DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/kvstore.bin"));
