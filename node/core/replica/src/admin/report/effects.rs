//! Warnings about effects. Any client can read them, so they have only names and counts.

use balsa_engine::state_machine::View;
use balsa_protocol::admin::TargetStatus;
use balsa_protocol::command::EffectState::{Failed, Held, Waiting};
use balsa_protocol::limits::{OUTBOX_BYTES_MAX, UNKNOWN_EFFECTS_MAX};

use crate::leader::target_status;

/// An effect that has waited longer is late.
const LATE_MS: u64 = 60_000;

pub(super) fn warnings(view: &View) -> Vec<String> {
    let (targets, is_paused) = (target_status(view), view.are_effects_paused());
    // Each restore pauses, also that of a cluster which sends nothing.
    let pause = (is_paused && !targets.is_empty())
        .then(|| "effects are paused: nothing is sent until `balsa effects resume`".to_owned());
    let of = |target| warning(target, fill(view, target), is_paused);
    pause.into_iter().chain(targets.iter().filter_map(of)).collect()
}

/// The used part of the nearer limit: that of effects, or that of bytes.
#[expect(clippy::cast_precision_loss, reason = "the numbers are below 2^53")]
pub(super) fn fill(view: &View, target: &TargetStatus) -> f64 {
    if target.max_waiting == 0 {
        return 0.0;
    }
    let outbox = view.outbox(&target.name);
    let queues = [Waiting, Held, Failed].map(|state| outbox.queue(state));
    let count: u64 = queues.iter().map(|queue| queue.count).sum();
    let bytes: u64 = queues.iter().map(|queue| queue.bytes).sum();
    (count as f64 / target.max_waiting as f64).max(bytes as f64 / OUTBOX_BYTES_MAX as f64)
}

fn warning(target: &TargetStatus, fill: f64, is_paused: bool) -> Option<String> {
    let TargetStatus { name, waiting, held, failed, unknown, oldest_ms, max_waiting, .. } = target;
    let (failed, held, in_doubt) = (failed - unknown, held - target.in_doubt, target.in_doubt);
    let cap = if *unknown >= UNKNOWN_EFFECTS_MAX { " (only the newest are kept)" } else { "" };
    let troubles = [
        (*max_waiting == 0 && *waiting > 0, "it is not in balsa.toml, so nothing is sent".into()),
        (fill >= 0.8, format!("its outbox is {:.0} % full", fill * 100.0)),
        (
            *oldest_ms > LATE_MS && !is_paused,
            format!("an effect has waited {} s", oldest_ms / 1000),
        ),
        (held > 0, format!("{held} held")),
        (in_doubt > 0, format!("{in_doubt} held that may have been sent before the restore")),
        (failed > 0, format!("{failed} failed")),
        (*unknown > 0, format!("{unknown} unknown{cap}")),
    ];
    let found: Vec<_> = troubles.into_iter().filter_map(|(is, text)| is.then_some(text)).collect();
    (!found.is_empty())
        .then(|| format!("target {name}: {}; see `balsa effects list`", found.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_target_in_trouble_has_a_warning() {
        let (name, oldest_ms) = ("mail".to_owned(), LATE_MS);
        let well = TargetStatus { name, waiting: 7, max_waiting: 10, oldest_ms, ..<_>::default() };
        assert_eq!(warning(&well, 0.7, false), None);
        let late = TargetStatus { oldest_ms: 61_000, ..well.clone() };
        assert_eq!(warning(&late, 0.7, true), None, "the pause has a warning of its own");
        assert_eq!(
            warning(&TargetStatus { held: 1, failed: 2, ..late }, 1.0, false).unwrap(),
            "target mail: its outbox is 100 % full, an effect has waited 61 s, 1 held, 2 failed; \
             see `balsa effects list`"
        );
        let capped = TargetStatus { failed: 10_001, unknown: 10_000, ..well.clone() };
        let capped = warning(&capped, 0.0, false).unwrap();
        assert!(
            capped.contains(": 1 failed, 10000 unknown (only the newest are kept)"),
            "{capped}"
        );
        let removed = warning(&TargetStatus { max_waiting: 0, ..well }, 0.0, false).unwrap();
        assert!(removed.contains("not in balsa.toml"), "{removed}");
    }
}
