//! Generates messages, service trait and metadata section from the store's `.proto`.

fn main() -> Result<(), balsa_build::Error> {
    // A module can only replace one of its name.
    println!("cargo:rustc-env=CARGO_PKG_NAME=kvstore-wasm");
    balsa_build::compile(&["../proto/kvstore.proto"], &["../proto"])
}
