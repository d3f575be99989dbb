//! Generates Rust from `proto/`, and from the default module's messages.

use std::error::Error;
use std::path::PathBuf;
use std::{env, fs};

use protox::prost::Message;

const KVSTORE: &str = "../../../kvstore-wasm/proto";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=proto");
    println!("cargo::rerun-if-changed={KVSTORE}");
    let protos = ["raft", "command", "admin", "peer"].map(|name| format!("proto/{name}.proto"));
    let grpc = "#[cfg(feature = \"grpc\")]";
    tonic_prost_build::configure()
        .bytes(".")
        .client_mod_attribute(".", grpc)
        .server_mod_attribute(".", grpc)
        .type_attribute("balsa.raft.v1.LogId", "#[derive(PartialOrd, Ord)]")
        .type_attribute("balsa.command.v1.Effect", "#[derive(Eq)]")
        .type_attribute("balsa.command.v1.Response", "#[derive(Eq)]")
        .boxed(".balsa.peer.v1.OperateResponse.Done.edited")
        .include_file("protos.rs")
        .compile_fds_with_config(protox::compile(&protos, ["proto"])?, with_names())?;
    // Reflection serves the operators' API beside the modules'.
    let admin = protox::compile(["proto/admin.proto"], ["proto"])?;
    fs::write(PathBuf::from(env::var("OUT_DIR")?).join("admin.bin"), admin.encode_to_vec())?;
    let live = protox::compile(["proto/live.proto"], ["proto"])?;
    fs::write(PathBuf::from(env::var("OUT_DIR")?).join("live.bin"), live.encode_to_vec())?;
    // Calls of the default module are bytes: messages are all that the command line needs.
    let kvstore = protox::compile(["kvstore.proto"], [KVSTORE])?;
    fs::write(PathBuf::from(env::var("OUT_DIR")?).join("kvstore.bin"), kvstore.encode_to_vec())?;
    for files in [live, kvstore] {
        tonic_prost_build::configure()
            .build_client(false)
            .build_server(false)
            .bytes(".")
            .compile_fds_with_config(files, with_names())?;
    }
    Ok(())
}

/// Messages know their names, by which a descriptor is found.
fn with_names() -> tonic_prost_build::Config {
    let mut config = tonic_prost_build::Config::new();
    config.enable_type_names();
    config
}
