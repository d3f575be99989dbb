"""The cgroups of the servers, and what they have used."""

import re
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

from rig import tries

from ..clusters import field
from ..pods import memory_group


class Groups:
    def __init__(self, stack: ExitStack, count: int, mib: int) -> None:
        self.paths = [path for node in range(count) if (path := memory_group(stack, node, mib))]
        if len(self.paths) < count:
            sys.exit("error: cannot create a cgroup that limits memory")
        stack.callback(self.wait_empty)

    def processes(self) -> list[str]:
        return [pid for path in self.paths for pid in (path / "cgroup.procs").read_text().split()]

    def wait_empty(self) -> None:
        for _ in tries("the servers have ended"):
            if not self.processes():
                return

    def fields(self, file: str, name: str) -> list[int]:
        values = []
        for pid in self.processes():
            # A process can end meanwhile.
            with suppress(OSError, IndexError):
                values.append(field(Path("/proc", pid, file).read_text(), name))
        return values

    def read_bytes(self) -> int:
        """From the disk, by all servers."""
        return sum(self.fields("io", "read_bytes"))

    def peak_mib(self) -> float:
        """Of the largest process. With the page cache, a group is always at its limit."""
        return max(self.fields("status", "VmHWM"), default=0) / 1024

    def kills(self) -> int:
        names = ("memory.oom_control", "memory.events")
        files = [path / name for path in self.paths for name in names]
        text = "".join(file.read_text() for file in files if file.exists())
        return sum(map(int, re.findall(r"^oom_kill (\d+)", text, re.MULTILINE)))
