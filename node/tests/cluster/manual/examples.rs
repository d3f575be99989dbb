//! The code of the guides compiles in a new project, and its tests pass.
//!
//! The files beside this one have what the guides leave to the reader. In them, a line `@ TEXT`
//! stands for the one block of code that contains `TEXT`. The blocks in TypeScript get the same
//! test from `sdk/typescript/tests/projects/manual.long.test.ts`.

use std::fs;
use std::path::PathBuf;

use super::{files, read, root, sections};
use crate::harness::projects::{cargo, new_project};
use crate::harness::{balsa, turn};

/// Each block in these languages needs a place in one of the two projects.
const COMPILED: [&str; 3] = ["protobuf", "rust", "ts"];
/// Commands, their output, and configuration.
const NOT_CODE: [&str; 7] = ["", "console", "json", "nginx", "sh", "text", "toml"];
/// Other code, which is in neither project: its page, its section if not all, and its languages.
const OTHER_CODE: [(&str, Option<&str>, &[&str]); 8] = [
    // Tests follow these, or compare them with the module that they quote.
    ("effects.md", Some("Try it on a cluster"), &["toml"]),
    ("state.md", Some("Money, dates and ids"), &["protobuf", "rust", "ts"]),
    ("testing.md", Some("Searching for bugs"), &["diff"]),
    ("testing.md", Some("Which command broke this invariant?"), &["diff"]),
    ("typescript.md", None, &["diff"]),
    // This needs a package from npm.
    ("typescript.md", Some("JavaScript in a module"), &["ts"]),
    // Clients. `alone::callers` runs those of clients.md, and a test checks one in React.
    ("clients.md", None, &["go", "java", "js", "python"]),
    ("web-app.md", None, &["js", "ts", "tsx"]),
];
/// TypeScript lacks what these sections describe.
const ONLY_RUST: [&str; 1] = ["Earlier values"];

struct Block {
    page: String,
    section: String,
    language: String,
    code: String,
}

impl Block {
    fn is_other_code(&self) -> bool {
        OTHER_CODE.iter().any(|(page, section, languages)| {
            *page == self.page
                && section.is_none_or(|section| section == self.section)
                && languages.contains(&&*self.language)
        })
    }
}

/// The blocks of a page, without its other code.
fn blocks_of(page: &str, text: &str) -> Vec<Block> {
    let mut blocks = Vec::new();
    for (heading, body) in sections(text) {
        for fenced in body.split("```").skip(1).step_by(2) {
            let (language, code) = fenced.split_once('\n').unwrap();
            let [page, section, language, code] = [page, heading, language, code].map(String::from);
            blocks.push(Block { page, section, language, code });
        }
    }

    blocks.retain(|block| !block.is_other_code());
    blocks
}

fn all_blocks() -> Vec<Block> {
    let mut pages = files(&root().join("docs/modules"));
    pages.retain(|page| page.extension() == Some("md".as_ref()));
    let blocks =
        |page: PathBuf| blocks_of(page.file_name().unwrap().to_str().unwrap(), &read(&page));
    pages.into_iter().flat_map(blocks).collect()
}

fn blocks(language: &str) -> Vec<String> {
    let blocks = all_blocks().into_iter().filter(|block| block.language == language);
    blocks.map(|block| block.code).collect()
}

/// Describes each block that no test would compile, or that lacks its counterpart in TypeScript.
fn gaps(blocks: &[Block]) -> Vec<String> {
    let mut gaps = Vec::new();
    for (place, Block { page, section, language, code }) in blocks.iter().enumerate() {
        if !COMPILED.contains(&&**language) && !NOT_CODE.contains(&&**language) {
            gaps.push(format!("{page}: no test compiles this block of {language}:\n{code}"));
        }

        let next = blocks.get(place + 1).filter(|next| next.page == *page);
        let has_counterpart = next.is_some_and(|next| next.language == "ts");
        if language == "rust" && !has_counterpart && !ONLY_RUST.contains(&&**section) {
            gaps.push(format!("{page}: no block in TypeScript follows this one:\n{code}"));
        }
    }
    gaps
}

#[test]
fn each_example_is_in_both_languages_and_is_compiled() {
    let gaps = gaps(&all_blocks());
    assert!(gaps.is_empty(), "{}", gaps.join("\n"));
}

#[test]
fn a_missing_counterpart_and_an_unknown_language_are_found() {
    let page = "# A\n```rust\na\n```\n```rust\nb\n```\n```ts\nb\n```\n```typescript\nc\n```\n";
    let expected = [
        "a.md: no block in TypeScript follows this one:\na\n",
        "a.md: no test compiles this block of typescript:\nc\n",
    ];
    assert_eq!(gaps(&blocks_of("a.md", page)), expected);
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

/// Another project on the machine may have downloaded a newer one, without all its parts.
fn locked_jiff() -> String {
    let lock = read(root().join("Cargo.lock"));
    let (_, rest) = lock.split_once("name = \"jiff\"\nversion = \"").unwrap();
    rest.split('"').next().unwrap().into()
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
    let add = format!("add jiff@={} --no-default-features --features static", locked_jiff());
    cargo(&project, &add).await;
    cargo(&project, "test").await;
}
