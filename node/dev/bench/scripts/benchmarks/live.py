"""Puts beside idle live queries against puts alone, by turns in one cluster."""

import argparse
import contextlib
import sys
from collections.abc import Iterator

from .clusters import Cluster, say, start_balsa
from .report import Figures, spread

QUERIES = 10_000


@contextlib.contextmanager
def idle_queries(cluster: Cluster) -> Iterator[None]:
    """Holds live queries open on all nodes; see node/dev/bench/src/live.rs."""
    process = cluster.bench("live", f"--queries={QUERIES}", "--connections=102", on_all=True)
    yield
    if process.poll() is not None:
        sys.exit("error: balsa-bench failed")
    process.kill()
    process.wait()
    # Nodes drop the streams within a second.
    cluster.settle(1)


def measure(args: argparse.Namespace) -> Figures:
    with contextlib.ExitStack() as stack:
        cluster = start_balsa(stack)
        say(f"puts with and without {QUERIES} idle live queries")
        cluster.settle(1)
        before = cluster.memory()
        with idle_queries(cluster):
            grown = [mib - before[node] for node, mib in enumerate(cluster.memory())]
        cluster.fill(QUERIES)
        alone, beside = [], []
        for _ in range(args.fine_rounds):
            alone.append(cluster.measure("put-64", "load", args.seconds)["per_second"])
            with idle_queries(cluster):
                beside.append(cluster.measure("put-64", "load", args.seconds)["per_second"])
    return {
        "puts/s alone": spread(alone),
        "puts/s beside live queries": spread(beside),
        "% of the rate alone": spread([100 * a / b for a, b in zip(beside, alone, strict=True)]),
        "KiB for a live query": spread([mib * 1024 * len(grown) / QUERIES for mib in grown]),
    }
