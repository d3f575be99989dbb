//! `balsa import --dry-run`: the import on a copy of the state, and the invariant on its result.

use std::cell::RefCell;

use balsa_archive::Scratch;
use balsa_engine::clock::wall_clock_ms;
use balsa_history::{InvariantCheck, judge};
use balsa_host::{Code, Host};
use balsa_protocol::admin::edit_failure::Kind;
use balsa_protocol::admin::{EditRowsRequest, EditRowsResponse, RowsRequest, RowsResponse};
use balsa_tables::import::{self, Answer, Cluster, Options, Target};
use futures::future::ready;
use serde_json::json;

use super::code::{engine, on_a_deep_stack};
use super::import::Report;
use super::origin::copy_cluster;
use super::{Error, Exit, Session, Terminal, keep_private};

const UNCHANGED: &str = "this is a dry run on a copy; the cluster gets no rows";

pub(crate) async fn run(
    module: &str,
    options: &Options,
    session: &mut Session<'_>,
) -> Result<Exit, Error> {
    keep_private();
    let engine = engine()?;
    let mut copy = on_a_deep_stack(|| Scratch::new(engine.clone()))?;
    let cluster_id = copy_cluster(&mut copy.machine, session).await?;
    let mut host = Host::on_copy(engine, 0, copy)?;
    // The log time of a quiet cluster is old.
    host.advance(wall_clock_ms().saturating_sub(host.now_ms()))?;
    on_host(host, cluster_id, module, options, session.terminal).await
}

pub(crate) async fn on_host(
    host: Host,
    cluster_id: String,
    name: &str,
    options: &Options,
    terminal: &mut Terminal,
) -> Result<Exit, Error> {
    let code = active(&host, name)?;
    let check = |host: &Host| {
        let view = host.view();
        let run = || on_a_deep_stack(|| judge(&code.module, &view));
        code.module.has_check().then(run).transpose()
    };
    let before = check(&host)?;

    terminal.note(UNCHANGED);
    let copy = OnHost { host: host.into(), cluster_id };
    let mut report = Report::on(terminal);
    let imported = import::run(&Target::find(&copy, name).await?, options, &mut report).await;
    imported.map_err(|error| Error::from(error).with_hints([UNCHANGED.into()]))?;
    report.unprinted.take().map_or(Ok(()), Err)?;
    drop(report);

    let mut host = copy.host.into_inner();
    host.advance(0)?;
    let after = check(&host)?;
    let ok = after.as_ref().is_none_or(|it| *it == InvariantCheck::Holds);
    let has_invariant = code.has_invariant();
    if terminal.is_json() {
        let [before, after] = [before, after].map(|it| it.as_ref().map(InvariantCheck::to_json));
        let json = json!({
            "ok": ok, "has_invariant": has_invariant, "check_before": before, "check": after,
        });
        terminal.line(json.to_string())?;
    } else {
        if let Some(before) = before.filter(|it| *it != InvariantCheck::Holds) {
            terminal.line(format!("check before the import: {before}"))?;
        }
        match after.filter(|_| has_invariant || !ok) {
            Some(after) => terminal.line(format!("check: {after}"))?,
            None => terminal.line("check: the module has no invariant")?,
        }
        if code.module.checks_effects() {
            terminal.warn(balsa_host::EFFECTS_UNCHECKED)?;
        }
        terminal.verdict(ok)?;
    }
    Ok(if ok { Exit::Ok } else { Exit::No })
}

fn active(host: &Host, name: &str) -> Result<Code, Error> {
    let unknown = || balsa_host::Error::Invalid(format!("no active module is called {name:?}"));
    let view = host.view();
    let module = view.registry().get(name).ok_or_else(unknown)?.module.clone();
    let wasm = view.wasm(module.hash())?.ok_or_else(unknown)?;
    Ok(Code { module, wasm })
}

#[derive(Debug)]
struct OnHost {
    host: RefCell<Host>,
    cluster_id: String,
}

impl OnHost {
    fn edit(&self, request: &EditRowsRequest) -> Result<EditRowsResponse, balsa_host::Error> {
        let mut host = self.host.borrow_mut();
        // Between two batches, a leader runs what is due.
        host.advance(0)?;
        let mut response = host.edit_rows(request)?;
        // They would fill the memory.
        host.take_runs();
        // Nothing would end the wait here.
        if let Some(busy) = response.failure.as_mut().filter(|it| it.kind() == Kind::Busy) {
            busy.set_kind(Kind::Refused);
        }
        Ok(response)
    }
}

impl Cluster for OnHost {
    fn edit_rows<'a>(&'a self, request: &'a EditRowsRequest) -> Answer<'a, EditRowsResponse> {
        answer(self.edit(request))
    }

    fn rows<'a>(&'a self, request: &'a RowsRequest) -> Answer<'a, RowsResponse> {
        answer(self.host.borrow().view().rows(request))
    }

    fn id(&self) -> Answer<'_, String> {
        Box::pin(ready(Ok(self.cluster_id.clone())))
    }
}

fn answer<'a, T: 'a>(result: Result<T, impl std::fmt::Display>) -> Answer<'a, T> {
    let failed = |why| balsa_client::Error::Interrupted(format!("the copy has failed: {why}"));
    Box::pin(ready(result.map_err(failed)))
}
