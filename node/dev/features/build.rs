//! Without a build script, cargo would ignore the features in `[build-dependencies]`.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
}
