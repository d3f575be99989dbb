//! A module's settings without a cluster: as an argument, and as the `config` of a `[[module]]`.

use balsa_archive::Scratch;
use balsa_engine::wasm::{Engine, Module};
use balsa_history::refused;
use balsa_review::{Bounds, Candidate, Evidence, Review};
use serde_json::{Map, Value};

use super::code::on_a_deep_stack;
use super::error::Error;

/// Names with their values.
pub(crate) type Settings = Vec<(String, String)>;

/// Reads an argument such as `{"seats":4}`.
pub(crate) fn parse(text: &str) -> Result<Settings, String> {
    let object =
        balsa_protojson::parse(text.as_bytes()).and_then(serde_json::from_value::<Map<_, _>>);
    let object = object.map_err(|error| format!("it is not an object in JSON: {error}"))?;
    let pair = |(name, value)| match value {
        Value::String(text) => Ok((name, text)),
        Value::Bool(_) | Value::Number(_) => Ok((name, value.to_string())),
        _ => Err(format!("`{name}` is no string, number or boolean")),
    };
    object.into_iter().map(pair).collect()
}

/// Why a new cluster would refuse the module with these settings.
pub(crate) fn objection(
    engine: Engine,
    module: &Module,
    config: &str,
) -> Result<Option<String>, Error> {
    if !config.is_empty() && !module.reads_config() {
        return Ok(Some("it has a `config`, but reads no settings".into()));
    }
    if !module.has_configure() {
        return Ok(None);
    }
    on_a_deep_stack(|| {
        let empty = Scratch::new(engine)?;
        let mut candidate = Candidate::pushed(module, None);
        candidate.activate.config = config.into();

        let mut review = Review::new(&candidate);
        let evidence = Evidence::of_state(&empty.machine.reader());
        review.rehearse(&candidate, evidence, &Bounds::offline(None));
        Ok(review.rejection().as_deref().map(refused))
    })
}
