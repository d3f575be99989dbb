//! What targets answer.

use std::collections::BTreeMap;

use balsa_host::Answer;
use balsa_host::script::Step;
use balsa_protocol::command::{Effect, Response};
use bytes::Bytes;

use crate::ids::Ids;
use crate::values::{Draw, TypeId};

const HTTP_SUCCESSES: [u32; 8] = [200, 200, 200, 200, 201, 202, 202, 204];
const HTTP_ERRORS: [u32; 12] = [302, 400, 401, 402, 403, 404, 409, 410, 422, 429, 500, 503];
/// The errors of gRPC are numbered from 1 to this.
const GRPC_ERRORS: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct Answers {
    /// By target.
    examples: BTreeMap<String, Vec<Example>>,
    pub(crate) ids: Ids,
}

#[derive(Debug)]
struct Example {
    response: Response,
    /// Those that got it when the examples ran. None: it is for any.
    handlers: Vec<String>,
}

impl Answers {
    /// Notes a step of an example, with its effect once that is known.
    pub(crate) fn add(&mut self, step: &Step, effect: Option<&Effect>) {
        let Step::Answer { target, answer: Answer::Response(response), .. } = step else { return };
        if let Some(effect) = effect.filter(|_| has_content(response)) {
            self.ids.learn(effect, &response.body);
        }
        let known = self.examples.entry(target.clone()).or_default();
        let handlers = Vec::from_iter(effect.map(|it| it.handler.clone()));
        match known.iter_mut().find(|it| it.response == *response) {
            Some(same) => same.handlers.extend(handlers),
            None => known.push(Example { response: response.clone(), handlers }),
        }
    }

    /// `reply` is the message that the handler decodes. `trouble` is in percent.
    pub(crate) fn draw(
        &mut self,
        draw: &mut Draw<'_>,
        effect: &Effect,
        reply: Option<TypeId>,
        trouble: usize,
    ) -> Answer {
        let is_grpc = effect.method == "GRPC";
        let respond = |status, body| Answer::Response(Response { status, headers: vec![], body });
        if draw.dice.percent(trouble) {
            return match draw.dice.below(8) {
                0 | 1 => Answer::Lost,
                2 | 3 => Answer::Unknown,
                4 => Answer::Unsent,
                _ if is_grpc => respond(1 + draw.dice.below(GRPC_ERRORS) as u32, "refused".into()),
                // A proxy's error is not in the target's format.
                _ => respond(draw.dice.among(HTTP_ERRORS), draw.dice.among(["", "<html>"]).into()),
            };
        }
        let examples = self.examples.get(&effect.target).into_iter().flatten();
        let examples: Vec<_> = examples
            .filter(|it| it.handlers.is_empty() || it.handlers.contains(&effect.handler))
            .map(|it| &it.response)
            .filter(|it| is_grpc == (it.status as usize <= GRPC_ERRORS))
            .collect();
        let example = draw.dice.pick(&examples).copied();
        let mut response = match example {
            Some(example) if draw.dice.percent(60) => example.clone(),
            Some(example) => vary(draw, example.clone(), reply),
            None if is_grpc => {
                let body = reply.map_or_else(Bytes::new, |id| draw.message(id, None));
                Response { body, ..Response::default() }
            }
            None => return respond(draw.dice.among(HTTP_SUCCESSES), "{}".into()),
        };
        let model = &example.unwrap_or(&response).body;
        if has_content(&response)
            && let Some(body) = self.ids.refresh(effect, model, &response.body)
        {
            response.body = body;
        }
        Answer::Response(response)
    }
}

/// The body of an error of gRPC is only its message.
fn has_content(response: &Response) -> bool {
    !(1..=GRPC_ERRORS).contains(&(response.status as usize))
}

fn vary(draw: &mut Draw<'_>, mut response: Response, reply: Option<TypeId>) -> Response {
    if let Some(id) = reply.filter(|_| response.status == 0) {
        response.body = draw.message(id, Some(&response.body));
    } else if response.status as usize > GRPC_ERRORS {
        response.body = draw.json(&response.body);
        if (200..300).contains(&response.status) {
            response.status = draw.dice.among(HTTP_SUCCESSES);
        }
    }
    response
}
