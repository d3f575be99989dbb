"""Puts with idempotency keys against puts without; see node/dev/bench/src/keys.rs."""

import argparse
import contextlib
import itertools
import json

from .clusters import OTHER_PORT, output, say, start_balsa
from .report import Figures, Tables, markdown, number

WINDOW_SECONDS = 20
KINDS = ("with", "without")


def total(turns: list[Figures], kind: str, figure: str) -> float:
    return float(sum(turn[kind][figure] for turn in turns))


def windows(turns: list[Figures]) -> list[Figures]:
    """Both rates and their ratio, for the turns that began in each window."""
    rows = []
    for at, group in itertools.groupby(turns, lambda turn: turn["at"] // WINDOW_SECONDS):
        some = list(group)
        row = {kind: total(some, kind, "puts") / total(some, kind, "seconds") for kind in KINDS}
        row["errors"] = sum(total(some, kind, "errors") for kind in KINDS)
        rows.append({"from": at * WINDOW_SECONDS, **row, "ratio": row["with"] / row["without"]})
    return rows


def measure(args: argparse.Namespace) -> Figures:
    with contextlib.ExitStack() as stack:
        keyed, plain = start_balsa(stack), start_balsa(stack, port=OTHER_PORT)
        clusters = {"with": keyed, "without": plain}
        say(f"puts with and without idempotency keys, for {args.keys_seconds} s")
        process = keyed.bench(
            *("keys", "--in-flight=256", "--connections=4", f"--duration={args.keys_seconds}s"),
            f"--baseline={plain.endpoints([plain.leader()])}",
        )
        before = {kind: cluster.cpu_seconds() for kind, cluster in clusters.items()}
        turns = json.loads(output(process))
        cpu = {
            kind: (cluster.cpu_seconds() - before[kind]) / total(turns, kind, "puts") * 1e6
            for kind, cluster in clusters.items()
        }
        memory = {kind: max(cluster.memory()) for kind, cluster in clusters.items()}
    return {"windows": windows(turns), "cpu_us": cpu, "memory_mib": memory}


def tables(figures: Figures) -> Tables:
    cells = [["from second", "puts/s with keys", "without", "errors", "ratio"]]
    for row in figures["windows"]:
        cells.append([*(number(row[key]) for key in ("from", *KINDS, "errors"))])
        cells[-1].append(number(row["ratio"], 2))
    costs = [["keys", "CPU, µs", "MiB of a node"]]
    for kind in KINDS:
        costs.append([kind, number(figures["cpu_us"][kind]), number(figures["memory_mib"][kind])])
    return {"keys": f"{markdown(cells)}\n\n{markdown(costs)}"}
