"""Three nodes with the settings and the memory of k8s/base, which can be killed one by one."""

import contextlib
import os
import re
import signal
import subprocess
import time
from collections.abc import Iterable, Sequence
from pathlib import Path

import rig
from benchmarks.clusters import NODES, disk_mib, say
from benchmarks.pods import base_config, memory_group, serve, to_toml
from benchmarks.report import Figures

# For any one step. Speed is not what is tested.
PATIENCE_SECONDS = 600
READ_AHEAD_THREADS = 48


def threads(process: Path) -> int:
    """Without those that read ahead, which start when the state outgrows the memory."""
    names = []
    for task in (process / "task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            names.append((task / "comm").read_text().strip())
    return len(names) - min(names.count("read-ahead"), READ_AHEAD_THREADS)


def descriptors(process: Path) -> int:
    """Without one for each segment of the log, which takes hours to reach `keep_log_bytes`."""
    files = []
    for link in (process / "fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            files.append(os.readlink(link))
    return len(files) - len({file for file in files if re.search(r"/log/\d+\.log$", file)})


class Nodes(rig.Nodes):
    """They run until the stack closes."""

    patience = PATIENCE_SECONDS

    def __init__(self, stack: contextlib.ExitStack, directory: Path, port: int, sink: int) -> None:
        super().__init__(directory, rig.client_ports(port))
        self.data = directory / "data"
        self.archive = self.data / "archive"
        self.archive.mkdir(parents=True)
        self.configure(sink)
        self.groups = [memory_group(stack, node) for node in NODES]
        self.peak_mib = 0
        stack.callback(self.stop, signal.SIGKILL)
        self.start()

    def configure(self, sink: int) -> None:
        config = base_config(self.data, self.clients)
        # So that backups are taken, and deleted again, within a run.
        config["archive"] = {"url": str(self.archive), "every_ms": 1_200_000, "keep_ms": 3_600_000}
        # So that opaque idempotency keys are evicted within a run.
        config["limits"] = {"idempotency_keep_ms": 600_000, "opaque_keys_bytes": "64 MiB"}
        url = f"http://127.0.0.1:{sink}"
        config["target"] = [{"name": "sink", "modules": ["relay"], "url": url}]
        (self.data / "balsa.toml").write_text(to_toml(config))

    def commands(self) -> Sequence[rig.Command]:
        return [serve(self.data, node, self.groups[node]) for node in NODES]

    def kill(self, node: int = 0, how: signal.Signals = signal.SIGKILL) -> None:
        # Its peak would be lost.
        self.usage(node)
        super().kill(node, how)

    def command(self, *words: str, on: Iterable[int] = NODES) -> list[str]:
        return [*words, f"--endpoints={self.endpoints(on)}"]

    def insist(self, *words: str) -> str:
        """Repeats a command until it succeeds, and returns its output."""
        output, name = "", " ".join(words)

        def succeeds() -> bool:
            nonlocal output
            command = self.command(*words)
            done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_SECONDS)
            output = done.stdout
            if done.returncode:
                say(f"repeating `{name}`: {done.stderr.strip()}")
                time.sleep(1)
            return done.returncode == 0

        self.wait(f"`{name}` succeeds", succeeds)
        return output

    def lead(self, node: int) -> None:
        if not self.leads(node):
            self.insist("balsa", "member", "transfer-leader", f"balsa-{node}")

    def disk_mib(self) -> float:
        return sum(disk_mib(self.data / f"balsa-{node}" for node in NODES))

    def usage(self, node: int) -> Figures:
        self.check_running()
        process = Path(f"/proc/{self.running[node].pid}")
        fields = re.findall(r"(\w+):\s*(\d+)", (process / "status").read_text())
        status = {name: int(value) for name, value in fields}
        self.peak_mib = max(self.peak_mib, status["VmHWM"] >> 10)
        return {
            # Without pages of files: the kernel takes them back, which would hide a leak.
            "MiB": (status["RssAnon"] + status["RssShmem"] + status["VmSwap"]) >> 10,
            "threads": threads(process),
            "descriptors": descriptors(process),
        }
