"""What is measured on nodes that have just started, with nothing in their caches."""

import argparse
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from ..clusters import run
from ..report import Figures
from ..transfers import IN_FLIGHT
from . import disks, states
from .nodes import APPLIED, CHECKPOINTS, Nodes


def rate(nodes: Nodes, load: str, args: argparse.Namespace) -> Iterator[Figures]:
    nodes.measure(load, args.warmup)
    yield nodes.measure(load, args.seconds)


def slow_syncs(nodes: Nodes, node: int) -> float:
    """These stop all commands, however even the checkpoints are."""
    fast = nodes.metric(node, 'balsa_log_fsync_seconds_bucket{le="0.25"}')
    return nodes.metric(node, "balsa_log_fsync_seconds_count") - fast


def tail(nodes: Nodes, load: str, args: argparse.Namespace) -> Iterator[Figures]:
    leader = nodes.leader()
    warmup = nodes.begin(load)
    before = nodes.metric(leader, CHECKPOINTS)
    time.sleep(args.warmup)
    nodes.wait("a checkpoint", lambda: nodes.metric(leader, CHECKPOINTS) > before)
    nodes.end(warmup)
    earlier = slow_syncs(nodes, leader)
    figures = nodes.measure(load, args.seconds)
    figures["slow_syncs"] = slow_syncs(nodes, leader) - earlier
    yield figures | {"tail": figures["p999_ms"] / figures["p50_ms"]}


def backup(nodes: Nodes, load: str, args: argparse.Namespace) -> Iterator[Figures]:
    def gets(when: str) -> Figures:
        # With the first second, which balsa-bench leaves out of its rate.
        before = nodes.groups.read_bytes()
        figures = nodes.measure(load, min(args.seconds, 5))
        mib = (nodes.groups.read_bytes() - before) / 2**20
        return {f"{when}_per_second": figures["per_second"], f"{when}_mib": mib}

    # Until each page has been used many times.
    calls = 0
    while calls < 2 * states.rows_in("keys", args.hot_mib):
        calls += nodes.measure(load, args.warmup)["answered"]
    yield gets("before")
    begin = time.monotonic()
    subprocess.run(nodes.as_client("backup", "-"), check=True, stdout=subprocess.DEVNULL)
    yield {"backup_s": time.monotonic() - begin}
    yield gets("after")


def catch_up(nodes: Nodes, node: int) -> float:
    """Seconds until a node is ready, and has applied all that was committed by then."""
    begin = time.monotonic()
    nodes.join(node)
    index = nodes.metric(nodes.leader(), "balsa_raft_committed_index")
    nodes.wait("a node has caught up", lambda: nodes.metric(node, APPLIED) >= index)
    return time.monotonic() - begin


def rejoin(nodes: Nodes, load: str, args: argparse.Namespace) -> Iterator[Figures]:
    follower = (nodes.leader() + 1) % len(nodes.nodes)
    process = nodes.begin(load)
    time.sleep(args.seconds)
    nodes.kill(follower)
    disks.forget(nodes.data(follower))
    yield {"restart_s": catch_up(nodes, follower)}
    nodes.wipe(follower)
    yield {"wiped_s": catch_up(nodes, follower)}
    yield nodes.end(process)


def entries_after_backup(archive: Path) -> int:
    first = max(int(file.name.split("-")[0]) for file in archive.rglob("*.backup"))
    last = max(int(file.name.split("-")[1]) for file in archive.rglob("*.log"))
    return last - first


def restore(nodes: Nodes, load: str, args: argparse.Namespace) -> Iterator[Figures]:
    archive = disks.directory(nodes.stack)
    process = nodes.begin(load)
    begin = time.monotonic()
    command = nodes.as_client("backup", f"--follow={archive}")
    archiver = nodes.spawn(command, subprocess.DEVNULL)
    nodes.wait("a backup", lambda: archiver.poll() is not None or any(archive.rglob("*.backup")))
    yield {"backup_s": time.monotonic() - begin}
    time.sleep(args.seconds)
    yield nodes.end(process)
    if archiver.poll() is not None:
        sys.exit("error: `balsa backup --follow` has ended")
    archiver.terminate()
    archiver.wait()
    nodes.wipe(0)
    disks.forget(archive)
    begin = time.monotonic()
    run(*nodes.as_node(0, "restore", str(archive)))
    nodes.join(0)
    yield {"restore_s": time.monotonic() - begin, "replayed": entries_after_backup(archive)}


@dataclass
class Part:
    title: str
    # What it yields is kept if a later step fails.
    measure: Callable[[Nodes, str, argparse.Namespace], Iterator[Figures]]
    loads: list[str]
    disk: str = "plain"
    in_flight: int = 256
    nodes: int | None = None


PARTS = {
    "random": Part("Random calls", rate, list(states.LOADS), disk="slow"),
    "postgres": Part("Against PostgreSQL", rate, ["transfers"], in_flight=IN_FLIGHT),
    "tail": Part("Waiting for checkpoints", tail, ["puts"]),
    "backup": Part("Hot keys before and after a backup", backup, ["gets"]),
    "rejoin": Part("A follower is killed, and then wiped", rejoin, ["puts"], nodes=3),
    "restore": Part("An archive is written under load, and restored", restore, ["puts"], nodes=1),
}
