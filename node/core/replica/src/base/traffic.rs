//! The requests that this node remembers, for the review of a new version.
//!
//! Every node remembers the commands that it applies, so a new leader has them too. A query is
//! remembered only by the node that answers it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use balsa_engine::inspect;
use balsa_engine::policy::Caller;
use balsa_engine::state_machine::{StateMachine, View};
use balsa_engine::storage::Txn;
use balsa_engine::wasm::Module;
use balsa_protocol::command::Call;
use balsa_review::{Rewind, Rewinds, Sample};
use parking_lot::Mutex;

use crate::service::Query;

#[derive(Default)]
pub(crate) struct Traffic {
    commands: Mutex<Sample>,
    queries: Mutex<Sample>,
    rewinds: Mutex<Rewinds>,
}

impl Traffic {
    /// Remembers the commands that `machine` runs from now on.
    pub(super) fn of(machine: &mut StateMachine) -> Arc<Self> {
        let traffic = Arc::new(Self::default());
        let observer = traffic.clone();
        machine.observe_calls(Arc::new(move |call: &Call, module: &Module, txn: &Txn| {
            observer.commands.lock().offer(&call.method, Caller::of(call), &call.request);
            observer.rewinds.lock().offer(call, module, txn);
        }));
        traffic
    }

    /// Remembers a client's query, or each query of a new stream of live queries.
    pub(crate) fn note_query(&self, query: &Query) {
        let caller = |metadata| Caller { name: &query.caller, claims: &query.claims, metadata };
        let mut sample = self.queries.lock();
        let Some(watch) = &query.watch else {
            return sample.offer(&query.method, caller(&query.metadata), &query.request);
        };
        for (live, _) in &watch.queries {
            sample.offer(&live.method, caller(&live.metadata), &live.request);
        }
    }

    /// The commands and then the queries that can reach a module, each with the oldest first.
    pub(crate) fn remembered(&self, view: &View, module: &str) -> Vec<Call> {
        let methods = methods_that_reach(view, module);
        let mut calls = Vec::new();
        for (sample, repeats) in [(&self.commands, true), (&self.queries, false)] {
            let mut sample = sample.lock();
            sample.retain(|method| view.registry().resolve(method).is_some());
            let selection = sample.select(|method| methods.contains(method), repeats);
            drop(sample);
            calls.extend(selection.into_calls());
        }
        calls
    }

    /// The commands that can reach a module, with the rows that they have changed.
    pub(crate) fn rewinds(&self, view: &View, module: &str) -> Vec<Rewind> {
        let methods = methods_that_reach(view, module);
        let selection = self.rewinds.lock().select(|method| methods.contains(method));
        Rewind::all_of(selection)
    }

    /// When a call that can reach a module has last come.
    pub(crate) fn last_call(&self, view: &View, module: &str) -> Option<Instant> {
        let methods = methods_that_reach(view, module);
        let last = |sample: &Mutex<Sample>| sample.lock().last_offer(|it| methods.contains(it));
        last(&self.commands).max(last(&self.queries))
    }
}

/// The methods of a module, and of the modules that call it, also through others.
fn methods_that_reach<'a>(view: &'a View, module: &'a str) -> BTreeSet<&'a str> {
    let mut methods = BTreeSet::new();
    let mut seen = BTreeSet::new();
    let mut open = vec![module];
    while let Some(name) = open.pop() {
        let Some(active) = view.registry().get(name).filter(|_| seen.insert(name)) else {
            continue;
        };
        methods.extend(active.module.methods().iter().map(|method| method.path.as_str()));
        open.extend(inspect::callers(view, &active.module));
    }
    methods
}
