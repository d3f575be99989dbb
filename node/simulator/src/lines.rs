//! Reads what the nodes log: counts rare paths, and checks what only a node can tell.

use std::fmt::{Debug, Write};

use parking_lot::Mutex;
use tracing::field::Field;
use tracing::{Event, Metadata, Subscriber};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;

use crate::kernel::{self, NODES_MAX, WORLD};
use crate::report::{self, count, fail};

/// Rare paths of a node, each with the start of the line that it logs there.
pub(crate) const PATHS: &[(&str, &str)] = &[
    ("election won", LEADS),
    ("election without a timeout", "a majority misses the leader"),
    ("leadership transferred", "transferring leadership"),
    ("stuck leader hands over", "this node has given up its leadership"),
    ("leader with late answers hands over", "transferring leadership: a majority answers too late"),
    ("unreachable leader hands over", "a majority of the voters cannot connect"),
    ("disk found to hang", "this node is not ready"),
    ("clock found wrong", "this machine's clock is more than"),
    ("log trimmed", "trimming the log"),
    ("torn write truncated", "truncated a torn write"),
    ("lost end of a log regained", REGAINED),
    ("log failed", "the log failed"),
    ("snapshot sent", "sending a snapshot"),
    ("state healed", "healed: "),
    ("growth refused", "a member's disk is full"),
    ("learner admitted", "admitted as a learner"),
    ("learner promoted", "promoted to voter"),
    ("voter removed", "removed; it was a voter"),
    ("joint membership completed", "completing an interrupted membership change"),
];
const LEADS: &str = "this node leads";
/// A node logs this only if the states of nodes differ.
const DIVERGED: [&str; 2] = ["this node fences itself", "these nodes' states differ"];

const UPGRADED: &str = "all members know a new version";
const RECEIVES: &str = "receiving a snapshot";
const SHORT: &str = "the log has lost synced records";
const LACKS: &str = "the disk has lost the end of the log";
const REGAINED: &str = "the log is complete again";
const OPENED: &str = "opened the log and the state applied=";

struct Known {
    leader: usize,
    has_new_version: bool,
    /// Whether each node may have installed a snapshot, or lost the end of its log, since it last
    /// started with a complete log.
    may_be_ahead: [bool; NODES_MAX],
    lacks_entries: [bool; NODES_MAX],
}

static KNOWN: Mutex<Known> = Mutex::new(Known {
    leader: 0,
    has_new_version: false,
    may_be_ahead: [false; NODES_MAX],
    lacks_entries: [false; NODES_MAX],
});

/// Reads the lines of all nodes from now on, and prints those of `shown`.
pub(crate) fn read(shown: Targets) {
    let up_to =
        |level| Targets::new().with_default(level).with_target("openraft", LevelFilter::OFF);
    // openraft's own lines are shown only if they are asked for by name.
    let shown = up_to(shown.default_level().unwrap_or(LevelFilter::OFF)).with_targets(shown);
    tracing_subscriber::registry().with(Lines { counted: up_to(LevelFilter::INFO), shown }).init();
}

/// The node that has last won an election.
pub(crate) fn leader() -> usize {
    KNOWN.lock().leader
}

/// Whether the cluster is known to use the newest apply version. A new one begins with an older
/// one.
pub(crate) fn has_new_version() -> bool {
    KNOWN.lock().has_new_version
}

/// Whether a node waits for entries that its disk has lost.
pub(crate) fn lacks_entries(node: usize) -> bool {
    KNOWN.lock().lacks_entries[node]
}

fn check(node: usize, line: &str) {
    for (name, _) in PATHS.iter().filter(|(_, start)| line.starts_with(start)) {
        count("paths", name);
    }
    if line.starts_with("an answer is held") {
        count("effects", "answer held");
    }
    if DIVERGED.iter().any(|start| line.starts_with(start)) {
        fail(line);
    }
    let mut known = KNOWN.lock();
    if line.starts_with(LEADS) {
        known.leader = node;
    }
    known.has_new_version |= line.starts_with(UPGRADED);
    known.may_be_ahead[node] |= line.starts_with(RECEIVES) || line.starts_with(SHORT);
    known.lacks_entries[node] &= !line.starts_with(REGAINED) && !line.starts_with("starting name=");
    known.lacks_entries[node] |= line.starts_with(LACKS);
    if let Some((applied, last)) = line.strip_prefix(OPENED).and_then(|it| it.split_once(" last="))
    {
        let [applied, last] = [applied, last].map(|it| it.parse::<u64>().expect("it is an index"));
        if applied > last && !known.may_be_ahead[node] {
            fail(format!("the state has entry {applied}, but the log was synced up to {last}"));
        }
        known.may_be_ahead[node] = applied > last;
        count("checks", "log synced before the state");
    }
}

/// The message of an event, and then its fields.
fn text(event: &Event<'_>) -> String {
    let (mut message, mut fields) = (String::new(), String::new());
    event.record(&mut |field: &Field, value: &dyn Debug| {
        let _ = match field.name() {
            "message" => write!(message, "{value:?}"),
            name => write!(fields, " {name}={value:?}"),
        };
    });
    message + &fields
}

struct Lines {
    counted: Targets,
    shown: Targets,
}

fn has(targets: &Targets, line: &Metadata<'_>) -> bool {
    targets.would_enable(line.target(), line.level())
}

impl<S: Subscriber> Layer<S> for Lines {
    fn enabled(&self, line: &Metadata<'_>, _: Context<'_, S>) -> bool {
        line.is_event() && (has(&self.counted, line) || has(&self.shown, line))
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let (text, (now, host, _)) = (kernel::unsimulated(|| text(event)), kernel::position());
        if has(&self.shown, event.metadata()) {
            let host = if host == WORLD { "world ".into() } else { format!("node {host}") };
            let (seconds, level) = (now.as_secs_f64(), event.metadata().level());
            kernel::unsimulated(|| eprintln!("{seconds:11.6} {host} {level:5} {text}"));
        }
        if has(&self.counted, event.metadata()) {
            report::trace(&text);
            if host != WORLD {
                check(host, &text);
            }
        }
    }
}
