//! `.ci/previous`, in a small repository whose program prints its version.

use std::fs;
use std::path::Path;

use tempfile::TempDir;

use super::root;
use crate::harness::{Ran, program_at, run};

/// A directory with the script, whose file of releases has a commit that does not exist.
fn checkout() -> TempDir {
    // Below this checkout, because rustup may have a toolchain for it alone.
    let checkout = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let ci = checkout.path().join(".ci");
    fs::create_dir(&ci).unwrap();
    fs::copy(root().join(".ci/previous"), ci.join("previous")).unwrap();
    fs::write(ci.join("releases"), format!("{} 1\n", "1".repeat(40))).unwrap();
    checkout
}

async fn shell(checkout: &TempDir, line: &str) -> Ran {
    let mut shell = program_at(Path::new("sh"));
    shell.args(["-ec", line]).current_dir(checkout).env_remove("CI");
    shell.env("CARGO", env!("CARGO")).env("CARGO_TARGET_DIR", checkout.path().join("target"));
    shell.env("BALSA_CACHE", checkout.path().join("cache"));
    // Git must not find the repository above.
    shell.env("GIT_CEILING_DIRECTORIES", checkout.path().parent().unwrap());
    run(shell).await
}

#[tokio::test]
async fn a_missing_release_is_skipped() {
    let checkout = checkout();
    let ran = shell(&checkout, "sh .ci/previous previous; cat previous/path").await;
    assert!(ran.err.starts_with("==> SKIPPED"), "{ran:?}");
    assert_eq!(ran.ends(0), "");
}

#[tokio::test]
async fn the_release_is_built_once_and_never_replaces_the_current_build() {
    if balsa_skip::lacks("git --version") {
        return;
    }
    let checkout = checkout();
    let prepare = r#"
        mkdir src
        printf '[package]\nname = "balsa"\nedition = "2024"\n[workspace]\n' >Cargo.toml
        echo 'fn main() { println!("released"); }' >src/main.rs
        "$CARGO" generate-lockfile --offline
        git init -q
        git add Cargo.* src
        git -c user.name=test -c user.email=test@example.com commit -qm Release
        echo "$(git rev-parse HEAD) 2" >>.ci/releases
        sed -i s/released/current/ src/main.rs
    "#;
    shell(&checkout, prepare).await.ends(0);
    // With the profile of the script, so that only its other measures keep the builds apart.
    let build = r#"
        export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false
        "$CARGO" build
        sh .ci/previous previous
        "$(cat previous/path)"
        target/debug/balsa
        "$CARGO" run
    "#;
    assert_eq!(shell(&checkout, build).await.ends(0), "released\ncurrent\ncurrent\n");
    let again = r#"rm -r previous; CARGO=false sh .ci/previous previous; "$(cat previous/path)""#;
    assert_eq!(shell(&checkout, again).await.ends(0), "released\n");
}
