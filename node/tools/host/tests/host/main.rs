//! The host, with small modules whose bytes do not depend on a compiler.

#![allow(clippy::unwrap_used)]

mod calls;
mod effects;
mod marks;
mod modules;
mod sent;
mod time;

use balsa_engine::testing::{Text, engine, relay};
use balsa_host::{Activation, Call, Code, Error, Host, Outcome};
use balsa_protocol::command::Activated;
use bytes::Bytes;
use prost::Message;

const DAY_MS: u64 = 86_400_000;

fn host_with(modules: impl IntoIterator<Item = Vec<u8>>) -> Host {
    let mut host = Host::new(engine(), 1).unwrap();
    for wasm in modules {
        activate(&mut host, wasm).unwrap();
    }
    host.take_runs();
    host
}

fn activate(host: &mut Host, wasm: Vec<u8>) -> Result<Activated, Error> {
    host.activate(&code(wasm), &Activation::default())
}

fn code(wasm: Vec<u8>) -> Code {
    Code::load(&engine(), wasm).unwrap()
}

fn text(text: &str) -> Bytes {
    Text { text: text.into() }.encode_to_vec().into()
}

fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|&(name, value)| (name.into(), value.into())).collect()
}

fn call(method: &str, request: impl Into<Bytes>) -> Call {
    Call { method: method.into(), request: request.into(), ..Call::default() }
}

fn tape(method: &str, request: &str) -> Call {
    call(&format!("/tape.v1.Tape/{method}"), text(request))
}

fn relayed(script: &str) -> Call {
    let (path, request) = relay::request(script);
    call(&path, request)
}

#[track_caller]
fn ok(host: &mut Host, call: &Call) -> Bytes {
    let called = host.call(call).unwrap();
    let Outcome::Ok(response) = called.outcome else { panic!("{called:?}") };
    response
}

#[track_caller]
fn fails<T: std::fmt::Debug>(result: Result<T, Error>, words: &str) {
    let error = result.unwrap_err();
    assert!(!matches!(error, Error::Fault(_)) && error.to_string().contains(words), "{error:?}");
}
