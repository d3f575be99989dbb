"""A cluster that archives itself, encrypted, against one that does not."""

import argparse
import contextlib
import json
import re
import statistics
import sys
import time
from pathlib import Path

from .clusters import NODES, OTHER_PORT, Balsa, Cluster, run, scratch, started
from .report import Figures, markdown, number, spread, with_range
from .transfers import IN_FLIGHT, Ledger

RATE, MEMORY = "archive", "archive-memory-2M"
# Nobody has its private key.
RECIPIENT = "age1vyw4epkgtc8egp50hs0lyw57tt8k0svvpjdzr2pyrh3vtcwwnyks8qafph"
# That of k8s/base.
CACHE = "64 MiB"
KEYS = (200_000, 2_000_000)


def begin_archive(stack: contextlib.ExitStack, cluster: Cluster, args: argparse.Namespace) -> None:
    """Restarts a cluster with a new archive."""
    place = Path(scratch(stack)).resolve()
    url = f"{args.archive}/{place.name}" if args.archive else str(place)
    cluster.stop()
    config = Path(cluster.directory, "balsa.toml")
    rest = config.read_text().partition("\n[archive]")[0]
    config.write_text(f'{rest}\n[archive]\nurl = {json.dumps(url)}\nencrypt_to = ["{RECIPIENT}"]\n')
    # It must stop before its archive is deleted.
    stack.callback(cluster.stop)
    cluster.start()
    wait_archived(cluster)


def wait_archived(cluster: Cluster) -> None:
    """Waits until the archive can restore the present."""
    now_ms = time.time() * 1000
    while True:
        status = json.loads(run("balsa", "--endpoints", cluster.endpoints(), "status", "-o=json"))
        archive = status.get("archive") or {}
        if archive.get("error") or archive.get("gap"):
            sys.exit(f"error: the archive does not keep up: {archive}")
        if int(archive.get("restorable_ms") or 0) >= now_ms:
            return
        time.sleep(0.2)


def rate(args: argparse.Namespace) -> Figures:
    with contextlib.ExitStack() as stack:
        plain, archived = Balsa(scratch(stack)), Balsa(scratch(stack), OTHER_PORT)
        for cluster in (plain, archived):
            started(stack, cluster, "--module", args.ledger)
        begin_archive(stack, archived, args)
        ledgers = [Ledger(cluster, args.accounts) for cluster in (plain, archived)]
        rounds: list[list[Figures]] = [[], []]
        for at in range(args.rounds):
            for which in (0, 1)[:: (-1) ** at]:
                ledger = ledgers[which]
                rounds[which].append(ledger.measure(RATE, 0, IN_FLIGHT, args.long_seconds))
                ledger.cluster.settle(0)
        wait_archived(archived)
    results = {}
    for figure, title in [("per_second", "transfers/s"), ("cpu_us", "µs of CPU for a transfer")]:
        old, new = ([each[figure] for each in some] for some in rounds)
        results[figure] = spread(one / other for one, other in zip(new, old, strict=True))
        both = " / ".join(number(statistics.median(some)) for some in (new, old))
        print(f"{title} with an archive / without: {both}, {with_range(results[figure], 2)}")
    return results


def peak_mib(cluster: Cluster, node: int) -> float:
    status = (cluster.process(node) / "status").read_text()
    return int(re.findall(r"VmHWM:\s*(\d+)", status)[0]) / 1024


def memory(args: argparse.Namespace) -> Figures:
    """The peak from a start until the first backup is archived."""
    results = {}
    with contextlib.ExitStack() as stack:
        cluster = Balsa(scratch(stack))
        cluster.env["BALSA_STORAGE__CACHE_BYTES"] = CACHE
        started(stack, cluster)
        for keys in KEYS:
            cluster.fill(keys)
            begin_archive(stack, cluster, args)
            peaks = [peak_mib(cluster, node) for node in NODES]
            results[number(keys)] = [peaks.pop(cluster.leader()), max(peaks)]
    rows = [[keys, *map(number, peaks)] for keys, peaks in results.items()]
    print(markdown([["keys", "MiB of the node that archives", "of the others"], *rows]))
    return results
