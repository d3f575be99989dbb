//! Simpler forms of steps and values, the simplest first. No chain of them is endless.

use std::sync::Arc;

use balsa_host::script::{Activate, Step};
use balsa_host::{Answer, Call};
use balsa_protocol::command::Response;
use bytes::Bytes;
use serde_json::Value;

use super::trace::{self, Leaf, Traced, like};

/// From no time to a year.
const ROUND_MS: [u64; 9] =
    [0, 1000, 10_000, 60_000, 600_000, 3_600_000, 86_400_000, 2_592_000_000, 31_536_000_000];
/// Items of a list that are simplified one by one.
const ITEMS_MAX: usize = 8;
/// Different values of a run that are replaced.
const LEAVES_MAX: usize = 64;
/// A text up to this length is left alone, if its characters are plain.
const READABLE_LENGTH: usize = 20;

pub(super) fn steps(traced: &Traced) -> Vec<Step> {
    let step = &traced.step;
    let mut simpler = match step {
        Step::Call(call) => {
            let changes: [fn(&mut Call); 6] = [
                |it| it.caller = Arc::default(),
                |it| Arc::make_mut(&mut it.caller).roles.clear(),
                |it| Arc::make_mut(&mut it.caller).claims.clear(),
                |it| it.key.clear(),
                |it| it.metadata.clear(),
                |it| it.request.clear(),
            ];
            Vec::from(changes.map(|change| Step::Call(changed(call, change))))
        }
        Step::Answer { target, skip, answer: Answer::Response(response) } => {
            let responses = [
                Response { body: Bytes::new(), ..response.clone() },
                Response { headers: Vec::new(), ..response.clone() },
            ];
            let step = |answer| Step::Answer { target: target.clone(), skip: *skip, answer };
            responses.map(Answer::Response).map(step).into()
        }
        Step::Activate(it) => {
            vec![Step::Activate(Arc::new(Activate { wait: true, ..Activate::clone(it) }))]
        }
        Step::Rollback { module, allow, .. } => {
            vec![Step::Rollback { module: module.clone(), allow: allow.clone(), wait: true }]
        }
        Step::Advance { ms, .. } | Step::Outage { ms } => {
            // A round time is simpler than any other, even if it is longer.
            let round = ROUND_MS.into_iter().take_while(|round| round != ms);
            round.map(|ms| with_jump(step, ms)).collect()
        }
        Step::Work(_) => vec![Step::Work(1)],
        _ => Vec::new(),
    };
    let inputs = traced.input().map(|json| values(&json)).unwrap_or_default();
    simpler.extend(inputs.iter().filter_map(|json| traced.with_input(json)));
    simpler.retain(|it| it != step);
    simpler
}

/// The time that a step lets pass.
pub(super) fn jump(step: &Step) -> Option<u64> {
    if let Step::Advance { ms, .. } | Step::Outage { ms } = step { Some(*ms) } else { None }
}

pub(super) fn with_jump(step: &Step, new: u64) -> Step {
    changed(step, |step| {
        if let Step::Advance { ms, .. } | Step::Outage { ms } = step {
            *ms = new;
        }
    })
}

pub(super) fn anonymous(step: &Step) -> Step {
    changed(step, |step| {
        if let Step::Call(call) = step {
            call.caller = Arc::default();
        }
    })
}

/// The different values of a run's requests and answers, in the order of their first use.
pub(super) fn leaves(run: &[Traced]) -> Vec<Leaf> {
    let mut leaves = Vec::new();
    for leaf in run.iter().flat_map(|it| trace::leaves(it.input())) {
        if leaves.len() < LEAVES_MAX && !leaves.contains(&leaf) {
            leaves.push(leaf);
        }
    }
    leaves
}

/// The run with another value wherever it has `old`. An earlier name in its place can make the
/// steps needless that have set it up.
pub(super) fn replacements(run: &[Traced], old: &Leaf) -> Vec<Vec<Traced>> {
    let is_number = old.text.parse::<i128>().is_ok();
    let earlier = leaves(run).into_iter().take_while(|it| it != old);
    let earlier = earlier.filter(|it| !is_number && it.name == old.name).map(|it| it.text);
    let replace = |new: String| {
        let is_old = |it: &Leaf| it.text == old.text && (!is_number || it.name == old.name);
        let step = |it: &Traced| it.with_leaves(|leaf| is_old(leaf).then(|| new.clone()));
        let steps = run.iter().map(|it| step(it).map_or_else(|| it.clone(), |step| it.with(step)));
        let steps: Vec<_> = steps.collect();
        steps.iter().zip(run).any(|(new, old)| new.step != old.step).then_some(steps)
    };
    earlier.take(ITEMS_MAX).chain(texts(&old.text)).filter_map(replace).collect()
}

fn values(json: &Value) -> Vec<Value> {
    let mut simpler = Vec::new();
    match json {
        Value::Object(fields) => {
            for (name, value) in fields {
                simpler.push(changed(fields, |it| it.retain(|other, _| other != name)).into());
                let with = |value| changed(json, |it| it[name] = value);
                simpler.extend(values(value).into_iter().map(with));
            }
        }
        Value::Array(items) => {
            if items.len() > 2 {
                let (first, second) = items.split_at(items.len() / 2);
                simpler.extend([first, second].map(Value::from));
            }
            for (at, item) in items.iter().enumerate().take(ITEMS_MAX) {
                simpler.push(changed(items, |it| drop(it.remove(at))).into());
                let with = |item| changed(json, |it| it[at] = item);
                simpler.extend(values(item).into_iter().map(with));
            }
        }
        Value::String(text) => simpler.extend(texts(text).into_iter().map(Value::String)),
        Value::Number(number) => {
            simpler.extend(texts(&number.to_string()).into_iter().map(|text| like(json, text)));
        }
        Value::Null | Value::Bool(_) => {}
    }
    simpler
}

/// JSON has 64-bit numbers as texts, too.
fn texts(text: &str) -> Vec<String> {
    if let Ok(number) = text.parse::<i128>() {
        let round = [1, 2, 3, 10, 100, 1000, 10_000, 100_000, 1_000_000, 1_000_000_000_u128];
        let sign = if number < 0 { "-" } else { "" };
        let smaller = round.into_iter().filter(|it| *it < number.unsigned_abs());
        return smaller.map(|it| format!("{sign}{it}")).collect();
    }
    if text.len() <= READABLE_LENGTH && text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Vec::new();
    }
    // The fourth is for bytes, and a multiple of four characters is still base64.
    let half = text.chars().take(text.chars().count() / 8 * 4).collect();
    ["a", "b", "c", "YQ=="].map(String::from).into_iter().chain([half]).collect()
}

fn changed<T: Clone>(old: &T, change: impl FnOnce(&mut T)) -> T {
    let mut new = old.clone();
    change(&mut new);
    new
}
