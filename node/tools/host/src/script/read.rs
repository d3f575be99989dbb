//! From a line to its step.

use std::io::BufRead;
use std::sync::Arc;

use balsa_protocol::command as pb;
use balsa_review::compare::Allowed;
use bytes::Bytes;
use serde_json::Value;

use super::json::{Members, encode};
use super::step::waiting;
use super::{Activate, Environment, LineError, Step, answer_type, lines, types};
use crate::{Activation, Answer, Call, Caller, Host};

/// The lines that [`step`] reads.
const STEPS: &str =
    "call answer advance work outage elect retry poll close rollback grant target seed index known";
/// Those that need a session.
const OTHERS: &str = "activate restore send effects rows mark reset strict";

/// The member that says what a line does.
pub(super) fn verb(line: &Members) -> Result<&'static str, String> {
    let all = || STEPS.split(' ').chain(OTHERS.split(' '));
    match all().filter(|verb| line.has(verb)).collect::<Vec<_>>()[..] {
        [verb] => Ok(verb),
        [] => Err(format!("a step has one of {}", all().collect::<Vec<_>>().join(", "))),
        [first, second, ..] => Err(format!("`{first}` and `{second}` need a line each")),
    }
}

/// Reads a script without running it. Lines that load files or only look are left out.
pub fn examples(from: impl BufRead, host: &Host) -> Result<Vec<Step>, LineError> {
    let read = |text: &str| {
        let mut line = Members::parse(text)?;
        let verb = verb(&line)?;
        line.take::<Value>("expect")?;
        line.take::<Value>("was")?;
        STEPS.split(' ').any(|it| it == verb).then(|| step(verb, &mut line, host)).transpose()
    };
    let mut steps = Vec::new();
    for line in lines(from) {
        let (number, text) = line?;
        steps.extend(read(&text).map_err(|why: String| LineError::new(number, why))?);
    }
    Ok(steps)
}

pub(super) fn step(verb: &str, line: &mut Members, host: &Host) -> Result<Step, String> {
    let step = match verb {
        "call" => Step::Call(call(line, host)?),
        "answer" => answer(line, host)?,
        "advance" => Step::Advance { ms: line.duration_ms(verb)?, limit: line.optional("limit")? },
        "work" => Step::Work(line.take(verb)?),
        "outage" => Step::Outage { ms: line.duration_ms(verb)? },
        "elect" => line.yes(verb).map(|()| Step::Elect)?,
        "retry" => line.yes(verb).map(|()| Step::Retry)?,
        "poll" => Step::Poll(line.take(verb)?),
        "close" => Step::Close(line.take(verb)?),
        "rollback" => Step::Rollback {
            module: line.take(verb)?,
            allow: line.take("allow")?,
            wait: line.optional("wait")?.unwrap_or(true),
        },
        "grant" => Step::Grant { who: line.take(verb)?, roles: line.take("roles")? },
        "target" => Step::Target(target(line)?),
        "seed" => Step::Seed(line.take(verb)?),
        "known" => Step::Known(line.take(verb)?),
        "index" => Step::Index(line.take(verb)?),
        _ => unreachable!("`{verb}` needs a session"),
    };
    line.end().map(|()| step)
}

pub(super) fn activate(
    line: &mut Members,
    host: &Host,
    environment: &mut dyn Environment,
) -> Result<Step, String> {
    let source: String = line.take("activate")?;
    let limits = pb::ModuleLimits {
        command_fuel: line.optional("command_fuel")?,
        query_fuel: line.optional("query_fuel")?,
        max_bytes: line.optional("max_bytes")?,
    };
    let how = Activation {
        settings: line.pairs("settings")?,
        limits: (limits != pb::ModuleLimits::default()).then_some(limits),
        allowed: Allowed { ids: line.take("allow")?, all: line.take("allow_breaking")? },
    };
    let wait = line.optional("wait")?.unwrap_or(true);
    line.end()?;
    let code = environment.code(host.engine(), &source)?;
    Ok(Step::Activate(Arc::new(Activate { source, code, how, wait })))
}

fn call(line: &mut Members, host: &Host) -> Result<Call, String> {
    let method = types::method(host, &line.take::<String>("call")?)?;
    let input = method.descriptor.input();
    let request = if method.collects() && !line.has("request_base64") {
        let requests: Vec<Value> = line.take("requests")?;
        let encoded: Result<Vec<_>, _> = requests.iter().map(|it| encode(&input, it)).collect();
        crate::collect(&encoded?)
    } else {
        line.request(&input)?
    };
    let caller = Arc::new(Caller {
        name: line.take("as")?,
        roles: line.take("roles")?,
        claims: line.pairs("claims")?.unwrap_or_default(),
    });
    let metadata = line.pairs("metadata")?.unwrap_or_default();
    Ok(Call { method: method.path, request, caller, metadata, key: line.take("key")? })
}

fn target(line: &mut Members) -> Result<pb::Target, String> {
    let usual = crate::target(&line.take::<String>("target")?);
    Ok(pb::Target {
        modules: line.optional("modules")?.unwrap_or(usual.modules),
        give_up_after_ms: line.optional("give_up_after_ms")?.unwrap_or(usual.give_up_after_ms),
        max_waiting: line.optional("max_waiting")?.unwrap_or(usual.max_waiting),
        retry_on: line.optional("retry_on")?.unwrap_or(usual.retry_on),
        at_most_once: line.take("at_most_once")?,
        ..usual
    })
}

fn answer(line: &mut Members, host: &Host) -> Result<Step, String> {
    let (target, skip): (String, _) = (line.take("answer")?, line.take("skip")?);
    let answer = match line.optional::<String>("outcome")?.as_deref() {
        Some("lost") => Answer::Lost,
        Some("unknown") => Answer::Unknown,
        Some("unsent") => Answer::Unsent,
        Some(other) => return Err(format!("`outcome` is lost, unknown or unsent, not `{other}`")),
        None => {
            let (status, body) = if let Some(status) = line.optional("status")? {
                if !(200..600).contains(&status) {
                    return Err(format!("`status` is one of HTTP, 200 to 599, not {status}"));
                }
                (status, http_body(line)?)
            } else if let Some(json) = line.optional("response")? {
                (0, grpc_response(&json, host, &target, skip)?)
            } else if let Some(bytes) = line.base64("response_base64")? {
                (0, bytes)
            } else if let Some(code) = line.optional::<String>("code")? {
                (types::code(&code)?, line.take::<String>("message")?.into())
            } else {
                return Err("an answer needs `status`, `response`, `code` or `outcome`".into());
            };
            let headers = line.pairs("headers")?.unwrap_or_default().into_iter();
            let headers =
                headers.map(|(name, value)| pb::Header { name: name.to_lowercase(), value });
            Answer::Response(pb::Response { status, headers: headers.collect(), body })
        }
    };
    Ok(Step::Answer { target, skip, answer })
}

fn http_body(line: &mut Members) -> Result<Bytes, String> {
    let text = line.optional::<String>("body")?.map(Bytes::from);
    let json = line.optional::<Value>("json")?.map(|json| json.to_string().into());
    let mut given = [text, json, line.base64("body_base64")?].into_iter().flatten();
    match (given.next(), given.next()) {
        (body, None) => Ok(body.unwrap_or_default()),
        _ => Err("give only one of `body`, `json` and `body_base64`".into()),
    }
}

/// An example has no effect that tells its type. It gets the first one that fits.
fn grpc_response(json: &Value, host: &Host, target: &str, skip: usize) -> Result<Bytes, String> {
    let mut messages = Vec::new();
    if let Ok(effect) = waiting(host, target, skip) {
        messages.extend(types::response_to(host, &effect));
    } else {
        for module in host.modules() {
            let needs = module.needs();
            messages.extend(needs.answers.iter().filter_map(|it| answer_type(&module, &it.name)));
            for service in needs.clients.services() {
                messages.extend(service.methods().map(|method| method.output()));
            }
        }
    }
    let unknown =
        "the type of `response` is not known: use `response_base64`, or `status` for HTTP";
    let encoded = messages.iter().map(|of| encode(of, json)).min_by_key(Result::is_err);
    encoded.unwrap_or_else(|| Err(unknown.into()))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_reference_has_every_step() {
        let reference = include_str!("../../../../../docs/reference/sdks.md");
        for verb in super::STEPS.split(' ').chain(super::OTHERS.split(' ')) {
            assert!(reference.contains(&format!("| `{{\"{verb}\":")), "{verb}");
        }
    }
}
