//! The requests that this node remembers, for the review of a new version.
//!
//! Every node remembers the commands that it applies, so a new leader has them too. After a
//! restart, a node [reads them from its log](super::refill). A query is remembered only by the node
//! that answers it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_consensus::log_store::LogHandle;
use balsa_engine::policy::Caller;
use balsa_engine::state_machine::{StateMachine, View};
use balsa_engine::storage::Txn;
use balsa_engine::wasm::{MethodKind, Module};
use balsa_protocol::command::Call;
use balsa_review::compare;
use balsa_review::{Rewind, Rewinds, Sample, is_login};
use parking_lot::Mutex;

use super::refill::Refill;
use crate::service::{Query, Watch};

/// Between two reads of the log after a restart. So they take about a tenth of a core.
const REFILL_PAUSE: Duration = Duration::from_millis(50);

#[derive(Default)]
pub(crate) struct Traffic {
    commands: Mutex<Sample>,
    queries: Mutex<Sample>,
    rewinds: Mutex<Rewinds>,
    /// Until `commands` has those before the restart.
    refill: Mutex<Option<Refill>>,
}

impl Traffic {
    /// Remembers the commands that `machine` runs from now on. Earlier ones are in `log`.
    pub(super) fn of(machine: &mut StateMachine, log: LogHandle) -> Arc<Self> {
        let refill = machine.last_applied().map(|last| Refill::new(log, last.index + 1));
        let traffic = Arc::new(Self { refill: Mutex::new(refill), ..Self::default() });
        let observer = traffic.clone();
        machine.observe_calls(Arc::new(move |call: &Call, module: &Module, txn: &Txn| {
            observer.commands.lock().offer(&call.method, Caller::of(call), &call.request);
            observer.rewinds.lock().offer(call, module, txn);
        }));
        traffic
    }

    /// Reads the commands before the restart, so slowly that clients do not notice.
    pub(super) async fn refill(self: Arc<Self>) {
        // A node that has closed must let go of its log.
        let weak = Arc::downgrade(&self);
        drop(self);
        while let Some(traffic) = weak.upgrade()
            && traffic.refill_some().await > 0
        {
            drop(traffic);
            tokio::time::sleep(REFILL_PAUSE).await;
        }
    }

    /// Reads some of the commands before the restart. Returns how many log entries are left.
    pub(crate) async fn refill_some(self: &Arc<Self>) -> u64 {
        if self.refill.try_lock().is_some_and(|refill| refill.is_none()) {
            return 0;
        }

        let traffic = self.clone();
        let read = move || {
            let mut refill = traffic.refill.lock();
            let entries_left = refill.as_mut().map_or(0, Refill::read_some);
            if let Some(done) = refill.take_if(|_| entries_left == 0) {
                traffic.commands.lock().prepend(done.into_sample());
            }
            entries_left
        };
        tokio::task::spawn_blocking(read).await.unwrap_or(0)
    }

    /// Remembers a client's query, which the server has resolved and permitted.
    pub(crate) fn note_query(&self, query: &Query) {
        self.queries.lock().offer(&query.method, caller_of(query, &query.metadata), &query.request);
    }

    /// Remembers the queries of a new stream of live queries. Nothing has checked those yet, and a
    /// login among them would have a password.
    pub(crate) fn note_watch(&self, view: &View, stream: &Query, watch: &Watch) {
        for (live, _) in &watch.queries {
            let caller = caller_of(stream, &live.metadata);
            let served = view.registry().resolve(&live.method);
            let is_query = served.is_some_and(|(_, _, method)| {
                method.kind == MethodKind::Query && !is_login(method)
            });
            if is_query && view.would_run(&live.method, caller) {
                self.queries.lock().offer(&live.method, caller, &live.request);
            }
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
        let mut rewinds = self.rewinds.lock();
        rewinds.retain(|method| view.registry().resolve(method).is_some());
        let selection = rewinds.select(|method| methods.contains(method));
        drop(rewinds);
        Rewind::all_of(selection)
    }

    /// When a call that can reach a module has last come.
    pub(crate) fn last_call(&self, view: &View, module: &str) -> Option<Instant> {
        let methods = methods_that_reach(view, module);
        let last = |sample: &Mutex<Sample>| sample.lock().last_offer(|it| methods.contains(it));
        last(&self.commands).max(last(&self.queries))
    }
}

fn caller_of<'a>(query: &'a Query, metadata: &'a str) -> Caller<'a> {
    Caller { name: &query.caller, claims: &query.claims, metadata }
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
        open.extend(compare::callers(view, &active.module));
    }
    methods
}
