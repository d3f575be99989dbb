//! The puts of one client. Each has a key of its own in the store, whose version counts how often it
//! was applied. After a failure it is sent again with its idempotency key, as the manual says.

use std::cell::RefCell;
use std::collections::BTreeMap;

use serde_json::Value;

use crate::harness::Running;

/// No more puts begin while so many are open.
const OPEN_MAX: usize = 6;

pub(super) struct Puts {
    pub(super) caller: Running,
    state: RefCell<State>,
}

#[derive(Default)]
struct State {
    puts: BTreeMap<String, Put>,
    /// The lines that were read.
    lines: usize,
    failures: Vec<String>,
}

#[derive(Default)]
struct Put {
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
    pub(super) fn new(caller: Running) -> Self {
        Self { caller, state: RefCell::default() }
    }

    /// Begins a put, and returns its name.
    pub(super) fn begin(&self) -> String {
        let puts = &mut self.state.borrow_mut().puts;
        let name = format!("{}/{}", self.caller.name, puts.len());
        puts.insert(name.clone(), Put::default());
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

            failures.push(line.to_owned());
            put.key = error["idempotency_key"].as_str().map(str::to_owned).or(put.key.take());
            if error["reason"] == "KEY_FORGOTTEN" {
                put.outcome = Some(Outcome::Unknown);
            } else {
                self.caller.tell(&format!("{name} {}", put.key.as_deref().unwrap_or("-")));
            }
        }
        puts.iter().map(|(name, put)| (name.clone(), put.outcome)).collect()
    }

    /// The results of the calls that have failed.
    pub(super) fn failures(&self) -> Vec<String> {
        self.state.borrow().failures.clone()
    }
}
