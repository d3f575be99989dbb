//! The examples of calls and effects in `docs/modules/`, in a new project.

use std::fs;

use crate::authors::{cargo, new_project};
use crate::harness::{balsa, turn};

const REFERENCE: &str = concat!(
    include_str!("../../../docs/modules/calls.md"),
    include_str!("../../../docs/modules/effects.md"),
    include_str!("../../../docs/modules/testing.md"),
);

/// The first block in this language below a heading.
fn example(heading: &str, language: &str) -> &'static str {
    let (_, section) = REFERENCE.split_once(&format!("# {heading}\n")).unwrap();
    let (_, block) = section.split_once(&format!("```{language}\n")).unwrap();
    block.split_once("```").unwrap().0
}

/// The examples, and what they leave to the reader.
fn code() -> String {
    let (imports, calls) = example("Calls between modules", "rust").split_once("\n\n").unwrap();
    let effects = example("Effects", "rust").replace("BasketServer", "CheckoutServer");
    let test = example("Testing calls and effects", "rust");
    format!(
        r#"{imports} {effects}
        fn ship(ctx: &mut Context, name: &str) -> Result<(), Status> {{
            let (name, payment) = (name.to_owned(), Default::default());
            {calls}
            balance.account.map(drop).ok_or_else(|| Status::not_found("no account"))
        }}
        fn reopen(ctx: &mut Context, name: &str) -> Result<(), Status> {{
            LedgerClient::transfer(ctx, &Default::default())?;
            TOTALS.insert(ctx, name, &1)
        }}
        fn cancel_charge(ctx: &mut Context, name: &str, key: &str) -> Result<(), Status> {{
            pay(ctx, name.into(), key)
        }}
        #[test]
        fn declined() {{
            use balsa_sdk::{{effects::Response, testing::Host}};
            {test}
            assert_eq!(host.read(|ctx| TOTALS.get(ctx, "apples")), Ok(Some(1)));
        }}"#
    )
}

#[tokio::test]
async fn a_new_project_calls_the_ledger_and_tests_with_a_fake() {
    let _turn = turn().await;
    let project = new_project("checkout").await;
    let read = |file: &str| fs::read_to_string(project.join(file)).unwrap();
    let write = |file: &str, text: String| fs::write(project.join(file), text).unwrap();
    for file in ["kvstore.proto", "ledger.proto", "lock.proto", "queue.proto"] {
        write(&format!("proto/{file}"), read(&format!("balsa-sdk/modules/{file}")));
    }
    let settings = example("Calls between modules", "toml");
    let settings = settings.replace("\"]", r#"", "kvstore.proto", "lock.proto", "queue.proto"]"#);
    write("Cargo.toml", read("Cargo.toml") + &settings);
    balsa(&project, &["module", "generate"]).await.ends(0);

    let template = read("src/lib.rs");
    let (before, _) = template.split_once("balsa_sdk::export!").unwrap();
    // Neither unused clients nor their messages may cause a warning.
    write("src/lib.rs", format!("#![deny(warnings)]\n{before}{}", code()));
    cargo(&project, "test").await;
}
