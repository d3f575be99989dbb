"""Ten million keys, against a cluster with a tenth of them, and against etcd.

The clusters of Balsa take turns. etcd runs after them, so that it has the memory and the disk.
"""

import argparse
import contextlib
import time
from collections.abc import Iterator

from .clusters import CHECKPOINT_SECONDS, OTHER_PORT, Cluster, start_balsa, start_etcd
from .report import Figures, Rounds, Tables, listing, spread, table, with_ratios

# Percentages of puts.
LOADS = {"get-256-10M": 0, "put-256-10M": 100}
# etcd keeps this many entries in memory. With its default, those would be all batches of `fill`.
ETCD_FLAG = "--snapshot-count=10000"


def take_turns(clusters: dict[str, Cluster], args: argparse.Namespace, results: Rounds) -> Figures:
    """Adds to `results`, and returns the sizes of the nodes afterwards."""
    pause = min(args.long_seconds, CHECKPOINT_SECONDS)
    time.sleep(pause)
    for cluster in clusters.values():
        cluster.settle(0)
    for load, systems in results.items():
        options = f"load --puts={LOADS[load]} --in-flight=256 --connections=4"
        for _ in range(args.rounds):
            for name, cluster in clusters.items():
                title, keys = f"{load} with {cluster.keys} keys", f"--keys={cluster.keys}"
                figures = cluster.measure(title, f"{options} {keys}", args.long_seconds)
                systems.setdefault(name, []).append(figures)
                if LOADS[load] and len(clusters) > 1:
                    cluster.settle(pause)
    return {
        f"MiB of {what} of a node, {name}": spread(sizes)
        for name, cluster in clusters.items()
        for what, sizes in [("memory", cluster.memory()), ("disk", cluster.disk())]
    }


def measure(args: argparse.Namespace) -> Iterator[Figures]:
    results: Rounds = {load: {} for load in LOADS if load in args.loads}
    with contextlib.ExitStack() as stack:
        large, small = start_balsa(stack), start_balsa(stack, port=OTHER_PORT)
        small.fill(max(args.large_keys // 10, 1))
        large.fill(args.large_keys)
        sizes = take_turns({"Balsa": large, "Balsa, a tenth": small}, args, results)
    # The machine may be too small for etcd.
    yield {"loads": with_ratios(results), "mib": sizes}
    with contextlib.ExitStack() as stack:
        if "etcd" in args.against and (etcd := start_etcd(stack, ETCD_FLAG)):
            etcd.fill(args.large_keys)
            sizes |= take_turns({"etcd": etcd}, args, results)
    yield {"loads": with_ratios(results), "mib": sizes}


def tables(figures: Figures) -> Tables:
    return {"large": f"{table(figures['loads'])}\n\n{listing(figures['mib'])}"}
