"""From `kill -9` of the leader to the next acknowledged put; see node/dev/bench/src/failover.rs."""

import argparse
import contextlib
import os
import signal
import sys
import time
from subprocess import PIPE, Popen

from .clusters import NODES, Cluster, output, start_balsa, start_etcd
from .report import Figures, spread


def seconds(cluster: Cluster) -> float:
    """Kills the leader, which stays dead."""
    output(cluster.bench("load", "--in-flight=1", "--duration=1s"))
    leader = cluster.leader()
    pid = int(cluster.process(leader).name)
    survivors = cluster.endpoints(node for node in NODES if node != leader)
    command = ["balsa-bench", "failover", "--endpoints", survivors, "--connections=2"]
    with Popen([*command, *cluster.options], stdin=PIPE, stdout=PIPE, text=True) as client:
        assert client.stdin and client.stdout
        client.stdout.readline()
        if cluster.leader() != leader:
            sys.exit(f"error: the leader of {cluster.name} changed before it was killed")
        killed = time.monotonic()
        os.kill(pid, signal.SIGKILL)
        client.stdin.close()
        if not client.stdout.readline():
            sys.exit("error: balsa-bench failed")
        return time.monotonic() - killed


def measure(args: argparse.Namespace) -> Figures:
    times: dict[str, list[float]] = {"Balsa": [], "etcd": []}
    for _ in range(args.rounds):
        with contextlib.ExitStack() as stack:
            times["Balsa"].append(seconds(start_balsa(stack, "--no-restart")))
        with contextlib.ExitStack() as stack:
            if "etcd" in args.against and (etcd := start_etcd(stack)):
                times["etcd"].append(seconds(etcd))
    title = "s from `kill -9` of the leader until a put succeeds"
    return {f"{title}, {name}": spread(each) for name, each in times.items() if each}
