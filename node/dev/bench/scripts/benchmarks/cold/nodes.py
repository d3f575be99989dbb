"""Nodes with the settings of k8s/base, which start and die one by one, and loads on them."""

import json
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from .. import pods
from ..clusters import LOOPBACK, PORT, Balsa, ask, output, tries
from ..report import Figures
from .groups import Groups

PATIENCE_SECONDS = 1800
LEDGER_MODULES = ["ledger", "opener"]
CHECKPOINTS = "balsa_checkpoint_seconds_count"
APPLIED = "balsa_raft_applied_index"


class Nodes:
    """Without cgroups, it is one node with unlimited memory."""

    def __init__(self, stack: ExitStack, binary: str, place: Path, groups: Groups) -> None:
        self.stack = stack
        self.binary = binary
        self.place = place
        self.groups = groups
        self.all = range(len(groups.paths) or 1)
        self.ports = [PORT + 100 * node for node in self.all]
        self.running: dict[int, subprocess.Popen[str]] = {}
        self.config = pods.base_config(place, self.ports)
        self.config["cluster"]["replicas"] = len(self.all)
        # Not all loads of balsa-bench reconnect.
        self.config["node"]["max_connection_age_ms"] = 0
        if (place / "ledger.wasm").exists():
            self.config["module"] = [{"name": it, "path": f"{it}.wasm"} for it in LEDGER_MODULES]

    def spawn(self, command: list[str], out: int, errors: int | None) -> subprocess.Popen[str]:
        process = subprocess.Popen(command, stdout=out, stderr=errors, text=True)
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        return process

    def as_node(self, node: int, *words: str) -> list[str]:
        """A command with the node's configuration and memory."""
        command = [self.binary, *words, f"--name=balsa-{node}", f"--config={self.place}/balsa.toml"]
        return pods.within(self.groups.paths[node] if self.groups.paths else None, command)

    def as_client(self, *words: str) -> list[str]:
        return [self.binary, self.endpoint(), *words]

    def data(self, node: int) -> Path:
        return self.place / f"balsa-{node}"

    def log(self, node: int) -> Path:
        return Path(f"target/bench-cold-{self.ports[node]}.log")

    def start_all(self) -> None:
        """The others copy the state from the first."""
        (self.place / "balsa.toml").write_text(pods.to_toml(self.config))
        for node in self.all:
            self.log(node).write_text("")
        self.start(0)
        self.start(*self.all[1:])

    def start(self, *nodes: int) -> None:
        for node in nodes:
            if self.ask(node, "/livez"):
                sys.exit(f"error: port {self.ports[node]} is in use; set BENCH_PORT")
            with self.log(node).open("a") as log:
                command = self.as_node(node, "serve")
                self.running[node] = self.spawn(command, log.fileno(), log.fileno())
        self.wait("nodes to be ready", lambda: all(self.ask(node, "/readyz") for node in nodes))

    def stop(self, node: int, how: signal.Signals = signal.SIGKILL) -> None:
        process = self.running.pop(node)
        process.send_signal(how)
        process.wait()

    def wipe(self, node: int) -> None:
        self.stop(node)
        shutil.rmtree(self.data(node))

    def check_running(self) -> None:
        for node, process in self.running.items():
            if process.poll() is not None:
                last = "\n".join(self.log(node).read_text().splitlines()[-5:])
                sys.exit(f"error: node {node} has ended with {process.returncode}\n{last}")

    def wait(self, what: str, is_done: Callable[[], bool]) -> None:
        for _ in tries(what, PATIENCE_SECONDS):
            self.check_running()
            if is_done():
                return
            time.sleep(0.1)

    def ask(self, node: int, path: str) -> str:
        return ask(self.ports[node] + 80, path)

    def metric(self, node: int, name: str) -> float:
        attempts = tries(f"{name} of node {node}")
        while not (rest := self.ask(node, "/metrics").partition(f"\n{name} ")[2]):
            self.check_running()
            next(attempts)
        return float(rest.split()[0])

    def leader(self) -> int:
        self.check_running()
        nodes = (node for _ in tries("a leader") for node in self.running)
        return next(node for node in nodes if Balsa.leads in self.ask(node, "/metrics"))

    def endpoint(self) -> str:
        return f"--endpoints={LOOPBACK}:{self.ports[self.leader()]}"

    def bench(self, words: str) -> subprocess.Popen[str]:
        command = ["balsa-bench", *words.split(), "--connections=4", self.endpoint()]
        return self.spawn(command, subprocess.PIPE, None)

    def begin(self, load: str, seconds: int = 86400) -> subprocess.Popen[str]:
        """Starts a load, and waits until it measures."""
        process = self.bench(f"{load} --duration={seconds}s")
        assert process.stdout
        process.stdout.readline()
        return process

    def figures(self, load: subprocess.Popen[str]) -> Figures:
        self.wait("the end of a load", lambda: load.poll() is not None)
        figures: Figures = json.loads(output(load))
        return figures | {"errors": sum(figures["errors"].values())}

    def end(self, load: subprocess.Popen[str]) -> Figures:
        load.send_signal(signal.SIGINT)
        return self.figures(load)

    def measure(self, load: str, seconds: int) -> Figures:
        leader = self.leader()
        process = self.begin(load, seconds)
        checkpoints = self.metric(leader, CHECKPOINTS)
        before = self.groups.read_bytes()
        figures = self.figures(process)
        figures["read_kb"] = (self.groups.read_bytes() - before) / figures["answered"] / 1000
        figures["checkpoints"] = self.metric(leader, CHECKPOINTS) - checkpoints
        return figures
