//! Runs lines on a host, and replies to each.

use std::collections::BTreeMap;
use std::fmt;
use std::io::BufRead;

use balsa_engine::wasm::{Engine, Module};
use balsa_protocol::admin::Row;
use balsa_protocol::command as pb;
use balsa_sdk::abi::RESERVED;
use bytes::Bytes;
use prost_reflect::MessageDescriptor;
use serde_json::{Map, Value};

use super::json::{Members, Object};
use super::reply::{self, Form};
use super::was::{self, Was};
use super::{Done, Finding, LineError, Step, expect, finding, lines, read, types};
use crate::{Called, Code, EFFECTS_UNCHECKED, Error, Host, Mark};

/// What a session needs from the program around it: files, and how a node shows things.
pub trait Environment {
    /// The module that `activate` names.
    fn code(&mut self, engine: &Engine, source: &str) -> Result<Code, String>;
    /// A host with the backup that `restore` names.
    fn restore(&mut self, engine: Engine, source: &str) -> Result<Host, String>;
    /// The status that a client gets for a call that has failed.
    fn status(&self, called: &Called) -> pb::Status;
    /// Decodes consecutive rows of a module.
    fn rows(&self, module: &Module, rows: Vec<(Bytes, Bytes)>) -> Vec<Row>;
}

/// A script in progress.
pub struct Session<'a, E> {
    host: &'a mut Host,
    environment: &'a mut E,
    /// Those that are open, by number.
    streams: BTreeMap<u64, Form>,
    /// Where `reset` goes: the last `mark`, or else the beginning.
    mark: Option<(Mark, BTreeMap<u64, Form>)>,
    /// Whether it is an error if a step has lost what it refers to.
    is_strict: bool,
    /// Whether a call may be refused without expecting its code.
    allows_refusals: bool,
}

/// The result of a line.
#[derive(Debug)]
pub struct Replied {
    /// The reply, in one line.
    pub json: String,
    /// Whether a script goes on.
    pub verdict: LineResult,
    /// The step that has run, if the line is one.
    pub step: Option<Step>,
    /// What it has found, also if it expected that.
    pub finding: Option<Finding>,
}

/// How a line has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LineResult {
    /// As it should.
    Passed,
    /// The module has a bug, is refused, or has not done what the line expects.
    Failed(String),
    /// The line is wrong, or could not run.
    Invalid(String),
}

/// A line that has run, before it is compared with what it expects.
#[derive(Default)]
struct Ran {
    reply: Object,
    step: Option<Step>,
    finding: Option<Finding>,
    refusal: Option<String>,
    /// The type of its responses.
    output: Option<MessageDescriptor>,
}

impl<E> fmt::Debug for Session<'_, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").field("index", &self.host.index()).finish_non_exhaustive()
    }
}

impl<'a, E: Environment> Session<'a, E> {
    /// Begins in the present state of `host`.
    pub fn new(host: &'a mut Host, environment: &'a mut E) -> Self {
        Self {
            host,
            environment,
            streams: BTreeMap::new(),
            mark: None,
            is_strict: true,
            allows_refusals: true,
        }
    }

    /// Lets a refused call fail its line, unless that expects the code.
    pub fn without_refusals(self) -> Self {
        Self { allows_refusals: false, ..self }
    }

    /// The one that it was given.
    pub fn environment(&mut self) -> &mut E {
        self.environment
    }

    /// Runs a script up to the first line that does not pass. Returns the steps that lead to its
    /// last state.
    pub fn play(&mut self, from: impl BufRead) -> Result<Vec<Step>, LineError> {
        let (mut steps, mut marked) = (Vec::new(), 0);
        for line in lines(from) {
            let (line, text) = line?;
            let Replied { verdict, step, finding, .. } = self.line(&text);
            if let LineResult::Failed(why) | LineResult::Invalid(why) = verdict {
                return Err(LineError { line, why, finding: finding.map(Box::new) });
            }
            match Members::parse(&text).and_then(|line| read::verb(&line)) {
                Ok("mark") => marked = steps.len(),
                Ok("reset") => steps.truncate(marked),
                _ => steps.extend(step),
            }
        }
        Ok(steps)
    }

    /// Runs one line. The session can go on, whatever the verdict.
    pub fn line(&mut self, text: &str) -> Replied {
        self.judge(text).unwrap_or_else(|why| Replied {
            json: Object::of("error", &*why).to_string(),
            verdict: LineResult::Invalid(why),
            step: None,
            finding: None,
        })
    }

    fn judge(&mut self, text: &str) -> Result<Replied, String> {
        let mut line = Members::parse(text)?;
        let expected: Map<String, Value> = line.take("expect")?;
        let was = if line.has("was") { line.optional::<Was>("was")? } else { None };
        let may_skip = was.is_some() || !self.is_strict;
        let Ran { reply, step, finding, refusal, output } = self.run(&mut line, may_skip)?;
        if let Some((messages, of)) =
            expected.get("response").or(expected.get("messages")).zip(output)
        {
            expect::check_names(messages, &of)?;
        }
        let reply = reply.with("index", self.host.index()).with("time_ms", self.host.now_ms());
        let found = finding.as_ref().filter(|_| !expected.contains_key("finding"));
        let refusal = refusal.filter(|_| !expected.contains_key("code"));
        let mut failed = found.map(Finding::to_string).or(refusal);
        if failed.is_none() && (!expected.is_empty() || was.is_some() || !self.allows_refusals) {
            let actual: Value = serde_json::from_str(&reply.to_string()).map_err(words)?;
            failed = self.compare(&actual, expected, was.filter(|_| finding.is_none()));
        }
        let json = reply.with("failed", failed.as_deref()).to_string();
        Ok(Replied {
            json,
            verdict: failed.map_or(LineResult::Passed, LineResult::Failed),
            step,
            finding,
        })
    }

    /// Why a reply fails its line.
    fn compare(
        &mut self,
        reply: &Value,
        expected: Map<String, Value>,
        was: Option<Was>,
    ) -> Option<String> {
        if let Some(change) = was.filter(|_| self.is_strict).and_then(|was| was.change(reply)) {
            if !expected.contains_key(change.member) {
                return Some(change.advice);
            }
            // This is the mend, so later steps may have lost what they refer to.
            self.is_strict = false;
        }
        if !self.allows_refusals
            && !expected.contains_key("code")
            && let Some(why) = was::refusal(reply)
        {
            let code = &reply["code"];
            return Some(format!(
                r#"the call gets {why}; if it should, add "expect":{{"code":{code}}}"#
            ));
        }
        let cause = reply["message"].as_str().map(|it| format!(" ({it})")).unwrap_or_default();
        expect::difference("reply", &expected.into(), reply).map(|it| it + &cause)
    }

    fn run(&mut self, line: &mut Members, may_skip: bool) -> Result<Ran, String> {
        if self.mark.is_none() {
            self.set_mark()?;
        }
        let mut ran = Ran::default();
        match read::verb(line)? {
            "activate" => {
                let step = read::activate(line, self.host, self.environment)?;
                ran = self.step(step, false, may_skip)?;
            }
            "send" => ran = self.send(line)?,
            "effects" => ran.reply = self.effects(line)?,
            "rows" => ran.reply = self.rows(line)?,
            "restore" => {
                let source: String = line.take("restore")?;
                line.end()?;
                let mut restored = self.environment.restore(self.host.engine().clone(), &source)?;
                restored.skips_checks = self.host.skips_checks;
                *self.host = restored;
                (self.streams, self.mark) = Default::default();
                ran.reply = Object::default().unless_empty("warnings", self.warnings());
            }
            "mark" => {
                line.yes("mark").and(line.end())?;
                self.set_mark()?;
            }
            "reset" => {
                line.yes("reset").and(line.end())?;
                let (mark, streams) = self.mark.as_ref().expect("it is set above");
                self.host.reset(mark).map_err(words)?;
                self.streams = streams.clone();
            }
            "strict" => {
                let is_strict = line.take("strict")?;
                line.end()?;
                self.is_strict = is_strict;
            }
            verb => {
                let is_encoded = line.has("request_base64");
                ran = self.step(read::step(verb, line, self.host)?, is_encoded, may_skip)?;
            }
        }
        Ok(ran)
    }

    /// Tells of invariants that cannot run.
    fn warnings(&self) -> Vec<String> {
        let modules = self.host.unchecked_effects();
        modules.iter().map(|name| format!("{name}: {EFFECTS_UNCHECKED}")).collect()
    }

    fn set_mark(&mut self) -> Result<(), String> {
        self.mark = Some((self.host.mark().map_err(words)?, self.streams.clone()));
        Ok(())
    }

    fn step(&mut self, step: Step, is_encoded: bool, may_skip: bool) -> Result<Ran, String> {
        use Step::{Answer, Close, Poll, Rollback};
        // A wrong name is never skipped.
        let refers = match &step {
            Answer { target, .. } => self.expect_target(target).map(|()| true)?,
            Rollback { module, .. } => types::module(self.host, module).map(|_| true)?,
            other => matches!(other, Close(_) | Poll(_)),
        };
        let done = match step.run_checked(self.host) {
            Ok(done) => done,
            Err(Error::Invalid(why) | Error::Refused(why)) if refers && may_skip => {
                return Ok(Ran { reply: Object::of("skipped", why), ..Ran::default() });
            }
            Err(Error::Refused(why)) => {
                let reply = Object::of("code", "FAILED_PRECONDITION").with("message", &*why);
                let refusal = Some(format!("the module is refused: {why}"));
                return Ok(Ran { reply, refusal, ..Ran::default() });
            }
            Err(error) => return Err(words(error)),
        };
        let form = match &step {
            Step::Call(call) => {
                let method = types::method(self.host, &call.method)?;
                Some(Form { is_streaming: method.streaming, method: method.descriptor, is_encoded })
            }
            Poll(stream) | Close(stream) => self.streams.remove(stream),
            _ => None,
        };
        let changed = match &step {
            Step::Activate(it) => Some(it.code.module.name()),
            Rollback { module, .. } => Some(&**module),
            _ => None,
        };
        let output = form.as_ref().map(|form| form.method.output());
        let mut reply = self.called(&done, form);
        if let Some(name) = changed.filter(|_| done.finding.is_none()) {
            let module = types::module(self.host, name)?;
            reply = reply.with("code", "OK").with("module", name).with("version", module.version());
            reply = reply.unless_empty("warnings", self.warnings());
        }
        let reply = reply::done(reply, &done);
        Ok(Ran { reply, step: Some(step), finding: done.finding, refusal: None, output })
    }

    /// The reply to a call. It keeps the form while the call's stream is open.
    fn called(&mut self, done: &Done, form: Option<Form>) -> Object {
        let (Some(called), Some(form)) = (&done.called, form) else { return Object::default() };
        let reply = reply::called(called, &form, self.environment);
        self.streams.extend(called.stream.map(|stream| (stream, form)));
        reply
    }

    fn send(&mut self, line: &mut Members) -> Result<Ran, String> {
        let stream: u64 = line.take("send")?;
        let form =
            self.streams.get(&stream).ok_or_else(|| format!("no stream {stream} is open"))?;
        let request = line.request(&form.method.input())?;
        line.end()?;
        let output = Some(form.method.output());
        let called = Some(self.host.send(stream, request).map_err(words)?);
        let (runs, form) = (self.host.take_runs(), self.streams.remove(&stream));
        let done =
            Done { called, finding: finding::trap(&runs, self.host), runs, ..Done::default() };
        let reply = reply::done(self.called(&done, form), &done);
        Ok(Ran { reply, finding: done.finding, output, ..Ran::default() })
    }

    fn expect_target(&self, name: &str) -> Result<(), String> {
        self.host
            .view()
            .target(name)
            .map(|_| ())
            .ok_or_else(|| format!("there is no target `{name}`"))
    }

    fn effects(&self, line: &mut Members) -> Result<Object, String> {
        let target: String = line.take("effects")?;
        line.end()?;
        if target != "*" {
            self.expect_target(&target)?;
        }
        let effects = self.host.effects().map_err(words)?;
        let effects = effects.iter().filter(|it| target == "*" || it.target == target);
        Ok(Object::default().list("effects", effects.map(|it| reply::effect(it, self.host))))
    }

    fn rows(&self, line: &mut Members) -> Result<Object, String> {
        let module = types::module(self.host, &line.take::<String>("rows")?)?;
        let (collection, is_raw) = (line.optional::<String>("collection")?, line.take("raw")?);
        line.end()?;
        let mut rows = self.host.rows(module.name()).map_err(words)?;
        if let Some(name) = &collection {
            // After the name, an item's key has a byte 0 and a map's a byte 1.
            rows.retain(|(key, _)| matches!(key.strip_prefix(name.as_bytes()), Some([0 | 1, ..])));
            if rows.is_empty() && module.declaration().is_some_and(|it| it.get(name).is_none()) {
                return Err(format!("{} has no collection `{name}`", module.name()));
            }
        }
        let rows = match is_raw {
            true => {
                rows.into_iter().map(|(key, value)| Row { key, value, ..Row::default() }).collect()
            }
            false => self.environment.rows(&module, rows),
        };
        let shown =
            rows.iter().filter(|it| collection.is_some() || !it.collection.starts_with(RESERVED));
        Ok(Object::default().list("rows", shown.map(reply::row)))
    }
}

fn words(error: impl fmt::Display) -> String {
    error.to_string()
}
