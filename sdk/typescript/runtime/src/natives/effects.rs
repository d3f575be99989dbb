//! What leaves a module: calls of other modules, effects, and the answers to those.

use balsa_sdk::abi::{self, Answer, Effect, Header};
use balsa_sdk::dynamic::{self, Scope};
use balsa_sdk::{Bytes, Code, Context, Status, Value};

use super::undeclared;
use crate::call::{self, Mode, reading, writing};
use crate::declared::{self, Declared, Kind};
use crate::js::engine::Arguments;
use crate::js::{Js, Result, type_error};
use crate::values::Stored;
use crate::{definition, protos};

pub(super) fn invoke([path, request, ..]: &Arguments) -> Result {
    reading()?;
    let path = path.to_text()?;
    let method = definition::get().calls.iter().find(|method| method.path == path);
    let method = method.ok_or_else(|| undeclared(&format!("{path} among the `calls`")))?;
    let reply = dynamic::invoke(&path, &protos::encode(method.request, request)?)?;
    // An exception would tell the caller that the callee has changed nothing.
    protos::decode(method.response, &reply, Code::Internal, "it").map_err(|error| {
        let why = error.message();
        dynamic::trap(&format!("the response of {path} does not fit this module's .proto: {why}"))
    })
}

pub(super) fn percent_encode([text, ..]: &Arguments) -> Result {
    let mut encoded = String::new();
    dynamic::percent_encode(&mut encoded, &text.to_text()?);
    Js::text(&encoded)
}

pub(super) fn form_encode([fields, ..]: &Arguments) -> Result {
    let mut encoded = String::new();
    for name in fields.keys()?.iter() {
        dynamic::percent_encode(&mut encoded, &name.to_value().to_text()?);
        encoded.push('=');
        dynamic::percent_encode(&mut encoded, &fields.property(&name)?.to_text()?);
        encoded.push('&');
    }
    encoded.pop();
    Js::text(&encoded)
}

fn target(name: &Js) -> Result<String> {
    writing()?;
    match name.to_text()? {
        name if definition::get().targets.contains(&name) => Ok(name),
        name => Err(type_error(&format!("declare the target `{name}` in top-level code"))),
    }
}

pub(super) fn send([of, handler, tag, _]: &Arguments) -> Result {
    let mut effect = Effect {
        target: target(&of.get("target")?)?,
        method: of.get("method")?.to_text()?,
        path: of.get("path")?.to_text()?,
        body: of.optional("body", Js::to_text_or_bytes)?.unwrap_or_default().into(),
        ..Effect::default()
    };
    if let Some(query) = of.optional("query", Js::to_text)? {
        effect.path.push(if effect.path.contains('?') { '&' } else { '?' });
        effect.path.push_str(&query);
    }
    for header in of.optional("headers", Js::elements)?.unwrap_or_default() {
        let [name, value] = header.to_pair()?;
        let name = name.to_text()?.to_ascii_lowercase();
        effect.headers.retain(|header| header.name != name);
        effect.headers.push(Header { name, value: value.to_text()? });
    }
    if let Some((handler, _scope)) = handler.defined().map(declared::enter).transpose()? {
        expect_fit(handler, &effect)?;
        effect.handler = handler.name.into();
        effect.tag = Stored::new(tag)?.to_stored().into();
    }
    Js::text(&match (of.optional("key", Js::to_text)?, of.optional("name", Js::to_text)?) {
        (Some(key), _) => dynamic::send_keyed(effect, &key)?,
        (None, Some(name)) => dynamic::send(Effect { name, ..effect })?,
        (None, None) => {
            return Err(type_error("this effect needs a name, such as .name(`pay-${payee}`)"));
        }
    })
}

/// Fails if the handler could not read the answer. To TypeScript, similar messages are one type.
fn expect_fit(handler: &Declared, effect: &Effect) -> Result<()> {
    let fits = match (&handler.kind, effect.method == abi::GRPC) {
        (Kind::Handler(None), false) => true,
        (Kind::Handler(Some(answer)), true) => {
            protos::get().all.iter().any(|it| it.response.0 == answer.0 && it.path == effect.path)
        }
        _ => false,
    };
    if fits && definition::get().handlers().any(|it| it.id == handler.id) {
        return Ok(());
    }
    Err(type_error(&format!("`{}` is not a handler for the answer to this request", handler.name)))
}

pub(super) fn withdraw([name, key, ..]: &Arguments) -> Result {
    dynamic::withdraw(&target(name)?, &key.to_text()?);
    Ok(Js::UNDEFINED)
}

/// Runs the handler of an encoded [`Answer`].
pub(crate) fn answer(_: &mut Context, input: Bytes) -> Result<(), Status> {
    let (module, answer) = (definition::get(), Answer::from_stored(input)?);
    let Some(handler) = module.handlers().find(|it| it.name == answer.handler) else {
        return Err(Status::unimplemented(format!("there is no handler `{}`", answer.handler)));
    };
    let _scope = Scope::of(handler.id);
    let tag = Stored::from_stored(answer.tag).map_err(|it| dynamic::status_at(it, "the tag"))?;
    let outcome = match &answer.response {
        Some(response) => ("answer", outcome(handler, response)?),
        None => ("reason", Js::text(&answer.reason)?),
    };
    let (key, is_certain) = (Js::text(&answer.key)?, answer.is_certain.into());
    let answer = Js::object([("key", key), ("isCertain", is_certain), outcome])?;
    call::run(Mode::Command, &handler.function, [&module.context, &tag.value()?, &answer])?;
    Ok(())
}

/// The property `answer` of an `Answer`.
fn outcome(handler: &Declared, response: &abi::Response) -> Result<Js, Status> {
    let abi::Response { status, body, .. } = response;
    match (&handler.kind, *status) {
        (Kind::Handler(Some(of)), 0) => protos::decode(*of, body, Code::Internal, "the answer"),
        (Kind::Handler(Some(_)), code @ ..100) => {
            let message = String::from_utf8_lossy(body).into_owned();
            Ok(call::status_to_js(&Status::new(dynamic::code(code), message))?)
        }
        (Kind::Handler(None), 100..) => Ok(undecoded(response)?),
        _ => {
            Err(Status::internal("the handler has changed between HTTP and gRPC since the request"))
        }
    }
}

/// An `HttpAnswer`.
fn undecoded(response: &abi::Response) -> Result {
    let answer = Js::empty(Some(&definition::get().response))?;
    answer.set("status", f64::from(response.status).into())?;
    answer.set("headers", pairs(&response.headers)?)?;
    answer.set("body", Js::bytes(&response.body)?)?;
    Ok(answer)
}

fn pairs(headers: &[Header]) -> Result {
    Js::array(headers.iter().map(|it| Js::pair(Js::text(&it.name)?, Js::text(&it.value)?)))
}

/// Runs `effectsInvariant` with the input of `balsa_check_effects`.
pub(crate) fn check(ctx: &mut Context, input: Bytes) -> Result<(), Status> {
    let module = definition::get();
    let Some(invariant) = &module.effects_invariant else { return Ok(()) };
    module.sdk.run_if_built(ctx, || {
        let all = Js::array(abi::SentEffects::from_stored(input)?.effects.into_iter().map(record))?;
        call::run(Mode::Query, invariant, [&module.context, &all])?;
        Ok(())
    })
}

/// A `SentRecord`.
fn record(mut sent: abi::Sent) -> Result {
    let effect = sent.effect.take().unwrap_or_default();
    let record = Js::object([
        ("key", Js::text(&sent.key)?),
        ("target", Js::text(&effect.target)?),
        ("method", Js::text(&effect.method)?),
        ("path", Js::text(&effect.path)?),
        ("headers", pairs(&effect.headers)?),
        ("body", Js::bytes(&effect.body)?),
        ("hasEnded", sent.has_ended.into()),
        ("isCertain", sent.is_certain.into()),
        ("hasSucceeded", sent.has_succeeded().into()),
        ("mayHaveActed", sent.may_have_acted().into()),
        ("isWithdrawn", sent.is_withdrawn.into()),
        ("isHandled", sent.is_handled.into()),
    ])?;
    match &sent.response {
        Some(response) => record.set("response", undecoded(response)?)?,
        None => record.set("reason", Js::text(&sent.reason)?)?,
    }
    if let Some(handler) = definition::get().handlers().find(|it| it.name == effect.handler) {
        record.set("handler", handler.id.into())?;
        if let Err(status) = add_decoded(&record, handler, effect.tag, &sent) {
            record.set("error", call::status_to_js(&status)?)?;
        }
    }
    Ok(record)
}

fn add_decoded(to: &Js, handler: &Declared, tag: Bytes, sent: &abi::Sent) -> Result<(), Status> {
    let _scope = Scope::of(handler.id);
    let tag = Stored::from_stored(tag).map_err(|it| dynamic::status_at(it, "the tag"))?;
    to.set("tag", tag.value()?)?;
    if let Some(response) = &sent.response {
        to.set("answer", outcome(handler, response)?)?;
    }
    Ok(())
}
