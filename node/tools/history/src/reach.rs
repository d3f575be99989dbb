//! What one entry did beyond its own module: its calls, their rows, and effects.

use std::collections::{BTreeMap, BTreeSet};

use balsa_engine::command::Nested;
use balsa_engine::state_machine::{EffectEvent, Fate, View, effect_problem};
use balsa_engine::storage::keys::Key;
use balsa_engine::wasm::HostFault;
use balsa_protocol::command::command::Kind;
use balsa_protocol::text::escape;
use serde_json::{Value, json};

use super::{Rows, Step, row_change};

impl Step {
    fn nested(&self) -> impl Iterator<Item = &Nested> {
        let of_handlers = self.reply.effects.iter().flat_map(|event| &event.timing.nested);
        self.reply.timing.nested.iter().chain(of_handlers)
    }

    /// The modules that took part: its own, callees, and those with effects.
    pub fn modules(&self) -> BTreeSet<String> {
        let mut modules: BTreeSet<_> = self.head().map(|head| head.module).into_iter().collect();
        modules.extend(self.reply.effects.iter().map(|event| event.effect.module.clone()));
        let callees = self.nested().filter_map(|call| self.before.registry().resolve(&call.method));
        modules.extend(callees.map(|(name, ..)| name.into()));
        // Only the first calls are recorded.
        if self.nested().next().is_some() {
            modules.extend(self.written.iter().filter_map(|key| match Key::decode(key)? {
                Key::State { module, .. } => Some(module.into()),
                _ => None,
            }));
        }
        modules
    }

    /// The first calls between modules.
    pub fn calls(&self) -> Vec<Value> {
        let call = |Nested { method, depth, is_ok, .. }: &Nested| {
            let method = method.trim_start_matches('/');
            json!({ "method": method, "depth": depth, "ok": is_ok })
        };
        self.nested().map(call).collect()
    }

    /// The effects that it has asked for, answered or changed, in order.
    pub fn effects(&self) -> Result<Vec<Value>, HostFault> {
        self.reply.effects.iter().map(|event| self.effect(event)).collect()
    }

    fn effect(&self, EffectEvent { effect, fate, .. }: &EffectEvent) -> Result<Value, HostFault> {
        let event = match fate {
            Fate::Asked => "asked",
            Fate::Done => "done",
            Fate::Held => "held",
            Fate::Failed => "failed",
            Fate::Unknown => "unknown",
            Fate::Dropped => "dropped",
        };
        let mut json = json!({
            "event": event, "key": effect.key, "module": effect.module, "target": effect.target,
            "method": effect.method, "path": effect.path, "handler": effect.handler,
        });
        if *fate == Fate::Asked
            && let Some(row) = self.after.effect(&effect.target, effect.state(), effect.number)?
        {
            json["headers"] = row.headers.iter().map(|it| json!([it.name, it.value])).collect();
            (json["body"], json["tag"]) = (escape(&row.body).into(), escape(&row.tag).into());
        }
        if let Some(Kind::Answers(all)) = &self.command.kind
            && let Some(answer) =
                all.answers.iter().find(|it| it.key == effect.key && it.target == effect.target)
            && let Some(response) = &answer.response
        {
            json["answer"] = json!({ "status": response.status, "body": escape(&response.body) });
        }
        if matches!(fate, Fate::Held | Fate::Failed | Fate::Unknown) {
            json["reason"] = effect_problem(effect).into();
        }
        Ok(json)
    }
}

/// Each row of `modules` among these keys that differs, as `{row, before, after}`. Rows of others
/// than `own` name their module.
pub fn row_changes<'a>(
    keys: impl Iterator<Item = &'a Vec<u8>> + Clone,
    views: [&View; 2],
    modules: &BTreeSet<String>,
    own: &str,
) -> Result<Vec<Value>, HostFault> {
    let mut rows = Vec::new();
    for module in modules {
        let sides = views.map(|view| Rows::new(view, module));
        for key in keys.clone() {
            let Some(mut row) = row_change(key, &sides)? else { continue };
            if module != own {
                row["module"] = module.as_str().into();
            }
            rows.push(row);
        }
    }
    Ok(rows)
}

/// The effects in which two runs of an entry differ, in the form of rows.
pub(crate) fn effect_changes(old: &Step, new: &Step) -> Result<Vec<Value>, HostFault> {
    let mut sides = BTreeMap::<_, [Value; 2]>::new();
    for (at, step) in [old, new].into_iter().enumerate() {
        for event in &step.reply.effects {
            sides.entry(&event.effect.key).or_default()[at] = step.effect(event)?;
        }
    }
    let differing = sides.into_values().filter(|[before, after]| before != after);
    Ok(differing
        .map(|[old, new]| json!({ "row": "effect", "before": old, "after": new }))
        .collect())
}
