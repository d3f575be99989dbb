//! Rate-limited forwarding of module logs.
//!
//! A module's lines and the texts of its traps come out of calls as plain values ([`CallResult`]).
//! They are logged through `tracing` with node, module, method and log index, under the target
//! `balsa::module`. Every replica that runs a command logs them, and again when it replays the log.
//!
//! Lines above a limit are dropped, so that a module cannot fill the node's disk. Lines at a level
//! that is switched off do not count.
//!
//! The newest lines of all levels also stay in memory, with finished effects, for `balsa logs`.
//!
//! This reads the clock although `apply` calls it. Only the log depends on it.

mod recent;
mod runs;
mod tally;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use balsa_protocol::admin::logs_line::{self, Kind};
use balsa_protocol::admin::{LogsLine, LogsPosition, LogsRequest, LogsResponse};
use balsa_protocol::command::Effect;
use parking_lot::Mutex;
use tracing::Level;

use self::recent::Recent;
pub use self::runs::{Run, Runs};
pub use self::tally::Tally;
use crate::clock::wall_clock_ms;
use crate::command::Outcome;
use crate::state_machine::{EffectEvent, Fate, effect_problem};
use crate::wasm::{CallResult, LogLine};

/// The target of all events here.
pub const TARGET: &str = "balsa::module";
/// Lines that a module may log in each [`WINDOW`]: at 200 bytes a line, some 1.7 GB a day.
const LINES_MAX: u64 = 1_000;
const FIRST_DROPPED: u64 = LINES_MAX + 1;
const ERROR_BYTES_MAX: usize = 4 * 1024;
const WINDOW: Duration = Duration::from_secs(10);

/// The log of one node's modules.
#[derive(Debug, Default)]
pub struct GuestLog {
    node: String,
    started_ms: u64,
    recent: Recent,
    pub(crate) runs: Runs,
    /// Only for a copy of the state, whose calls are not logged.
    tally: Option<Mutex<Tally>>,
    /// Such a copy logs its calls nevertheless.
    is_unmuted: AtomicBool,
    /// The begin of each module's window, and its lines since.
    windows: Mutex<BTreeMap<String, (Instant, u64)>>,
}

/// The call that a line belongs to.
#[derive(Debug, Clone, Copy)]
pub struct Call<'a> {
    /// The name that the module is active under.
    pub module: &'a str,
    /// A path, or what else it ran for.
    pub method: &'a str,
    /// Log index of the entry, or that a query reads at.
    pub index: u64,
    /// Log time then.
    pub time_ms: u64,
    /// Every node runs it: it is no query of a client, nor a callee of one.
    pub is_replicated: bool,
}

impl GuestLog {
    /// For the node called `node`.
    pub fn new(node: &str) -> Self {
        Self { node: node.to_owned(), started_ms: wall_clock_ms(), ..Self::default() }
    }

    /// One that logs nothing, and only keeps a [`Tally`].
    pub(crate) fn muted() -> Self {
        Self { tally: Some(Mutex::default()), ..Self::default() }
    }

    pub(crate) fn unmute(&self, is_unmuted: bool) {
        self.is_unmuted.store(is_unmuted, Ordering::Relaxed);
    }

    pub(crate) fn take_tally(&self) -> Tally {
        self.tally.as_ref().map(|tally| std::mem::take(&mut *tally.lock())).unwrap_or_default()
    }

    /// Logs the lines of `call`, a warning if it used much of its fuel, and its trap.
    pub fn finished(&self, call: Call<'_>, result: &CallResult) {
        if let Some(tally) = &self.tally {
            tally.lock().add(result);
            if !self.is_unmuted.load(Ordering::Relaxed) {
                return;
            }
        }
        if self.runs.are_kept() {
            return self.runs.push(call, result);
        }
        let line = |kind, level, text: &str| {
            self.line(call, level, text);
            self.keep(call, result, kind, level, text);
        };
        for LogLine { level, text } in &result.logs {
            line(Kind::Log, *level, text);
        }
        if let Some(warning) = &result.fuel_warning {
            line(Kind::Log, 2, warning);
        }
        if let Outcome::Trap(class) = result.outcome {
            let detail = result.trap_detail.as_deref().unwrap_or_default();
            line(Kind::Trap, 1, &format!("{class}: {detail}"));
        }
    }

    /// Keeps why a task has failed without a trap. No client gets its error.
    pub(crate) fn failed(&self, call: Call<'_>, result: &CallResult, why: &str) {
        let why = &why[..why.floor_char_boundary(ERROR_BYTES_MAX)];
        self.keep(call, result, Kind::Log, 1, &format!("failed: {why}"));
    }

    fn keep(&self, call: Call<'_>, result: &CallResult, kind: Kind, level: u32, text: &str) {
        let method = || call.method.trim_start_matches('/').to_owned();
        self.recent.push(LogsLine {
            index: call.index,
            time_ms: call.time_ms,
            module: call.module.into(),
            source: result.task.as_ref().map_or_else(method, ToString::to_string),
            level: level.cast_signed(),
            kind: kind.into(),
            text: text.into(),
            node: if call.is_replicated { String::new() } else { self.node.clone() },
        });
    }

    /// Keeps a line for an effect that no longer waits.
    pub(crate) fn effect(&self, event: &EffectEvent, index: u64, time_ms: u64) {
        use logs_line::Level::{Error, Info, Warn};
        let Effect { key, module, target, method, path, response, .. } = &event.effect;
        let (level, end) = match (event.fate, response) {
            (Fate::Asked, _) => return,
            (Fate::Done, Some(response)) => (Info, format!("status {}", response.status)),
            (Fate::Done, None) => (Info, event.effect.reason.clone()),
            (Fate::Dropped, _) if event.effect.is_withdrawn => (Info, "withdrawn".into()),
            (Fate::Dropped, _) => (Warn, "dropped".into()),
            (Fate::Failed, _) => (Error, effect_problem(&event.effect)),
            _ => (Warn, effect_problem(&event.effect)),
        };
        self.recent.push(LogsLine {
            index,
            time_ms,
            module: module.clone(),
            source: ["effect ", key].concat(),
            level: level.into(),
            kind: Kind::Effect.into(),
            text: [method.as_str(), " ", path, " to ", target, ": ", &end].concat(),
            node: String::new(),
        });
    }

    /// The state has come to `index` without running its entries.
    pub(crate) fn skip_to(&self, index: u64) {
        self.recent.skip_to(index);
    }

    /// The recent lines, of entries up to `index`.
    pub(crate) fn read(
        &self,
        request: &LogsRequest,
        cluster_id: String,
        index: u64,
    ) -> LogsResponse {
        let (node, started_ms) = (self.node.clone(), self.started_ms);
        self.recent.read(request, LogsPosition { cluster_id, index, node, started_ms, number: 0 })
    }

    /// Logs one line; levels are those of ABI 1.
    fn line(&self, call: Call<'_>, level: u32, text: &str) {
        let Call { module, method, index, .. } = call;
        let node = self.node.as_str();
        // `tracing` needs the level of each event as a constant.
        macro_rules! event {
            ($level:expr, $text:expr) => {
                tracing::event!(target: TARGET, $level, node, module, method, index, "{}", $text)
            };
        }
        macro_rules! limited {
            ($level:expr) => {
                if tracing::enabled!(target: TARGET, $level) {
                    match self.count(module, Instant::now()) {
                        ..=LINES_MAX => event!($level, text),
                        FIRST_DROPPED => event!(Level::WARN, too_much()),
                        _ => {}
                    }
                }
            };
        }
        match level {
            1 => limited!(Level::ERROR),
            2 => limited!(Level::WARN),
            3 => limited!(Level::INFO),
            4 => limited!(Level::DEBUG),
            _ => limited!(Level::TRACE),
        }
    }

    /// The number of this line in the module's window.
    fn count(&self, module: &str, now: Instant) -> u64 {
        let mut windows = self.windows.lock();
        let (begin, lines) = windows.entry(module.to_owned()).or_insert((now, 0));
        if now.saturating_duration_since(*begin) >= WINDOW {
            (*begin, *lines) = (now, 0);
        }
        *lines += 1;
        *lines
    }
}

fn too_much() -> String {
    format!("the module logged more than {LINES_MAX} lines in {WINDOW:?}; some are dropped")
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::Arc;

    use super::*;
    use crate::command::TrapClass;

    #[test]
    fn the_limit_of_lines_is_per_module_and_window() {
        let (log, now) = (GuestLog::new("balsa-0"), Instant::now());
        (1..=FIRST_DROPPED).for_each(|line| assert_eq!(log.count("loud", now), line));
        assert_eq!(log.count("quiet", now), 1);
        assert_eq!(log.count("loud", now + WINDOW), 1);
    }

    /// Where a subscriber writes to.
    #[derive(Clone, Default)]
    struct Kept(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Kept {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// The log at `level` while `act` runs.
    fn said(level: Level, act: impl FnOnce()) -> String {
        let kept = Kept::default();
        let writer = kept.clone();
        let subscriber = tracing_subscriber::fmt()
            .with_max_level(level)
            .with_ansi(false)
            .without_time()
            .with_writer(move || writer.clone())
            .finish();
        tracing::subscriber::with_default(subscriber, act);
        let bytes = kept.0.lock().clone();
        String::from_utf8(bytes).unwrap()
    }

    const CALL: Call<'static> = Call {
        module: "ledger",
        method: "/ledger.v1.Ledger/Transfer",
        index: 7,
        time_ms: 0,
        is_replicated: true,
    };

    #[test]
    fn a_line_names_node_module_method_and_index() {
        let said = said(Level::INFO, || {
            let log = GuestLog::new("balsa-1");
            log.line(CALL, 2, "low on funds");
            log.line(CALL, 4, "not logged");
        });
        let fields =
            r#"node="balsa-1" module="ledger" method="/ledger.v1.Ledger/Transfer" index=7"#;
        assert_eq!(said, format!(" WARN balsa::module: low on funds {fields}\n"));
    }

    #[test]
    fn lines_at_disabled_levels_do_not_count() {
        let log = GuestLog::new("balsa-1");
        said(Level::INFO, || (0..LINES_MAX).for_each(|_| log.line(CALL, 5, "")));
        assert!(log.windows.lock().is_empty());
    }

    #[test]
    fn dropped_lines_are_reported_once() {
        let said = said(Level::INFO, || {
            let log = GuestLog::new("balsa-1");
            (0..LINES_MAX + 100).for_each(|_| log.line(CALL, 3, "again"));
        });
        assert_eq!(said.lines().filter(|line| line.contains("again")).count(), 1_000);
        let dropped = "the module logged more than 1000 lines in 10s; some are dropped";
        assert_eq!(said.matches(dropped).count(), 1, "{said}");
    }

    #[test]
    fn a_call_that_was_close_to_its_limit_is_a_warning() {
        let result = CallResult {
            fuel_warning: Some("the call used 7 fuel".into()),
            ..CallResult::new(crate::testing::map(crate::testing::Rows::new()))
        };
        let said = said(Level::INFO, || GuestLog::new("balsa-1").finished(CALL, &result));
        assert!(said.starts_with(" WARN balsa::module: the call used 7 fuel node="), "{said}");
    }

    #[test]
    fn a_trap_is_logged_with_class_and_text() {
        let log = GuestLog::new("balsa-1");
        let state = crate::testing::map(crate::testing::Rows::new());
        let result = CallResult {
            outcome: Outcome::Trap(TrapClass::OutOfFuel),
            trap_detail: Some("panicked at src/lib.rs:7".into()),
            ..CallResult::new(state)
        };
        let said = said(Level::INFO, || log.finished(CALL, &result));
        let text = "ERROR balsa::module: the call used up its fuel: panicked at src/lib.rs:7 \
            node=\"balsa-1\" ";
        assert!(said.starts_with(text), "{said}");
    }
}
