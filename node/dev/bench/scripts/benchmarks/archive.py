"""A cluster that archives itself, encrypted, against one that does not."""

import argparse
import contextlib
import json
import sys
import time
from pathlib import Path

from rig import tries

from .clusters import OTHER_PORT, SMALL_CACHE, Balsa, Cluster, run, scratch, started, turns
from .report import Figures, Tables, markdown, number, with_ratios
from .transfers import IN_FLIGHT, Ledger

RATE, MEMORY = "archive", "archive-memory-2M"
# Nobody has its private key.
RECIPIENT = "age1vyw4epkgtc8egp50hs0lyw57tt8k0svvpjdzr2pyrh3vtcwwnyks8qafph"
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
    for _ in tries("the archive has the present", 600):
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
        plain.name = "without an archive"
        ledgers = [Ledger(cluster, args.accounts) for cluster in (archived, plain)]
        rounds: dict[str, list[Figures]] = {ledger.name: [] for ledger in ledgers}
        for ledger in turns(ledgers, args.rounds):
            rounds[ledger.name].append(ledger.measure(RATE, 0, IN_FLIGHT, args.long_seconds))
            ledger.cluster.settle(0)
        wait_archived(archived)
    return with_ratios({RATE: rounds})


def memory(args: argparse.Namespace) -> Figures:
    """The peak from a start until the first backup is archived."""
    results = {}
    with contextlib.ExitStack() as stack:
        cluster = Balsa(scratch(stack))
        cluster.env["BALSA_STORAGE__CACHE_BYTES"] = SMALL_CACHE
        started(stack, cluster)
        for keys in KEYS:
            cluster.fill(keys)
            begin_archive(stack, cluster, args)
            peaks = cluster.peak_memory()
            results[number(keys)] = [peaks.pop(cluster.leader()), max(peaks)]
    return results


def memory_tables(results: Figures) -> Tables:
    rows = [[keys, *map(number, peaks)] for keys, peaks in results.items()]
    head = ["keys", "MiB of the node that archives", "of the others"]
    return {"archive-memory": markdown([head, *rows])}
