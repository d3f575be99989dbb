//! The code of the guides compiles in a new project, and its tests pass.
//!
//! The files beside this one have what the guides leave to the reader. In them, a line `@ TEXT`
//! stands for the one block of code that contains `TEXT`.

use std::fs;

use super::{files, read, root};
use crate::harness::projects::{cargo, new_project};
use crate::harness::{balsa, turn};

fn blocks(language: &str) -> Vec<String> {
    let mut pages = files(&root().join("docs/modules"));
    // `box_office` compares this one with its module.
    pages.retain(|page| !page.ends_with("calls-and-effects.md"));
    pages.push(root().join("docs/reference/feeds.md"));
    let text: String = pages.iter().map(read).collect();
    let fence = format!("```{language}\n");
    text.split(&fence).skip(1).map(|rest| rest.split_once("```").unwrap().0.into()).collect()
}

/// Puts each block in this language into its place.
fn fill(frame: &str, language: &str) -> String {
    let mut blocks = blocks(language);
    let lines = frame.lines().map(|line| {
        let Some(text) = line.trim().strip_prefix("@ ") else { return line.to_owned() };
        let found: Vec<_> = blocks.extract_if(.., |block| block.contains(text)).collect();
        assert_eq!(found.len(), 1, "one block must have {text:?}: {found:#?}");
        found.concat()
    });
    let filled = lines.collect::<Vec<_>>().join("\n");
    assert!(blocks.is_empty(), "the files beside {} have no place for {blocks:#?}", file!());
    filled
}

/// Projects build offline, and no build of the workspace downloads jiff.
fn fetch_locked_crates() {
    let mut cargo = std::process::Command::new(env!("CARGO"));
    cargo.args(["fetch", "--locked", "--target", "wasm32-wasip1"]).current_dir(root());
    assert!(cargo.status().unwrap().success());
}

#[tokio::test]
async fn the_code_of_the_guides_works_in_a_new_project() {
    let _turn = turn().await;
    let project = new_project("checkout").await;
    let read = |file: &str| fs::read_to_string(project.join(file)).unwrap();
    let write = |file: &str, text: String| fs::write(project.join(file), text).unwrap();
    for file in ["kvstore.proto", "ledger.proto", "lock.proto", "queue.proto"] {
        write(&format!("proto/{file}"), read(&format!("balsa-sdk/modules/{file}")));
    }
    let settings = blocks("toml").into_iter().find(|block| block.contains("]\nclients")).unwrap();
    let settings = settings.replace("\"]", r#"", "kvstore.proto", "lock.proto", "queue.proto"]"#);
    write("Cargo.toml", read("Cargo.toml").replace("[package.metadata.balsa]", &settings));
    write("proto/checkout.proto", fill(include_str!("examples.proto.in"), "protobuf"));
    balsa(&project, &["module", "generate"]).await.ends(0);

    write("src/lib.rs", fill(include_str!("examples.rs.in"), "rust"));
    fetch_locked_crates();
    cargo(&project, "add jiff --no-default-features --features static").await;
    cargo(&project, "test").await;
}
