//! Generates the tables of `docs/reference/errors.md` from the doc comments of the errors.

use std::fmt::{Debug, Write};

use balsa_engine::command::{Refusal, TrapClass};
use balsa_engine::testing::assert_generated;
use balsa_protocol::{Reason, code_name};

use super::reason_of_refusal;

const PAGE: &str = "reference/errors.md";
const REASON_RS: &str = include_str!("../../../../../protocol/src/reason.rs");
const COMMAND_RS: &str = include_str!("../../../../../engine/src/command.rs");

/// The paragraphs of the doc comment of `variant`, in the list that follows `opening` in `source`.
/// Each paragraph is one line, with links that start at the page.
fn paragraphs<const N: usize>(source: &str, opening: &str, variant: impl Debug) -> [String; N] {
    let (_, list) = source.split_once(opening).unwrap();
    let (above, _) = list.split_once(&format!("\n    {variant:?} = ")).unwrap();

    // Attributes and plain comments stand between a doc comment and its variant.
    let lines = above.lines().rev().map(|line| line.strip_prefix("    ///"));
    let mut comment: Vec<_> = lines.skip_while(Option::is_none).map_while(|line| line).collect();
    comment.reverse();

    let paragraphs = comment.split(|line| line.is_empty()).map(|lines| {
        lines.concat().trim().replace("](docs/reference/", "](").replace("](docs/", "](../")
    });
    let paragraphs: Vec<_> = paragraphs.collect();
    paragraphs.try_into().unwrap_or_else(|_| panic!("{variant:?} must have {N} paragraphs"))
}

fn reasons() -> String {
    let mut table =
        "| reason | code | retry | meaning | what to do |\n|---|---|---|---|---|\n".to_owned();
    for reason in Reason::ALL {
        let name = reason.name();
        let code = code_name(reason.code());
        let retry = reason.retry().name();
        let or = if reason == Reason::Trap { " or RESOURCE_EXHAUSTED" } else { "" };
        let [meaning, remedy] = paragraphs(REASON_RS, "\nreasons! {", reason);
        writeln!(table, "| `{name}` | {code}{or} | `{retry}` | {meaning} | {remedy} |").unwrap();
    }
    table + "\n"
}

fn traps() -> String {
    let mut table = "| class | meaning |\n|---|---|\n".to_owned();
    for class in TrapClass::all() {
        let [meaning] = paragraphs(COMMAND_RS, "pub enum TrapClass {", class);
        writeln!(table, "| `{}` | {meaning} |", class.name()).unwrap();
    }
    table + "\n"
}

fn rejected_changes() -> String {
    let mut table = "| message | what to do |\n|---|---|\n".to_owned();
    for refusal in Refusal::all().filter(|refusal| reason_of_refusal(*refusal).is_none()) {
        let [_, remedy] = paragraphs(COMMAND_RS, "pub enum Refusal {", refusal);
        writeln!(table, "| {refusal} | {remedy} |").unwrap();
    }
    table + "\n"
}

#[test]
fn the_page_of_errors_is_current() {
    assert_generated(PAGE, "node/core/protocol/src/reason.rs", &reasons());
    assert_generated(PAGE, "TrapClass in node/core/engine/src/command.rs", &traps());
    assert_generated(PAGE, "Refusal in node/core/engine/src/command.rs", &rejected_changes());
}
