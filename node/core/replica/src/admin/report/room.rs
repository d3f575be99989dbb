//! Warnings that come before a limit refuses commands.

use balsa_engine::state_machine::View;

/// As in the alert.
const QUOTA_PERCENT: u128 = 80;
/// As in the alert.
const FORECAST_MINUTES: u64 = 12 * 60;

pub(super) fn warnings(view: &View) -> Vec<String> {
    let quotas = view.registry().iter().filter_map(|(name, active)| {
        let max_bytes = active.limits.max_bytes?;
        let percent = nearly_full(view.usage(name).ok()??.bytes, max_bytes, QUOTA_PERCENT)?;
        Some(format!(
            "module {name} uses {percent} % of its quota; delete something, or raise its max_bytes"
        ))
    });
    quotas.chain(opaque_keys(view)).collect()
}

fn opaque_keys(view: &View) -> Option<String> {
    let full_in_ms = view.progress().opaque_keys(view.limits())?.full_in_ms?;
    let when = match full_in_ms.div_ceil(60_000) {
        0 => "is full, so the callers that use most of it cannot use new ones".to_owned(),
        minutes @ ..120 => format!("will be full in about {minutes} min"),
        minutes @ ..=FORECAST_MINUTES => format!("will be full in about {} h", minutes / 60),
        _ => return None,
    };
    Some(format!(
        "the room for idempotency keys that are no UUIDv7 {when}; let clients use UUIDv7 keys, \
         enlarge the volumes, or shorten limits.idempotency_keep_ms"
    ))
}

/// The percentage, if it deserves a warning.
fn nearly_full(used: u64, limit: u64, from_percent: u128) -> Option<u128> {
    (u128::from(used) * 100).checked_div(limit.into()).filter(|percent| *percent >= from_percent)
}
