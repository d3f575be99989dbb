"""Nodes with the settings of k8s/base, which start and die one by one, and loads on them."""

import json
import shutil
import signal
import subprocess
import sys
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

import rig

from .. import pods
from ..clusters import PORT, output
from ..report import Figures
from .groups import Groups

LEDGER_MODULES = ["ledger", "opener"]
CHECKPOINTS = "balsa_checkpoint_seconds_count"
APPLIED = "balsa_raft_applied_index"


class Nodes(rig.Nodes):
    """Without cgroups, it is one node with unlimited memory."""

    patience = 1800
    # Some waits are timed.
    longest_pause = 0.15

    def __init__(self, stack: ExitStack, binary: str, place: Path, groups: Groups) -> None:
        super().__init__(Path("target"), rig.client_ports(PORT, len(groups.paths) or 1))
        stack.callback(self.stop, signal.SIGKILL)
        self.stack = stack
        self.binary = binary
        self.place = place
        self.groups = groups
        self.config = pods.base_config(place, self.clients)
        self.config["cluster"]["replicas"] = len(self.nodes)
        # Not all loads of balsa-bench reconnect.
        self.config["node"]["max_connection_age_ms"] = 0
        if (place / "ledger.wasm").exists():
            self.config["module"] = [{"name": it, "path": f"{it}.wasm"} for it in LEDGER_MODULES]

    def spawn(self, command: list[str], out: int) -> subprocess.Popen[str]:
        """Starts a client, which is killed when the stack closes."""
        process = subprocess.Popen(command, stdout=out, text=True)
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

    def commands(self) -> Sequence[rig.Command]:
        return [self.as_node(node, "serve") for node in self.nodes]

    def log(self, node: int) -> Path:
        return self.logs / f"bench-cold-{self.clients[node]}.log"

    def start(self) -> None:
        """Starts the first node, and then the others, which copy its state."""
        (self.place / "balsa.toml").write_text(pods.to_toml(self.config))
        for node in self.nodes:
            self.log(node).write_text("")
        self.join(0)
        self.join(*self.nodes[1:])

    def join(self, *nodes: int) -> None:
        """Starts these nodes, and waits until they are ready."""
        for node in nodes:
            if self.ask(node, "/livez"):
                sys.exit(f"error: port {self.clients[node]} is in use; set BENCH_PORT")
            self.launch(node)
        self.wait("the nodes are ready", lambda: self.are_ready(nodes))

    def wipe(self, node: int) -> None:
        self.kill(node)
        shutil.rmtree(self.data(node))

    def metric(self, node: int, name: str) -> float:
        def rest() -> str:
            return self.ask(node, "/metrics").partition(f"\n{name} ")[2]

        return float(self.wait(f"node {node} reports {name}", rest).split()[0])

    def endpoint(self) -> str:
        return f"--endpoints={self.endpoints([self.leader()])}"

    def bench(self, words: str) -> subprocess.Popen[str]:
        command = ["balsa-bench", *words.split(), "--connections=4", self.endpoint()]
        return self.spawn(command, subprocess.PIPE)

    def begin(self, load: str, seconds: int = 86400) -> subprocess.Popen[str]:
        """Starts a load, and waits until it measures."""
        process = self.bench(f"{load} --duration={seconds}s")
        assert process.stdout
        process.stdout.readline()
        return process

    def figures(self, load: subprocess.Popen[str]) -> Figures:
        self.wait("a load has ended", lambda: load.poll() is not None)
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
