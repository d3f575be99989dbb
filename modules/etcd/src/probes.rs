//! `/version`, `/health`, `/readyz` and `/livez`, and the warnings in `balsa status`. The node sends
//! the message of a probe's error as the body.

use balsa_sdk::{Bytes, Status, View};

use crate::proto::google::api::HttpBody;
use crate::rpc::AlarmType;
use crate::v1::{ProbeRequest, Probes, State};
use crate::{ETCD_VERSION, Etcd, space};

const JSON: &str = "application/json";
const TEXT: &str = "text/plain; charset=utf-8";
const IMPORTING: &str = "an import is not complete";

impl Probes for Etcd {
    fn version(_: &View, _: ProbeRequest) -> Result<HttpBody, Status> {
        Ok(body(JSON, format!(r#"{{"etcdserver":"{ETCD_VERSION}","etcdcluster":"3.5.0"}}"#)))
    }

    fn health(ctx: &View, request: ProbeRequest) -> Result<HttpBody, Status> {
        let state = State::read(ctx)?;
        let mut alarms = state.all_alarms(ctx)?.into_iter().map(|it| it.alarm().as_str_name());
        let reason = match alarms.find(|alarm| !request.excludes(alarm)) {
            Some(alarm) => format!("ALARM {alarm}"),
            None if !request.serializable && ctx.node().leader.is_none() => "RAFT NO LEADER".into(),
            None if state.is_importing => format!("RANGE ERROR:{IMPORTING}"),
            None => return Ok(body(JSON, r#"{"health":"true","reason":""}"#)),
        };
        Err(Status::unavailable(format!(r#"{{"health":"false","reason":"{reason}"}}"#)))
    }

    fn ready(ctx: &View, request: ProbeRequest) -> Result<HttpBody, Status> {
        let (state, node) = (State::read(ctx)?, ctx.node());
        let is_corrupt = state.alarms.iter().any(|it| it.alarm() == AlarmType::Corrupt);
        let is_learner = ctx.members().iter().any(|it| it.id == node.id && !it.is_voter);
        let closed = state.is_importing.then_some(IMPORTING);
        let alone = node.leader.is_none().then_some("etcdserver: no leader");
        request.answer(&[
            ("data_corruption", is_corrupt.then_some("alarm activated: CORRUPT")),
            ("serializable_read", closed),
            ("linearizable_read", alone.or(closed)),
            ("non_learner", is_learner.then_some("not supported for learner")),
        ])
    }

    fn ready_locally(ctx: &View, request: ProbeRequest) -> Result<HttpBody, Status> {
        Self::ready(ctx, request)
    }

    fn live(ctx: &View, request: ProbeRequest) -> Result<HttpBody, Status> {
        // A restart would not help an import.
        State::read(ctx)?;
        request.answer(&[("serializable_read", None)])
    }

    fn warnings(ctx: &View, _: ProbeRequest) -> Result<HttpBody, Status> {
        let alarms = State::open(ctx)?.all_alarms(ctx)?;
        let kinds = [AlarmType::Corrupt, AlarmType::Nospace].into_iter();
        let raised = kinds.filter(|kind| alarms.iter().any(|it| it.alarm() == *kind));
        let raised = raised.map(|kind| format!("the alarm {} is raised", kind.as_str_name()));
        let warnings: Vec<_> = raised.chain(space::warning(ctx)?).collect();
        match warnings.is_empty() {
            true => Ok(body(TEXT, "ok\n")),
            false => Err(Status::unavailable(warnings.join("; "))),
        }
    }
}

impl ProbeRequest {
    fn excludes(&self, name: &str) -> bool {
        self.exclude.iter().any(|excluded| excluded == name)
    }

    /// Each check has a name, and a cause if it has failed.
    fn answer(&self, checks: &[(&str, Option<&str>)]) -> Result<HttpBody, Status> {
        let is_asked = |name: &str| match &*self.check {
            "" => !self.excludes(name),
            only => name == only,
        };
        let asked: Vec<_> = checks.iter().filter(|(name, _)| is_asked(name)).collect();
        if asked.is_empty() && !self.check.is_empty() {
            return Err(Status::not_found("404 page not found"));
        }
        let lines = asked.iter().map(|(name, cause)| match cause {
            Some(cause) => format!("[-]{name} failed: {cause}\n"),
            None => format!("[+]{name} ok\n"),
        });
        let lines: String = lines.collect();
        if asked.iter().any(|(_, cause)| cause.is_some()) {
            return Err(Status::unavailable(lines));
        }
        Ok(body(TEXT, if self.verbose.is_some() { lines + "ok\n" } else { "ok\n".into() }))
    }
}

fn body(content_type: &str, data: impl Into<Bytes>) -> HttpBody {
    HttpBody { content_type: content_type.to_owned(), data: data.into(), ..Default::default() }
}
