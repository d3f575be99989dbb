//! Generates the service, and a client of the key/value store.

fn main() -> Result<(), balsa_build::Error> {
    balsa_build::compile(&["proto/relay.proto"], &["proto", "../../../../kvstore-wasm/proto"])
}
