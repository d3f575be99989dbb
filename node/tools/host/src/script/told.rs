//! What a step has told the world, for the report of a failure.

use serde_json::{Value, json};

use super::json::shown;
use super::{Done, Step, reply, types};
use crate::{Error, Host, Outcome, why};

impl Step {
    /// Its `response` or its `error`, and the `effects` that wait since the log index `before`.
    pub fn told(&self, done: &Done, before: u64, host: &Host) -> Result<Value, Error> {
        let parsed = |text: String| text.parse::<Value>().ok();
        let effects = host.effects()?.into_iter().filter(|it| it.index > before);
        let effects = effects.map(|it| parsed(reply::effect(&it, host).to_string()));
        let mut json = json!({ "effects": Value::from_iter(effects) });
        let Some(called) = &done.called else { return Ok(json) };
        let Outcome::Ok(response) = &called.outcome else {
            json["error"] = why(&called.outcome, called.detail.as_deref()).into();
            return Ok(json);
        };
        let path = match self {
            Self::Call(call) => Some(&call.method),
            _ => done.runs.last().map(|run| &run.source),
        };
        if let Some(Ok(method)) = path.map(|it| types::method(host, it)) {
            let message = |bytes: &[u8]| shown(&method.descriptor.output(), bytes).and_then(parsed);
            json["response"] = match method.streaming {
                true => called.messages.iter().map(|it| message(it)).collect(),
                false => message(response).into(),
            };
        }
        Ok(json)
    }
}
