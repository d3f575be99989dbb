//! The methods that a search calls, and who calls them.

use std::sync::Arc;

use balsa_engine::wasm::{Method, MethodKind, Module};
use balsa_host::{Call, Caller};
use prost_reflect::Value;

use crate::behaviour::wording;
use crate::dice::Dice;
use crate::values::{Draw, NAMES, Schema, TypeId};

/// Calls that are kept for each method, and the size of their requests.
const MODELS_MAX: usize = 16;
const MODEL_BYTES_MAX: usize = 1024;
/// After so many refusals and no success, a method may wait for a word rather than for a state.
const PATIENCE: u64 = 200;

/// A method, with what the search has learnt about it.
#[derive(Debug)]
pub(crate) struct Callable {
    pub(crate) module: String,
    pub(crate) path: String,
    pub(crate) is_command: bool,
    pub(crate) collects: bool,
    pub(crate) request: TypeId,
    pub(crate) response: TypeId,
    metadata: Vec<String>,
    /// The only caller that nodes let through.
    webhook: Option<Arc<Caller>>,
    examples: Vec<Call>,
    /// Calls that have succeeded.
    models: Vec<Call>,
    /// Until then: a call for each kind of refusal, in the order in which they were first seen.
    refused: Vec<(u64, Call)>,
    refusals: u64,
    /// About the median of its refusals.
    refusal_fuel: u64,
}

impl Callable {
    /// The methods that run the module's code.
    pub(crate) fn all(module: &Module, schema: &mut Schema, examples: &[&Call]) -> Vec<Self> {
        let callable = |method: &Method| Self {
            module: module.name().to_owned(),
            path: method.path.clone(),
            is_command: method.kind == MethodKind::Command,
            collects: method.collects(),
            request: schema.add(&method.descriptor.input()),
            response: schema.add(&method.descriptor.output()),
            metadata: module.request_metadata().to_vec(),
            webhook: option(method, "webhook")
                .and_then(|name| Some(caller(format!("webhook:{}", name.as_str()?), &[]))),
            examples: examples
                .iter()
                .copied()
                .filter(|it| it.method == method.path)
                .cloned()
                .collect(),
            models: Vec::new(),
            refused: Vec::new(),
            refusals: 0,
            refusal_fuel: 0,
        };
        module.methods().iter().filter(|it| option(it, "login").is_none()).map(callable).collect()
    }

    pub(crate) fn draw(&self, draw: &mut Draw<'_>, callers: &[Arc<Caller>]) -> Call {
        let models = draw.dice.among([&self.examples[..], &self.models, &self.models, &[]]);
        let mut model = draw.dice.pick(models);
        let is_shut = self.models.is_empty() && self.refusals > PATIENCE;
        if model.is_none() && is_shut && draw.dice.percent(40) {
            draw.prefer_constants();
            // A later kind of refusal tends to come from a later check.
            let refused = draw.dice.recent(&self.refused).map(|(_, call)| call);
            model = refused.filter(|_| !self.collects && draw.dice.percent(60));
        }
        let request = match model {
            _ if !self.collects => draw.message(self.request, model.map(|it| &it.request)),
            Some(model) => model.request.clone(),
            None => {
                let parts = (0..draw.dice.below(5)).map(|_| draw.message(self.request, None));
                balsa_host::collect(&parts.collect::<Vec<_>>())
            }
        };
        let model = model.filter(|_| draw.dice.percent(50));
        let caller = self.webhook.as_ref().or(model.map(|it| &it.caller));
        let caller = caller.or_else(|| draw.dice.pick(callers)).cloned().unwrap_or_default();
        let header = |name: &String| {
            let value = draw.dice.among(["", NAMES[0], NAMES[0], NAMES[1], "1", "true"]);
            (!value.is_empty()).then(|| (name.clone(), value.to_owned()))
        };
        let metadata = match model {
            Some(model) => model.metadata.clone(),
            None => self.metadata.iter().filter_map(header).collect(),
        };
        Call { method: self.path.clone(), request, caller, metadata, key: String::new() }
    }

    pub(crate) fn has_models(&self) -> bool {
        !self.models.is_empty()
    }

    /// Whether a refused call has used more fuel than most, and so has passed more checks.
    pub(crate) fn came_far(&mut self, fuel: u64) -> bool {
        let usual = if self.refusal_fuel == 0 { fuel } else { self.refusal_fuel };
        self.refusal_fuel = fuel.clamp(usual - usual / 16, usual + usual / 16);
        fuel > usual
    }

    /// Keeps a call with a new kind of refusal, so that its fields can be guessed one by one.
    pub(crate) fn note_refusal(&mut self, call: &Call, message: &str) {
        self.refusals += 1;
        let is_full = self.refused.len() == MODELS_MAX;
        if is_full || !self.models.is_empty() || call.request.len() > MODEL_BYTES_MAX {
            return;
        }
        let request = String::from_utf8_lossy(&call.request);
        let own: Vec<_> = message.split(' ').filter(|word| !request.contains(word)).collect();
        let kind = wording(&own.join(" "));
        if self.refused.iter().all(|(other, _)| *other != kind) {
            self.refused.push((kind, call.clone()));
        }
    }

    /// Keeps a call that has succeeded, to vary it later.
    pub(crate) fn learn(&mut self, dice: &mut Dice, call: &Call) {
        if call.request.len() <= MODEL_BYTES_MAX {
            dice.keep(&mut self.models, MODELS_MAX, call.clone());
        }
    }
}

/// Two with all roles, one with each, one with none, nobody, and those of the examples.
pub(crate) fn callers(roles: &[String], examples: &[&Call]) -> Vec<Arc<Caller>> {
    let named = NAMES.into_iter().zip([roles, roles, &[]]);
    let named = named.chain(roles.chunks(1).map(|role| (role[0].as_str(), role)));
    let mut all: Vec<_> = named.map(|(it, roles)| caller(format!("token:{it}"), roles)).collect();
    all.push(Arc::default());
    for Call { caller, .. } in examples {
        if !all.contains(caller) && !caller.name.starts_with("webhook:") {
            all.push(caller.clone());
        }
    }
    all
}

fn caller(name: String, roles: &[String]) -> Arc<Caller> {
    Arc::new(Caller { name, roles: roles.to_vec(), claims: Vec::new() })
}

/// A field of `balsa_v1.method` that is set.
fn option(method: &Method, name: &str) -> Option<Value> {
    let options = method.descriptor.options();
    let (_, own) = options.extensions().find(|(of, _)| of.full_name() == "balsa_v1.method")?;
    own.as_message()?.fields().find(|(field, _)| field.name() == name).map(|it| it.1.clone())
}
