//! Generates the service.

fn main() -> Result<(), balsa_build::Error> {
    balsa_build::compile(&["proto/tpcc.proto"], &["proto"])
}
