//! The content of the custom section `balsa.module`.
//!
//! The types are those of `sdk/module.proto`. `balsa_sdk::export!` appends the module's name and
//! version (fields 2 and 3).

use prost::Message;

use crate::table::{Method, Table};

/// The version of the ABI (`sdk/ABI.md`).
const ABI: u32 = 1;
/// The SDK of this release has the same version as this crate.
pub(crate) const SDK_VERSION: &str = env!("CARGO_PKG_VERSION");

/// `balsa.module.v1.Module`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Module {
    #[prost(uint32, tag = "1")]
    pub(crate) abi: u32,
    #[prost(bytes = "vec", tag = "4")]
    pub(crate) file_descriptor_set: Vec<u8>,
    #[prost(message, repeated, tag = "5")]
    pub(crate) methods: Vec<MethodEntry>,
    #[prost(string, tag = "6")]
    pub(crate) sdk: String,
    #[prost(bytes = "vec", tag = "13")]
    pub(crate) callee_descriptor_set: Vec<u8>,
}

/// `balsa.module.v1.Method`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct MethodEntry {
    #[prost(string, tag = "1")]
    pub(crate) path: String,
    /// `balsa.module.v1.Kind`
    #[prost(int32, tag = "2")]
    pub(crate) kind: i32,
}

/// The encoded metadata, without name and version.
pub(crate) fn encode(
    table: &Table,
    sdk_version: &str,
    file_descriptor_set: Vec<u8>,
    callee_descriptor_set: Vec<u8>,
) -> Vec<u8> {
    let entry =
        |method: &Method| MethodEntry { path: method.path.clone(), kind: method.kind as i32 };
    Module {
        abi: ABI,
        file_descriptor_set,
        callee_descriptor_set,
        methods: table.methods().map(entry).collect(),
        sdk: format!("balsa-sdk {sdk_version}"),
    }
    .encode_to_vec()
}

/// Puts field 2 first, where `export!` finds it and prefers it to the package's name.
pub(crate) fn with_name(metadata: Vec<u8>, name: Option<&String>) -> Vec<u8> {
    let mut field = Vec::new();
    name.into_iter().for_each(|name| prost::encoding::string::encode(2, name, &mut field));
    [field, metadata].concat()
}
