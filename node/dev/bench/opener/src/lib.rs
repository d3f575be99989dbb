//! Fills the ledger for `bench-cold`, much faster than a command for each account would.

use balsa_sdk::{Context, Status};

balsa_sdk::include_proto!("opener.v1");

#[allow(dead_code, unreachable_pub, reason = "generated")]
mod ledger {
    balsa_sdk::include_proto!("ledger.v1");
}

const LIMIT: i64 = 1_000_000_000;

struct Module;

impl Opener for Module {
    fn open(ctx: &mut Context, numbers: Numbers) -> Result<(), Status> {
        for number in numbers.start..numbers.end {
            let request = ledger::OpenAccountRequest {
                name: format!("bench/{number:06}"),
                unit: "cent".into(),
                limits: Some(ledger::Limits { least: Some(-LIMIT), most: Some(LIMIT) }),
            };
            ledger::LedgerClient::open_account(ctx, &request)?;
        }
        Ok(())
    }
}

balsa_sdk::export!(OpenerServer<Module>);
