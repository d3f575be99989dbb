//! Targets in tests: the test sees what was sent, and answers it.

use std::collections::BTreeMap;

use prost::Message;
use prost::bytes::Bytes;

use super::Host;
use crate::abi::{self, Answer};
use crate::effects::private::{self, Protocol};
use crate::imports;
use crate::limits::ANSWER_BYTES_MAX;
use crate::status::{Code, Status};

/// The headers of an answer that nodes always keep.
const KEPT_HEADERS: [&str; 3] = ["content-type", "etag", "location"];

/// A request that a module has sent. See [`Host::effects`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Effect {
    /// Its `idempotency-key`.
    pub key: String,
    /// The name of the module.
    pub module: String,
    /// The name of the target.
    pub target: String,
    /// The HTTP method, or `GRPC`.
    pub method: String,
    /// Percent-encoded, with the query.
    pub path: String,
    /// Those that the module has set.
    pub headers: Vec<(String, String)>,
    /// For gRPC, see [`message`](Self::message).
    pub body: Bytes,
    /// The module has [withdrawn](crate::effects::Target::withdraw) it. The test still ends it.
    pub is_withdrawn: bool,
    /// Named keys need not be unique.
    pub(super) number: u64,
    pub(super) handler: String,
    pub(super) tag: Bytes,
}

impl Effect {
    /// The message of a gRPC request.
    ///
    /// # Panics
    /// If the body is no `M`.
    pub fn message<M: Message + Default>(&self) -> M {
        M::decode(self.body.clone()).expect("the body is such a message")
    }

    fn to_abi(&self, answer: Option<Answer>, is_handled: bool) -> abi::Sent {
        let Self { key, target, method, path, headers, body, is_withdrawn, handler, tag, .. } =
            self.clone();
        let headers =
            headers.into_iter().map(|(name, value)| abi::Header { name, value }).collect();
        let name = String::new();
        let effect = Some(abi::Effect { target, method, path, headers, body, handler, tag, name });
        let has_ended = answer.is_some();
        let Answer { response, reason, is_certain, .. } = answer.unwrap_or_default();
        abi::Sent { key, effect, is_withdrawn, has_ended, response, reason, is_certain, is_handled }
    }
}

impl Host {
    /// The effects of all modules that have not ended, the oldest first. Every target exists, and
    /// time alone gives up nothing.
    pub fn effects(&self) -> Vec<Effect> {
        self.world.effects.clone()
    }

    /// Lets handlers get these headers of a target's answers too, like its `answer_headers`.
    pub fn set_answer_headers(&mut self, target: &str, names: &[&str]) {
        let names = names.iter().map(|name| name.to_lowercase()).collect();
        self.world.answer_headers.insert(target.into(), names);
    }

    /// Answers an effect: with a [`Response`](crate::effects::Response), or for gRPC with a
    /// `Result` of a message. Runs its handler at the next index, and returns the result. If that
    /// is an error, the effect stays, and another answer is like an operator's `retry`.
    ///
    /// As on a node, nothing happens if the effect has ended, or if the status is one that is
    /// always retried, such as 503. Others reach the handler, as with `retry_on = []`.
    /// A success or a refusal is [certain](crate::View::is_outcome_certain), unless an attempt came
    /// before.
    ///
    /// # Panics
    /// If the answer is of the other protocol.
    pub fn answer<R: Protocol>(&mut self, effect: &Effect, answer: R) -> Result<(), Status> {
        let method = &effect.method;
        assert!(R::IS_GRPC == (method == abi::GRPC), "this is no answer to a {method} request");
        let mut response = answer.into_wire();
        let named = self.world.answer_headers.get(&effect.target);
        response.headers.retain(|abi::Header { name, .. }| {
            KEPT_HEADERS.contains(&name.as_str()) || named.is_some_and(|it| it.contains(name))
        });
        if is_retried(response.status) {
            self.lose_answer(effect);
            Ok(())
        } else if response.body.len() > ANSWER_BYTES_MAX {
            self.lose_answer(effect);
            self.end(effect, None, "the answer is too large")
        } else {
            self.end(effect, Some(response), "")
        }
    }

    /// Ends an effect with [`Outcome::Unknown`](crate::effects::Outcome::Unknown).
    pub fn give_up(&mut self, effect: &Effect) -> Result<(), Status> {
        self.lose_answer(effect);
        self.end(effect, None, "the target has not answered")
    }

    /// Gives up an effect that has not left, as without a connection or once withdrawn. The outcome
    /// is [certain](crate::View::is_outcome_certain), unless an attempt came before.
    pub fn give_up_unsent(&mut self, effect: &Effect) -> Result<(), Status> {
        self.end(effect, None, "the request was not sent")
    }

    /// Plays an attempt whose answer is lost. The effect still waits, and its outcome will not be
    /// [certain](crate::View::is_outcome_certain).
    pub fn lose_answer(&mut self, effect: &Effect) {
        self.world.attempted.push(effect.number);
    }

    fn end(
        &mut self,
        effect: &Effect,
        response: Option<abi::Response>,
        reason: &str,
    ) -> Result<(), Status> {
        let waiting = self.world.effects.iter().find(|it| it.number == effect.number).cloned();
        if let Some(waiting) = waiting {
            let Effect { key, handler, tag, .. } = effect.clone();
            let is_certain = !self.world.attempted.contains(&effect.number)
                && !response.as_ref().is_some_and(|it| matches!(it.status, 300..400 | 499));
            let answer = Answer { key, handler, tag, response, reason: reason.into(), is_certain };
            self.world.ended.insert(effect.number, (waiting, answer.clone()));
            if !effect.handler.is_empty() {
                self.within(&effect.module, |host| host.handle(&answer))?;
            }
        }
        self.world.effects.retain(|it| it.number != effect.number);
        self.world.attempted.retain(|it| *it != effect.number);
        Ok(())
    }

    /// The input of `balsa_check_effects`.
    pub(super) fn sent(&self) -> Bytes {
        let waiting: BTreeMap<_, _> = self.world.effects.iter().map(|it| (it.number, it)).collect();
        let mut all = waiting.clone();
        all.extend(self.world.ended.values().map(|(it, _)| (it.number, it)));
        let effects = all.values().filter(|it| it.module == self.module.name()).map(|it| {
            let answer = self.world.ended.get(&it.number).map(|(_, answer)| answer.clone());
            it.to_abi(answer, !waiting.contains_key(&it.number))
        });
        abi::SentEffects { effects: effects.collect() }.encode_to_vec().into()
    }

    fn handle(&mut self, answer: &Answer) -> Result<(), Status> {
        if self.backfill.is_some() {
            let name = self.module.name();
            return Err(Status::unavailable(format!("module {name} is backfilling")));
        }
        self.without_caller(|host| host.command(private::answer, answer.encode_to_vec().into()))
    }
}

/// Whether nodes send a request again after this status or code, whatever their settings.
fn is_retried(status: u32) -> bool {
    use Code::{Cancelled, DataLoss, DeadlineExceeded, Internal, Unavailable, Unknown};
    let codes = [Cancelled, Unknown, DeadlineExceeded, Internal, Unavailable, DataLoss];
    status >= 500 || codes.iter().any(|code| *code as u32 == status)
}

/// The import `send`.
pub(crate) fn send(effect: abi::Effect) -> Result<String, Status> {
    store(effect, None)
}

/// The import `send_keyed`.
pub(crate) fn send_keyed(effect: abi::Effect, key: &str) -> Result<String, Status> {
    store(effect, Some(key))
}

/// The import `withdraw`.
pub(crate) fn withdraw(target: &str, key: &str) {
    imports::with(|call| {
        assert!(call.writable, "write_in_query: a query tried to withdraw");
        call.expect_active("withdraw");
        call.charge(imports::WRITE_FUEL, 2 * (target.len() + key.len()));
        let (module, world) = (call.world.running().name(), &mut call.world);
        for (at, it) in world.effects.iter_mut().enumerate() {
            if it.module == module && it.target == target && it.key == key && !it.is_withdrawn {
                it.is_withdrawn = true;
                world.withdrawn.push(at);
            }
        }
    });
}

fn store(effect: abi::Effect, named: Option<&str>) -> Result<String, Status> {
    imports::with(|call| {
        assert!(call.writable, "write_in_query: a query tried to send");
        call.expect_active("send");
        call.charge(imports::WRITE_FUEL, 2 * effect.encoded_len());
        effect.check().map_err(Status::invalid_argument)?;
        let named = named.map(|key| abi::Effect::named_key(key.as_bytes()));
        let named = named.transpose().map_err(Status::invalid_argument)?;
        let abi::Effect { target, method, path, headers, body, handler, tag, name } = effect;
        if named.is_none() && !call.effect_names.insert(name.clone()) {
            return Err(Status::invalid_argument(abi::Effect::name_is_taken(&name)));
        }
        super::targets::warn_if_undeclared(&target);
        let headers = headers.into_iter().map(|header| (header.name, header.value)).collect();
        let (module, world) = (call.world.running().name().into(), &mut call.world);
        world.effect_count += 1;
        let number = world.effect_count;
        let key = named.unwrap_or_else(|| format!("00000000-0000-4000-8000-{number:012x}"));
        let sent = Effect {
            key: key.clone(),
            module,
            target,
            method,
            path,
            headers,
            body,
            is_withdrawn: false,
            number,
            handler,
            tag,
        };
        world.effects.push(sent);
        Ok(key)
    })
}
