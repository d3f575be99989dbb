"""Three nodes with the settings and the memory of k8s/base, which can be killed one by one."""

import contextlib
import os
import re
import subprocess
import time
from collections.abc import Callable, Iterable
from pathlib import Path

from benchmarks.clusters import NODES, Balsa, ask, say
from benchmarks.pods import base_config, memory_group, serve, to_toml
from benchmarks.report import Figures

# For any one step. Speed is not what is tested.
PATIENCE_SECONDS = 600
READ_AHEAD_THREADS = 48


class Failure(Exception):
    """Ends the run."""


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


class Nodes:
    """They run until the stack closes."""

    def __init__(self, stack: contextlib.ExitStack, directory: Path, port: int, sink: int) -> None:
        self.logs, self.data = directory, directory / "data"
        self.archive = self.data / "archive"
        self.archive.mkdir(parents=True)
        self.cluster = Balsa(str(self.data), port)
        self.configure(sink)
        self.groups = [memory_group(stack, node) for node in NODES]
        self.running: dict[int, subprocess.Popen[bytes]] = {}
        self.peak_mib = 0
        stack.callback(self.stop)
        for node in NODES:
            self.start(node)
        self.wait_ready()

    def configure(self, sink: int) -> None:
        config = base_config(self.data, self.cluster.clients)
        # So that backups are taken, and deleted again, within a run.
        config["archive"] = {"url": str(self.archive), "every_ms": 1_200_000, "keep_ms": 3_600_000}
        url = f"http://127.0.0.1:{sink}"
        config["target"] = [{"name": "sink", "modules": ["relay"], "url": url}]
        (self.data / "balsa.toml").write_text(to_toml(config))

    def start(self, node: int) -> None:
        command = serve(self.data, node, self.groups[node])
        with (self.logs / f"balsa-{node}.log").open("a") as log:
            self.running[node] = subprocess.Popen(command, stdout=log, stderr=log)

    def kill(self, node: int) -> None:
        # Its peak would be lost.
        self.usage(node)
        process = self.running.pop(node)
        process.kill()
        process.wait()

    def stop(self) -> None:
        for process in self.running.values():
            process.kill()
            process.wait()

    def check_alive(self) -> None:
        for node, process in self.running.items():
            if (status := process.poll()) is not None:
                raise Failure(f"balsa-{node} died with status {status}")

    def wait(self, what: str, is_done: Callable[[], object]) -> None:
        deadline = time.monotonic() + PATIENCE_SECONDS
        while not is_done():
            self.check_alive()
            if time.monotonic() > deadline:
                raise Failure(f"waited {PATIENCE_SECONDS} s for {what}")
            time.sleep(1)

    def wait_ready(self) -> None:
        self.wait("ready nodes", lambda: all(ask(port, "/readyz") for port in self.cluster.probes))

    def command(self, *words: str, on: Iterable[int] = NODES) -> list[str]:
        return [*words, f"--endpoints={self.cluster.endpoints(on)}"]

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
            return done.returncode == 0

        self.wait(f"`{name}`", succeeds)
        return output

    def lead(self, node: int) -> None:
        if self.cluster.leads not in ask(self.cluster.probes[node], "/metrics"):
            self.insist("balsa", "member", "transfer-leader", f"balsa-{node}")

    def usage(self, node: int) -> Figures:
        self.check_alive()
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
