//! Compiles this crate again when the SDK gets a new file, since `balsa module new` writes them all.

const FOLDERS: [&str; 4] =
    ["src", "typescript/client/src", "typescript/module/build", "typescript/module/src"];

fn main() {
    for folder in FOLDERS {
        println!("cargo::rerun-if-changed=../../../sdk/{folder}");
    }
}
