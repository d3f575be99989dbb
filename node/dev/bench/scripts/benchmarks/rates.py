"""Puts, gets and watchers of the key/value store, against etcd and earlier releases."""

import argparse
import contextlib
import signal
import sys

from .clusters import CHECKPOINT_SECONDS, LARGE_VALUES, NODES, Cluster, turns
from .hosts import start_stores
from .report import Figures, Rounds, Tables, picture, spread, table, with_ratios

# Arguments of balsa-bench. Without --keys, there are 10 000.
MAIN = {
    "get-64": "load --puts 0 --in-flight 64",
    "get-1000": "load --puts 0 --in-flight 1000 --connections 10",
    "put-64": "load --in-flight 64",
    "put-1000": "load --in-flight 1000 --connections 10",
}
WATCHED = {"put-watched": "watch --connections 100 --watchers 10000"}
OTHERS = {
    "get-1": "load --puts 0 --in-flight 1",
    "get-16": "load --puts 0 --in-flight 16",
    "get-256": "load --puts 0 --in-flight 256 --connections 4",
    "get-stale": "load --puts 0 --stale",
    "get-all": "load --puts 0 --connections 3",
    "get-follower": "load --puts 0",
    "mixed": "load --puts 50",
    "put-1": "load --in-flight 1",
    "put-3": "load --in-flight 3 --connections 3",
    "put-16": "load --in-flight 16",
    "put-256": "load --in-flight 256 --connections 4",
    "put-all": "load --connections 3",
    "put-follower": "load",
    "put-500-connections": "load --in-flight 500 --connections 500",
    "stream-3": "load --in-flight 1000 --streams 3",
    "put-idle-watchers": "watch --connections 100 --watchers 10000 --idle",
    "watch-1": "watch --connections 100 --watchers 1 --keys 1 --in-flight 1",
    "watch-100": "watch --connections 100 --watchers 100 --keys 1 --in-flight 1",
    "watch-10000": "watch --connections 100 --watchers 10000 --keys 1 --in-flight 1",
    "get-100k": f"load --puts 0 {LARGE_VALUES}",
    "put-100k": f"load --in-flight 16 {LARGE_VALUES}",
}
MILLION = {
    "get-256-1M": "load --puts 0 --in-flight 256 --connections 4 --keys 1000000",
    "put-256-1M": "load --in-flight 256 --connections 4 --keys 1000000",
}


def compare(
    clusters: list[Cluster], loads: dict[str, str], args: argparse.Namespace, rounds: int
) -> Figures:
    """The clusters take turns at each of the loads that was asked for."""
    results: Rounds = {load: {} for load in loads if load in args.loads}
    for load, systems in results.items():
        is_large = load in MILLION
        for cluster in clusters:
            cluster.fill_for(load, 1_000_000 if is_large else 10_000)
        for cluster in turns(clusters, rounds):
            # With many keys, checkpoints matter: a turn includes one, and none of another turn.
            if is_large:
                clusters[0].settle(CHECKPOINT_SECONDS)
            seconds = args.long_seconds if is_large else args.seconds
            systems.setdefault(cluster.name, []).append(cluster.measure(load, loads[load], seconds))
    return with_ratios(results)


def main(args: argparse.Namespace) -> Figures:
    with contextlib.ExitStack() as stack:
        return compare(start_stores(stack, args, with_releases=True), MAIN, args, args.fine_rounds)


def main_tables(loads: Figures) -> Tables:
    return {"rates": table(loads), "performance.svg": picture("Requests per second", loads)}


def others(args: argparse.Namespace) -> Figures:
    with contextlib.ExitStack() as stack:
        return compare(start_stores(stack, args, with_releases=True), OTHERS, args, args.rounds)


def watched(args: argparse.Namespace) -> Figures:
    with contextlib.ExitStack() as stack:
        return compare(start_stores(stack, args), WATCHED, args, args.rounds)


def million(args: argparse.Namespace) -> Figures:
    with contextlib.ExitStack() as stack:
        return compare(start_stores(stack, args), MILLION, args, args.rounds)


def watcher_memory(cluster: Cluster) -> list[float]:
    """KiB of each node for one of its watchers, each of which waits for a key of its own."""
    before = cluster.memory()
    process = cluster.bench("watch", "--watchers=10000", "--connections=100", "--in-flight=1")
    after = cluster.memory()
    process.kill()
    if process.wait() != -signal.SIGKILL:
        sys.exit("error: balsa-bench failed")
    return [(mib - before[node]) * 1024 * len(NODES) / 10_000 for node, mib in enumerate(after)]


def memory(args: argparse.Namespace) -> Figures:
    figures = {}
    with contextlib.ExitStack() as stack:
        for cluster in start_stores(stack, args):
            figures[f"MiB of an empty node, {cluster.name}"] = spread(cluster.memory())
            figures[f"KiB for a watcher, {cluster.name}"] = spread(watcher_memory(cluster))
    return figures
