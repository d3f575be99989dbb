//! Generates the service, and a client of the ledger.

fn main() -> Result<(), balsa_build::Error> {
    balsa_build::compile(&["proto/opener.proto"], &["proto", "../../../../modules/ledger/proto"])
}
