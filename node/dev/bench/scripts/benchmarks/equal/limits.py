"""The cgroup that limits a server's CPU time and counts it, in both versions of cgroups."""

import contextlib
import os
import sys
from pathlib import Path

from rig import until

from ..pods import within

ROOT = Path("/sys/fs/cgroup")
# A server gets this much CPU time in each period, and a lower limit makes the period longer. The
# kernel accepts no less. Its default period of 100 ms would stop a server for most of that time.
QUOTA_US = 1000


class Limit:
    def __init__(self, stack: contextlib.ExitStack, name: str, root: Path = ROOT) -> None:
        """The limit is one core at first, so the server starts its threads for one core."""
        self.is_unified = (root / "cgroup.controllers").exists()
        name = f"balsa-bench-{os.getpid()}-{name}"
        # Version 1 has a controller that limits and one that counts. They may share a directory.
        self.limiter, self.counter = (
            (root if self.is_unified else root / controller).resolve() / name
            for controller in ("cpu", "cpuacct")
        )

        try:
            for group in {self.limiter, self.counter}:
                group.mkdir()
                stack.callback(remove, group)
            self.set(1)
        except OSError as error:
            sys.exit(f"error: equal limits need root, and cgroups that can limit CPU time: {error}")

    def set(self, cores: float) -> None:
        period = round(QUOTA_US / cores)
        if self.is_unified:
            (self.limiter / "cpu.max").write_text(f"{QUOTA_US} {period}")
        else:
            (self.limiter / "cpu.cfs_period_us").write_text(str(period))
            (self.limiter / "cpu.cfs_quota_us").write_text(str(QUOTA_US))

    def used_seconds(self) -> float:
        if self.is_unified:
            counters = dict(map(str.split, (self.counter / "cpu.stat").read_text().splitlines()))
            return int(counters["usage_usec"]) / 1e6
        return int((self.counter / "cpuacct.usage").read_text()) / 1e9

    def command(self, words: list[str]) -> list[str]:
        return within(self.limiter, within(self.counter, words))


def remove(group: Path) -> None:
    processes = group / "cgroup.procs"
    until(lambda: not (processes.exists() and processes.read_text()), "the servers have ended")
    group.rmdir()
