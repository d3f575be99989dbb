"""Puts on a state above the cache but within memory, against a small state and earlier releases."""

import argparse
import contextlib
import ctypes
import mmap
import os
from collections.abc import Iterator
from pathlib import Path

from . import hosts
from .clusters import CHECKPOINT_SECONDS, SMALL_CACHE, Cluster, say, started, turns
from .report import Figures, markdown, number, ratios, spreads, with_range

LOAD = "put-256-2M"
PUTS = "load --idempotency-keys --in-flight=256 --connections=4"
FEW_KEYS = 10_000
# Linux cuts longer advice down to a size that is at least this, by default.
ADVICE_BYTES = 128 << 10


@contextlib.contextmanager
def in_memory(path: Path) -> Iterator[None]:
    """Locks a file in the kernel's cache, since some machines drop its pages within seconds."""
    with path.open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapping:
        # Reading the file would bring it back in large folios, which make writes slower.
        for offset in range(0, len(mapping), ADVICE_BYTES):
            os.posix_fadvise(file.fileno(), offset, ADVICE_BYTES, os.POSIX_FADV_WILLNEED)
        mapping.madvise(mmap.MADV_RANDOM)
        start = ctypes.addressof(ctypes.c_char.from_buffer(mapping))
        if ctypes.CDLL(None).mlock(ctypes.c_void_p(start), ctypes.c_size_t(len(mapping))) != 0:
            say(f"warning: {path} cannot be locked in memory; raise `ulimit -l`")
        yield


def one_round(cluster: Cluster, args: argparse.Namespace) -> Figures:
    with contextlib.ExitStack() as stack:
        for path in Path(cluster.directory).glob("*/state/state.redb"):
            stack.enter_context(in_memory(path))
        cluster.settle(0)
        few = cluster.measure("few keys", f"{PUTS} --keys={FEW_KEYS}", args.seconds)
        many = cluster.measure(LOAD, f"{PUTS} --keys={cluster.keys}", 2 * args.long_seconds)
        cluster.settle(min(args.long_seconds, CHECKPOINT_SECONDS))
    return many | {"share": many["per_second"] / few["per_second"]}


def measure(args: argparse.Namespace) -> Figures:
    rounds: dict[str, list[Figures]] = {}
    with contextlib.ExitStack() as stack:
        clusters = []
        for at, (name, binary) in enumerate([("Balsa", "balsa"), *args.release]):
            cluster = hosts.balsa(stack, args, at, name, str(binary))
            cluster.env["BALSA_STORAGE__CACHE_BYTES"] = SMALL_CACHE
            clusters.append(started(stack, cluster))
            cluster.fill(args.middle_keys)
        for cluster in turns(clusters, args.rounds):
            rounds.setdefault(cluster.name, []).append(one_round(cluster, args))
    return {
        name: spreads(own) | {"ratio": ratios(rounds["Balsa"], own, "per_second")}
        for name, own in rounds.items()
    }


def tables(systems: Figures) -> str:
    rows = [["system", "per second", "ratio", "÷ few keys", "p50, ms", "p99.9, ms", "stall, ms"]]
    for name, row in systems.items():
        ratio = "" if name == "Balsa" else with_range(row["ratio"], 2)
        times = [number(row[figure]["median"]) for figure in ("p50_ms", "p999_ms")]
        rates = [with_range(row["per_second"]), ratio, number(row["share"]["median"], 2)]
        rows.append([name, *rates, *times, number(row["stall_ms"]["max"])])
    return markdown(rows)
