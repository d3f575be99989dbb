"""Three equal machines for the servers of one system, and what those use during a load."""

import contextlib
import json
import os
import select
import statistics
import subprocess
import time
from pathlib import Path

from rig import Command

from ..clusters import output
from ..report import Figures
from .limits import Limit
from .network import Host

# Between two measurements of the round trip.
PROBE_SECONDS = 0.1


def idle_seconds() -> float:
    """The average of the cores that this process may use. A core that waits for a disk is idle."""
    cores = {f"cpu{core}" for core in os.sched_getaffinity(0)}
    lines = map(str.split, Path("/proc/stat").read_text().splitlines())
    ticks = [int(words[4]) + int(words[5]) for words in lines if words[0] in cores]
    return statistics.mean(ticks) / os.sysconf("SC_CLK_TCK")


class Machines:
    def __init__(self, stack: contextlib.ExitStack, hosts: list[Host]) -> None:
        self.hosts = hosts
        self.addresses = [host.address for host in hosts]
        self.limits = [Limit(stack, host.address) for host in hosts]
        self.cores = 1.0

    def command(self, node: int, words: Command) -> list[str]:
        """The command that runs a program on the node's machine."""
        return self.limits[node].command(self.hosts[node].command(list(map(str, words))))

    def limit(self, cores: float) -> None:
        self.cores = cores
        for limit in self.limits:
            limit.set(cores)

    def observe(self, generator: subprocess.Popen[str]) -> Figures:
        """Waits for the figures of a balsa-bench that has begun to measure, and adds to them."""
        assert generator.stdout
        start = time.monotonic()
        idle = idle_seconds()
        before = [limit.used_seconds() for limit in self.limits]

        round_trips = [self.hosts[0].round_trip_ms()]
        while not select.select([generator.stdout], [], [], PROBE_SECONDS)[0]:
            round_trips.append(self.hosts[0].round_trip_ms())

        used = [limit.used_seconds() - old for limit, old in zip(self.limits, before, strict=True)]
        idle = idle_seconds() - idle
        seconds = time.monotonic() - start

        figures: Figures = json.loads(output(generator))
        return figures | {
            "errors": sum(figures["errors"].values()),
            "cpu_us": sum(used) / figures["answered"] * 1e6,
            "busiest_us": max(used) / figures["answered"] * 1e6,
            "part_of_limit": max(used) / seconds / self.cores,
            "idle": idle / seconds,
            "round_trip_ms": statistics.median(round_trips),
        }
