//! What modules warn operators of: the errors of their probes with the option `in_status`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use balsa_engine::command::Outcome;
use balsa_engine::wasm::Module;
use bytes::Bytes;
use futures::future::join_all;
use tokio::time::timeout_at;

use super::Reads;
use crate::base::every;
use crate::service::{Consistency, Query};

const INTERVAL: Duration = Duration::from_secs(10);
/// The status of a busy node waits no longer, and has the warnings of the last time.
const TIMEOUT: Duration = Duration::from_secs(1);
const WARNING_CHARS_MAX: usize = 500;

/// By the name of the module.
pub(crate) type Warnings = BTreeMap<String, String>;

impl Reads {
    /// As of the last run of the probes.
    pub(crate) fn warnings(&self) -> Warnings {
        self.warnings.lock().clone()
    }

    /// Keeps the metrics current while nobody asks for the status.
    pub(super) async fn watch_probes(&self) {
        let mut ticks = every(INTERVAL);
        loop {
            ticks.tick().await;
            self.run_probes().await;
        }
    }

    pub(crate) async fn run_probes(&self) {
        let registry = self.applied.reader().registry();
        let runs: Vec<_> = registry.iter().map(|(name, it)| self.probe(name, &it.module)).collect();
        let warnings = join_all(runs).await.into_iter().flatten().collect();
        *self.warnings.lock() = warnings;
    }

    /// The name of a module with its warning, if it has one.
    async fn probe(&self, name: &str, module: &Module) -> Option<(String, String)> {
        let method = module.methods().iter().find(|method| method.is_in_status())?;
        self.lifecycle.serving().ok()?;
        let deadline = Instant::now() + TIMEOUT;
        let query = Query {
            method: method.path.clone(),
            request: Bytes::new(),
            consistency: Consistency::Stale { min_index: 0 },
            caller: String::new(),
            claims: String::new(),
            metadata: module.request_metadata().join("\n"),
            client: 0,
            lasting: None,
            wants_marks: false,
            watch: None,
            deadline: Some(deadline),
        };
        let text = match timeout_at(deadline.into(), self.run(query, deadline)).await {
            Ok(Ok(executed)) => match executed.outcome {
                Outcome::Status(status) => one_line(&status.message),
                Outcome::Trap(class) => format!("its probe {} traps: {class}", method.path),
                Outcome::Ok(_) | Outcome::Refused(_) => return None,
            },
            _ => self.warnings.lock().get(name)?.clone(),
        };
        Some((name.to_owned(), text))
    }
}

fn one_line(text: &str) -> String {
    text.chars().take(WARNING_CHARS_MAX).map(|it| if it.is_control() { ' ' } else { it }).collect()
}
