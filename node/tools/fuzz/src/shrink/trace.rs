//! A step with what it has done, and its messages as JSON.

use std::rc::Rc;

use balsa_engine::wasm::Method;
use balsa_host::script::{Finding, Step, answer_type};
use balsa_host::{Answer, Error, Host, Mark, Outcome};
use balsa_protojson::Shown;
use bytes::Bytes;
use prost_reflect::{DynamicMessage, MessageDescriptor};
use serde_json::Value;

/// The name under which a step shows the key of each effect that it asks for.
const EFFECT: &str = "effect key";

/// A text or a number in a message, with the name of its field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Leaf {
    pub(super) name: String,
    pub(super) text: String,
}

#[derive(Debug, Clone)]
pub(super) struct Traced {
    pub(super) step: Step,
    /// The host before the step, and its log index.
    pub(super) before: Mark,
    pub(super) index: u64,
    /// The values of its replies and new effects, which later steps may use.
    pub(super) shown: Rc<[Leaf]>,
    /// The key of the effect that it has answered.
    pub(super) answered: Option<String>,
    pub(super) stream: Option<u64>,
    /// How often code of a module ran.
    pub(super) runs: usize,
    /// The type of its request or body. Without one, that may be JSON.
    input_type: Option<MessageDescriptor>,
}

impl Traced {
    /// A step that has not run yet.
    pub(super) fn new(step: Step, before: &Mark) -> Self {
        let (before, shown) = (before.clone(), Rc::default());
        Self {
            step,
            before,
            shown,
            index: 0,
            answered: None,
            stream: None,
            runs: 0,
            input_type: None,
        }
    }

    /// `None` if the step does not apply. The host is then as before.
    pub(super) fn run(
        step: Step,
        host: &mut Host,
    ) -> Result<Option<(Self, Option<Finding>)>, Error> {
        let mut new = Self { index: host.index(), ..Self::new(step, &host.mark()?) };
        let done = match new.step.run_checked(host) {
            Err(Error::Invalid(_) | Error::Refused(_)) => {
                // A refused migration takes a log index.
                let index = host.index();
                host.reset(&new.before)?;
                return if index == new.index {
                    Ok(None)
                } else {
                    Self::run(Step::Index(index), host)
                };
            }
            done => done?,
        };
        let mut shown = Vec::new();
        let path = match &new.step {
            Step::Call(call) => Some(&call.method),
            _ => done.runs.last().map(|run| &run.source),
        };
        if let Some(called) = &done.called
            && let Some(method) = path.and_then(|path| method(host, path))
        {
            new.stream = called.stream;
            new.input_type = (!method.collects()).then(|| method.descriptor.input());
            let response = if let Outcome::Ok(it) = &called.outcome { Some(it) } else { None };
            for message in response.into_iter().chain(&called.messages) {
                shown.extend(leaves(decode(Some(&method.descriptor.output()), message)));
            }
        }
        if let Some((effect, _)) = done.answered {
            let module = host.modules().into_iter().find(|it| it.name() == effect.module);
            new.input_type = module.and_then(|it| answer_type(&it, &effect.handler));
            new.answered = Some(effect.key);
        }
        for effect in host.effects()?.into_iter().filter(|it| it.index > new.index) {
            shown.extend(leaves(decode(None, &effect.body)));
            shown.push(Leaf { name: EFFECT.into(), text: effect.key });
        }
        Ok(Some((Self { shown: shown.into(), runs: done.runs.len(), ..new }, done.finding)))
    }

    pub(super) fn with(&self, step: Step) -> Self {
        Self { step, ..self.clone() }
    }

    /// The request of a call, or the body of an answer.
    pub(super) fn input(&self) -> Option<Value> {
        decode(self.input_type.as_ref(), input(&mut self.step.clone())?)
    }

    /// `None` if `json` does not fit the type.
    pub(super) fn with_input(&self, json: &Value) -> Option<Step> {
        let mut step = self.step.clone();
        *input(&mut step)? = match &self.input_type {
            Some(message) => balsa_protojson::read(message, json).ok()?.into(),
            None => json.to_string().into(),
        };
        Some(step)
    }

    /// The step with the texts that `new` returns for its leaves; `None` if there are none.
    pub(super) fn with_leaves(&self, new: impl Fn(&Leaf) -> Option<String>) -> Option<Step> {
        let (mut json, mut has_changed) = (self.input()?, false);
        visit(&mut json, "", &mut |leaf, value| {
            if let Some(text) = new(&leaf) {
                *value = like(value, text);
                has_changed = true;
            }
        });
        has_changed.then(|| self.with_input(&json))?
    }
}

fn method(host: &Host, path: &str) -> Option<Method> {
    host.modules().iter().find_map(|module| module.method(path)).cloned()
}

fn input(step: &mut Step) -> Option<&mut Bytes> {
    match step {
        Step::Call(call) => Some(&mut call.request),
        Step::Answer { answer: Answer::Response(response), .. } => Some(&mut response.body),
        _ => None,
    }
}

fn decode(message: Option<&MessageDescriptor>, bytes: &[u8]) -> Option<Value> {
    let Some(message) = message else { return serde_json::from_slice(bytes).ok() };
    serde_json::to_value(Shown::of(&DynamicMessage::decode(message.clone(), bytes).ok()?)).ok()
}

pub(super) fn leaves(json: Option<Value>) -> Vec<Leaf> {
    let mut leaves = Vec::new();
    visit(&mut json.unwrap_or_default(), "", &mut |leaf, _| leaves.push(leaf));
    leaves
}

fn visit(json: &mut Value, name: &str, each: &mut dyn FnMut(Leaf, &mut Value)) {
    match json {
        Value::Object(fields) => fields.iter_mut().for_each(|(name, it)| visit(it, name, each)),
        Value::Array(items) => items.iter_mut().for_each(|it| visit(it, name, each)),
        Value::String(text) => each(Leaf { name: name.into(), text: text.clone() }, json),
        Value::Number(number) => each(Leaf { name: name.into(), text: number.to_string() }, json),
        Value::Null | Value::Bool(_) => {}
    }
}

/// `text` as a number, if `old` is one.
pub(super) fn like(old: &Value, text: String) -> Value {
    text.parse().ok().filter(|_| old.is_number()).map_or(Value::String(text), Value::Number)
}
