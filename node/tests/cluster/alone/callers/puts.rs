//! The puts of one client. Each has a key of its own in the store, whose version counts how often it
//! was applied. After a failure it is sent again with its idempotency key, as the manual says.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::harness::Running;

/// No more puts begin while so many are open.
const OPEN_MAX: usize = 6;

pub(super) struct Puts {
    pub(super) caller: Running,
    pub(super) retries: Retries,
    state: RefCell<State>,
}

/// How a client repeats a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Retries {
    /// For 10 s.
    CommandLine,
    /// For 30 s.
    Loop,
}

impl Retries {
    /// The client's deadline, less its longest pause: it begins no pause that would end too late.
    pub(super) fn last_for(self) -> Duration {
        Duration::from_secs(match self {
            Self::CommandLine => 8,
            Self::Loop => 27,
        })
    }
}

#[derive(Default)]
struct State {
    puts: BTreeMap<String, Put>,
    /// The lines that were read.
    lines: usize,
    failures: Vec<Failure>,
}

/// A call that has failed.
#[derive(Debug, Clone)]
pub(super) struct Failure {
    /// The time that the call took, or more on a busy machine.
    pub(super) after: Duration,
    pub(super) result: String,
}

struct Put {
    /// When the client was last told to send it.
    told: Instant,
    /// Known after a failure that may have applied it.
    key: Option<String>,
    outcome: Option<Outcome>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Applied,
    /// Nodes have forgotten its key.
    Unknown,
}

impl Puts {
    pub(super) fn new(caller: Running, retries: Retries) -> Self {
        Self { caller, retries, state: RefCell::default() }
    }

    /// Begins a put, and returns its name.
    pub(super) fn begin(&self) -> String {
        let puts = &mut self.state.borrow_mut().puts;
        let name = format!("{}/{}", self.caller.name, puts.len());
        puts.insert(name.clone(), Put { told: Instant::now(), key: None, outcome: None });
        self.caller.tell(&format!("{name} -"));
        name
    }

    pub(super) fn begin_unless_busy(&self) {
        if self.outcomes().values().filter(|outcome| outcome.is_none()).count() < OPEN_MAX {
            self.begin();
        }
    }

    /// Reads new results, and repeats the puts that have failed.
    pub(super) fn outcomes(&self) -> BTreeMap<String, Option<Outcome>> {
        let State { puts, lines, failures } = &mut *self.state.borrow_mut();
        for line in self.caller.said().lines().skip(*lines) {
            *lines += 1;
            let Some((name, result)) = line.split_once(' ') else { continue };
            let Some(put) = puts.get_mut(name) else { continue };
            let result: Value = serde_json::from_str(result).unwrap_or_else(|_| panic!("{line}"));
            let error = &result["error"];
            if error.is_null() {
                assert_eq!(result["version"], "1", "{name} was applied more than once");
                put.outcome = Some(Outcome::Applied);
                continue;
            }

            failures.push(Failure { after: put.told.elapsed(), result: line.to_owned() });
            put.key = error["idempotency_key"].as_str().map(str::to_owned).or(put.key.take());
            if error["reason"] == "KEY_FORGOTTEN" {
                put.outcome = Some(Outcome::Unknown);
            } else {
                put.told = Instant::now();
                self.caller.tell(&format!("{name} {}", put.key.as_deref().unwrap_or("-")));
            }
        }
        puts.iter().map(|(name, put)| (name.clone(), put.outcome)).collect()
    }

    pub(super) fn failures(&self) -> Vec<Failure> {
        self.state.borrow().failures.clone()
    }
}
