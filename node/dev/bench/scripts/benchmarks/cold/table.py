"""The figures of a part, with a column for each load and side."""

from ..report import Figures, markdown, number

# Titles and decimal places.
ROWS = {
    "rows": ("keys or accounts", 0),
    "state_mib": ("state, MiB", 0),
    "per_second": ("calls/s", 0),
    "ratio": ("Balsa's ratio", 2),
    "p50_ms": ("median, ms", 1),
    "p99_ms": ("p99, ms", 1),
    "p999_ms": ("p99.9, ms", 1),
    "max_ms": ("slowest, ms", 1),
    "tail": ("p99.9 / median", 1),
    "errors": ("errors", 0),
    "read_kb": ("KB read for a call", 1),
    "checkpoints": ("checkpoints", 0),
    "slow_syncs": ("syncs of the log above 250 ms", 0),
    "before_per_second": ("gets/s before", 0),
    "after_per_second": ("gets/s after", 0),
    "before_mib": ("MiB read before", 1),
    "after_mib": ("MiB read after", 1),
    "backup_s": ("backup, s", 1),
    "restart_s": ("killed, until caught up, s", 1),
    "wiped_s": ("wiped, until caught up, s", 1),
    "restore_s": ("restore, until ready, s", 1),
    "replayed": ("entries replayed", 0),
    "peak_mib": ("peak resident MiB", 0),
    "kills": ("kills for lack of memory", 0),
}


def table(loads: dict[str, dict[str, Figures]]) -> str:
    columns = {}
    for load, sides in loads.items():
        ours = sides.get("balsa", {}).get("per_second")
        for side, figures in sides.items():
            has_ratio = ours and side != "balsa" and "per_second" in figures
            ratio = {"ratio": ours / figures["per_second"]} if has_ratio else {}
            mark = " (FAILED)" if "failure" in figures else ""
            columns[f"{load}, {side}{mark}"] = figures | ratio
    rows = [["", *columns]]
    for name, (title, digits) in ROWS.items():
        cells = [number(each[name], digits) if name in each else "" for each in columns.values()]
        if any(cells):
            rows.append([title, *cells])
    return markdown(rows)
