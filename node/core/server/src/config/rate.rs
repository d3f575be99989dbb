//! `[[rate]]`: how many commands a caller may send, or a module gets.

use balsa_replica::desired::Rate;
use serde::Deserialize;

use super::value::number;
use super::{policy, target};

/// `[[rate]]`
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Section {
    #[serde(deserialize_with = "target::name")]
    name: String,
    #[serde(default, deserialize_with = "policy::callers")]
    who: Vec<String>,
    module: Option<String>,
    #[serde(deserialize_with = "number::<1, 1_000_000, _, _>")]
    commands_per_second: u32,
}

/// The rates of these sections.
pub(super) fn rates(sections: Vec<Section>) -> Result<Vec<Rate>, String> {
    let mut rates = Vec::<Rate>::new();
    for Section { name, who, module, commands_per_second } in sections {
        let why = if rates.iter().any(|rate| rate.name == name) {
            "is there twice"
        } else if who.is_empty() && module.is_none() {
            "needs `who`, `module`, or both"
        } else if who.iter().any(|who| who.starts_with("module:")) {
            "has a module in `who`, but calls between modules have no rate; use `module`"
        } else {
            rates.push(Rate { name, who, module, commands_per_second });
            continue;
        };
        return Err(format!("the [[rate]] {name:?} {why}"));
    }
    Ok(rates)
}
