//! The module that comes with the binary.

/// `kvstore-wasm`, which a new cluster serves unless its configuration has other modules. `make
/// shipped-module` builds the file.
pub const KVSTORE: &[u8] = include_bytes!("../../../../../k8s/base/kvstore.wasm");

/// The name it carries.
pub const NAME: &str = "kvstore-wasm";

/// The version it carries. It is raised with each change that clusters should get.
pub const VERSION: &str = "0.3.0";
