//! What the nodes log. It is a part of the trace, and is printed on request.

use std::fmt::{Debug, Write};

use tracing::field::Field;
use tracing::{Event, Metadata, Subscriber};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;

use crate::kernel::{self, WORLD};
use crate::report;

/// Reads the lines of all nodes from now on, and prints those of `shown`.
pub(crate) fn read(shown: Targets) {
    let up_to =
        |level| Targets::new().with_default(level).with_target("openraft", LevelFilter::OFF);
    // openraft's own lines are shown only if they are asked for by name.
    let shown = up_to(shown.default_level().unwrap_or(LevelFilter::OFF)).with_targets(shown);
    tracing_subscriber::registry().with(Lines { counted: up_to(LevelFilter::INFO), shown }).init();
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
        }
    }
}
