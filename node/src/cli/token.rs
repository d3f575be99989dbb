//! `balsa token new NAME`: a secret for a client. Nodes only have its hash.

use balsa_protocol::ids::hex;
use clap::builder::NonEmptyStringValueParser;
use serde_json::json;

use crate::common::{Error, Exit, Terminal};

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Print a new token, and on standard error the lines for balsa.toml
    New {
        /// Access rules refer to the client as token:NAME
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
    },
}

pub(super) fn run(command: Command, terminal: &mut Terminal) -> Result<Exit, Error> {
    let Command::New { name } = command;
    let token = format!("balsa_{}", hex(&rand::random::<[u8; 32]>()));
    let hash = blake3::hash(token.as_bytes()).to_hex();
    terminal.result(&json!({ "token": token, "name": name, "hash": hash.as_str() }), &token)?;
    if !terminal.is_json() {
        terminal.flush()?;
        let caller = toml::Value::from(format!("token:{name}"));
        let name = toml::Value::from(name);
        terminal.note(&format!(
            "\n# For balsa.toml, which also needs an access rule with who = [{caller}]:\n\
             [[token]]\nname = {name}\nhash = \"{hash}\""
        ));
    }
    Ok(Exit::Ok)
}
