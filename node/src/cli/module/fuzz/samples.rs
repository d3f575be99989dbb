//! Examples from an archive: a few of each kind of call and answer, however long it is.

use std::collections::BTreeMap;
use std::sync::Arc;

use balsa_archive::{Archive, Point, Replay, Scratch};
use balsa_engine::policy;
use balsa_engine::state_machine::SequenceKey;
use balsa_engine::wasm::{HostFault, Module};
use balsa_fuzz::{Plan, Sample};
use balsa_history::Step as Entry;
use balsa_host::script::Step;
use balsa_host::{Answer, Call, Caller, Fate, Host, Outcome, entries};
use balsa_protocol::command::{self as pb, command::Kind};
use bytes::Bytes;
use prost::Message;

use crate::common::progress::Reading;
use crate::common::{Error, Terminal};

/// For each method or handler, and for each shape.
const SHAPES_MAX: usize = 24;
const SAMPLES_MAX: usize = 4;
const SAMPLE_BYTES_MAX: usize = 16 * 1024;
/// The first calls of each method, which tend to create what later ones use.
const OPENING_CALLS: usize = 4;

/// The status of an answer or the writes of a call, and roughly its size. Rare cases differ in
/// these, and so are not crowded out.
type Shape = (usize, u32);

#[derive(Default)]
struct Samples {
    /// The module under test, and then its callees.
    modules: Vec<Module>,
    /// By method or handler, shape and hash. The least hashes are a fair choice without repeats.
    kept: BTreeMap<String, BTreeMap<Shape, BTreeMap<[u8; 32], Sample>>>,
    opening: Vec<Call>,
}

/// Replays the newest history, and adds to `plan` what has succeeded there.
pub(super) fn add(
    archive: &Archive,
    since: Option<Point>,
    host: &Host,
    module: &Module,
    plan: &mut Plan,
    terminal: &mut Terminal,
) -> Result<(), Error> {
    let mut modules = host.modules();
    modules.retain(|it| module.invokes() && it.name() != module.name());
    modules.insert(0, module.clone());
    let mut samples = Samples { modules, ..Samples::default() };
    let mut scratch = Scratch::new(host.engine().clone())?;
    samples.read(archive, since, &mut scratch, terminal)?;

    let Samples { kept, mut opening, .. } = samples;
    let shapes = kept.into_values().flat_map(BTreeMap::into_values);
    plan.samples = shapes.flat_map(BTreeMap::into_values).collect();
    if plan.samples.is_empty() {
        let why = format!("no call of {} has succeeded in what was read of it", module.name());
        return Err(archive.refuse(&why).into());
    }
    terminal.note(&format!("examples from the archive: {}", plan.samples.len()));
    // Callees are only called at the start of a run.
    opening.sort_by_key(|call| module.method(&call.method).is_some());
    plan.opening = opening.into_iter().map(Step::Call).collect();
    Ok(())
}

impl Samples {
    fn read(
        &mut self,
        archive: &Archive,
        since: Option<Point>,
        Scratch { machine, .. }: &mut Scratch,
        terminal: &mut Terminal,
    ) -> Result<(), Error> {
        let history = archive.history_at(None)?;
        let start = since.unwrap_or(Point::Index(0)).before();
        let reading = &mut Reading::on(terminal);
        let mut replay = Replay::begin(archive, history, Some(start), None, machine, reading)?;
        while let Some(entry) = replay.step(machine, reading, Entry::apply)? {
            if let Some(call) = entry.call() {
                self.add_call(call, &entry);
            } else if let Some(Kind::Answers(all)) = &entry.command.kind {
                all.answers.iter().try_for_each(|it| self.add_answer(it, &entry))?;
            }
        }
        Ok(())
    }

    fn add_call(&mut self, call: &pb::Call, entry: &Entry) {
        let pb::Call { method, request, caller: name, claims, metadata, .. } = call;
        if self.modules.iter().all(|it| it.method(method).is_none())
            || call.encoded_len() > SAMPLE_BYTES_MAX
            || entry.reply.replayed
            || SequenceKey::parse(&call.key).is_some_and(|key| key.place.is_none())
            || !matches!(entries::outcome(&entry.reply).0, Outcome::Ok(_))
        {
            return;
        }
        let roles = entry.before.policy().roles(policy::Caller { name, claims, metadata });
        let roles = roles.into_iter().filter(|_| !name.is_empty()).map(String::from).collect();
        let call = Call {
            method: method.clone(),
            // A slice would keep its whole file in memory.
            request: Bytes::copy_from_slice(request),
            caller: Arc::new(Caller { name: name.clone(), roles, claims: pairs(claims) }),
            metadata: pairs(metadata),
            key: String::new(),
        };
        if self.opening.iter().filter(|it| it.method == *method).count() < OPENING_CALLS {
            self.opening.push(call.clone());
        }
        let sample = Sample { step: Step::Call(call), effect: None };
        self.keep(method.clone(), entry.written.len().min(16), request, sample);
    }

    fn add_answer(&mut self, answer: &pb::Answer, entry: &Entry) -> Result<(), HostFault> {
        let pb::Answer { target, number, key, response, .. } = answer;
        let effect = entry.before.effect(target, pb::EffectState::Waiting, *number)?;
        let Some((effect, response)) = effect.zip(response.as_ref()) else { return Ok(()) };
        let mut events = entry.reply.effects.iter();
        if events.any(|it| it.effect.key == *key && it.fate == Fate::Done)
            && self.modules.iter().any(|it| it.name() == effect.module)
            && effect.encoded_len().max(response.encoded_len()) <= SAMPLE_BYTES_MAX
        {
            let body = Bytes::copy_from_slice(&response.body);
            let answer = Answer::Response(pb::Response { body, ..response.clone() });
            let step = Step::Answer { target: target.clone(), skip: 0, answer };
            let kind = format!("{} {}", effect.module, effect.handler);
            let sample = Sample { step, effect: Some(effect) };
            self.keep(kind, response.status as usize, &response.body, sample);
        }
        Ok(())
    }

    fn keep(&mut self, kind: String, result: usize, content: &[u8], sample: Sample) {
        let shapes = self.kept.entry(kind).or_default();
        let shape = (result, (content.len() + 1).pow(2).ilog2());
        if shapes.len() < SHAPES_MAX || shapes.contains_key(&shape) {
            let samples = shapes.entry(shape).or_default();
            samples.insert(blake3::hash(content).into(), sample);
            if samples.len() > SAMPLES_MAX {
                samples.pop_last();
            }
        }
    }
}

/// Claims and metadata have a line for each name, with a tab before each value.
fn pairs(lines: &str) -> Vec<(String, String)> {
    let lines = lines.lines().filter_map(|line| line.split_once('\t'));
    lines.flat_map(|(name, all)| all.split('\t').map(move |it| (name.into(), it.into()))).collect()
}
