//! Generates the code of this module's `.proto`, and a client from that of the ledger.

fn main() -> Result<(), balsa_build::Error> {
    balsa_build::compile(&["proto/booking.proto"], &["proto", "../ledger/proto"])
}
